//! The addresses that a Service requests.

use ferrolb_compat::Format;
use std::borrow::Cow;
use std::net::IpAddr;

use ferrolb_compat::go::ip::parse_ip;

use crate::controller::allocator::Sharing;

use crate::ip::{FamilyError, IpFamily};
use crate::reason::RequestError;
use crate::text::excerpt;
use crate::view::Service;

/// `spec.clusterIPs` without the empty entries that servers before 1.20 send.
pub(super) fn cluster_ips(service: &Service) -> impl Iterator<Item = &str> {
    service
        .cluster_ips
        .iter()
        .map(String::as_str)
        .filter(|text| !text.is_empty())
}

/// The address families of the cluster IPs. The Service's addresses must have the same.
pub(super) fn family(service: &Service) -> Result<IpFamily, FamilyError> {
    let ips = cluster_ips(service)
        .map(|text| parse_ip(text).ok_or_else(|| FamilyError::Invalid(excerpt(text))))
        .collect::<Result<Vec<_>, _>>()?;
    IpFamily::of_all(&ips)
}

/// The families that the Service's addresses may have, the best first.
pub(super) fn families(service: &Service) -> Result<Vec<IpFamily>, FamilyError> {
    let family = family(service)?;
    if family != IpFamily::Dual || !service.prefers_dual_stack {
        return Ok(vec![family]);
    }
    let mut families = vec![IpFamily::Dual, IpFamily::V4, IpFamily::V6];
    let mut ips = cluster_ips(service);
    if ips.next().is_some_and(|ip| ip.contains(':')) {
        families.swap(1, 2);
    }
    Ok(families)
}

/// The Service with only the fields that count.
pub(crate) fn interpret(service: &Service, format: Format) -> Cow<'_, Service> {
    let is_new = format.new_service_fields();
    if service.new_annotations.is_empty() && (is_new || !service.prefers_dual_stack) {
        return Cow::Borrowed(service);
    }
    let mut service = service.clone();
    // MetalLB 0.12 always assigns both families. A Service that requests one IP cannot get both, so the policy lets it keep that IP.
    service.prefers_dual_stack &= is_new || matches!(addresses(&service), Ok(Some(_)));
    let annotations = std::mem::take(&mut service.new_annotations);
    for (name, value) in annotations.into_iter().filter(|_| is_new) {
        match name.as_str() {
            "address-pool" => service.annotation_pool = Some(value),
            "loadBalancerIPs" => service.annotation_ips = Some(value),
            _ => service.sharing_key = value,
        }
    }
    Cow::Owned(service)
}

/// Whether the Service requests particular IPs.
pub(super) fn has_addresses(service: &Service) -> bool {
    !service.load_balancer_ip.is_empty()
        || service.annotation_ips.is_some()
        || service.new_annotations.contains_key("loadBalancerIPs")
}

pub(super) fn addresses(service: &Service) -> Result<Option<Vec<IpAddr>>, RequestError> {
    let annotation = service.annotation_ips.as_deref().unwrap_or_default();
    match (annotation, service.load_balancer_ip.as_str()) {
        ("", "") => Ok(None),
        ("", spec) => match parse_ip(spec) {
            Some(ip) => Ok(Some(vec![ip])),
            None => Err(RequestError::Spec(excerpt(spec))),
        },
        (annotation, "") => {
            let ips: Option<Vec<IpAddr>> = annotation
                .split(',')
                .map(|text| parse_ip(text.trim()))
                .collect();
            let ips = ips.ok_or_else(|| RequestError::Annotation(excerpt(annotation)))?;
            IpFamily::of_all(&ips).map_err(RequestError::Family)?;
            Ok(Some(ips))
        }
        _ => Err(RequestError::Both),
    }
}

pub(super) fn pool(service: &Service) -> Option<&str> {
    service
        .annotation_pool
        .as_deref()
        .filter(|pool| !pool.is_empty())
}

pub(super) fn sharing(service: &Service) -> Sharing {
    let selector = service.selector.iter();
    let labels = selector.filter(|_| service.local_traffic_policy);
    let labels: Vec<String> = labels
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let mut ports = service.ports.clone();
    ports.sort_unstable();
    Sharing {
        service: service.key.clone(),
        key: service.sharing_key.clone(),
        backend: labels.join(","),
        by_ports: !service.local_traffic_policy,
        ports,
    }
}
