//! Reports the nodes that have a speaker now, and would have none with FerroLB's DaemonSet, or one that announces nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use ferrolb_compat::names::LABEL_EXCLUDED_NODE;
use ferrolb_core::prediction::State;
use ferrolb_core::reason::{Code, Description, MANUAL};
use ferrolb_core::view::ObjectKey;

use crate::commands::shared::cluster::{ClusterSnapshot, Finding, names, object};
use crate::commands::shared::helm::key;
use crate::commands::shared::helm::placement::{Obstacle, Placement, Taint, move_speakers};

/// `lost` has the nodes that lose their speaker, and `gained` those that get their first one.
///
/// # Manual: `speaker-lost` (installation)
/// Cause: `ferrolb preflight` found a node that would lose its speaker, usually because of a taint. It is an error if Helm values leave a
/// Service without a node that can announce it, also by dropping `speaker.ignoreExcludeLB`. With manifests, which the command cannot see, the warning stays after your edit
///
/// Fix: [add the toleration](install.md#taints), correct the value that the message names, or
/// [set `controller-only`](install.md#without-speakers)
pub(super) fn findings(
    cluster: &ClusterSnapshot,
    placement: Placement<'_>,
    values_rely_on_speakers: bool,
    lost: &BTreeMap<&str, Obstacle<'_>>,
    gained: &[&str],
) -> Vec<Finding> {
    let excluded_again = cluster
        .replacement
        .as_ref()
        .and_then(|replacement| stops_ignoring_label(&replacement.after, placement));
    if lost.is_empty() && excluded_again.is_none() {
        return Vec::new();
    }
    let services = unannounced_services(cluster, lost, gained, excluded_again.is_some());
    let without_speaker = lost.iter().map(|(node, obstacle)| {
        let (cause, advice) = cause_and_advice(placement, obstacle);
        (
            *node,
            format!("would lose its speaker, because {cause}"),
            advice,
        )
    });
    let excluded = services
        .keys()
        .filter(|node| !lost.contains_key(node.as_str()))
        .filter_map(|node| {
            let name = excluded_again.as_ref()?;
            let message = format!(
                "would announce nothing, because it has the label {LABEL_EXCLUDED_NODE}, and the Helm value {name} is not true"
            );
            Some((node.as_str(), message, format!("set {name} to true in your values")))
        });
    without_speaker
        .chain(excluded)
        .map(|(node, mut message, advice)| {
            let services = services.get(node);
            if let Some(services) = services {
                message += ". No node that keeps its speaker can announce ";
                message += &names(services);
            }
            let description = if services.is_some() && values_rely_on_speakers {
                let advice = format!(
                    "{advice}. If your CNI plugin or a static route delivers the traffic instead, add the value \
                     `settings: {{controller-only: true}}`: {MANUAL}/install.md#without-speakers"
                );
                Description::error(Code::SpeakerLost, message, advice)
            } else {
                Description::warning(Code::SpeakerLost, message, advice)
            };
            Finding::new(object("Node", "", node), description)
        })
        .collect()
}

/// The name of the Helm value, if the speakers ignore the label that excludes nodes from load balancers now, and would no longer do so.
fn stops_ignoring_label(present: &State, placement: Placement<'_>) -> Option<String> {
    let Placement::Chart(values) = placement else {
        return None;
    };
    let is_ignored =
        present.program.params.ignore_exclude_label && !present.speaker_nodes.is_empty();
    (is_ignored && !values.is_on(key::IGNORE_EXCLUDE_LABEL))
        .then(|| values.name_of(key::IGNORE_EXCLUDE_LABEL))
}

/// By node: the Services that this node can announce now, and that no node can announce afterwards.
fn unannounced_services<'a>(
    cluster: &'a ClusterSnapshot,
    lost: &BTreeMap<&str, Obstacle<'_>>,
    gained: &[&str],
    stops_ignoring_label: bool,
) -> BTreeMap<String, Vec<&'a str>> {
    let mut services: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let Some((replay, replacement)) = cluster.replay.as_ref().zip(cluster.replacement.as_ref())
    else {
        return services;
    };
    let present = &replacement.after;
    let mut future = present.clone();
    let gained: BTreeSet<&str> = gained.iter().copied().collect();
    move_speakers(&mut future, &lost.keys().copied().collect(), &gained);
    future.program.params.ignore_exclude_label &= !stops_ignoring_label;
    let [eligible_now, eligible_afterwards] =
        [present, &future].map(|state| state.eligible_nodes(Instant::now()));

    // The replay has no BGP sessions of MetalLB. With BGP, each node that can announce a Service does so.
    let mut with_bgp: BTreeMap<ObjectKey, Vec<String>> = BTreeMap::new();
    for (key, _, nodes) in cluster.components.announcers("bgp") {
        let nodes = nodes.iter().map(ToString::to_string);
        with_bgp.entry(key).or_default().extend(nodes);
    }
    for key in cluster.assignments.services.keys() {
        let Some(decision) = replay.decision(key) else {
            continue;
        };
        let needs_local_pod = decision.is_local && decision.has_endpoint;
        let has_new_announcer = eligible_afterwards
            .get(key)
            .into_iter()
            .flatten()
            .filter(|node| gained.contains(&***node))
            .any(|node| !needs_local_pod || decision.endpoint_nodes.contains(&node.to_string()));
        let mut announcers: BTreeSet<String> = decision
            .candidates
            .into_iter()
            .chain(with_bgp.remove(key).unwrap_or_default())
            .collect();
        if !decision.has_endpoint {
            // The Service needs a speaker again as soon as it has a ready pod.
            let eligible = eligible_now.get(key).into_iter().flatten();
            announcers.extend(eligible.map(ToString::to_string));
        }
        let stops_announcing = |node: &String| {
            let [now, afterwards] = [&eligible_now, &eligible_afterwards].map(|eligible| {
                eligible
                    .get(key)
                    .is_some_and(|nodes| nodes.contains(&**node))
            });
            lost.contains_key(&**node) || now && !afterwards
        };
        if !has_new_announcer && announcers.iter().all(stops_announcing) {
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
