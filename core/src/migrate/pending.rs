//! Finds the pending Services that endanger the others when MetalLB before 0.14 starts.
//!
//! Its controller processes the Services in any order. A pending one can get an IP whose holder has not been read yet, and that holder
//! then takes the IP of the next Service.

use ferrolb_compat::names::ANNOTATION_LOAD_BALANCER_IPS;
use serde_json::json;

use super::MigrationProblem;
use super::repair::Patch;
use crate::dry_run::ips_in_status;
use crate::prediction::{Feature, State};
use crate::text::list;
use crate::view::Service;

pub(super) const PENDING: &str = "pending-services";

/// In front of the requested IPs, this makes the request invalid, so that MetalLB assigns nothing. Changing the type instead would
/// drop the Service's node ports and class.
const ON_HOLD: &str = "on-hold:";

pub(super) fn check(after: &State) -> Vec<MigrationProblem> {
    let (program, product) = (&after.program, after.program.product);
    let has_ip = |service: &Service| !ips_in_status(service).is_empty();
    if product.has(Feature::SafeStart) || !after.services.iter().any(has_ip) {
        return Vec::new();
    }
    // Beside the Services of a cluster, a manifest without a UID has not been applied.
    let has_uids = after.services.iter().any(|service| !service.uid.is_empty());
    let classes = program.effective_params().classes;
    let (held, pending): (Vec<&Service>, Vec<&Service>) = after
        .services
        .iter()
        .filter(|service| !has_ip(service) && (!has_uids || !service.uid.is_empty()))
        .filter(|service| classes.contains(&program.read_service(service)))
        .partition(|service| is_on_hold(service));

    let undo = how_to_release();
    let mut problems = Vec::new();
    if !pending.is_empty() {
        let message = format!(
            "when {product} starts, it can give an IP in use to a pending Service, and renumber other Services. Pending: {}",
            names(&pending)
        );
        problems.push(MigrationProblem {
            advice: Some(format!(
                "put these Services on hold as below. If Flux manages a Service, commit its annotation instead, because Flux would remove it. Once MetalLB runs, {undo}"
            )),
            patches: pending.into_iter().map(put_on_hold).collect(),
            ..MigrationProblem::error(PENDING, message)
        });
    }
    if !held.is_empty() {
        let message = format!(
            "these Services are on hold, and get no IP: {}",
            names(&held)
        );
        problems.push(MigrationProblem {
            advice: Some(format!("once MetalLB runs, {undo}")),
            ..MigrationProblem::warning(PENDING, message)
        });
    }
    problems
}

/// Whether a pending Service has the patch that `ferrolb migrate verify` prints.
pub fn is_on_hold(service: &Service) -> bool {
    ips_in_status(service).is_empty() && requested_ips(service).starts_with(ON_HOLD)
}

/// The advice that ends the hold of a Service.
pub fn how_to_release() -> String {
    format!(
        "remove `{ON_HOLD}` from the annotation {ANNOTATION_LOAD_BALANCER_IPS} with `kubectl edit service`"
    )
}

fn names(services: &[&Service]) -> String {
    list(&Vec::from_iter(services.iter().map(|service| &service.key)))
}

fn requested_ips(service: &Service) -> &str {
    service.annotation_ips.as_deref().unwrap_or_default()
}

fn put_on_hold(service: &Service) -> Patch {
    let request = format!("{ON_HOLD}{}", requested_ips(service));
    Patch {
        body: json!({"metadata": {"annotations": {ANNOTATION_LOAD_BALANCER_IPS: request}}}),
        repaired: Service {
            annotation_ips: Some(request),
            ..service.clone()
        },
    }
}
