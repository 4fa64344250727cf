//! The Services whose IPs the replacement would change, and the request that causes such a change.

use std::io::{self, Write};
use std::net::IpAddr;

use ferrolb_compat::names::{ANNOTATION_ADDRESS_POOL, ANNOTATION_LOAD_BALANCER_IPS};
use ferrolb_core::config::Config;
use ferrolb_core::view::{Service, StatusWrite};

use crate::commands::shared::cluster::{ClusterSnapshot, text_or};

pub(super) struct ChangedIp<'c> {
    pub(super) service: &'c Service,
    status: StatusWrite,
    /// The configuration after the replacement.
    config: Option<&'c Config>,
}

pub(super) fn find(cluster: &ClusterSnapshot) -> Vec<ChangedIp<'_>> {
    let Some(replacement) = &cluster.replacement else {
        return Vec::new();
    };
    let after = &replacement.prediction.after;
    after
        .writes()
        .into_iter()
        .filter_map(|status| {
            Some(ChangedIp {
                service: cluster.assignments.services.get(&status.key)?,
                status,
                config: after.controller.config(),
            })
        })
        .filter(|change| !change.service.ingress.is_empty())
        .collect()
}

impl ChangedIp<'_> {
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let new: Vec<String> = self
            .status
            .addresses
            .iter()
            .map(IpAddr::to_string)
            .collect();
        let new = text_or(new.join(" and "), "no address");
        let old = self.service.ingress.join(" and ");
        let cause = self.cause().map(|cause| format!(", because {cause}"));
        writeln!(
            out,
            "  {}: {old} -> {new}{}",
            self.status.key,
            cause.unwrap_or_default()
        )
    }

    /// The request that the present IPs do not meet, and the fix. Older releases of MetalLB ignore some annotations.
    fn cause(&self) -> Option<String> {
        let (service, config) = (self.service, self.config?);
        let present: Vec<IpAddr> = parse_ips(service.ingress.iter().map(String::as_str));
        let field = Some(&service.load_balancer_ip)
            .filter(|ip| !ip.is_empty())
            .map(|ip| ("spec.loadBalancerIP".to_owned(), ip.as_str()));
        let other_ips = self
            .annotation(ANNOTATION_LOAD_BALANCER_IPS, &service.annotation_ips)
            .or(field)
            .filter(|(_, ips)| parse_ips(ips.split(',')) != present);
        if let Some((request, _)) = other_ips {
            return Some(format!(
                "its {request} requests another IP. To keep the present one, set it to {}, or remove it",
                service.ingress.join(",")
            ));
        }
        let (request, requested) =
            self.annotation(ANNOTATION_ADDRESS_POOL, &service.annotation_pool)?;
        let first = *present.first()?;
        let pool = &config.pools.iter().find(|pool| pool.contains(first))?.name;
        (*pool != requested).then(|| {
            format!("its {request} requests another pool. To keep the IP, set it to {pool}, or remove it")
        })
    }

    /// The description and the value of the annotation that counts. `key` and `value` are those with the prefix of MetalLB 0.12.
    fn annotation<'a>(&'a self, key: &str, value: &'a Option<String>) -> Option<(String, &'a str)> {
        let (_, name) = key.split_once('/')?;
        let with_new_prefix = self.service.new_annotations.get(name);
        match with_new_prefix.filter(|_| {
            self.config
                .is_some_and(|config| config.format.new_service_fields())
        }) {
            Some(value) => Some((format!("annotation metallb.io/{name}"), value)),
            None => Some((format!("annotation {key}"), value.as_deref()?)),
        }
    }
}

/// In ascending order, without malformed ones.
fn parse_ips<'a>(texts: impl Iterator<Item = &'a str>) -> Vec<IpAddr> {
    let mut ips: Vec<IpAddr> = texts.filter_map(|ip| ip.trim().parse().ok()).collect();
    ips.sort_unstable();
    ips
}
