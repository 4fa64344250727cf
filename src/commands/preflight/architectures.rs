//! Whether FerroLB has images for the nodes that would run its pods.

use std::collections::BTreeMap;

use ferrolb_core::reason::{Code, Description, MANUAL};
use ferrolb_core::text::counted;
use serde_json::Value;

use crate::commands::shared::cluster::{Finding, object};

/// The architectures that `release/build` makes images for, as Kubernetes names them.
const ARCHITECTURES: [&str; 3] = ["amd64", "arm64", "arm"];

/// The line of `preflight` about the architectures of these nodes, and an error for each node without an image. `selected` is the
/// architecture to which the present installation is restricted.
///
/// # Manual: `unsupported-architecture` (installation)
/// Cause: `ferrolb preflight` found a node that would run FerroLB's pods, but has an architecture without [an
/// image](requirements.md), such as `ppc64le` or `s390x`
///
/// Fix: keep controller and speakers on other nodes, with a nodeSelector for `kubernetes.io/arch` or with a taint
pub(super) fn summary<'a>(
    nodes: impl Iterator<Item = &'a Value>,
    selected: Option<&str>,
) -> (String, Vec<Finding>) {
    let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in nodes {
        let architecture = node["status"]["nodeInfo"]["architecture"].as_str();
        if let Some(architecture) = architecture.filter(|name| !name.is_empty()) {
            let name = node["metadata"]["name"].as_str().unwrap_or_default();
            groups.entry(architecture).or_default().push(name);
        }
    }
    if groups.is_empty() {
        return Default::default();
    }
    let counts: Vec<String> = groups
        .iter()
        .map(|(architecture, nodes)| format!("{architecture} on {}", counted(nodes.len(), "node")))
        .collect();
    let (supported, unsupported): (Vec<_>, Vec<_>) = groups
        .iter()
        .filter(|(architecture, _)| selected.is_none_or(|selected| selected == **architecture))
        .partition(|(architecture, _)| ARCHITECTURES.contains(architecture));
    let remark = match selected {
        Some(selected) if groups.len() > 1 => {
            format!(
                ": keep the nodeSelector kubernetes.io/arch={selected} for controller and speakers"
            )
        }
        _ if supported.len() > 1 => {
            format!(
                ": an image for one architecture is not enough. See {MANUAL}/install.md#build-the-images"
            )
        }
        _ => String::new(),
    };
    let mut findings = Vec::new();
    for (architecture, nodes) in unsupported {
        let description = Description::error(
            Code::UnsupportedArchitecture,
            format!(
                "FerroLB has no image for the architecture {architecture}, only for {}",
                ARCHITECTURES.join(", ")
            ),
            "keep controller and speakers on other nodes, with a nodeSelector for kubernetes.io/arch or with a taint",
        );
        findings.extend(
            nodes
                .iter()
                .map(|node| Finding::new(object("Node", "", node), description.clone())),
        );
    }
    (
        format!("architectures   {}{remark}\n", counts.join(", ")),
        findings,
    )
}
