//! Finds custom resources that work with FerroLB, and that a release of MetalLB rejects or does not use, for `verify --target`.
//!
//! These faults are in how a resource is written, so the parsed configuration does not show them.

use std::net::IpAddr;

use ferrolb_compat::go::duration::GoDuration;
use serde_json::Value;

use super::ignored::{
    AS_PATH_PREPEND_FIELD, AS_PATH_PREPEND_SINCE, SERVICE_ALLOCATION_SINCE, is_set, names_where,
};
use super::{MigrationProblem, Release};
use crate::config::parse::{MIXED_RANGE, ends_in_different_families};

/// The code for a keepalive time that MetalLB's native mode cannot have.
pub const KEEPALIVE_TIME: &str = "keepalive-time";

/// The code for an `asPathPrepend`, which only MetalLB's frr-k8s mode accepts.
pub const AS_PATH_PREPEND: &str = "as-path-prepend";

/// From this release on, a `serviceAllocation` without namespaces and selectors matches every Service, as in FerroLB. Before, it matches none.
const EMPTY_ALLOCATION_MATCHES_ALL: Release = Release::new(15, 0);

/// From this release on, the start and the end of a range must be in the same IP family.
const RANGES_HAVE_ONE_FAMILY: Release = Release::new(16, 2);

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

/// The target's BGP mode is not known, so this assumes one of the two that the guide installs. An advertisement counts even if it selects no pool.
pub fn check_as_path_prepend(resources: &[Value], target: Release) -> Option<MigrationProblem> {
    if target < AS_PATH_PREPEND_SINCE {
        return None;
    }
    let advertisements = names_where(resources, "BGPAdvertisement", |spec| {
        is_set(&spec[AS_PATH_PREPEND_FIELD])
    })?;
    let message = format!(
        "MetalLB {target} needs frr-k8s mode for spec.asPathPrepend of BGPAdvertisement {advertisements}. In native and FRR mode, it rejects the whole configuration, and announces no IP"
    );
    let advice = format!(
        "remove asPathPrepend. If these routes need the longer AS path, install MetalLB in frr-k8s mode instead, and pass --allow {AS_PATH_PREPEND}"
    );
    Some(MigrationProblem::error(AS_PATH_PREPEND, message).with_fix(advice))
}

/// Finds the ranges between IP families that the target rejects.
pub fn check_ranges(resources: &[Value], target: Release) -> Option<MigrationProblem> {
    // Earlier releases only reject a start that is after the end, which they compare in the 16-byte form.
    let as_ipv6 = |ip| match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    let pools = names_where(resources, "IPAddressPool", |spec| {
        spec["addresses"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .filter_map(ends_in_different_families)
            .any(|(start, end)| target >= RANGES_HAVE_ONE_FAMILY || as_ipv6(start) > as_ipv6(end))
    })?;
    let message = format!(
        "spec.addresses of IPAddressPool {pools} has a range that starts and ends in different IP families. MetalLB {target} rejects the whole configuration for that, and announces no IP"
    );
    let advice = "remove that range, which has no IP, or write one range for each IP family";
    Some(MigrationProblem::error(MIXED_RANGE, message).with_fix(advice))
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
