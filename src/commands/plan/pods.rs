//! Tells the prediction which pods the edit can move.

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::prediction::Workload;
use ferrolb_core::view::ObjectKey;

use crate::commands::shared::files::repository::Group;

/// The Pods in the files, and the objects of any kind with a pod template.
pub(super) fn workloads(groups: &[Group], default_namespace: &str) -> Vec<Workload> {
    let mut workloads = Vec::new();
    for group in groups {
        for file in group.input.files() {
            for object in file.top_level_objects() {
                let Some(labels) = pod_labels(object) else {
                    continue;
                };
                let namespace = match (
                    group.namespaces.get(&file.name),
                    object.text(&["metadata", "namespace"]),
                ) {
                    (Some(of_kustomization), _) => of_kustomization.as_str(),
                    (None, "") => default_namespace,
                    (None, named) => named,
                };
                workloads.push(Workload {
                    kind: object.text(&["kind"]).to_owned(),
                    key: ObjectKey::new(namespace, object.text(&["metadata", "name"])),
                    pod_labels: labels
                        .pairs()
                        .map(|(name, value)| (name.to_owned(), value.text(&[]).to_owned()))
                        .collect(),
                });
            }
        }
    }
    workloads
}

fn pod_labels(object: NodeRef<'_>) -> Option<NodeRef<'_>> {
    match object.text(&["kind"]) {
        "Pod" => object.get(&["metadata", "labels"]),
        _ => object.get(&["spec", "template", "metadata", "labels"]),
    }
}
