//! Whether the load balancer has its namespace to itself.

use std::collections::BTreeSet;

use ferrolb_core::reason::{Code, Description, MANUAL};

use serde_json::Value;

use crate::commands::shared::cluster::backends::{labels, owner};
use crate::commands::shared::cluster::{Finding, names, object};
use crate::kubernetes::Observer;

/// One of these is in the name or a label of each pod that belongs to a load balancer, including MetalLB's operator and BGP backend.
const OWN_NAMES: [&str; 3] = ["ferrolb", "frr-k8s", "metallb"];

/// `components` are the names of the controller and speaker pods.
///
/// # Manual: `shared-namespace` (installation)
/// Cause: `ferrolb preflight` found other applications in the load balancer's namespace, such as `kube-system`. FerroLB's manifests
/// and chart let every speaker [read all Secrets](security.md) of that namespace
///
/// Fix: install FerroLB in a namespace of its own
pub(super) async fn other_applications(
    observer: &Observer,
    components: &BTreeSet<&str>,
) -> anyhow::Result<Option<Finding>> {
    let namespace = &observer.namespace;
    let pods = observer
        .list(&format!("/api/v1/namespaces/{namespace}/pods"))
        .await?;
    let others: BTreeSet<String> = pods
        .iter()
        .filter(|pod| !is_ours(pod, components))
        .map(owner)
        .collect();
    if others.is_empty() {
        return Ok(None);
    }
    let description = Description::warning(
        Code::SharedNamespace,
        format!(
            "also has other applications ({}), and FerroLB's manifests and chart let controller and speakers read all Secrets of this namespace",
            names(&Vec::from_iter(others))
        ),
        format!(
            "install FerroLB in a namespace of its own, so that a compromised node cannot read those Secrets: {MANUAL}/security.md"
        ),
    );
    Ok(Some(Finding::new(
        object("Namespace", "", namespace),
        description,
    )))
}

fn is_ours(pod: &Value, components: &BTreeSet<&str>) -> bool {
    let name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let has_own_name = |text: &str| OWN_NAMES.iter().any(|own| text.contains(own));
    components.contains(name)
        || has_own_name(name)
        || labels(&pod["metadata"]["labels"])
            .values()
            .any(|value| has_own_name(value))
}
