//! Checks what Services request, with the decisions of the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use ferrolb_compat::names::{
    ANNOTATION_ADDRESS_POOL, ANNOTATION_ALLOCATED_FROM_POOL, ANNOTATION_ALLOW_SHARED_IP,
    ANNOTATION_LOAD_BALANCER_IPS, ANNOTATION_PREFIX,
};
use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::prediction::{Prediction, State, predict};
use ferrolb_core::reason::advice::{CHANGES_SHARED_IP, remove_or};
use ferrolb_core::reason::{self, Code, ConfigLocation, Problem, Reason, closest_annotations};
use ferrolb_core::text::{list, suffix};
use ferrolb_core::view::{
    Change, ConfigSource, FOREIGN_ANNOTATIONS, ObjectKey, Service, is_for_us,
};
use serde_json::json;

use super::ValidConfig;
use super::manifest::{Found, Manifest};
use crate::commands::shared::files::ServiceManifest;

/// The known annotations.
const ANNOTATIONS: [&str; 4] = [
    ANNOTATION_ADDRESS_POOL,
    ANNOTATION_LOAD_BALANCER_IPS,
    ANNOTATION_ALLOW_SHARED_IP,
    ANNOTATION_ALLOCATED_FROM_POOL,
];

/// The prefix that MetalLB 0.12 does not know.
const NEW_PREFIX: &str = "metallb.io";

/// The problem codes that count as errors, because they do not depend on other objects in the cluster.
pub(super) const ERRORS: [Code; 3] = [
    Code::AddressNotAllowed,
    Code::InvalidRequest,
    Code::UnknownPool,
];

/// A configuration whose pool contains all IPs, for checking Services when the files have no configuration.
fn any_address() -> ConfigSource {
    let pool = json!({
        "apiVersion": "metallb.io/v1beta1",
        "kind": "IPAddressPool",
        "metadata": {"name": "any"},
        "spec": {"addresses": ["0.0.0.0/0", "::/0"]},
    });
    ConfigSource {
        resources: Some(Arc::new(vec![pool])),
        ..ConfigSource::default()
    }
}

/// The Services as the controller sees them, each with the index of its manifest.
type Views = BTreeMap<ObjectKey, (usize, Service)>;

