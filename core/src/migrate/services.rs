//! Services and nodes that a migration affects.

use std::collections::BTreeMap;

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_compat::names::{ANNOTATION_ADDRESS_POOL, LABEL_EXCLUDED_NODE};
use serde_json::Value;

use super::{MigrationProblem, Release};
use crate::config::Config;

/// Preferred by MetalLB 0.14.9 and later, ignored by 0.12.
const NEW_ANNOTATION: &str = "metallb.io/address-pool";

/// Warns of Services that would lose their address when the new controller starts: those that request a renamed pool, and those
/// with an address outside every pool.
pub fn check_services(
    services: &[Value],
    config: &Config,
    renamed_pools: &BTreeMap<String, String>,
    target: Release,
) -> Vec<MigrationProblem> {
    let mut problems = Vec::new();
    for service in services {
        let (spec, metadata) = (&service["spec"], &service["metadata"]);
        // Services with a class belong to another implementation.
        if spec["type"] != "LoadBalancer" || !text(&spec["loadBalancerClass"]).is_empty() {
            continue;
        }
        let (namespace, name) = (text(&metadata["namespace"]), text(&metadata["name"]));
        let annotation = |key: &str| metadata["annotations"][key].as_str();
        let pool = annotation(ANNOTATION_ADDRESS_POOL).unwrap_or_default();
        if let Some(new) = renamed_pools.get(pool)
            && annotation(NEW_ANNOTATION) != Some(new)
        {
            let fix = if target >= Release::new(14, 9) {
                format!("add the annotation {NEW_ANNOTATION}={new} before the upgrade")
            } else {
                format!(
                    "change the annotation {ANNOTATION_ADDRESS_POOL} to {new} while no controller runs"
                )
            };
            let message = format!(
                "Service {namespace}/{name} requests pool {pool:?}, which is renamed to {new}: {fix}"
            );
            problems.push(MigrationProblem::warning("service-pool", message));
        }
        let ingress = service["status"]["loadBalancer"]["ingress"].as_array();
        for entry in ingress.into_iter().flatten() {
            let address = text(&entry["ip"]);
            let is_outside = |address| !config.pools.iter().any(|pool| pool.contains(address));
            if parse_ip(address).is_some_and(is_outside) {
                let message = format!(
                    "Service {namespace}/{name} has the address {address}, which is in no pool: it will get another one"
                );
                problems.push(MigrationProblem::warning("service-address", message));
            }
        }
    }
    problems
}

/// Warns of nodes that announce with 0.12 and do not with newer releases.
pub fn check_nodes(nodes: &[Value], target: Release) -> Option<MigrationProblem> {
    let is_excluded = |node: &&Value| !node["metadata"]["labels"][LABEL_EXCLUDED_NODE].is_null();
    let excluded = nodes.iter().filter(is_excluded).count();
    (excluded > 0 && target >= Release::new(14, 2)).then(|| {
        let message = format!(
            "{excluded} nodes have the label {LABEL_EXCLUDED_NODE}: MetalLB {target} announces nothing from them, unless its speakers run with --ignore-exclude-lb"
        );
        MigrationProblem::warning("excluded-nodes", message)
    })
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
