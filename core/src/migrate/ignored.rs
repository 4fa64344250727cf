//! Warns of fields and annotations that FerroLB obeys, and that a release of MetalLB ignores without an error.
//!
//! The prediction does not show them: existing Services keep their IPs, and the harm comes later, for example when a Service of another
//! namespace gets an IP from a reserved pool.

use ferrolb_compat::Format;
use ferrolb_compat::names::{ANNOTATION_PREFIX, ANNOTATION_WITHOUT_ENDPOINTS};
use serde_json::Value;

use super::services::NEWER_ANNOTATION;
use super::{BgpMode, MigrationProblem, Release, since};
use crate::reason::Code;
use crate::text::list;
use crate::view::Service;

const AS_PATH_PREPEND_FIELD: &str = "asPathPrepend";

/// From this release on, a `serviceAllocation` without namespaces and selectors matches every Service, as in FerroLB. Before, it matches none.
const EMPTY_ALLOCATION_MATCHES_ALL: Release = Release::new(15, 0);

/// The kind, the field of `spec`, and the first release whose CRD has that field.
///
/// `dualStackAddressFamily` is left out, because the releases without it send both families anyway. So are `dynamicASN` and `interface`,
/// because a peer needs them, and the releases without them [reject](super::rejections) that peer.
const NEWER_FIELDS: [(&str, &str, Release); 11] = [
    (
        "IPAddressPool",
        "serviceAllocation",
        since::SERVICE_ALLOCATION,
    ),
    ("L2Advertisement", "interfaces", Release::new(13, 6)),
    (
        "L2Advertisement",
        "serviceSelectors",
        since::SERVICE_SELECTORS,
    ),
    (
        "L2Advertisement",
        "preferredNodeSelectors",
        Release::new(16, 2),
    ),
    (
        "BGPAdvertisement",
        "serviceSelectors",
        since::SERVICE_SELECTORS,
    ),
    (
        "BGPAdvertisement",
        AS_PATH_PREPEND_FIELD,
        since::AS_PATH_PREPEND,
    ),
    ("BGPPeer", "vrf", since::VRF),
    ("BGPPeer", "connectTime", since::CONNECT_TIME),
    ("BGPPeer", "disableMP", since::DISABLE_MP),
    ("BGPPeer", "enableGracefulRestart", since::GRACEFUL_RESTART),
    ("BGPPeer", "localASN", since::LOCAL_ASN),
];

/// One warning for each field that the target's CRDs drop.
pub fn check_fields(resources: &[Value], target: Release) -> Vec<MigrationProblem> {
    NEWER_FIELDS
        .into_iter()
        .filter(|(_, _, first_release)| *first_release > target)
        .filter_map(|(kind, field, first_release)| {
            let names = names_where(resources, kind, |spec| is_set(&spec[field]))?;
            let message =
                format!("MetalLB {target} silently ignores spec.{field} of {kind} {names}");
            let mode = (field == AS_PATH_PREPEND_FIELD).then_some(BgpMode::FrrK8s);
            let in_mode = mode.map_or_else(String::new, |mode| format!(" in {mode} mode"));
            let advice = format!(
                "choose MetalLB {first_release} or later{in_mode}, unless you can do without {field}"
            );
            let warning = MigrationProblem::warning(Code::NewerField.as_str(), message);
            Some(warning.with_fix(advice).offering(first_release, mode))
        })
        .collect()
}

/// Warns of the pools that the target leaves out when it assigns an IP automatically.
pub fn check_allocations(resources: &[Value], target: Release) -> Option<MigrationProblem> {
    if !(since::SERVICE_ALLOCATION..EMPTY_ALLOCATION_MATCHES_ALL).contains(&target) {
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
    let warning = MigrationProblem::warning("empty-allocation", message).with_fix(advice);
    Some(warning.offering(EMPTY_ALLOCATION_MATCHES_ALL, None))
}

/// The names of the resources of one kind whose `spec` has a property, or `None` if there is no such resource.
fn names_where(
    resources: &[Value],
    kind: &str,
    applies: impl Fn(&Value) -> bool,
) -> Option<String> {
    let names: Vec<&str> = resources
        .iter()
        .filter(|resource| resource["kind"] == kind && applies(&resource["spec"]))
        .filter_map(|resource| resource["metadata"]["name"].as_str())
        .collect();
    (!names.is_empty()).then(|| list(&names))
}

/// The API server fills in the defaults of the installed CRD, which are zero values for a feature that is off.
pub fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(is_on) => *is_on,
        Value::Number(number) => number.as_i64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}

/// One warning for each annotation of a Service that has an effect with the `active` format, and none with the target.
pub fn check_annotations(
    services: &[Service],
    active: Format,
    target: Release,
) -> Vec<MigrationProblem> {
    let loses_new_prefix = active.new_service_fields() && !target.has_new_annotations();
    let mut warnings = Vec::new();
    for service in services {
        let warning = |annotation: &str| {
            let message = format!(
                "MetalLB {target} silently ignores the annotation {annotation} of Service {}",
                service.key
            );
            MigrationProblem::warning(NEWER_ANNOTATION, message)
        };
        for (name, value) in &service.new_annotations {
            if loses_new_prefix && value != value_with_old_prefix(service, name) {
                let advice = format!(
                    "set the annotation {ANNOTATION_PREFIX}{name} to the same value, also in the Service's source, or the Service can get another IP when it is created again"
                );
                warnings.push(warning(&format!("metallb.io/{name}")).with_fix(advice));
            }
        }
        if service.needs_no_endpoint {
            let advice = "give the Service a ready endpoint, because MetalLB announces no Service without one";
            warnings.push(warning(ANNOTATION_WITHOUT_ENDPOINTS).with_fix(advice));
        }
    }
    warnings
}

fn value_with_old_prefix<'a>(service: &'a Service, name: &str) -> &'a str {
    match name {
        "address-pool" => service.annotation_pool.as_deref().unwrap_or_default(),
        "loadBalancerIPs" => service.annotation_ips.as_deref().unwrap_or_default(),
        _ => &service.sharing_key,
    }
}
