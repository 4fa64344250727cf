//! Checks what Services request, with the decisions of the controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_compat::names::{
    ANNOTATION_ADDRESS_POOL, ANNOTATION_ALLOCATED_FROM_POOL, ANNOTATION_ALLOW_SHARED_IP,
    ANNOTATION_LOAD_BALANCER_IPS, ANNOTATION_PREFIX,
};
use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::controller::Controller;
use ferrolb_core::dry_run::DryRun;
use ferrolb_core::reason::{self, Code, ConfigLocation, Problem, Reason, closest_annotations};
use ferrolb_core::view::{
    Change, ConfigSource, FOREIGN_ANNOTATIONS, ObjectKey, Service, is_for_us,
};
use serde_json::json;

use super::ValidConfig;
use super::manifest::{Found, Manifest};
use crate::commands::shared::files::to_value;
use crate::kubernetes::objects;

/// The known annotations.
const ANNOTATIONS: [&str; 4] = [
    ANNOTATION_ADDRESS_POOL,
    ANNOTATION_LOAD_BALANCER_IPS,
    ANNOTATION_ALLOW_SHARED_IP,
    ANNOTATION_ALLOCATED_FROM_POOL,
];

/// The fields of `spec` that give a Service two families.
const FAMILIES: [&str; 3] = ["ipFamilyPolicy", "ipFamilies", "clusterIPs"];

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
    let views = services
        .iter()
        .map(|place| serde_json::from_value(to_value(place.object)));
    let views: Vec<Option<Service>> = views
        .map(|parsed| Some(objects::new_service(parsed.ok()?)))
        .collect();
    let views = views.into_iter().enumerate().filter_map(|(index, view)| {
        let mut view = view?;
        // Assume that the class is ours, because the controller's flags are not in the files.
        view.load_balancer_class = None;
        if view.prefers_dual_stack {
            // The cluster may have both IP families.
            view.cluster_ips = vec!["0.0.0.0".to_owned(), "::".to_owned()];
        } else if FAMILIES
            .iter()
            .all(|field| services[index].object.get(&["spec", field]).is_none())
        {
            // Without these fields, the Service is single-stack, whatever IPs it requests.
            view.cluster_ips.truncate(1);
        }
        Some((view.key.clone(), (index, view)))
    });
    views.collect()
}

/// Runs the controller of a new cluster that has these Services.
pub(super) fn decide(views: &Views, source: &ConfigSource, namespaces: &[Change]) -> Controller {
    let mut services: Vec<&(usize, Service)> = views.values().collect();
    // kubectl creates the Services in this order.
    services.sort_by_key(|(index, _)| *index);
    let services = services
        .into_iter()
        .map(|(_, view)| Change::Service(Box::new(view.clone())));
    let mut run = DryRun::new(Instant::now(), Controller::default());
    run.apply(
        std::iter::once(Change::Config(source.clone().into()))
            .chain(namespaces.iter().cloned())
            .chain(services),
    );
    run.wait(Duration::ZERO);
    run.controller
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
    let mut problems = configs
        .iter()
        .map(|config| &config.source)
        .chain(&fallback)
        .map(|source| {
            decide(&views, source, namespaces)
                .problems()
                .collect::<Vec<Problem>>()
        });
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
        let (index, _) = views.get(&about.key).filter(|_| is_known)?;
        Some((
            *index,
            services.get(*index)?.of_reason(reason, file_with_pools),
        ))
    });
    found.collect()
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
                    problem.help(format!("use {ANNOTATION_PREFIX}{ours}")),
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
                let help = format!("did you mean {}?", known.join(" or "));
                problems.push(("warning", problem.help(help)));
            } else if ANNOTATION_ALLOCATED_FROM_POOL.ends_with(name) {
                // On a Service that was exported from a cluster, and so has an IP in its status, this annotation is correct.
                if !has_address {
                    let message = format!("annotation {key:?} shows a pool, and requests none");
                    let problem = self.problem("annotation-ignored", node, message);
                    problems.push((
                        "warning",
                        problem.help(format!("use {ANNOTATION_ADDRESS_POOL}")),
                    ));
                }
            } else if ignores_new && is_new {
                let old = format!("{ANNOTATION_PREFIX}{name}");
                if annotations.is_none_or(|all| all.get(&[old.as_str()]).is_none()) {
                    let message = format!("annotation {key:?} has no effect with the ConfigMap");
                    let problem = self.problem("annotation-ignored", node, message);
                    problems.push(("warning", problem.help(format!("use {old}"))));
                }
            } else if ANNOTATION_ALLOW_SHARED_IP.ends_with(name) && value.trim() != value {
                let message = format!("the sharing key {value:?} begins or ends with a blank");
                let problem = self.problem("sharing-key", node, message);
                problems.push(("warning", problem.help("remove it: keys must be equal")));
            }
        }
        if let Some(node) = self.object.get(&["spec", "loadBalancerClass"]) {
            let class = node.text(&[]);
            let message =
                format!("FerroLB handles this Service only if it runs with --lb-class={class}");
            let problem = self.problem("other-class", node, message);
            let help = "add --watch-services-without-class if other Services have no class; otherwise create the Service again without loadBalancerClass";
            problems.push(("warning", problem.help(help)));
        }
        problems
    }
}
