//! Finds the Services that are about to lose their IP.
//!
//! Custom resources may lack an IP that is in use, and the other format may read a Service differently. The controller then waits some
//! seconds for a correction, and reports nothing meanwhile.

use std::net::IpAddr;

use ferrolb_core::config::sources::{DELETION_DELAY, SETTLE_TIME};
use ferrolb_core::migrate::format_name;
use ferrolb_core::reason::{Code, Description};
use ferrolb_core::text::list;

use super::{Assignments, Finding};

/// Problems in which the IP in the status is not from this load balancer, so the pools are not at fault.
const OTHER_WRITERS: [Code; 2] = [Code::OtherLoadBalancer, Code::OtherWriter];

/// # Manual: `address-changing` (status)
/// Cause: the custom resources no longer allow the IP of a Service, or the format of the configuration is changing to one that does not.
/// The controller [takes it away](configuration.md#change-or-remove-a-pool) within seconds
///
/// Fix: if that is not intended, undo the change of the configuration at once. Afterwards, [request the former
/// IP](services.md#request-an-ip-or-a-pool)
pub(super) fn findings(assignments: &Assignments, known: &[Finding]) -> Vec<Finding> {
    let has_other_writer = known
        .iter()
        .any(|finding| finding.is_error() && finding.is_any(&OTHER_WRITERS));
    if assignments.has_earlier_config || has_other_writer {
        return Vec::new();
    }
    let (settle, deletion) = (SETTLE_TIME.as_secs(), DELETION_DELAY.as_secs());
    let (cause, advice) = match assignments.next_format {
        Some(format) => (
            format!(" in the change to {}", format_name(format)),
            format!(
                "restore the configuration that was just deleted: the controller changes the format {deletion} s after the deletion. Then `ferrolb migrate verify` shows how to keep the IP"
            ),
        ),
        None => (
            ", which the custom resources no longer allow".to_owned(),
            format!(
                "if that is not intended, undo the change of the IPAddressPool now: the controller acts {settle} s after the last edit, or {deletion} s after the pool was deleted"
            ),
        ),
    };
    let mut findings = Vec::new();
    for write in &assignments.delayed_changes {
        let Some(service) = assignments.services.get(&write.key) else {
            continue;
        };
        let lost: Vec<IpAddr> = service
            .ingress
            .iter()
            .filter_map(|ip| ip.parse().ok())
            .filter(|ip| !write.addresses.contains(ip))
            .collect();
        if lost.is_empty() {
            continue;
        }
        let replacement = match write.addresses[..] {
            [] => "no other IP".to_owned(),
            _ => list(&write.addresses),
        };
        let message = format!(
            "is about to lose {}{cause}, and will have {replacement}",
            list(&lost)
        );
        let description = Description::error(Code::AddressChanging, message, &advice);
        findings.push(Finding::new(service.reference(), description));
    }
    findings
}