pub(super) fn views(services: &[Manifest<'_>]) -> Views {
    services
        .iter()
        .map(|place| ServiceManifest::read(place.object, ""))
        .enumerate()
        // The schema's check reports a wrong type.
        .filter(|(_, manifest)| manifest.error.is_none())
        .map(|(index, manifest)| (manifest.service.key.clone(), (index, view(manifest))))
        .collect()
}

fn view(manifest: ServiceManifest<'_>) -> Service {
    let (names_families, is_exported) =
        (manifest.names_families(), manifest.has_field("clusterIPs"));
    let mut service = manifest.service;
    // Assume that the class is ours, because the controller's flags are not in the files.
    service.load_balancer_class = None;
    if service.prefers_dual_stack && !is_exported {
        // The cluster may have both IP families.
        service.cluster_ips = vec!["0.0.0.0".to_owned(), "::".to_owned()];
    } else if !names_families {
        service.cluster_ips.truncate(1);
    }
    service
}

/// Predicts what a controller does that starts with these Services and this configuration.
pub(super) fn decide(views: &Views, source: &ConfigSource, namespaces: &[Change]) -> Prediction {
    let before = State {
        services: views.values().map(|(_, service)| service.clone()).collect(),
        other_objects: namespaces.to_vec(),
        ..State::default()
    };
    predict(Instant::now(), &before, &before.clone().with_config(source))
}

/// Finds the problems that the Services would have in a new cluster with each of these configurations.
pub(super) fn check(
    services: &[Manifest<'_>],
    configs: &[ValidConfig],
    namespaces: &[Change],
) -> Vec<(usize, Found)> {
    let views = views(services);
    let has_config = !configs.is_empty();
    let fallback = (!has_config).then(any_address);
    let file_with_pools = configs
        .first()
        .and_then(|config| config.file_with_pools.as_deref());
    let predictions: Vec<Prediction> = configs
        .iter()
        .map(|config| &config.source)
        .chain(&fallback)
        .map(|source| decide(&views, source, namespaces))
        .collect();
    let mut problems = predictions
        .iter()
        .map(|prediction| Vec::from_iter(prediction.after.controller.problems()));
    let mut common = problems.next().unwrap_or_default();
    for other in problems {
        common.retain(|one| {
            other.iter().any(|problem| {
                (&problem.about, problem.reason.code()) == (&one.about, one.reason.code())
            })
        });
    }
    let found = common.iter().filter_map(|Problem { about, reason }| {
        // These problems have checks of their own, or other files may solve them.
        let is_elsewhere = reason.is::<reason::AnnotationIgnored>()
            || reason.is::<reason::NoBgpPeer>()
            || reason.is::<reason::UnknownNamespace>()
            || reason
                .get::<reason::NoAdvertisement>()
                .is_some_and(|missing| !missing.selects_pool);
        let is_known = !is_elsewhere && (has_config || reason.is::<reason::InvalidRequest>());
        let (index, service) = views.get(&about.key).filter(|_| is_known)?;
        let (mut severity, problem) = services.get(*index)?.of_reason(reason, file_with_pools);
        if has_config && configs.iter().all(|config| may_lack_pool(config, service)) {
            severity = "warning";
        }
        Some((*index, (severity, problem)))
    });
    let mut found: Vec<_> = found.collect();
    if has_config && configs.iter().all(|config| !config.parsed.pools.is_empty()) {
        let reported = found.iter().map(|(index, _)| *index).collect();
        found.extend(lost_ips(services, &views, &predictions, &reported));
    }
    found
}

/// Whether an exported Service has an IP outside these custom resources. The cluster can have more pools than the files.
fn may_lack_pool(config: &ValidConfig, service: &Service) -> bool {
    let mut ips = service.ingress.iter().filter_map(|ip| ip.parse().ok());
    config.parsed.format.reassign_addresses()
        && ips.any(|ip| !config.parsed.pools.iter().any(|pool| pool.contains(ip)))
}

/// The warnings about exported Services that none of the configurations leaves their IPs. `reported` has those with another problem,
/// which already explains why a Service is left without an IP.
fn lost_ips(
    services: &[Manifest<'_>],
    views: &Views,
    predictions: &[Prediction],
    reported: &BTreeSet<usize>,
) -> Vec<(usize, Found)> {
    let warning = |(index, service): &(usize, Service)| {
        let (manifest, first) = (&services[*index], predictions.first()?);
        let change = first.change_of(&service.key)?;
        let is_lost = predictions.iter().all(|prediction| {
            prediction
                .change_of(&service.key)
                .is_some_and(|change| change.may_lose_ip)
        });
        let is_explained = reported.contains(index) && first.after.ips(service).is_empty();
        // Another load balancer may have assigned the IP.
        let has_class = manifest.class_field().is_some();
        if !is_lost || is_explained || has_class {
            return None;
        }
        let message = format!(
            "cannot keep {} with this configuration{}",
            list(&change.old_ips),
            suffix(&change.reason)
        );
        let status = manifest
            .object
            .get(&["status", "loadBalancer", "ingress"])?;
        let problem = manifest
            .problem(Code::AddressChanging.as_str(), status, message)
            .help("keep the IP in a pool that the Service may use");
        Some((*index, ("warning", problem)))
    };
    views.values().filter_map(warning).collect()
}

impl Manifest<'_> {
    /// Converts a reason to a problem that is located at the Service's request.
    pub(super) fn of_reason(&self, reason: &Reason, file_with_pools: Option<&str>) -> Found {
        let code = reason.code();
        let annotation = |name: &str| {
            let annotations = self.object.get(&["metadata", "annotations"])?;
            let mut prefixes = [format!("{NEW_PREFIX}/"), ANNOTATION_PREFIX.to_owned()].into_iter();
            prefixes.find_map(|prefix| annotations.get(&[format!("{prefix}{name}").as_str()]))
        };
        let addresses = || {
            self.object
                .get(&["spec", "loadBalancerIP"])
                .or_else(|| annotation("loadBalancerIPs"))
        };
        let node = match code {
            Code::UnknownPool | Code::PoolReserved => annotation("address-pool"),
            _ => addresses().or_else(|| annotation("address-pool")),
        };
        let problem = self.problem(
            code.as_str(),
            node.unwrap_or(self.object),
            reason.to_string(),
        );
        let severity = if ERRORS.contains(&code) {
            "error"
        } else {
            "warning"
        };
        let fix = reason.fix();
        let help = match (reason.location(), file_with_pools) {
            // With Helm values, the files have no such ConfigMap.
            (Some(ConfigLocation::ConfigMap(map)), Some(file)) => {
                fix.replace(&map.to_string(), file)
            }
            (Some(_), Some(file)) => format!("{fix}; see the pools in {file}"),
            _ => fix,
        };
        (severity, problem.help(help))
    }

    /// Finds mistakes in a Service's annotations. `ignores_new`: the configuration is the ConfigMap, with which FerroLB ignores annotations
    /// with the prefix `metallb.io`, as MetalLB 0.12 does.
    pub(super) fn check_annotations(&self, ignores_new: bool) -> Vec<Found> {
        let mut problems = Vec::new();
        let annotations = self.object.get(&["metadata", "annotations"]);
        let status = self.object.get(&["status", "loadBalancer", "ingress"]);
        let has_address = status.is_some();
        for (key, node) in annotations.into_iter().flat_map(NodeRef::pairs) {
            if let Some((_, ours)) = FOREIGN_ANNOTATIONS
                .iter()
                .find(|(foreign, _)| *foreign == key)
            {
                let message = format!("annotation {key:?} is that of another load balancer");
                let problem = self.problem("annotation-ignored", node, message);
                problems.push((
                    "warning",
                    problem.help(remove_or(&format!("use {ANNOTATION_PREFIX}{ours}"))),
                ));
            }
            if !is_for_us(key) {
                continue;
            }
            let (prefix, name) = key.split_once('/').unwrap_or(("", key));
            let value = node.text(&[]);
            let is_new = prefix == NEW_PREFIX;
            let prefix = if is_new {
                prefix
            } else {
                "metallb.universe.tf"
            };
            let is_known = |known: &&str| known.ends_with(&format!("/{name}"));
            if !key.starts_with(prefix) || !ANNOTATIONS.iter().any(is_known) {
                let message = format!("unknown annotation {key:?}");
                let known = closest_annotations(name).iter();
                let known: Vec<String> = known.map(|name| format!("`{prefix}/{name}`")).collect();
                let problem = self.problem("unknown-annotation", node, message);
                let help = format!(
                    "did you mean {}? Removing it keeps the current IP, and renaming it can change the IP",
                    known.join(" or ")
                );
                problems.push(("warning", problem.help(help)));
            } else if ANNOTATION_ALLOCATED_FROM_POOL.ends_with(name) {
                // On a Service that was exported from a cluster, and so has an IP in its status, this annotation is correct.
                if !has_address {
                    let message = format!("annotation {key:?} shows a pool, and requests none");
                    let problem = self.problem("annotation-ignored", node, message);
                    problems.push((
                        "warning",
                        problem.help(remove_or(&format!("use {ANNOTATION_ADDRESS_POOL}"))),
                    ));
                }
            } else if ignores_new && is_new {
                let old = format!("{ANNOTATION_PREFIX}{name}");
                if annotations.is_none_or(|all| all.get(&[old.as_str()]).is_none()) {
                    let message = format!("annotation {key:?} has no effect with the ConfigMap");
                    let problem = self.problem("annotation-ignored", node, message);
                    problems.push(("warning", problem.help(remove_or(&format!("use {old}")))));
                }
            } else if ANNOTATION_ALLOW_SHARED_IP.ends_with(name) && value.trim() != value {
                let message = format!("the sharing key {value:?} begins or ends with a blank");
                let problem = self.problem("sharing-key", node, message);
                problems.push((
                    "warning",
                    problem.help(format!(
                        "keys must be equal: remove the blank, {CHANGES_SHARED_IP}"
                    )),
                ));
            }
        }
        problems
    }
}
