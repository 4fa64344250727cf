//! Finds custom resources that work with FerroLB, and that a release of MetalLB rejects or does not use, for `verify --target`.
//!
//! Both faults are in how a resource is written, so the parsed configuration does not show them.

use ferrolb_compat::go::duration::GoDuration;
use serde_json::Value;

use super::ignored::{SERVICE_ALLOCATION_SINCE, is_set, names_where};
use super::{MigrationProblem, Release};

/// The code for a keepalive time that MetalLB's native mode cannot have.
pub const KEEPALIVE_TIME: &str = "keepalive-time";

/// From this release on, a `serviceAllocation` without namespaces and selectors matches every Service, as in FerroLB. Before, it matches none.
const EMPTY_ALLOCATION_MATCHES_ALL: Release = Release::new(15, 0);

/// MetalLB's native mode rejects every `keepaliveTime` but zero, even one that equals the default.
/// `is_error`: the configuration from which the resources were made works in native mode.
pub fn check_keepalive_times(
    resources: &[Value],
    target: Release,
    is_error: bool,
) -> Option<MigrationProblem> {
    let peers = names_where(resources, "BGPPeer", |spec| {
        let time = spec["keepaliveTime"].as_str().map(GoDuration::parse);
        matches!(time, Some(Ok(GoDuration(nanoseconds))) if nanoseconds != 0)
    })?;
    let message = format!(
        "MetalLB {target} needs FRR mode for spec.keepaliveTime of BGPPeer {peers}. In native mode, it rejects the whole configuration, and announces no IP"
    );
    let advice = "remove keepaliveTime, whose default is a third of the hold time, or install MetalLB in FRR mode";
    Some(MigrationProblem {
        is_error,
        ..MigrationProblem::warning(KEEPALIVE_TIME, message).with_fix(advice)
    })
}

pub fn check_allocations(resources: &[Value], target: Release) -> Option<MigrationProblem> {
    if !(SERVICE_ALLOCATION_SINCE..EMPTY_ALLOCATION_MATCHES_ALL).contains(&target) {
        return None;
    }
    let pools = names_where(resources, "IPAddressPool", |spec| {
        let allocation = &spec["serviceAllocation"];
        let selects = ["namespaces", "namespaceSelectors", "serviceSelectors"]
            .iter()
            .any(|field| is_set(&allocation[field]));
        allocation.is_object() && !selects && spec["autoAssign"] != false
    })?;
    let message = format!(
        "MetalLB {target} assigns no IP automatically from IPAddressPool {pools}, whose spec.serviceAllocation has neither namespaces nor selectors"
    );
    let advice = format!(
        "remove serviceAllocation, or choose MetalLB {EMPTY_ALLOCATION_MATCHES_ALL} or later"
    );
    Some(MigrationProblem::warning("empty-allocation", message).with_fix(advice))
}
