//! Services that this load balancer does not handle because of their `loadBalancerClass`. `status` and `explain` share these texts.

use ferrolb_core::classes::Classes;
use ferrolb_core::reason::advice::CHANGES_FOREIGN_IPS;
use ferrolb_core::reason::{Code, Description};
use ferrolb_core::view::Service;

use super::{Assignments, Components, Finding};
use crate::kubernetes::Pod;

/// The classes that the flags of a controller or a speaker select.
pub(crate) fn handled_by(controller: Option<&Pod>) -> Classes {
    Classes {
        class: controller
            .and_then(|pod| pod.flag("lb-class"))
            .map(str::to_owned),
        includes_services_without_class: controller
            .is_some_and(|pod| pod.is_on("watch-services-without-class")),
    }
}

/// Why a Service is not handled, as a phrase whose subject is the Service, and how to change that.
pub(crate) fn mismatch(ours: &Classes, service: &Service) -> (String, String) {
    let keep_ip = if service.ingress.is_empty() {
        ""
    } else {
        " and a request for its current IP"
    };
    let Some(class) = &service.load_balancer_class else {
        return (
            format!("has no loadBalancerClass, and this load balancer handles only {ours}"),
            format!(
                "create the Service with that class{keep_ip}, or start FerroLB with --watch-services-without-class, {CHANGES_FOREIGN_IPS}"
            ),
        );
    };
    let cause =
        format!("has loadBalancerClass {class:?}, and this load balancer handles only {ours}");
    let advice = match &ours.class {
        Some(own) => format!(
            "create the Service again with loadBalancerClass {own:?}{keep_ip}, in the chart or the controller that makes it"
        ),
        None => format!(
            "create the Service again with no class{keep_ip}, in the chart or the controller that makes it, or start FerroLB with --lb-class={class} --watch-services-without-class, {CHANGES_FOREIGN_IPS}"
        ),
    };
    (cause, advice)
}

/// The Services of another `loadBalancerClass` that have an IP of our pools.
///
/// # Manual: `other-class` (installation)
/// Cause: a Service of another `loadBalancerClass` has an IP of a pool, and FerroLB does not announce it. It is an error if the
/// Service has no class, FerroLB runs with `--lb-class`, and no other load balancer is found
///
/// Fix: create the Service again with the class that FerroLB handles, and request its IP to keep it. Or add the flags in the message to
/// your manifest or values: the Services that FerroLB then takes over keep only IPs that are in a pool
pub(super) fn services_of_other_classes(
    components: &Components,
    assignments: &Assignments,
    has_other_load_balancer: bool,
) -> impl Iterator<Item = Finding> {
    // With the ConfigMap, the speakers announce such IPs, as MetalLB 0.12 does.
    let announced = components.announced_services();
    assignments.others
        .values()
        .filter(move |service| !announced.contains(&service.key))
        .filter(|service| {
            let mut ips = service.ingress.iter().filter_map(|ip| ip.parse().ok());
            ips.any(|ip| assignments.is_in_pool(ip))
        })
        .map(move |service| {
            let (cause, mut advice) = mismatch(&assignments.classes, service);
            // A class names another load balancer, even if this command does not recognize its pods.
            let may_be_served = has_other_load_balancer || service.load_balancer_class.is_some();
            let message = format!("has an IP from an address pool, but is not announced, because it {cause}");
            let description = if may_be_served {
                advice.push_str(". If another load balancer serves the Service, exclude its IP from the pools instead");
                Description::warning(Code::OtherClass, message, advice)
            } else {
                Description::error(Code::OtherClass, message, advice)
            };
            Finding::new(service.reference(), description)
        })
}
