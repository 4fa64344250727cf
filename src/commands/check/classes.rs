//! Tells the Services of another load balancer, such as Tailscale's operator, from those with a `loadBalancerClass` that may be ours.
//!
//! Unless the input has the load balancer's Helm values, the controller's flags are not in the files, so a Service's requests decide.

use std::collections::BTreeSet;

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::config::Pool;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::view::{FOREIGN_ANNOTATIONS, is_for_us};

use super::manifest::Manifest;
use crate::commands::shared::files::{Contents, Input, OWN_CHARTS, to_value};
use crate::commands::shared::helm::key;

const OTHER_CLASS: &str = "other-class";

pub(super) enum Class {
    /// The Service has no class, or one that the load balancer's Helm values set.
    Ours,
    /// The Service is meant for FerroLB, and is checked like one without a class. With the warning.
    MayBeOurs(Diagnostic),
    /// The Service is not checked. With the note.
    Other(Diagnostic),
}

/// The classes that the load balancer's Helm values set. Applications have a value with this name too.
pub(super) fn of_helm_values(input: &Input, contents: &Contents<'_>) -> Vec<String> {
    // Listing the values copies each of them. A release can refer to values outside its input.
    let has_release = !input.releases().is_empty();
    if !has_release && !input.files().any(|file| file.text.contains(key::CLASS)) {
        return Vec::new();
    }
    contents
        .helm_values()
        .iter()
        .filter(|values| values.are_for_own_chart())
        .filter_map(|values| Some(values.get(key::CLASS)?.as_str()?.to_owned()))
        .collect()
}

impl Manifest<'_> {
    /// The field `loadBalancerClass`. The API server drops one that is null, as a template leaves it for an empty value.
    pub(super) fn class_field(&self) -> Option<NodeRef<'_>> {
        self.object
            .get(&["spec", "loadBalancerClass"])
            .filter(|node| !to_value(*node).is_null())
    }

    /// `own_classes` are those [of the Helm values](of_helm_values).
    pub(super) fn class(&self, pools: &[&Pool], own_classes: &BTreeSet<String>) -> Class {
        let Some(node) = self
            .class_field()
            .filter(|node| !own_classes.contains(node.text(&[])))
        else {
            return Class::Ours;
        };
        let class = node.text(&[]);
        let message =
            format!("FerroLB handles this Service only if it runs with --lb-class={class}");
        let problem = self.problem(OTHER_CLASS, node, message);
        let names_us = OWN_CHARTS.iter().any(|name| class.contains(name));
        if names_us || self.requests_from(pools) {
            let help = "add --watch-services-without-class if other Services have no class; otherwise create the Service again without loadBalancerClass, and request its IP to keep it";
            Class::MayBeOurs(problem.help(help))
        } else {
            let help = "it requests none of FerroLB's IPs or pools, so it counts as another load balancer's, and was not checked";
            Class::Other(problem.help(help))
        }
    }

    /// Whether the Service has one of our annotations, or requests or has an IP of these pools. Without pools, any request may be for us.
    fn requests_from(&self, pools: &[&Pool]) -> bool {
        let annotations = || {
            let annotations = self.object.get(&["metadata", "annotations"]);
            annotations.into_iter().flat_map(NodeRef::pairs)
        };
        let of_other_annotations = annotations()
            .filter(|(key, _)| FOREIGN_ANNOTATIONS.iter().any(|(known, _)| known == key))
            .flat_map(|(_, ips)| ips.text(&[]).split(','));
        let of_status = self
            .object
            .get(&["status", "loadBalancer", "ingress"])
            .into_iter()
            .flat_map(NodeRef::items)
            .map(|entry| entry.text(&["ip"]));
        let requested_ip = self.object.text(&["spec", "loadBalancerIP"]);
        annotations().any(|(key, _)| is_for_us(key))
            || pools.is_empty() && !requested_ip.is_empty()
            || of_other_annotations
                .chain(of_status)
                .chain([requested_ip])
                .filter_map(|ip| ip.trim().parse().ok())
                .any(|ip| pools.iter().any(|pool| pool.contains(ip)))
    }
}
