//! What is wrong with a Service, apart from whether it gets an address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_compat::Format;
use ferrolb_compat::names::{
    ANNOTATION_ADDRESS_POOL, ANNOTATION_ALLOCATED_FROM_POOL, ANNOTATION_LOAD_BALANCER_IPS,
};

use super::request;
use crate::config::{Config, L2Advertisement, Pool, Selector};
use crate::ip::IpFamily;
use crate::reason::{self, Reason};
use crate::text::{MAX_NAMES, excerpt};
use crate::view::{Labels, REQUESTS, Service};

/// Why a Service with an address of this pool is not announced by any node, whatever their state.
pub(super) fn why_not_announced(config: &Config, pool: &Pool, service: &Labels) -> Option<Reason> {
    let selects = |selectors: &[Selector]| Selector::any(selectors, service);
    let mut layer2 = config.l2_advertisements_of(pool).peekable();
    let mut bgp = config.bgp_advertisements_of(pool).peekable();
    let selects_pool = layer2.peek().is_some() || bgp.peek().is_some();
    let pool = pool.name.clone();
    if layer2.any(|advertisement| selects(&advertisement.service_selectors)) {
        None
    } else if bgp.any(|advertisement| selects(&advertisement.service_selectors)) {
        let has_peers = !config.peers.is_empty() || !config.invalid_peers.is_empty();
        (!has_peers).then_some(Reason::new(reason::NoBgpPeer(pool)))
    } else {
        Some(Reason::new(reason::NoAdvertisement { pool, selects_pool }))
    }
}

/// The warning for the Services that share an IP, if their L2Advertisements make them elect among different nodes.
pub(super) fn different_advertisements<'a>(
    config: &Config,
    (address, pool): (IpAddr, &Pool),
    services: impl Iterator<Item = &'a Service>,
) -> Option<Reason> {
    let (mut elections, mut names) = (BTreeSet::new(), BTreeSet::new());
    for service in services {
        let matching: Vec<&L2Advertisement> = config
            .l2_advertisements_of(pool)
            .filter(|advertisement| {
                Selector::any(&advertisement.service_selectors, &service.labels)
            })
            .collect();
        if matching.is_empty() {
            continue;
        }
        let all = || matching.iter();
        let allows_all_nodes = all().any(|advertisement| advertisement.node_selectors.is_empty());
        let selected: BTreeSet<_> = all()
            .flat_map(|advertisement| &advertisement.node_selectors)
            .filter(|_| !allows_all_nodes)
            .collect();
        let preferred: BTreeSet<_> = all()
            .flat_map(|advertisement| &advertisement.preferred_nodes)
            .collect();
        elections.insert((selected, preferred));
        names.extend(all().map(|advertisement| &advertisement.name));
    }
    (elections.len() > 1).then(|| {
        Reason::new(reason::AdvertisementsDiffer {
            address,
            advertisements: names.into_iter().take(MAX_NAMES + 1).cloned().collect(),
        })
    })
}

/// Annotations of a Service without an effect. With the ConfigMap, only MetalLB 0.12's prefix counts. `is_misread`: the user has taken
/// [`ANNOTATION_ALLOCATED_FROM_POOL`] for a request.
pub(super) fn ignored_annotations(
    service: &Service,
    format: Format,
    is_misread: bool,
    has_ip: bool,
) -> Option<Reason> {
    let has_old = |name: &str| match name {
        "address-pool" => service.annotation_pool.is_some(),
        "loadBalancerIPs" => service.annotation_ips.is_some(),
        _ => !service.sharing_key.is_empty(),
    };
    let new = service
        .new_annotations
        .keys()
        .filter(|name| !format.new_service_fields() && !has_old(name))
        .map(|name| format!("metallb.io/{name}"));
    let has_request = || {
        let service = request::interpret(service, format);
        request::pool(&service).is_some() || request::has_addresses(&service)
    };
    let misread = is_misread && !has_request();
    let misread = misread.then(|| ANNOTATION_ALLOCATED_FROM_POOL.to_owned());
    let ignored: Vec<String> = new
        .chain(misread)
        .chain(service.unknown_annotations.iter().cloned())
        .take(MAX_NAMES + 1)
        .collect();
    if !ignored.is_empty() {
        return Some(Reason::new(reason::AnnotationIgnored {
            names: ignored,
            has_ip,
        }));
    }
    let mut labels = service.labels.keys();
    let label = labels.find(|name| {
        let name = name
            .strip_prefix("metallb.")
            .and_then(|name| name.split_once('/'));
        name.is_some_and(|(_, name)| REQUESTS.contains(&name) && !has_old(name))
    });
    label.map(|name| {
        Reason::new(reason::LabelIgnored {
            name: excerpt(name),
            has_ip,
        })
    })
}

/// The warning for a Service that requests an address or pool but is not of type LoadBalancer.
pub(super) fn request_without_effect(service: &Service, format: Format) -> Option<Reason> {
    let service = request::interpret(service, format);
    let name = if service.annotation_ips.is_some() {
        ANNOTATION_LOAD_BALANCER_IPS
    } else if service.annotation_pool.is_some() {
        ANNOTATION_ADDRESS_POOL
    } else {
        return None;
    };
    Some(Reason::new(reason::OtherType(name.to_owned())))
}

/// An address of a pool in `spec.externalIPs` that is none of the Service's `own`. Whether another Service has it can change at any
/// time, so [`super::Controller::problems`] adds that.
pub(super) fn warn_of_external_ip(
    config: &Config,
    service: &Service,
    own: &[IpAddr],
) -> Option<Reason> {
    let mut ips = service.external_ips.iter();
    let is_lost = |ip: &&IpAddr| {
        config.pools.iter().any(|pool| pool.contains(**ip))
            && !own.contains(ip)
            && !service
                .ingress
                .iter()
                .any(|assigned| assigned.parse() == Ok(**ip))
    };
    ips.find(is_lost).map(|ip| {
        Reason::new(reason::ExternalIp {
            address: *ip,
            is_assigned: false,
        })
    })
}

/// The warning for a Service that prefers dual-stack but has only one family. If no pool has the other family, the network is assumed not
/// to have it either.
pub(super) fn one_family(
    config: &Config,
    service: &Service,
    pool: &str,
    addresses: &[IpAddr],
) -> Option<Reason> {
    let ([address], [primary, _]) = (addresses, &service.cluster_ips[..]) else {
        return None;
    };
    let is_missing = |family: &IpFamily| *family != IpFamily::of(*address);
    let others = config.pools.iter().filter_map(|other| {
        let mut families = other.addresses.iter().map(|cidr| IpFamily::of(cidr.addr()));
        Some((&other.name, families.find(is_missing)?))
    });
    let (other, missing) = others.clone().next()?;
    let is_intended = request::has_addresses(service) || { others }.any(|(name, _)| name == pool);
    (!is_intended).then(|| {
        Reason::new(reason::OneFamily {
            missing,
            pool: pool.to_owned(),
            other: other.clone(),
            has_primary_family: primary.contains(':') == address.is_ipv6(),
        })
    })
}
