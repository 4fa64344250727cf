//! Tells the faults of applications from those of the load balancer, for `ferrolb preflight` and `status --ignore-applications`.
//!
//! Most clusters have a Service that has been broken for months. No load balancer can serve it, so it says nothing about a replacement,
//! an update or a reboot.

use std::collections::BTreeSet;

use ferrolb_core::reason::{Code, ProbeFailure, Severity};
use ferrolb_core::view::ObjectKey;

use super::{Components, Finding};

/// The pods of the Service do not serve it, or the pools cannot give the Service what it requests.
const FAULTS: [Code; 11] = [
    Code::AddressInUse,
    Code::AddressNotAllowed,
    Code::InvalidClusterIps,
    Code::InvalidRequest,
    Code::NoEndpoint,
    Code::NoFreeAddress,
    Code::NoPort,
    Code::PoolReserved,
    Code::PortInUse,
    Code::UnknownPool,
    Code::WrongFamily,
];

/// A refused probe has reached a pod that does not listen. A timeout does not count, because a node or the network can cause it.
fn is_refused_probe(finding: &Finding) -> bool {
    finding.is_probe_failure(ProbeFailure::ConnectionRefused)
}

/// The labels of a Service decide whether an advertisement selects it, and can keep it off a network on purpose.
fn is_fault(finding: &Finding) -> bool {
    finding.is_any(&FAULTS) || is_refused_probe(finding) || finding.is_excluded_by_selectors()
}

/// For `preflight`. MetalLB before 0.16 ignores `serviceSelectors`. If it announces a Service that they exclude, the replacement is what
/// would take that Service down, so the error has to stay.
pub(super) fn keep_errors_of_announced_services(components: &Components, findings: &mut [Finding]) {
    let announced = components.announced_services();
    for finding in findings {
        finding.facts.is_excluded_by_selectors &= !announced.contains(&finding.about.key);
    }
}

/// Turns the errors of applications into warnings. Returns the Services that have such errors.
pub(crate) fn tolerate_faults(findings: &mut [Finding]) -> BTreeSet<ObjectKey> {
    let mut services = BTreeSet::new();
    for finding in findings.iter_mut() {
        if finding.is_error() && is_fault(finding) {
            finding.severity = Severity::Warning;
            services.insert(finding.about.key.clone());
        }
    }
    findings.sort_by_key(Finding::weight);
    services
}
