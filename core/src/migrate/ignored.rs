//! Warns of fields and annotations that FerroLB obeys, and that a release of MetalLB ignores without an error.
//!
//! The prediction does not show them: existing Services keep their IPs, and the harm comes later, for example when a Service of another
//! namespace gets an IP from a reserved pool.

use ferrolb_compat::Format;
use ferrolb_compat::names::{ANNOTATION_PREFIX, ANNOTATION_WITHOUT_ENDPOINTS};
use serde_json::Value;

use super::services::NEWER_ANNOTATION;
use super::{MigrationProblem, Release};
use crate::reason::Code;
use crate::text::list;
use crate::view::Service;

/// The first release with `serviceAllocation`. Earlier ones drop the field.
pub(super) const SERVICE_ALLOCATION_SINCE: Release = Release::new(13, 8);

/// The kind, the field of `spec`, and the first release whose CRD has that field. `None`: no known release has it.
///
/// `dualStackAddressFamily` is left out, because the releases without it send both families anyway.
const NEWER_FIELDS: [(&str, &str, Option<Release>); 12] = [
    (
        "IPAddressPool",
        "serviceAllocation",
        Some(SERVICE_ALLOCATION_SINCE),
    ),
    ("L2Advertisement", "interfaces", since(13, 6)),
    ("L2Advertisement", "serviceSelectors", since(16, 0)),
    ("L2Advertisement", "preferredNodeSelectors", None),
    ("BGPAdvertisement", "serviceSelectors", since(16, 0)),
    ("BGPPeer", "vrf", since(13, 8)),
    ("BGPPeer", "connectTime", since(14, 4)),
    ("BGPPeer", "disableMP", since(14, 4)),
    ("BGPPeer", "enableGracefulRestart", since(14, 6)),
    ("BGPPeer", "dynamicASN", since(14, 9)),
    ("BGPPeer", "interface", since(15, 0)),
    ("BGPPeer", "localASN", since(16, 0)),
];

const fn since(minor: u8, patch: u8) -> Option<Release> {
    Some(Release::new(minor, patch))
}

/// One warning for each field that the target's CRDs drop.
pub fn check_fields(resources: &[Value], target: Release) -> Vec<MigrationProblem> {
    let mut warnings = Vec::new();
    for (kind, field, first_release) in NEWER_FIELDS {
        let advice = match first_release {
            Some(release) if release <= target => continue,
            Some(release) => {
                format!("choose MetalLB {release} or later, unless you can do without {field}")
            }
            None => format!("keep FerroLB, unless you can do without {field}"),
        };
        if let Some(names) = names_where(resources, kind, |spec| is_set(&spec[field])) {
            let message =
                format!("MetalLB {target} silently ignores spec.{field} of {kind} {names}");
            warnings.push(
                MigrationProblem::warning(Code::NewerField.as_str(), message).with_fix(advice),
            );
        }
    }
    warnings
}

/// The names of the resources of one kind whose `spec` has a property, or `None` if there is no such resource.
pub(super) fn names_where(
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
