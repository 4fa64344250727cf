//! Finds kube-proxy in IPVS mode without strict ARP before FerroLB is installed.
//!
//! FerroLB's speakers read the nodes' sysctls, and report an error. MetalLB's do not, so the commands read the ConfigMap in which kubeadm
//! and Kubespray keep kube-proxy's configuration. That is only a warning, because something else can have set the sysctls.

use ferrolb_core::reason::{Code, Description, MANUAL};
use serde_yaml::Value;

use super::{Finding, object};
use crate::kubernetes::{DaemonSet, Observer};

const NAMESPACE: &str = "kube-system";

/// The name of both the DaemonSet and the ConfigMap.
const KUBE_PROXY: &str = "kube-proxy";

/// `None` also if this account may not read the ConfigMap.
pub(crate) async fn finding(observer: &Observer, daemon_sets: &[DaemonSet]) -> Option<Finding> {
    let about = object("ConfigMap", NAMESPACE, KUBE_PROXY);
    // The ConfigMap often stays when a CNI plugin has replaced kube-proxy.
    daemon_sets
        .iter()
        .find(|daemon_set| daemon_set.reference.key == about.key)?;
    let path = format!("/api/v1/namespaces/{NAMESPACE}/configmaps/{KUBE_PROXY}");
    let config_map = observer.get(&path).await.ok()?;
    let config: Value = serde_yaml::from_str(config_map["data"]["config.conf"].as_str()?).ok()?;
    let description = Description::warning(
        Code::StrictArpOff,
        "kube-proxy is set to IPVS mode without strict ARP, so every node replies to ARP requests for layer 2 IPs. FerroLB's speakers report that as an error",
        format!(
            "set strictARP to true in this ConfigMap, and restart kube-proxy: {MANUAL}/install.md#kube-proxy-in-ipvs-mode"
        ),
    );
    (config["mode"] == "ipvs" && config["ipvs"]["strictARP"] != true)
        .then(|| Finding::new(about, description))
}
