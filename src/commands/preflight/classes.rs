//! The Services that MetalLB 0.12 serves only because it does not know the field `loadBalancerClass`.

use ferrolb_core::reason::{Code, Description};
use ferrolb_core::view::Service;

use crate::commands::shared::cluster::{ClusterSnapshot, Component, Finding};

/// # Manual: `class-not-handled` (installation)
/// Cause: `ferrolb preflight` found a Service with a `loadBalancerClass` and an IP of a pool. MetalLB 0.12 ignores the class. With FerroLB,
/// the Service keeps its IP, but gets none if it is created again, and is not announced after a change to custom resources
///
/// Fix: [let FerroLB handle the class](services.md#load-balancer-classes), in its manifest or Helm values
pub(super) fn no_longer_handled(cluster: &ClusterSnapshot) -> Vec<Finding> {
    if !cluster.components.controllers().any(Component::is_metallb) {
        return Vec::new();
    }
    let assignments = &cluster.assignments;
    let has_ip_of_pool = |service: &&Service| {
        service
            .ingress
            .iter()
            .filter_map(|ip| ip.parse().ok())
            .any(|ip| assignments.is_in_pool(ip))
    };
    assignments
        .others
        .values()
        .filter(has_ip_of_pool)
        .filter_map(warning)
        .collect()
}

fn warning(service: &Service) -> Option<Finding> {
    let class = service.load_balancer_class.as_ref()?;
    let description = Description::warning(
        Code::ClassNotHandled,
        format!(
            "has loadBalancerClass {class:?}, which MetalLB ignores. With FerroLB, the Service keeps its IP, but gets none if it is created again"
        ),
        format!(
            "write --lb-class={class} and --watch-services-without-class into the manifest's args of controller and speaker, or set the Helm values \
             loadBalancerClass and watchServicesWithoutClass. That works for one class; leave out any other when you create its Service again"
        ),
    );
    Some(Finding::new(service.reference(), description))
}
