//! Finds out which RBAC permissions an account has.

use serde_json::{Value, json};

use super::Kubernetes;
use super::client::Server;

impl Kubernetes {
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
