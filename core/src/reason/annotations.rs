//! Requests in a Service that have no effect.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_compat::go::quote::quote;
use ferrolb_compat::names::{ANNOTATION_LOAD_BALANCER_IPS, ANNOTATION_PREFIX};
use ferrolb_compat::yaml::decode::similar;

use super::advice::remove_or;
use super::{ANNOUNCE_FAILED, Classification, Code, Describe};
use crate::text::{MAX_NAMES, list};
use crate::view::{FOREIGN_ANNOTATIONS, REQUESTS};

/// # Manual: `annotation-ignored` (settings)
/// Cause: the annotation is unknown; belongs to another load balancer; begins with `metallb.io/`, which is not supported with MetalLB
/// 0.12's ConfigMap; or is `ip-allocated-from-pool`, which only reports the pool. Or it was set as a label instead of an annotation.
/// `ferrolb explain` also finds annotations that were put by mistake on the pods, Deployment, Namespace, Ingress or Gateway
///
/// Fix: remove the annotation to keep the current IP. If you instead rename it as the Event suggests, its request takes effect, so the
/// Service can get another IP or become pending
const IGNORED: Classification =
    Classification::warning(Code::AnnotationIgnored, "AnnotationIgnored");

/// The names of annotations without an effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnnotationIgnored {
    pub names: Vec<String>,
    pub has_ip: bool,
}

impl Describe for AnnotationIgnored {
    fn classification(&self) -> Classification {
        IGNORED
    }

    fn message(&self) -> String {
        let names: Vec<String> = self.names.iter().map(|name| quote(name)).collect();
        format!("ignored annotations: {}", list(&names))
    }

    fn advice(&self) -> String {
        let known: BTreeSet<String> = self
            .names
            .iter()
            .take(MAX_NAMES)
            .flat_map(|name| closest_annotations(name))
            .map(|name| format!("{ANNOTATION_PREFIX}{name}"))
            .collect();
        let correction = format!("use {}", Vec::from_iter(known).join(" or "));
        advice_for_request(&correction, self.has_ip)
    }
}

/// A pending Service has nothing to lose, and may be pending because its request is ignored.
fn advice_for_request(correction: &str, has_ip: bool) -> String {
    if has_ip {
        remove_or(correction)
    } else {
        correction.to_owned()
    }
}

/// The annotations that one without an effect may stand for, without prefix.
pub fn closest_annotations(name: &str) -> &'static [&'static str] {
    let foreign = FOREIGN_ANNOTATIONS
        .iter()
        .find(|(foreign, _)| *foreign == name);
    let plain = name.rsplit('/').next().unwrap_or_default().to_lowercase();
    let ours = foreign.map(|(_, ours)| *ours);
    let ours = ours.or_else(|| similar(&plain, &mut REQUESTS.into_iter()));
    let index = match ours {
        Some(ours) => REQUESTS.iter().position(|known| *known == ours),
        None if plain.contains("shar") => Some(2),
        None if plain.contains("pool") => Some(0),
        None if plain.contains("ip") || plain.contains("addr") => Some(1),
        None => None,
    };
    index
        .and_then(|index| REQUESTS.get(index..=index))
        .unwrap_or(&REQUESTS)
}

/// A label with the name of an annotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LabelIgnored {
    pub name: String,
    pub has_ip: bool,
}

impl Describe for LabelIgnored {
    fn classification(&self) -> Classification {
        IGNORED
    }

    fn message(&self) -> String {
        format!("the label {} has no effect", quote(&self.name))
    }

    fn advice(&self) -> String {
        advice_for_request("write it below `annotations`", self.has_ip)
    }
}

/// An annotation of a Service that is not of type LoadBalancer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherType(pub String);

impl Describe for OtherType {
    fn classification(&self) -> Classification {
        IGNORED
    }

    fn message(&self) -> String {
        format!(
            "{} has no effect, because the Service is not of type LoadBalancer",
            self.0
        )
    }

    fn advice(&self) -> String {
        "set `type: LoadBalancer`, or remove it".to_owned()
    }
}

/// An IP of a pool in `spec.externalIPs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalIp {
    pub address: IpAddr,
    /// Whether another Service has the IP. The Event does not name that Service, which may be another tenant's.
    pub is_assigned: bool,
}

/// # Manual: `external-ip` (settings)
/// Cause: `spec.externalIPs` has an address of a pool. kube-proxy accepts connections to it, but a node announces it only
/// while another Service has it
///
/// Fix: remove the address there once no client uses it. If it is free, you can request it instead, which changes the Service's IP
impl Describe for ExternalIp {
    fn classification(&self) -> Classification {
        Classification::warning(Code::ExternalIp, ANNOUNCE_FAILED)
    }

    fn message(&self) -> String {
        let state = if self.is_assigned {
            "is the load balancer IP of another Service, and works only as long as it is announced for that one"
        } else {
            "is not announced"
        };
        format!("{} in spec.externalIPs {state}", self.address)
    }

    fn advice(&self) -> String {
        if self.is_assigned {
            return "move its clients to this Service's own load balancer IP, then remove it there"
                .to_owned();
        }
        format!(
            "remove it there; to have it announced, also set the annotation {ANNOTATION_LOAD_BALANCER_IPS}: {}, which changes the Service's IP",
            self.address
        )
    }
}
