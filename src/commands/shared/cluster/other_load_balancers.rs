//! Other load balancers in the cluster, and what they leave behind.

use std::collections::BTreeMap;

use ferrolb_core::reason::advice::CHANGES_FOREIGN_IPS;
use ferrolb_core::reason::{Code, Description, Severity};
use ferrolb_core::view::{CLEANUP_FINALIZER, ObjectKey, Service};
use serde_json::json;

use super::Finding;
use crate::kubernetes::{DaemonSet, Observer, shell_word};

/// The name prefixes of the DaemonSets of load balancers that may or may not handle Services, and how to stop them from doing so.
const OPTIONAL: [(&str, &str); 2] = [
    ("kube-vip", "set svc_enable=false in kube-vip"),
    (
        "openelb",
        "uninstall OpenELB, or remove its annotations from the Services",
    ),
];

/// ServiceLB writes a status only when endpoints change, so an idle cluster looks healthy. Its DaemonSets are the only lasting evidence.
///
/// # Manual: `other-load-balancer` (installation)
/// Cause: k3s's ServiceLB is enabled, and overwrites the IP of a Service whenever its endpoints change. Or, as a warning: kube-vip
/// has put the IP of a Service on a node, or `ferrolb preflight` found kube-vip or OpenELB
///
/// Fix: [disable ServiceLB](install.md#k3s). For kube-vip, set `svc_enable=false` and remove the annotation `kube-vip.io/vipHost`.
/// A Service keeps the IP from the other load balancer only if a pool contains it
pub(crate) fn servicelb(
    daemon_sets: &[DaemonSet],
    severity: Severity,
) -> impl Iterator<Item = Finding> {
    let description = Description {
        severity,
        ..Description::error(
            Code::OtherLoadBalancer,
            "k3s's ServiceLB is enabled, and overwrites the load balancer IP of a Service whenever its endpoints change",
            format!(
                "set `disable: [servicelb]` in /etc/rancher/k3s/config.yaml on every server, and restart k3s, {CHANGES_FOREIGN_IPS}"
            ),
        )
    };
    daemon_sets
        .iter()
        .filter(|daemon_set| daemon_set.is_servicelb)
        .map(move |daemon_set| Finding::new(daemon_set.reference.clone(), description.clone()))
}

/// Only `preflight` shows these, because kube-vip often provides nothing but the control plane VIP.
pub(crate) fn possible_competitors(daemon_sets: &[DaemonSet]) -> impl Iterator<Item = Finding> {
    daemon_sets.iter().filter_map(|daemon_set| {
        let (_, advice) = OPTIONAL.iter().find(|(prefix, _)| {
            daemon_set.is_privileged && daemon_set.reference.key.name().starts_with(prefix)
        })?;
        let message = "another load balancer may write the addresses of Services";
        let description = Description::warning(
            Code::OtherLoadBalancer,
            message,
            format!("{advice}, {CHANGES_FOREIGN_IPS}"),
        );
        Some(Finding::new(daemon_set.reference.clone(), description))
    })
}

fn has_servicelb(daemon_sets: &[DaemonSet]) -> bool {
    daemon_sets.iter().any(|daemon_set| daemon_set.is_servicelb)
}

/// Whether a known load balancer is installed besides this one. That includes a second FerroLB or MetalLB.
pub(super) fn has_other_load_balancer(daemon_sets: &[DaemonSet], namespace: &str) -> bool {
    let is_second = |daemon_set: &DaemonSet| {
        daemon_set.has_speaker && daemon_set.reference.key.namespace() != namespace
    };
    has_servicelb(daemon_sets)
        || possible_competitors(daemon_sets).next().is_some()
        || daemon_sets.iter().any(is_second)
}

pub(super) fn findings(
    observer: &Observer,
    daemon_sets: &[DaemonSet],
    services: &BTreeMap<ObjectKey, Service>,
) -> impl Iterator<Item = Finding> {
    // ServiceLB claims every Service without a class. Its effect on other Services is known only from its source code.
    let severity = if services
        .values()
        .any(|service| service.load_balancer_class.is_none())
    {
        Severity::Error
    } else {
        Severity::Warning
    };
    servicelb(daemon_sets, severity)
        .chain(services_on_kube_vip(services))
        .chain(stuck_deletions(observer, daemon_sets, services))
}

fn services_on_kube_vip(services: &BTreeMap<ObjectKey, Service>) -> impl Iterator<Item = Finding> {
    let description = Description::warning(
        Code::OtherLoadBalancer,
        "kube-vip handles this Service, too, and puts its address on a node",
        format!(
            "set svc_enable=false in kube-vip, and remove the annotation kube-vip.io/vipHost, {CHANGES_FOREIGN_IPS}"
        ),
    );
    services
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
fn stuck_deletions(
    observer: &Observer,
    daemon_sets: &[DaemonSet],
    services: &BTreeMap<ObjectKey, Service>,
) -> impl Iterator<Item = Finding> {
    let has_servicelb = has_servicelb(daemon_sets);
    services.values().filter_map(move |service| {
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
            Code::StuckFinalizer,
            format!("is being deleted, and waits for the finalizer {finalizer}"),
            format!(
                "if {owner}, remove the finalizer: kubectl patch{} -n {namespace} service {name} -p {}",
                observer.flags,
                shell_word(&patch.to_string())
            ),
        );
        Some(Finding::new(service.reference(), description))
    })
}
