//! Changes Services so that they keep their IPs with both formats, and with every release of MetalLB.
//!
//! A repaired Service requests its current IPs and its sharing key with the fields of 0.12, and requests nothing else.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_compat::Format;
use ferrolb_compat::names::{
    ANNOTATION_ADDRESS_POOL, ANNOTATION_ALLOW_SHARED_IP, ANNOTATION_LOAD_BALANCER_IPS,
};
use serde_json::{Value, json};

use crate::controller::interpret;
use crate::prediction::{Feature, Product};
use crate::view::{ObjectKey, Service};

/// With the IP, the sharing key for Services that have none.
pub(super) const NEW_KEY: &str = "ports-of-";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Patch {
    pub repaired: Service,
    /// The JSON merge patch (RFC 7386) that leads to `repaired`.
    pub body: Value,
}

impl Patch {
    /// `None`: the Service needs no change.
    fn new(service: &Service, sharing_key: String, product: Product) -> Option<Self> {
        let ips = service.ingress.join(",");
        // `spec.loadBalancerIP` holds only one IP, and must not be set beside the annotation.
        let uses_annotation = service.ingress.len() > 1 || service.annotation_ips.is_some();
        let mut repaired = Service {
            annotation_pool: None,
            annotation_ips: uses_annotation.then(|| ips.clone()),
            load_balancer_ip: if uses_annotation { String::new() } else { ips },
            sharing_key,
            new_annotations: BTreeMap::new(),
            ..service.clone()
        };

        let mut body = Value::Null;
        let mut annotate = |name: &str, value| body["metadata"]["annotations"][name] = value;
        for name in service.new_annotations.keys() {
            annotate(&format!("metallb.io/{name}"), Value::Null);
        }
        if service.annotation_pool.is_some() {
            annotate(ANNOTATION_ADDRESS_POOL, Value::Null);
        }
        if repaired.annotation_ips != service.annotation_ips {
            annotate(ANNOTATION_LOAD_BALANCER_IPS, json!(repaired.annotation_ips));
        }
        if repaired.sharing_key != service.sharing_key {
            annotate(ANNOTATION_ALLOW_SHARED_IP, json!(repaired.sharing_key));
        }
        if repaired.load_balancer_ip != service.load_balancer_ip {
            let ip = Some(&repaired.load_balancer_ip).filter(|ip| !ip.is_empty());
            body["spec"]["loadBalancerIP"] = json!(ip);
        }
        // MetalLB wants a request for each family of the cluster IPs.
        if !product.has(Feature::Extensions)
            && service.prefers_dual_stack
            && service.ingress.len() < service.cluster_ips.len()
        {
            repaired.prefers_dual_stack = false;
            repaired.cluster_ips.truncate(1);
            body["spec"]["ipFamilyPolicy"] = json!("SingleStack");
        }
        (!body.is_null()).then_some(Self { repaired, body })
    }
}

/// The patches for each affected Service. They include the Services on the same IP whose sharing key depends on the format: otherwise,
/// one of those would lose the IP instead. `format` is the active one, and `product` comes next.
pub(super) fn plan(
    services: &[Service],
    format: Format,
    product: Product,
    is_affected: impl Fn(&Service) -> bool,
) -> BTreeMap<ObjectKey, Vec<Patch>> {
    let common_keys = match product.has(Feature::Extensions) {
        true => BTreeMap::new(),
        false => common_keys(services, format),
    };
    let key_of = |service: &Service| {
        service
            .ingress
            .iter()
            .find_map(|ip| common_keys.get(ip).cloned())
            .unwrap_or_else(|| interpret(service, format).sharing_key.clone())
    };
    let (affected, others): (Vec<&Service>, Vec<&Service>) =
        services.iter().partition(|service| is_affected(service));
    let mut with_other_key: BTreeMap<&String, Vec<&Service>> = BTreeMap::new();
    for service in others {
        if interpret(service, Format::Resources).sharing_key != service.sharing_key
            || key_of(service) != service.sharing_key
        {
            for ip in &service.ingress {
                with_other_key.entry(ip).or_default().push(service);
            }
        }
    }
    let mut plans = BTreeMap::new();
    let mut planned = BTreeSet::new();
    for service in affected {
        let (mut pending, mut patches) = (vec![service], Vec::new());
        while let Some(next) = pending.pop() {
            if planned.insert(&next.key) {
                patches.extend(Patch::new(next, key_of(next), product));
                let sharing = next
                    .ingress
                    .iter()
                    .filter_map(|ip| with_other_key.remove(ip));
                pending.extend(sharing.flatten());
            }
        }
        plans.insert(service.key.clone(), patches);
    }
    plans
}

/// A sharing key for each shared IP. With FerroLB's setting `share: ports`, its Services may have none in common.
fn common_keys(services: &[Service], format: Format) -> BTreeMap<&String, String> {
    let mut keys: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for service in services {
        for ip in &service.ingress {
            // Without a running controller, the active format is only assumed.
            let key = [format, Format::Resources]
                .into_iter()
                .map(|format| interpret(service, format).sharing_key.clone())
                .find(|key| !key.is_empty());
            keys.entry(ip).or_default().push(key.unwrap_or_default());
        }
    }
    keys.into_iter()
        .filter(|(_, keys)| keys.len() > 1)
        .map(|(ip, keys)| {
            let existing = keys.into_iter().find(|key| !key.is_empty());
            (ip, existing.unwrap_or_else(|| format!("{NEW_KEY}{ip}")))
        })
        .collect()
}

/// All Services after these patches.
pub(super) fn apply<'a>(
    services: &[Service],
    patches: impl Iterator<Item = &'a Patch>,
) -> Vec<Service> {
    let repaired: BTreeMap<&ObjectKey, &Service> = patches
        .map(|patch| (&patch.repaired.key, &patch.repaired))
        .collect();
    services
        .iter()
        .map(|service| {
            repaired
                .get(&service.key)
                .copied()
                .unwrap_or(service)
                .clone()
        })
        .collect()
}
