//! Services that a migration affects.

use std::collections::BTreeMap;

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_compat::names::ANNOTATION_ADDRESS_POOL;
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

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
