//! Cleans up after MetalLB's mode frr-k8s, when a speaker starts.

use kube::api::DeleteParams;
use kube::core::DynamicObject;

use super::Kubernetes;
use super::api::Api;
use super::client::{cannot, status_code};
use super::objects::resource;

impl Kubernetes {
    /// Deletes the FRRConfiguration of a node. MetalLB's speakers with `METALLB_BGP_TYPE=frr-k8s` leave one behind for each node, and the
    /// frr-k8s pods keep its BGP sessions open.
    pub async fn delete_frr_configuration(&self, namespace: &str, node: &str) {
        let (group, kind) = ("frrk8s.metallb.io", "FRRConfiguration");
        let resource = resource(group, "v1beta1", kind, "frrconfigurations");
        let client = self.0.server.client.clone();
        let objects: Api<DynamicObject> = Api::namespaced_with(client, namespace, &resource);
        let name = format!("metallb-{node}");
        match objects.delete(&name, &DeleteParams::default()).await {
            Ok(()) => tracing::info!(
                event = "frrConfigurationDeleted",
                "deleted this node's FRRConfiguration, frr-k8s closes its BGP sessions"
            ),
            // The object does not exist, or MetalLB was installed without frr-k8s, so that its RBAC does not permit the deletion.
            Err(error) if matches!(status_code(&error), Some(403 | 404)) => {}
            Err(error) => {
                let error = cannot(format!("delete FRRConfiguration {namespace}/{name}"))(error);
                tracing::warn!(op = "startup", %error, "frr-k8s may keep its BGP sessions");
            }
        }
    }
}
