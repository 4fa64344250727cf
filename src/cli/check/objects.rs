//! Checks what Services request, whether pools contain the addresses of nodes, and what Kubernetes rejects.

use std::collections::BTreeSet;

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::config::Pool;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::view::{Change, REQUESTS};

use super::backends::Workloads;
use super::{Report, ValidConfig, services};
use crate::commands::input::{Input, to_value};
use crate::kubernetes::schema;

/// A problem with its severity.
pub(super) type Found = (&'static str, Diagnostic);

/// Checks all Services and Nodes, and returns the number of Services of type LoadBalancer. `configs` are the valid configurations.
pub(super) fn check<'i>(
    input: &'i Input,
    configs: &[ValidConfig],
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
    for (file, object) in input.objects() {
        let mut value = to_value(object);
        // The API server ignores the status of a new object. Generators write an empty one.
        value.as_object_mut().map(|fields| fields.remove("status"));
        for violation in schema::admit(&mut value).unwrap_or_default() {
            // If a step of the path does not exist, keep the position of the enclosing node.
            let steps = violation.path.iter();
            let node = steps.fold(object, |node, step| {
                let item = step.parse().ok().and_then(|index| node.items().nth(index));
                node.get(&[step.as_str()]).or(item).unwrap_or(node)
            });
            let name = object.text(&["metadata", "name"]);
            let path = format!("{} {name}", object.text(&["kind"]));
            let problem =
                Manifest { object, path }.problem(violation.code, node, violation.message);
            // Kustomize has keys such as `$patch`.
            let is_patch = violation
                .path
                .last()
                .is_some_and(|key| key.starts_with('$'));
            if !is_patch && known.insert((&file.name, problem.position.line)) {
                report.add("error", &file.name, problem);
            }
        }
    }
}

pub(super) struct Manifest<'i> {
    pub(super) object: NodeRef<'i>,
    /// The object's name in messages, such as `Service web`.
    pub(super) path: String,
}

impl Manifest<'_> {
    pub(super) fn problem(
        &self,
        code: &'static str,
        node: NodeRef<'_>,
        message: String,
    ) -> Diagnostic {
        let document = node.document;
        let mut problem = Diagnostic::new(code, &*self.path, document.position(node.id), message);
        problem.field = document.path(self.object.id, node.id).into();
        problem
    }

    /// Finds an annotation that belongs on a Service.
    fn misplaced_annotation(&self, kind: &str) -> Option<Diagnostic> {
        const KINDS: [&str; 7] = [
            "IPAddressPool",
            "Namespace",
            "Ingress",
            "Deployment",
            "DaemonSet",
            "StatefulSet",
            "Pod",
        ];
        let own = self.object.get(&["metadata", "annotations"]);
        let of_pods = self
            .object
            .get(&["spec", "template", "metadata", "annotations"]);
        let is_request = |key: &str| {
            let name = key
                .strip_prefix("metallb.")
                .and_then(|rest| rest.split_once('/'));
            name.is_some_and(|(_, name)| REQUESTS.contains(&name))
        };
        let pairs = own.into_iter().chain(of_pods).flat_map(NodeRef::pairs);
        let mut pairs = pairs.filter(|_| KINDS.contains(&kind));
        let (key, node) = pairs.find(|(key, _)| is_request(key))?;
        let message = format!("annotation {key:?} has no effect on objects of kind {kind}");
        let problem = self.problem("annotation-ignored", node, message);
        Some(problem.help(
            "set it on the Services, or list their namespaces in serviceAllocation of the pool",
        ))
    }

    /// Finds addresses of a node in pools.
    fn check_node(&self, pools: &[&Pool]) -> Vec<Found> {
        let check = |address: NodeRef<'_>| {
            let text = address.text(&["address"]);
            let ip = parse_ip(text)?;
            let pool = &pools.iter().find(|pool| pool.contains(ip))?.name;
            let message = format!("pool {pool:?} contains {text}, the address of this node");
            let problem = self.problem("contains-host", address, message);
            Some(("warning", problem.help("exclude it from the pool")))
        };
        let addresses = self.object.get(&["status", "addresses"]);
        let addresses = addresses.into_iter().flat_map(NodeRef::items);
        addresses.filter_map(check).collect()
    }
}
