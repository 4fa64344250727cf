//! Warns of the nodes that have a speaker now, and would have none with FerroLB's DaemonSet.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_core::reason::{Code, Description, MANUAL};
use ferrolb_core::view::ObjectKey;

use super::placement::{Obstacle, Placement, Taint};
use crate::commands::shared::cluster::{ClusterSnapshot, Finding, names, object};

/// `lost` has the nodes that lose their speaker, and `gained` those that get their first one.
///
/// # Manual: `speaker-lost` (installation)
/// Cause: `ferrolb preflight` found a node that has a speaker, and would have none with FerroLB's manifests or with your Helm values,
/// usually because of a taint. The message names the Services that only such nodes can announce. The command cannot see an edited
/// manifest, so the warning stays after you have added the toleration there
///
/// Fix: [add the toleration](install.md#taints) to the manifest or to the Helm values, or correct the value that the message names
pub(super) fn findings(
    cluster: &ClusterSnapshot,
    placement: Placement<'_>,
    lost: &BTreeMap<&str, Obstacle<'_>>,
    gained: &[&str],
) -> Vec<Finding> {
    if lost.is_empty() {
        return Vec::new();
    }
    let services = unannounced_services(cluster, lost, gained);
    lost.iter()
        .map(|(node, obstacle)| {
            let (cause, advice) = cause_and_advice(placement, obstacle);
            let effect = services.get(*node).map_or_else(String::new, |services| {
                format!(
                    ". No node that keeps its speaker can announce {}",
                    names(services)
                )
            });
            let message = format!("would lose its speaker, because {cause}{effect}");
            let description = Description::warning(Code::SpeakerLost, message, advice);
            Finding::new(object("Node", "", node), description)
        })
        .collect()
}

/// By node: the Services that this node can announce now, and that only nodes which lose their speaker can announce.
fn unannounced_services<'a>(
    cluster: &'a ClusterSnapshot,
    lost: &BTreeMap<&str, Obstacle<'_>>,
    gained: &[&str],
) -> BTreeMap<String, Vec<&'a str>> {
    // The replay has no BGP sessions of MetalLB. With BGP, each node that can announce a Service does so.
    let mut with_bgp: BTreeMap<ObjectKey, Vec<String>> = BTreeMap::new();
    for (key, _, nodes) in cluster.components.announcers("bgp") {
        let nodes = nodes.iter().map(ToString::to_string);
        with_bgp.entry(key).or_default().extend(nodes);
    }
    let mut services: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for key in cluster.assignments.services.keys() {
        let Some(decision) = cluster
            .replay
            .as_ref()
            .and_then(|replay| replay.decision(key))
        else {
            continue;
        };
        let has_pod_beside_new_speaker = decision.is_local
            && decision
                .endpoint_nodes
                .iter()
                .any(|node| gained.contains(&node.as_str()));
        let announcers: BTreeSet<String> = decision
            .candidates
            .into_iter()
            .chain(with_bgp.remove(key).unwrap_or_default())
            .collect();
        if !has_pod_beside_new_speaker && announcers.iter().all(|node| lost.contains_key(&**node)) {
            for node in announcers {
                services.entry(node).or_default().push(key.as_str());
            }
        }
    }
    services
}

fn cause_and_advice(placement: Placement<'_>, obstacle: &Obstacle<'_>) -> (String, String) {
    let taints = match obstacle {
        Obstacle::Taints(taints) => taints,
        Obstacle::Value(name) => {
            return (
                format!("the Helm value {name} excludes it"),
                format!("unless you intend that, correct {name} in your values"),
            );
        }
    };
    let tolerations: Vec<String> = taints.iter().map(Taint::toleration).collect();
    let taints: Vec<String> = taints.iter().map(Taint::to_string).collect();
    let (taints, tolerations) = (taints.join(" and "), tolerations.join(" and "));
    match placement {
        Placement::Manifests => (
            format!("FerroLB's manifests do not tolerate the taint {taints}"),
            format!(
                "add {tolerations} to the tolerations of the DaemonSet in the manifest that you will apply, which in FRR mode is \
                 metallb-frr.yaml. For the way back, add it to your copy of MetalLB's manifest too, such as metallb-0.12.yaml. preflight \
                 cannot see an edited manifest, so this warning stays and is no error: {MANUAL}/install.md#taints"
            ),
        ),
        Placement::Chart(_) => (
            format!("no Helm value tolerates the taint {taints}"),
            format!(
                "add {tolerations} to the list speaker.tolerations in your values, and run preflight with --values FILE"
            ),
        ),
    }
}
