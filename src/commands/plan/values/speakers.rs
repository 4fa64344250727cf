//! Applies the Helm values that decide which nodes announce.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use ferrolb_compat::names::LABEL_EXCLUDED_NODE;
use ferrolb_core::text::list;
use serde_json::Value;

use super::Values;
use super::reading::{Outcome, Reading};
use crate::commands::shared::cluster::backends::text;
use crate::commands::shared::helm::key;
use crate::commands::shared::helm::placement::{Obstacle, Placement, Taint, move_speakers};
use crate::kubernetes::Pod;

/// Why a node loses its speaker.
enum Loss<'a> {
    /// With the key of that value.
    Value(&'static str),
    /// The node got this taint after the speaker had started. The speaker stays until its pod is replaced.
    LaterTaint(Taint<'a>),
}

/// `nodes` are the Node objects.
pub(super) fn apply(reading: &Reading, input: &Values<'_>, nodes: &[Value], outcome: &mut Outcome) {
    if nodes.is_empty() || outcome.state.is_controller_only(Instant::now()) {
        return;
    }
    set_exclude_label(reading, outcome);

    let nodes: BTreeMap<&str, &Value> = nodes
        .iter()
        .map(|node| (text(&node["metadata"]["name"]), node))
        .collect();
    let speakers = input.installed.pods.iter().filter(|pod| pod.is_speaker);
    let pods: BTreeMap<&str, &Pod> = speakers.map(|pod| (&*pod.node, pod)).collect();
    let present: BTreeSet<&str> = outcome
        .state
        .speaker_nodes
        .iter()
        .filter_map(|node| Some(*nodes.get_key_value(&*node.name)?.0))
        .collect();
    let mut lost_by_value: BTreeMap<&'static str, Vec<&str>> = BTreeMap::new();
    let mut lost = BTreeSet::new();
    for name in &present {
        let tolerations = pods.get(name).map_or(&[][..], |pod| &pod.tolerations);
        match loss(reading, nodes[name], tolerations) {
            Some(Loss::Value(key)) => lost_by_value.entry(key).or_default().push(name),
            Some(Loss::LaterTaint(taint)) if !reading.is_certain && !reading.is_unknown(key::TOLERATIONS) => outcome.untolerated.push(format!(
                "the speaker on {name} stays only until its pod is replaced, because no Helm value tolerates the taint {taint} (add {} to {})",
                taint.toleration(),
                reading.values.name_of(key::TOLERATIONS)
            )),
            Some(Loss::LaterTaint(_)) | None => continue,
        }
        lost.insert(*name);
    }
    if lost.is_empty() {
        return;
    }
    for (key, names) in lost_by_value {
        let value = format!("the Helm value {}", reading.values.name_of(key));
        outcome.add_effect(
            vec![key],
            value,
            format!("removes the speaker from {}", list(&names)),
        );
    }

    // Values that move the speakers can be harmless.
    let is_admitted = |node: &&Value| Placement::Chart(&reading.values).obstacle(node).is_none();
    let gained: BTreeSet<&str> = outcome
        .state
        .all_nodes()
        .iter()
        .filter(|node| node.ready && !present.contains(&*node.name))
        .filter_map(|node| nodes.get_key_value(&*node.name))
        .filter_map(|(name, node)| is_admitted(node).then_some(*name))
        .collect();
    if !gained.is_empty() && !input.selection.has_all_values() {
        outcome.caveats.push(format!(
            "whether a speaker starts on {}, which other values files can prevent (give all values to `ferrolb preflight --values`)",
            list(&Vec::from_iter(&gained))
        ));
    }
    move_speakers(&mut outcome.state, &lost, &gained);
}

fn set_exclude_label(reading: &Reading, outcome: &mut Outcome) {
    let next = reading.values.is_on(key::IGNORE_EXCLUDE_LABEL);
    if std::mem::replace(&mut outcome.state.program.params.ignore_exclude_label, next) != next {
        let verb = if next { "ignore" } else { "obey" };
        outcome.add_effect(
            vec![key::IGNORE_EXCLUDE_LABEL],
            format!(
                "the Helm value {}",
                reading.values.name_of(key::IGNORE_EXCLUDE_LABEL)
            ),
            format!("makes the speakers {verb} the label {LABEL_EXCLUDED_NODE}"),
        );
    }
}

/// `tolerations` are those of the node's running speaker.
fn loss<'a>(reading: &'a Reading, node: &'a Value, tolerations: &[Value]) -> Option<Loss<'a>> {
    let taints = match Placement::Chart(&reading.values).obstacle(node)? {
        Obstacle::Value(key) => return Some(Loss::Value(key)),
        Obstacle::Taints(taints) => taints,
    };
    let (tolerated, later): (Vec<_>, Vec<_>) = taints.into_iter().partition(|taint| {
        tolerations
            .iter()
            .any(|toleration| taint.is_tolerated_by(toleration))
    });
    tolerated
        .iter()
        .map(|taint| match taint.is_of_control_plane() {
            true => key::TOLERATE_MASTER,
            false => key::TOLERATIONS,
        })
        .find(|key| !reading.is_unknown(key))
        .map(Loss::Value)
        .or_else(|| later.into_iter().next().map(Loss::LaterTaint))
}
