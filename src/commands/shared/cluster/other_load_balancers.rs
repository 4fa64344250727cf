//! Other load balancers in the cluster, and what they leave behind.

use ferrolb_core::reason::{Description, Severity};
use ferrolb_core::view::CLEANUP_FINALIZER;
use serde_json::json;

use super::{Cluster, Finding};
use crate::kubernetes::{DaemonSet, shell_word};

/// The name prefix of the DaemonSets that k3s's ServiceLB creates, one for each Service.
const SERVICELB: &str = "svclb-";

/// The name prefixes of the DaemonSets of load balancers that may or may not handle Services, and how to stop them from doing so.
const OPTIONAL: [(&str, &str); 2] = [
    ("kube-vip", "set svc_enable=false in kube-vip"),
    (
        "openelb",
        "uninstall OpenELB, or remove its annotations from the Services",
    ),
];

fn has_prefix(daemon_set: &DaemonSet, prefix: &str) -> bool {
    daemon_set.reference.key.name().starts_with(prefix)
}

/// ServiceLB writes a status only when endpoints change, so an idle cluster looks healthy. Its DaemonSets are the only lasting evidence.
///
/// # Manual: `other-load-balancer` (installation)
/// Cause: k3s's ServiceLB is enabled, and overwrites the IP of a Service whenever its endpoints change. Or, as a warning: kube-vip
/// has put the IP of a Service on a node, or `ferrolb preflight` found kube-vip or OpenELB
///
/// Fix: [disable ServiceLB](install.md#k3s). For kube-vip, set `svc_enable=false` and remove the annotation `kube-vip.io/vipHost`
pub(crate) fn servicelb(
    daemon_sets: &[DaemonSet],
    severity: Severity,
) -> impl Iterator<Item = Finding> {
    let description = Description {
        severity,
        ..Description::error(
            "other-load-balancer",
            "k3s's ServiceLB is enabled, and overwrites the load balancer IP of a Service whenever its endpoints change",
            "set `disable: [servicelb]` in /etc/rancher/k3s/config.yaml on every server, and restart k3s",
        )
    };
    daemon_sets
        .iter()
        .filter(|daemon_set| has_prefix(daemon_set, SERVICELB))
        .map(move |daemon_set| Finding::new(daemon_set.reference.clone(), description.clone()))
}

/// Only `preflight` shows these, because kube-vip often provides nothing but the control plane VIP.
pub(crate) fn possible_competitors(daemon_sets: &[DaemonSet]) -> impl Iterator<Item = Finding> {
    daemon_sets.iter().filter_map(|daemon_set| {
        let (_, advice) = OPTIONAL
            .iter()
            .find(|(prefix, _)| has_prefix(daemon_set, prefix))?;
        let message = "another load balancer may write the addresses of Services";
        let description = Description::warning("other-load-balancer", message, *advice);
        Some(Finding::new(daemon_set.reference.clone(), description))
    })
}

impl Cluster {
    fn has_servicelb(&self) -> bool {
        self.daemon_sets
            .iter()
            .any(|daemon_set| has_prefix(daemon_set, SERVICELB))
    }

    /// Whether a known load balancer is installed besides this one. That includes a second FerroLB or MetalLB.
    pub(super) fn has_other_load_balancer(&self) -> bool {
        let is_second = |daemon_set: &DaemonSet| {
            daemon_set.has_speaker && daemon_set.reference.key.namespace() != self.namespace
        };
        self.has_servicelb()
            || possible_competitors(&self.daemon_sets).next().is_some()
            || self.daemon_sets.iter().any(is_second)
    }

    pub(crate) fn other_load_balancers(&self) -> impl Iterator<Item = Finding> {
        // ServiceLB claims every Service without a class. Its effect on other Services is known only from its source code.
        let mut services = self.services.values();
        let severity = if services.any(|service| service.load_balancer_class.is_none()) {
            Severity::Error
        } else {
            Severity::Warning
        };
        servicelb(&self.daemon_sets, severity)
            .chain(self.services_on_kube_vip())
            .chain(self.stuck_deletions())
    }

    fn services_on_kube_vip(&self) -> impl Iterator<Item = Finding> {
        let description = Description::warning(
            "other-load-balancer",
            "kube-vip handles this Service, too, and puts its address on a node",
            "set svc_enable=false in kube-vip, and remove the annotation kube-vip.io/vipHost",
        );
        self.services
            .values()
            .filter(|service| service.is_on_kube_vip)
            .map(move |service| Finding::new(service.reference(), description.clone()))
    }

    /// The Services that are being deleted. While ServiceLB runs, it removes its own finalizer.
    ///
    /// # Manual: `stuck-finalizer` (installation)
    /// Cause: a Service is being deleted, and keeps its IP while it waits for a finalizer. For example, ServiceLB adds
    /// `service.kubernetes.io/load-balancer-cleanup`, and nothing removes that once ServiceLB is disabled
    ///
    /// Fix: if the finalizer's controller no longer runs, run the `kubectl patch` command in the message
    fn stuck_deletions(&self) -> impl Iterator<Item = Finding> {
        let has_servicelb = self.has_servicelb();
        self.services.values().filter_map(move |service| {
            let mut finalizers = service.pending_finalizers.iter();
            let finalizer = finalizers.find(|name| !has_servicelb || *name != CLEANUP_FINALIZER)?;
            let owner = if finalizer == CLEANUP_FINALIZER {
                "the other load balancer, such as k3s's ServiceLB, is disabled"
            } else {
                "the controller that added it no longer runs"
            };
            let patch = json!({"metadata": {"$deleteFromPrimitiveList/finalizers": [finalizer]}});
            let (namespace, name) = (service.key.namespace(), service.key.name());
            let description = Description::warning(
                "stuck-finalizer",
                format!("is being deleted, and waits for the finalizer {finalizer}"),
                format!(
                    "if {owner}, remove the finalizer: kubectl patch{} -n {namespace} service {name} -p {}",
                    self.connection,
                    shell_word(&patch.to_string())
                ),
            );
            Some(Finding::new(service.reference(), description))
        })
    }
}
