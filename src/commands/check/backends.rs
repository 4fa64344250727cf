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

/// A label's name and value.
type Label = (String, String);

/// An index of objects by namespace and label, because files can have thousands of objects and as many Services.
#[derive(Default)]
struct Index {
    objects: Vec<Value>,
    by_label: BTreeMap<(String, Label), Vec<usize>>,
}

impl Index {
    fn add(&mut self, namespace: &str, labels: impl IntoIterator<Item = Label>, object: Value) {
        for label in labels {
            let found = self.by_label.entry((namespace.to_owned(), label));
            found.or_default().push(self.objects.len());
        }
        self.objects.push(object);
    }

    fn find(&self, namespace: &str, label: Label) -> Option<&Vec<usize>> {
        self.by_label.get(&(namespace.to_owned(), label))
    }

    fn get<'a>(&self, found: impl Iterator<Item = &'a usize>) -> Vec<Value> {
        found.map(|index| self.objects[*index].clone()).collect()
    }
}

#[derive(Default)]
pub(super) struct Workloads {
    /// One representative pod for each workload.
    pods: Index,
    /// The NetworkPolicies, indexed by one label that they select, or by an empty label.
    policies: Index,
}

fn namespace(object: NodeRef<'_>) -> &str {
    match object.text(&["metadata", "namespace"]) {
        "" => "default",
        name => name,
    }
}

impl Workloads {
    pub(super) fn add(&mut self, kind: &str, object: NodeRef<'_>) {
        let pod = match kind {
            "NetworkPolicy" => {
                let policy = to_value(object);
                let label = labels(&policy["spec"]["podSelector"]["matchLabels"]).pop_last();
                return self
                    .policies
                    .add(namespace(object), [label.unwrap_or_default()], policy);
            }
            "Pod" => to_value(object),
            "Deployment" | "DaemonSet" | "StatefulSet" | "Job" => {
                let template = &to_value(object)["spec"]["template"];
                let owner = json!({"kind": kind, "name": object.text(&["metadata", "name"])});
                let labels = &template["metadata"]["labels"];
                let metadata = json!({"labels": labels, "ownerReferences": [owner]});
                json!({"metadata": metadata, "spec": template["spec"]})
            }
            _ => return,
        };
        self.pods
            .add(namespace(object), labels(&pod["metadata"]["labels"]), pod);
    }

    pub(super) fn check(&self, service: &Manifest<'_>) -> Vec<Diagnostic> {
        let (object, namespace) = (service.object, namespace(service.object));
        if self.pods.objects.is_empty() || object.text(&["spec", "type"]) != "LoadBalancer" {
            return Vec::new();
        }
        let value = to_value(object);
        let selector = labels(&value["spec"]["selector"]).into_iter();
        let near = selector.filter_map(|label| self.pods.find(namespace, label));
        let near = near.min_by_key(|candidates| candidates.len());
        let Some(near) = near.filter(|candidates| candidates.len() <= MAX_COMPARED) else {
            return Vec::new();
        };
        let pods = self.pods.get(near.iter());
        let of_pods = pods
            .iter()
            .flat_map(|pod| labels(&pod["metadata"]["labels"]));
        let of_pods: BTreeSet<Label> = of_pods.chain([Label::default()]).collect();
        let policies = of_pods
            .into_iter()
            .filter_map(|label| self.policies.find(namespace, label));
        let mut policies = self.policies.get(policies.flatten().take(MAX_COMPARED + 1));
        // With too many policies, check none: one that is not compared might admit the clients.
        if policies.len() > MAX_COMPARED {
            policies.clear();
        }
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
