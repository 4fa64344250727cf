//! The DaemonSets of a cluster, which show which load balancers are installed.

use ferrolb_core::view::ObjectReference;
use serde_json::Value;

use super::{pod, reference};

#[derive(Debug, Clone)]
pub struct DaemonSet {
    pub reference: ObjectReference,
    /// Whether its pods are speakers of FerroLB or MetalLB.
    pub has_speaker: bool,
    /// The file in the manifests folder of k3s or RKE2 that it comes from, without the extension.
    pub addon: Option<String>,
    /// The only architecture that the nodeSelector of its pods admits.
    pub architecture: Option<String>,
}

impl DaemonSet {
    pub(super) fn read(daemon_set: &Value) -> Self {
        let spec = &daemon_set["spec"]["template"]["spec"];
        let mut containers = spec["containers"].as_array().into_iter().flatten();
        let annotations = &daemon_set["metadata"]["annotations"];
        // Rancher and Fleet set these annotations, too, with other kinds of owners.
        let owner_kind = annotations["objectset.rio.cattle.io/owner-gvk"].as_str();
        let is_addon = owner_kind.is_some_and(|kind| kind.starts_with("k3s.cattle.io/"));
        let owner = annotations["objectset.rio.cattle.io/owner-name"].as_str();
        Self {
            reference: reference("DaemonSet", daemon_set),
            // Other applications have a container `controller`, too.
            has_speaker: containers.any(|container| pod::is_program(container, "speaker")),
            addon: owner.filter(|_| is_addon).map(str::to_owned),
            architecture: spec["nodeSelector"]["kubernetes.io/arch"]
                .as_str()
                .map(str::to_owned),
        }
    }
}
