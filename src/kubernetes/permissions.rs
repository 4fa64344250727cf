//! Finds out which RBAC permissions an account has.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use super::Kubernetes;
use super::client::Server;
use super::retry::{Backoff, Limits};

/// The backoff between checks for a missing permission. The first delay lets an API server that has just started load its RBAC rules.
const BACKOFF: Limits = Limits::new(Duration::from_secs(10), Duration::from_secs(600));

impl Kubernetes {
    /// Waits until this ServiceAccount has a permission. Calls `report_missing` once, after the second denial: the first can come from an
    /// API server that has not loaded the RBAC rules yet.
    pub(super) async fn wait_for_permission(&self, attributes: &Value, report_missing: impl Fn()) {
        let mut backoff = Backoff::new(BACKOFF);
        for attempt in 1_u64.. {
            let review = || self.is_permitted(attributes.clone());
            let is_permitted = self.0.server.ask("check RBAC", review).await;
            if is_permitted.unwrap_or(false) {
                return;
            }
            if attempt == 2 {
                report_missing();
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Whether this account may do something, with the `resourceAttributes` of a SelfSubjectAccessReview.
    pub(super) async fn is_permitted(&self, attributes: Value) -> kube::Result<bool> {
        let spec = json!({"resourceAttributes": attributes});
        is_allowed(&self.0.server, "SelfSubjectAccessReview", spec).await
    }
}

/// Creates a review of permissions of this kind.
pub(super) async fn is_allowed(server: &Server, kind: &str, spec: Value) -> kube::Result<bool> {
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": kind, "spec": spec});
    let plural = kind.to_lowercase() + "s";
    let request = http::Request::post(format!("/apis/authorization.k8s.io/v1/{plural}"))
        .header("Content-Type", "application/json")
        .body(review.to_string().into_bytes())
        .map_err(kube::Error::HttpError)?;
    let answer: Value = server.client.request(request).await?;
    Ok(answer["status"]["allowed"] == true)
}
