//! Tells a missing permission from the 403 of an API server that has just started, and is still loading its RBAC rules.
//!
//! The API server loads RoleBindings and ClusterRoleBindings separately. A component reads its configuration with a RoleBinding, so only a
//! request that needs such a binding proves that a 403 for the stored configuration is final.
//!
//! That request is an open watch, because a watch ends when its API server stops. A failure of another request says less: a proxy can reset
//! single requests for a long time, and with MetalLB's RBAC a component makes progress only after a final 403.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use serde_json::json;
use tower::BoxError;

/// Without a proof, the RBAC rules count as loaded this long after the API server has first responded.
pub(super) const LOADING_TIME: Duration = Duration::from_secs(10);

/// The reason in the `Status` of an [early denial](early_denial).
const EARLY_DENIAL: &str = "RbacNotLoaded";

/// The roles of every release permit one of these watches in the load balancer's namespace. The controller of MetalLB 0.13 to 0.15 may not
/// watch ConfigMaps.
const PROOFS: [&str; 2] = ["configmaps", "ipaddresspools"];

/// Counts the open watches that prove to a component that its RoleBindings are loaded.
#[derive(Default)]
pub(super) struct Proofs(Arc<AtomicUsize>);

/// Counts as one of the [`Proofs`] until it is dropped.
pub(in crate::kubernetes) struct Proof(Arc<AtomicUsize>);

impl Proofs {
    /// Returns `None` if a watch of this URL proves nothing to a component in `namespace`.
    pub(super) fn add_watch(&self, url: &str, namespace: &str) -> Option<Proof> {
        let (_, plural) = url.split_once(&format!("/namespaces/{namespace}/"))?;
        PROOFS.contains(&plural).then(|| {
            self.0.fetch_add(1, Ordering::Relaxed);
            Proof(self.0.clone())
        })
    }

    pub(super) fn exist(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

impl Drop for Proof {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Marks the 403 for a request that was sent before the RBAC rules counted as loaded. The proof can overtake that response, and kube passes
/// only its body on to the caller.
pub(super) fn early_denial(
    response: Response<UnsyncBoxBody<Bytes, BoxError>>,
) -> Response<UnsyncBoxBody<Bytes, BoxError>> {
    let status = json!({
        "status": "Failure",
        "code": response.status().as_u16(),
        "reason": EARLY_DENIAL,
        "message": "forbidden, but the API server may not have loaded its RBAC rules yet",
    });
    let body = Full::from(status.to_string()).map_err(BoxError::from);
    response.map(|_| body.boxed_unsync())
}

pub(super) fn is_early_denial(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.reason == EARLY_DENIAL)
}
