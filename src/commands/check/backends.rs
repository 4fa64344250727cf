//! Checks Services against the workloads and network policies in the same files.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::config::error::Diagnostic;
use serde_json::{Value, json};

use super::manifest::Manifest;
use crate::commands::shared::cluster::backends::{self, labels};
use crate::commands::shared::files::to_value;

/// Each Service is compared with at most this many workloads, and as many network policies.
const MAX_COMPARED: usize = 100;

/// The compared objects are copied, so together they may have at most this many YAML nodes.
const MAX_COMPARED_NODES: usize = 500_000;

/// A label's name and value.
type Label = (String, String);

/// An index of objects by namespace and label, because files can have thousands of objects and as many Services.
#[derive(Default)]
struct Index<'i> {
    /// Each object with its size.
    objects: Vec<(NodeRef<'i>, usize)>,
    by_label: BTreeMap<&'i str, BTreeMap<Label, Vec<usize>>>,
}

impl<'i> Index<'i> {
    fn add(&mut self, object: NodeRef<'i>, labels: impl IntoIterator<Item = Label>) {
        let of_namespace = self.by_label.entry(namespace(object)).or_default();
        for label in labels {
            of_namespace
                .entry(label)
                .or_default()
                .push(self.objects.len());
        }
        self.objects.push((object, object.size()));
    }

    fn find(&self, namespace: &str, label: &Label) -> Option<&Vec<usize>> {
        self.by_label.get(namespace)?.get(label)
    }

    /// `None` if the objects are too many or too large to compare.
    fn get<'a>(
        &self,
        found: impl Iterator<Item = &'a usize>,
        copy: fn(NodeRef<'_>) -> Value,
    ) -> Option<Vec<Value>> {
        let (objects, sizes): (Vec<NodeRef<'_>>, Vec<usize>) = found
            .take(MAX_COMPARED + 1)
            .map(|index| self.objects[*index])
            .unzip();
        let is_small =
            objects.len() <= MAX_COMPARED && sizes.iter().sum::<usize>() <= MAX_COMPARED_NODES;
        is_small.then(|| objects.into_iter().map(copy).collect())
    }
}

#[derive(Default)]
pub(super) struct Workloads<'i> {
    /// The pods and the workloads, indexed by the labels of their pods.
    pods: Index<'i>,
    /// The NetworkPolicies, indexed by one label that they select, or by an empty label.
    policies: Index<'i>,
}

/// A pod, or one representative pod of a workload.
fn pod(object: NodeRef<'_>) -> Value {
    let kind = object.text(&["kind"]);
    if kind == "Pod" {
        return to_value(object);
    }
    let template = |keys: &[&str]| object.get(&["spec", "template"])?.get(keys).map(to_value);
    let owner = json!({"kind": kind, "name": object.text(&["metadata", "name"])});
    let metadata = json!({"labels": template(&["metadata", "labels"]), "ownerReferences": [owner]});
    let mut pod = json!({"metadata": metadata});
    pod["spec"] = template(&["spec"]).unwrap_or_default();
    pod
}

fn namespace(object: NodeRef<'_>) -> &str {
    match object.text(&["metadata", "namespace"]) {
        "" => "default",
        name => name,
    }
}

impl<'i> Workloads<'i> {
    pub(super) fn add(&mut self, kind: &str, object: NodeRef<'i>) {
        let labels_at = |keys: &[&str]| labels(&object.get(keys).map(to_value).unwrap_or_default());
        match kind {
            "NetworkPolicy" => {
                let label = labels_at(&["spec", "podSelector", "matchLabels"]).pop_last();
                self.policies.add(object, [label.unwrap_or_default()]);
            }
            "Pod" => self.pods.add(object, labels_at(&["metadata", "labels"])),
            "Deployment" | "DaemonSet" | "StatefulSet" | "Job" => {
                let labels = labels_at(&["spec", "template", "metadata", "labels"]);
                self.pods.add(object, labels);
            }
            _ => {}
        }
    }

    pub(super) fn check(&self, service: &Manifest<'_>) -> Vec<Diagnostic> {
        let (object, namespace) = (service.object, namespace(service.object));
        if self.pods.objects.is_empty() || object.text(&["spec", "type"]) != "LoadBalancer" {
            return Vec::new();
        }
        let value = to_value(object);
        let selector = labels(&value["spec"]["selector"]).into_iter();
        let near = selector.filter_map(|label| self.pods.find(namespace, &label));
        let near = near.min_by_key(|candidates| candidates.len());
        let Some(pods) = near.and_then(|near| self.pods.get(near.iter(), pod)) else {
            return Vec::new();
        };
        let of_pods = pods
            .iter()
            .flat_map(|pod| labels(&pod["metadata"]["labels"]));
        let of_pods: BTreeSet<Label> = of_pods.chain([Label::default()]).collect();
        let policies = of_pods
            .into_iter()
            .filter_map(|label| self.policies.find(namespace, &label));
        // With too many policies, check none: one that is not compared might admit the clients.
        let policies = self
            .policies
            .get(policies.flatten(), to_value)
            .unwrap_or_default();
        let reasons = backends::problems(&value, &pods, &policies, &[]).into_iter();
        let problems = reasons.map(|found| (found.code.as_str(), found.message, found.advice));
        let miss = backends::near_miss(&value, &pods).map(|text| {
            let fix = "correct the selector, unless other files have the pods";
            ("selects-nothing", text, fix.to_owned())
        });
        let problem = |(code, text, fix)| service.problem(code, object, text).help(fix);
        problems.chain(miss).map(problem).collect()
    }
}
