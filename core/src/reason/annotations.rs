//! Requests in a Service that have no effect.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_compat::go::quote::quote;
use ferrolb_compat::names::{ANNOTATION_LOAD_BALANCER_IPS, ANNOTATION_PREFIX};
use ferrolb_compat::yaml::decode::similar;

use super::{ANNOUNCE_FAILED, Classification, Code, Describe};
use crate::text::{MAX_NAMES, list};
use crate::view::{FOREIGN_ANNOTATIONS, REQUESTS};

/// # Manual: `annotation-ignored` (settings)
/// Cause: the annotation is unknown; belongs to another load balancer; begins with `metallb.io/`, which is not supported with MetalLB
/// 0.12's ConfigMap; or is `ip-allocated-from-pool`, which only reports the pool. Or it was set as a label instead of an annotation.
/// `ferrolb explain` also finds annotations that were put by mistake on the pods, Deployment, Namespace, Ingress or Gateway
///
/// Fix: use the name in the Event
const IGNORED: Classification =
    Classification::warning(Code::AnnotationIgnored, "AnnotationIgnored");

/// The names of annotations without an effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnnotationIgnored(pub Vec<String>);

impl Describe for AnnotationIgnored {
    fn classification(&self) -> Classification {
        IGNORED
    }

    fn message(&self) -> String {
        let names: Vec<String> = self.0.iter().map(|name| quote(name)).collect();
        format!("ignored annotations: {}", list(&names))
    }

    fn advice(&self) -> String {
        let known: BTreeSet<String> = self
            .0
            .iter()
            .take(MAX_NAMES)
            .flat_map(|name| closest_annotations(name))
            .map(|name| format!("{ANNOTATION_PREFIX}{name}"))
            .collect();
        format!("use {}", Vec::from_iter(known).join(" or "))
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
pub struct LabelIgnored(pub String);

impl Describe for LabelIgnored {
    fn classification(&self) -> Classification {
        IGNORED
    }

    fn message(&self) -> String {
        format!("the label {} has no effect", quote(&self.0))
    }

    fn advice(&self) -> String {
        "write it below `annotations`".to_owned()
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
pub struct ExternalIp(pub IpAddr);

/// # Manual: `external-ip` (settings)
/// Cause: `spec.externalIPs` has an address of a pool. kube-proxy accepts connections to it, but no node announces it
///
/// Fix: request the address with the annotation in the Event
impl Describe for ExternalIp {
    fn classification(&self) -> Classification {
        Classification::warning(Code::ExternalIp, ANNOUNCE_FAILED)
    }

    fn message(&self) -> String {
        format!("{} in spec.externalIPs is not announced", self.0)
    }

    fn advice(&self) -> String {
        format!(
            "remove it there, and set the annotation {ANNOTATION_LOAD_BALANCER_IPS}: {}",
            self.0
        )
    }
}
