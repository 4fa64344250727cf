//! On which nodes Kubernetes runs a speaker of FerroLB's manifests, or of its chart with given values.
//!
//! This follows `charts/ferrolb/templates/speaker.yaml`, and the rules of the DaemonSet controller.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::Context as _;
use ferrolb_compat::names::LABELS_CONTROL_PLANE;
use ferrolb_core::prediction::State;
use serde_json::Value;

use super::{ChartValues, key};
use crate::commands::shared::cluster::backends::{items, text};
use crate::kubernetes::Observer;

/// The keys and effects of the tolerations that Kubernetes adds to the pods of a DaemonSet in the host's network
/// (`AddOrUpdateDaemonPodTolerations`).
const ADDED_TOLERATIONS: [(&str, &str); 7] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
    ("node.kubernetes.io/network-unavailable", "NoSchedule"),
];

/// Kubernetes removes these taints as soon as the node is Ready, and the node then gets its speaker.
const READINESS_TAINTS: [&str; 2] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
];

/// The taints of a node that is starting or down. On a Ready node they may last, for example if no cloud controller runs.
const TAINTS_WHILE_NOT_READY: [&str; 3] = [
    "node.kubernetes.io/out-of-service",
    "node.cloudprovider.kubernetes.io/shutdown",
    "node.cloudprovider.kubernetes.io/uninitialized",
];

/// The manifests and the chart select only these nodes.
pub(crate) async fn linux_nodes(observer: &Observer) -> anyhow::Result<Vec<Value>> {
    let nodes = observer.list("/api/v1/nodes?resourceVersion=0").await;
    let mut nodes = nodes.context("cannot list the nodes")?;
    nodes.retain(|node| {
        let os = node["metadata"]["labels"]["kubernetes.io/os"].as_str();
        os.is_none_or(|os| os == "linux")
    });
    Ok(nodes)
}

/// Takes the speakers off the `lost` nodes of a state, and starts them on the `gained` ones.
pub(crate) fn move_speakers(state: &mut State, lost: &BTreeSet<&str>, gained: &BTreeSet<&str>) {
    let mut new_nodes = state.all_nodes();
    new_nodes.retain(|node| gained.contains(&*node.name));
    state
        .speaker_nodes
        .retain(|node| !lost.contains(&*node.name));
    state.speaker_nodes.extend(new_nodes);
    state.has_no_speakers = !lost.is_empty() && state.speaker_nodes.is_empty();
}

/// What will define the DaemonSet.
#[derive(Clone, Copy)]
pub(crate) enum Placement<'a> {
    Manifests,
    Chart(&'a ChartValues),
}

/// What keeps the speaker off a node.
pub(crate) enum Obstacle<'a> {
    Taints(Vec<Taint<'a>>),
    /// The name of the chart's value.
    Value(&'static str),
}

pub(crate) struct Taint<'a> {
    key: &'a str,
    value: &'a str,
    effect: &'a str,
}

impl<'a> Taint<'a> {
    fn read(taint: &'a Value) -> Self {
        let [key, value, effect] = ["key", "value", "effect"].map(|field| text(&taint[field]));
        Self { key, value, effect }
    }

    /// A toleration of this taint, as one line of YAML.
    pub(crate) fn toleration(&self) -> String {
        format!(
            "{{key: {:?}, operator: Exists, effect: {}}}",
            self.key, self.effect
        )
    }

    /// Whether the manifests and the chart's value `tolerateMaster` tolerate this taint.
    pub(crate) fn is_of_control_plane(&self) -> bool {
        self.effect == "NoSchedule" && LABELS_CONTROL_PLANE.contains(&self.key)
    }

    /// Whether this taint only says that the node is starting or down.
    fn is_temporary_on(&self, node: &Value) -> bool {
        let is_ready = items(&node["status"]["conditions"])
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        READINESS_TAINTS.contains(&self.key)
            || !is_ready && TAINTS_WHILE_NOT_READY.contains(&self.key)
    }

    /// An empty key or effect of a toleration matches all taints.
    pub(crate) fn is_tolerated_by(&self, toleration: &Value) -> bool {
        let matches = |field: &str, own: &str| ["", own].contains(&text(&toleration[field]));
        matches("key", self.key)
            && matches("effect", self.effect)
            && (toleration["operator"] == "Exists" || text(&toleration["value"]) == self.value)
    }
}

