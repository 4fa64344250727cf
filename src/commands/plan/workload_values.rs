//! Applies the Helm values that change the load balancer's own pods: the classes that they handle, and the nodes that run a speaker.
//!
//! The input may be one of several values files, so an absent key keeps its present effect, instead of getting the chart's default.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use ferrolb_core::classes::Classes;
use ferrolb_core::prediction::{ConfigChange, State};
use ferrolb_core::text::list;
use serde_json::Value;

use super::remarks::Remarks;
use crate::commands::shared::cluster::backends::text;
use crate::commands::shared::cluster::reader::ClusterReader;
use crate::commands::shared::files::Contents;
use crate::commands::shared::placement::{Obstacle, Placement, SPEAKER_VALUES, Taint, linux_nodes};

const CLASS: &str = "loadBalancerClass";
const WITHOUT_CLASS: &str = "watchServicesWithoutClass";

/// The different versions that the input has of each value, by the value's path.
#[derive(Default)]
pub(super) struct WorkloadValues(BTreeMap<Vec<&'static str>, Vec<Value>>);

impl WorkloadValues {
    pub(super) fn read(&mut self, contents: &Contents<'_>) {
        let of_speaker = SPEAKER_VALUES.map(|key| vec!["speaker", key]);
        for path in [vec![CLASS], vec![WITHOUT_CLASS]]
            .into_iter()
            .chain(of_speaker)
        {
            for value in contents.helm_values(&path) {
                let versions = self.0.entry(path.clone()).or_default();
                versions.push(value);
                versions.dedup();
            }
        }
    }

    /// `state` must already have the edited configuration.
    ///
    /// # Errors
    /// The nodes cannot be read.
    pub(super) async fn apply(
        self,
        state: &mut State,
        cluster: &ClusterReader,
        remarks: &mut Remarks,
    ) -> anyhow::Result<()> {
        let values = self.known_values(remarks);
        set_classes(&values, state, remarks);
        let speaker = &values["speaker"];
        // If the nodes cannot be listed, the state already says that they were not checked.
        let has_speakers = cluster.speakers().next().is_some() && !state.speaker_nodes.is_empty();
        if has_speakers && !speaker.is_null() && !state.is_controller_only(Instant::now()) {
            let nodes = linux_nodes(cluster.observer()).await?;
            place_speakers(speaker, &nodes, state, remarks);
        }
        Ok(())
    }

    /// The values as Helm gets them. The others are reported as not checked.
    fn known_values(self, remarks: &mut Remarks) -> Value {
        let mut values = Value::Null;
        for (path, versions) in self.0 {
            let why = match &versions[..] {
                [only] if !has_placeholder(only) => {
                    let place = path
                        .iter()
                        .fold(&mut values, |parent, key| &mut parent[key]);
                    *place = only.clone();
                    continue;
                }
                [_] => "it has a variable or a template (render the values, and use the result)",
                _ => {
                    "the files have different versions of it (name only the file whose version this cluster gets)"
                }
            };
            let name = path.join(".");
            remarks
                .caveats
                .insert(format!("the Helm value {name}, because {why}"));
        }
        values
    }
}

fn has_placeholder(value: &Value) -> bool {
    let json = value.to_string();
    json.contains('$') || json.contains("{{")
}

/// Follows the flags in `charts/ferrolb/templates/_helpers.tpl`.
fn set_classes(values: &Value, state: &mut State, remarks: &mut Remarks) {
    let present = state.program.params.classes.clone();
    let class = match values.get(CLASS).map(text) {
        None => present.class.clone(),
        Some("") => None,
        Some(class) => Some(class.to_owned()),
    };
    let is_watching = values
        .get(WITHOUT_CLASS)
        .map_or(present.includes_services_without_class, |value| {
            *value == true
        });
    let next = Classes {
        includes_services_without_class: is_watching && class.is_some(),
        class,
    };
    if next == present {
        return;
    }
    // A Service needs the controller even if no speaker announces it now, or if the speakers go on announcing it.
    let left_out: Vec<&str> = state
        .services
        .iter()
        .filter(|service| service.is_load_balancer && !service.ingress.is_empty())
        .filter(|service| present.contains(service) && !next.contains(service))
        .map(|service| service.key.as_str())
        .collect();
    remarks.other_class = (!left_out.is_empty()).then(|| {
        format!(
            "the load balancer would no longer handle {} (correct the Helm value {CLASS}; Services without a class also need {WITHOUT_CLASS}: true)",
            list(&left_out)
        )
    });
    let change = format!("change from {present} to {next}");
    remarks
        .changes
        .push(ConfigChange::new("the handled Services", change));
    state.program.params.classes = next;
    // New flags restart the pods.
    state.is_replacement = true;
}

/// `speaker` is the Helm value, and `nodes` are the Node objects.
fn place_speakers(speaker: &Value, nodes: &[Value], state: &mut State, remarks: &mut Remarks) {
    let nodes: BTreeMap<&str, &Value> = nodes
        .iter()
        .map(|node| (text(&node["metadata"]["name"]), node))
        .collect();
    let present: BTreeSet<_> = state
        .speaker_nodes
        .iter()
        .map(|node| node.name.clone())
        .collect();
    let mut lost_by_value: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    state.speaker_nodes.retain(|node| {
        let value = nodes
            .get(&*node.name)
            .and_then(|object| excluding_value(speaker, object));
        if let Some(value) = value {
            lost_by_value
                .entry(value)
                .or_default()
                .push(node.name.clone());
        }
        value.is_none()
    });
    if lost_by_value.is_empty() {
        return;
    }
    for (value, lost) in lost_by_value {
        let change = format!("removes the speaker from {}", list(&lost));
        remarks
            .changes
            .push(ConfigChange::new(format!("the Helm value {value}"), change));
    }

    // Values that move the speakers can be harmless, but the present DaemonSet may have further rules that keep them off the new nodes.
    let mut gained = state.all_nodes();
    gained.retain(|node| {
        let is_admitted = |object: &&Value| Placement::Chart(speaker).obstacle(object).is_none();
        node.ready
            && !present.contains(&node.name)
            && nodes.get(&*node.name).is_some_and(is_admitted)
    });
    if !gained.is_empty() {
        let names: Vec<&str> = gained.iter().map(|node| &*node.name).collect();
        remarks.caveats.insert(format!(
            "whether a speaker starts on {}, which other values files can prevent (give all values to `ferrolb preflight --values`)",
            list(&names)
        ));
    }
    state.speaker_nodes.extend(gained);
    state.has_no_speakers = state.speaker_nodes.is_empty();
}

/// The value of the input that keeps the speaker off a node.
fn excluding_value(speaker: &Value, node: &Value) -> Option<&'static str> {
    match Placement::Chart(speaker).obstacle(node)? {
        Obstacle::Value(name) => Some(name),
        Obstacle::Taints(taints) if taints.iter().any(Taint::is_of_control_plane) => {
            Some("speaker.tolerateMaster")
        }
        Obstacle::Taints(_) => speaker.get("tolerations").map(|_| "speaker.tolerations"),
    }
}
