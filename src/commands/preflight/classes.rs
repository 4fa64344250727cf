//! The Services that the load balancer serves now, and that FerroLB would leave out because of their `loadBalancerClass`.

use ferrolb_core::reason::{Code, Description};
use ferrolb_core::view::Service;

use super::values_file::{ValuesFile, values_differ};
use crate::commands::shared::cluster::{Assignments, ClusterSnapshot, Component, Finding};
use crate::commands::shared::helm::ChartValues;

/// # Manual: `class-not-handled` (installation)
/// Cause: `ferrolb preflight` found a Service with a `loadBalancerClass` and an IP of a pool. MetalLB 0.12 ignores the class. With FerroLB,
/// the Service keeps its IP, but gets none if it is created again, and is not announced after a change to custom resources
///
/// Fix: [let FerroLB handle the class](services.md#load-balancer-classes), in its manifest or Helm values
pub(super) fn no_longer_handled(cluster: &ClusterSnapshot) -> Vec<Finding> {
    if !cluster.components.iter().any(Component::is_metallb) {
        return Vec::new();
    }
    others_in_pools(&cluster.assignments)
        .filter_map(warning)
        .collect()
}

/// The errors for the Services that an upgrade with these Helm values would leave unserved.
pub(super) fn dropped_by_values(
    cluster: &ClusterSnapshot,
    values: &ChartValues,
    file: Option<&ValuesFile>,
) -> Vec<Finding> {
    let assignments = &cluster.assignments;
    let next = values.classes();
    // With the ConfigMap, speakers announce the IPs of all classes, until they get a class of their own.
    let drops_other_classes = assignments.classes.class.is_none()
        && next.class.is_some()
        && assignments
            .config()
            .is_some_and(|config| !config.format.match_class());
    let change = format!("no longer serve this Service, but only {next}");
    assignments
        .services
        .values()
        .chain(others_in_pools(assignments).filter(|_| drops_other_classes))
        .filter(|service| !next.contains(service))
        .map(|service| {
            let fix = match (&service.load_balancer_class, &assignments.classes.class) {
                (None, _) => "set watchServicesWithoutClass to true".to_owned(),
                (Some(_), Some(class)) => format!("set loadBalancerClass to {class:?}"),
                (Some(_), None) => "remove loadBalancerClass".to_owned(),
            };
            Finding::new(service.reference(), values_differ(&change, &fix, file))
        })
        .collect()
}

/// The Services of other classes that have an IP of a pool.
fn others_in_pools(assignments: &Assignments) -> impl Iterator<Item = &Service> {
    assignments.others.values().filter(|service| {
        service
            .ingress
            .iter()
            .filter_map(|ip| ip.parse().ok())
            .any(|ip| assignments.is_in_pool(ip))
    })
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