impl fmt::Display for Taint<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.key, self.effect)
    }
}

impl Placement<'_> {
    /// `None`: the node gets a speaker.
    pub(crate) fn obstacle(self, node: &Value) -> Option<Obstacle<'_>> {
        if let Self::Chart(values) = self
            && let Some(name) = excluding_value(values, node)
        {
            return Some(Obstacle::Value(name));
        }
        let taints: Vec<Taint<'_>> = items(&node["spec"]["taints"])
            .map(Taint::read)
            .filter(|taint| !self.tolerates(taint) && !taint.is_temporary_on(node))
            .collect();
        (!taints.is_empty()).then_some(Obstacle::Taints(taints))
    }

    fn tolerates(self, taint: &Taint<'_>) -> bool {
        if taint.effect == "PreferNoSchedule"
            || ADDED_TOLERATIONS.contains(&(taint.key, taint.effect))
        {
            return true;
        }
        match self {
            Self::Manifests => taint.is_of_control_plane(),
            Self::Chart(values) => {
                taint.is_of_control_plane() && values.is_on(key::TOLERATE_MASTER)
                    || items(values.get(key::TOLERATIONS))
                        .any(|toleration| taint.is_tolerated_by(toleration))
            }
        }
    }
}

/// The chart's value that keeps the speaker off a node, whatever its taints. In Helm, `null` removes a label from the selector.
fn excluding_value(values: &ChartValues, node: &Value) -> Option<&'static str> {
    let mut selector = values
        .get(key::NODE_SELECTOR)
        .as_object()
        .into_iter()
        .flatten();
    let required = &values.get(key::AFFINITY)["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    if !values.is_on(key::SPEAKERS) {
        Some(key::SPEAKERS)
    } else if selector
        .any(|(key, value)| !value.is_null() && node["metadata"]["labels"][key] != *value)
    {
        Some(key::NODE_SELECTOR)
    } else if required.is_object()
        && !items(&required["nodeSelectorTerms"]).any(|term| matches_term(node, term))
    {
        Some(key::AFFINITY)
    } else {
        None
    }
}

/// A term without requirements matches no node. The only field that a term can select is `metadata.name`.
fn matches_term(node: &Value, term: &Value) -> bool {
    let metadata = &node["metadata"];
    let of_labels = items(&term["matchExpressions"])
        .map(|requirement| meets(&metadata["labels"][text(&requirement["key"])], requirement));
    let of_name =
        items(&term["matchFields"]).map(|requirement| meets(&metadata["name"], requirement));
    of_labels
        .chain(of_name)
        .reduce(|one, other| one && other)
        .unwrap_or(false)
}

/// `actual` is `null` if the node lacks the label.
fn meets(actual: &Value, requirement: &Value) -> bool {
    let is_listed = items(&requirement["values"]).any(|value| value == actual);
    let number = |value: &Value| text(value).parse::<i64>().ok();
    let numbers = number(actual).zip(number(&requirement["values"][0]));
    match text(&requirement["operator"]) {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "Exists" => !actual.is_null(),
        "DoesNotExist" => actual.is_null(),
        "Gt" => numbers.is_some_and(|(actual, limit)| actual > limit),
        "Lt" => numbers.is_some_and(|(actual, limit)| actual < limit),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;

    use super::*;

    #[test]
    fn manifests_have_the_assumed_tolerations() {
        for manifest in [
            include_str!("../../../../manifests/metallb.yaml"),
            include_str!("../../../../manifests/metallb-native.yaml"),
            include_str!("../../../../manifests/metallb-frr.yaml"),
        ] {
            let daemon_set = serde_yaml::Deserializer::from_str(manifest)
                .map(|document| Value::deserialize(document).unwrap())
                .find(|object| object["kind"] == "DaemonSet")
                .unwrap();
            let tolerations = &daemon_set["spec"]["template"]["spec"]["tolerations"];
            let tolerations = tolerations.as_array().unwrap();
            assert_eq!(tolerations.len(), LABELS_CONTROL_PLANE.len());
            for toleration in tolerations {
                let taint = Taint::read(toleration);
                assert!(Placement::Manifests.tolerates(&taint), "{toleration}");
            }
        }
    }
}
