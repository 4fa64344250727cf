//! Checks what Services request, whether pools contain the addresses of nodes, and what Kubernetes rejects.

use std::collections::BTreeSet;

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::config::Pool;
use ferrolb_core::view::Change;

use super::backends::Workloads;
use super::classes::Class;
use super::manifest::Manifest;
use super::{Report, ValidConfig, services};
use crate::commands::shared::files::Input;

/// Checks all Services and Nodes, and returns the number of Services of type LoadBalancer. `configs` are the valid configurations.
pub(super) fn check<'i>(
    input: &'i Input,
    configs: &[ValidConfig],
    own_classes: &BTreeSet<String>,
    report: &mut Report<'i>,
) -> usize {
    let pools: Vec<&Pool> = configs
        .iter()
        .flat_map(|config| &config.parsed.pools)
        .collect();
    let ignores_new = |config: &ValidConfig| !config.parsed.format.new_service_fields();
    let ignores_new = !configs.is_empty() && configs.iter().all(ignores_new);
    let (mut services, mut namespaces) = (Vec::new(), Vec::new());
    let (mut files, mut load_balancers) = (Vec::new(), 0);
    let mut workloads = Workloads::default();
    for (file, object) in input.objects() {
        let (kind, name) = (object.text(&["kind"]), object.text(&["metadata", "name"]));
        let path = format!("{kind} {name}");
        let place = Manifest { object, path };
        if let Some(problem) = place.misplaced_annotation(kind) {
            report.add("warning", &file.name, problem);
        }
        workloads.add(kind, object);
        match kind {
            "Service" => {
                if object.text(&["spec", "type"]) == "LoadBalancer" {
                    load_balancers += 1;
                    match place.class(&pools, own_classes) {
                        Class::Ours => {}
                        Class::MayBeOurs(warning) => report.add("warning", &file.name, warning),
                        Class::Other(note) => {
                            report.add_notes([(&*file.name, note)]);
                            continue;
                        }
                    }
                    for (severity, problem) in place.check_annotations(ignores_new) {
                        report.add(severity, &file.name, problem);
                    }
                }
                services.push(place);
                files.push(&*file.name);
            }
            "Namespace" => namespaces.push(namespace(object)),
            "Node" => {
                for (severity, problem) in place.check_node(&pools) {
                    report.add(severity, &file.name, problem);
                }
            }
            "ConfigMap"
                if name == "config"
                    && is_in_our_namespace(object, input)
                    && configs.is_empty()
                    && object.get(&["data", "config"]).is_none() =>
            {
                let message = "has no key `config`".to_owned();
                let problem = place.problem("no-config-key", object, message);
                let help = match object.get(&["data", "ferrolb"]) {
                    Some(_) => {
                        "if the pools are custom resources, check them together with this file; otherwise add the key"
                    }
                    None => "add it",
                };
                report.add("warning", &file.name, problem.help(help));
            }
            _ => {}
        }
    }
    for (index, (severity, problem)) in services::check(&services, configs, &namespaces) {
        report.add(severity, files[index], problem);
    }
    for (place, file) in services.iter().zip(files) {
        for problem in workloads.check(place) {
            report.add("warning", file, problem);
        }
    }
    load_balancers
}

pub(super) fn namespace(object: NodeRef<'_>) -> Change {
    Change::Namespace {
        name: object.text(&["metadata", "name"]).into(),
        labels: object
            .get(&["metadata", "labels"])
            .into_iter()
            .flat_map(NodeRef::pairs)
            .map(|(key, value)| (key.to_owned(), value.text(&[]).to_owned()))
            .collect(),
    }
}

/// Whether an object is in MetalLB's namespace. In a folder, an object without a namespace belongs to some application.
fn is_in_our_namespace(object: NodeRef<'_>, input: &Input) -> bool {
    let namespace = object.text(&["metadata", "namespace"]);
    namespace.contains("metallb") || namespace.is_empty() && !input.is_folder
}

/// Finds what Kubernetes rejects. Lines that have an error already are not reported again.
pub(super) fn check_schemas<'i>(input: &'i Input, report: &mut Report<'i>) {
    let errors = report
        .problems
        .iter()
        .filter(|problem| problem.severity == "error");
    let mut known: BTreeSet<_> = errors
        .map(|problem| (problem.file, problem.diagnostic.position.line))
        .collect();
    for (file, error) in input.schema_errors(&input.password_secrets()) {
        if known.insert((file, error.position.line)) {
            report.add("error", file, error);
        }
    }
}
