//! The DaemonSets of a cluster, which show which load balancers are installed.

use ferrolb_core::view::ObjectReference;
use serde_json::Value;

use super::{pod, reference};

/// k3s's ServiceLB creates a DaemonSet with this name prefix for each Service.
const SERVICELB_PREFIX: &str = "svclb-";

const SERVICELB_LABEL_PREFIX: &str = "svccontroller.k3s.cattle.io/";

#[derive(Debug, Clone)]
pub struct DaemonSet {
    pub reference: ObjectReference,
    /// Whether its pods are speakers of FerroLB or MetalLB.
    pub has_speaker: bool,
    /// Whether it has what a tenant normally cannot get: a place in `kube-system`, or the host's network.
    pub is_privileged: bool,
    /// Whether k3s's ServiceLB has created it.
    pub is_servicelb: bool,
    /// The file in the manifests folder of k3s or RKE2 that it comes from, without the extension.
    pub addon: Option<String>,
    /// The only architecture that the nodeSelector of its pods admits.
    pub architecture: Option<String>,
    pub(crate) host_ports: pod::HostPorts,
}

impl DaemonSet {
    pub(super) fn read(daemon_set: &Value, is_k3s: bool) -> Self {
        let spec = &daemon_set["spec"]["template"]["spec"];
        let mut containers = spec["containers"].as_array().into_iter().flatten();
        let annotations = &daemon_set["metadata"]["annotations"];
        // Rancher and Fleet set these annotations, too, with other kinds of owners.
        let owner_kind = annotations["objectset.rio.cattle.io/owner-gvk"].as_str();
        let is_addon = owner_kind.is_some_and(|kind| kind.starts_with("k3s.cattle.io/"));
        let owner = annotations["objectset.rio.cattle.io/owner-name"].as_str();
        let reference = reference("DaemonSet", daemon_set);
        let has_host_network = spec["hostNetwork"] == true;
        let is_system = reference.key.namespace() == "kube-system";
        Self {
            is_privileged: is_system || has_host_network,
            // Before k3s 1.24, or with `--servicelb-namespace`, these DaemonSets are in other namespaces.
            is_servicelb: reference.key.name().starts_with(SERVICELB_PREFIX)
                && (is_system || is_k3s && has_servicelb_labels(daemon_set)),
            reference,
            has_speaker: has_host_network
                && containers.any(|container| pod::is_program(container, "speaker")),
            addon: owner.filter(|_| is_addon).map(str::to_owned),
            architecture: spec["nodeSelector"]["kubernetes.io/arch"]
                .as_str()
                .map(str::to_owned),
            host_ports: pod::host_ports(spec),
        }
    }

    pub fn has_speakers_in(&self, namespace: &str) -> bool {
        self.has_speaker && self.reference.key.namespace() == namespace
    }
}

pub(super) fn has_servicelb_labels(daemon_set: &Value) -> bool {
    let mut labels = daemon_set["metadata"]["labels"]
        .as_object()
        .into_iter()
        .flatten();
    labels.any(|(name, _)| name.starts_with(SERVICELB_LABEL_PREFIX))
}
