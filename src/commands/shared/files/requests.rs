//! Finds requests for an IP or a pool outside of Services: in Helm values, or in the object from which an operator makes a Service.
//!
//! The Service itself is not in the files, so `ferrolb check` can only point at such a request.

use std::collections::HashSet;
use std::sync::LazyLock;

use ferrolb_compat::yaml::{NodeId, NodeRef, Position};
use regex::Regex;

use super::formats::{code_lines, regex};
use super::{File, Input, LAST_APPLIED};

/// The end of a key that requests an IP or a pool. In the name of a Helm parameter, the annotation has quotes and backslashes.
const KEY: &str = r#"(?:loadBalancerIPs?|metallb[\w.\\]+/address-pool)[\\"']*"#;

/// Services are checked, and the annotations of the other built-in kinds have no effect. The rest only describes fields, or is secret.
const IGNORED_KINDS: [&str; 10] = [
    "Service",
    "IPAddressPool",
    "Namespace",
    "Ingress",
    "Deployment",
    "DaemonSet",
    "StatefulSet",
    "Pod",
    "CustomResourceDefinition",
    "Secret",
];

/// A field such as `controller.service.loadBalancerIP`.
#[derive(Debug)]
pub struct IpRequest<'i> {
    pub file: &'i str,
    pub position: Position,
    /// Whether the value names a pool. Otherwise it has IPs, separated by commas.
    pub is_pool: bool,
    pub value: &'i str,
}

/// The keys and values of the requests in YAML that is written as a text.
fn in_text(text: &str) -> impl Iterator<Item = (&str, &str)> {
    static FIELD: LazyLock<Regex> =
        LazyLock::new(|| regex(&format!(r#"({KEY})\s*[:=]\s*["']?([^\s"'#}}]+)"#)));
    code_lines(text).filter_map(|line| {
        let (_, [key, value]) = FIELD.captures(line)?.extract();
        Some((key, value.trim_end_matches(',')))
    })
}

pub(super) fn is_in_text(text: &str) -> bool {
    in_text(text).next().is_some()
}

fn is_request(key: &str) -> bool {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| regex(&format!("{KEY}$")));
    PATTERN.is_match(key)
}

impl Input {
    /// The requests for an IP or a pool that are not part of a Service.
    pub fn indirect_requests(&self) -> Vec<IpRequest<'_>> {
        let may_have_request = |file: &&File| {
            file.text.contains("loadBalancerIP") || file.text.contains("/address-pool")
        };
        let mut found = Vec::new();
        for file in self.files().filter(may_have_request) {
            let objects = file
                .top_level_objects()
                .filter(|object| !IGNORED_KINDS.contains(&object.text(&["kind"])));
            for object in objects {
                // The patches of a kustomization get a warning of their own.
                let start = if file.is_kustomization() {
                    object.get(&["helmCharts"])
                } else {
                    Some(object)
                };
                if let Some(start) = start {
                    search(file, start, &mut HashSet::new(), &mut found);
                }
            }
        }
        found
    }
}

/// `visited` has the nodes that were searched already, because aliases lead to a node several times.
fn search<'i>(
    file: &'i File,
    node: NodeRef<'i>,
    visited: &mut HashSet<NodeId>,
    found: &mut Vec<IpRequest<'i>>,
) {
    if !visited.insert(node.id) {
        return;
    }
    let request = |place: NodeRef<'_>, key: &str, value| IpRequest {
        file: &file.name,
        position: place.document.position(place.id),
        is_pool: key.contains("address-pool"),
        value,
    };
    found.extend(in_text(node.text(&[])).map(|(key, value)| request(node, key, value)));
    // Argo CD and Helmfile write a parameter as its name and its value.
    let parameter = node
        .get(&["value"])
        .map(|value| (node.text(&["name"]), value));
    for (key, value) in node.pairs().chain(parameter) {
        if is_request(key) && !value.text(&[]).is_empty() {
            found.push(request(value, key, value.text(&[])));
        } else if ![LAST_APPLIED, "status"].contains(&key) {
            search(file, value, visited, found);
        }
    }
    for item in node.items() {
        search(file, item, visited, found);
    }
}
