//! Finds the Services that `ferrolb explain IP` is about.

use std::net::IpAddr;

use anyhow::Context as _;
use ferrolb_compat::names::ANNOTATION_LOAD_BALANCER_IPS;
use ferrolb_core::view::{ObjectKey, Service};

use crate::commands::shared::cluster::is_forbidden;
use crate::kubernetes::{Observer, decode, objects};

/// The Services that have the IP, followed by those that request it and still wait for one.
///
/// An account that may not list all Services finds those in the observer's namespace, which -n or the context has selected.
pub(super) async fn services(observer: &Observer, ip: IpAddr) -> anyhow::Result<Vec<ObjectKey>> {
    let namespace = &observer.namespace;
    let (listed, scope) = match observer.list("/api/v1/services?resourceVersion=0").await {
        Err(error) if is_forbidden(&error) => (
            observer
                .list(&format!("/api/v1/namespaces/{namespace}/services"))
                .await,
            format!(" in the namespace {namespace}, and this account cannot list all Services"),
        ),
        listed => (listed, String::new()),
    };
    let mut all = Vec::new();
    for object in listed.context("cannot list the Services")? {
        all.push(objects::service(decode::from_value(object)?));
    }
    let load_balancers = all.iter().filter(|service| service.is_load_balancer);
    let holders = load_balancers
        .clone()
        .filter(|service| has(&service.ingress, ip));
    let waiting =
        load_balancers.filter(|service| service.ingress.is_empty() && requests(service, ip));
    let keys: Vec<ObjectKey> = holders
        .chain(waiting)
        .map(|service| service.key.clone())
        .collect();
    if keys.is_empty() {
        let other_use = all.iter().find_map(|service| other_use(service, ip));
        anyhow::bail!(
            "no Service has or requests the load balancer IP {ip}{scope}{}",
            other_use.unwrap_or_default()
        );
    }
    Ok(keys)
}

/// An IPv6 address has several spellings.
fn has(texts: impl IntoIterator<Item = impl AsRef<str>>, ip: IpAddr) -> bool {
    texts
        .into_iter()
        .any(|text| text.as_ref().trim().parse() == Ok(ip))
}

fn requests(service: &Service, ip: IpAddr) -> bool {
    let annotation = ANNOTATION_LOAD_BALANCER_IPS.rsplit('/').next();
    let lists = [
        Some(&service.load_balancer_ip),
        service.annotation_ips.as_ref(),
        annotation.and_then(|name| service.new_annotations.get(name)),
    ];
    lists
        .into_iter()
        .flatten()
        .any(|list| has(list.split(','), ip))
}

fn other_use(service: &Service, ip: IpAddr) -> Option<String> {
    let key = &service.key;
    if has(&service.cluster_ips, ip) {
        Some(format!("; it is the cluster IP of Service {key}"))
    } else if service.external_ips.contains(&ip) {
        Some(format!(
            "; it is in spec.externalIPs of Service {key}, which FerroLB does not announce"
        ))
    } else {
        None
    }
}
