//! Services that work with the ConfigMap, and would lose their IP or their announcement with custom resources.

use serde_json::{Value, json};

use crate::{LATER, apply, curl, ingress, kubectl, wait_for};

pub(super) const WITH_CLASS: &str = "with-class";
const IP_WITH_CLASS: &str = "172.30.0.196";

pub(super) const NAMES: [&str; 5] = [
    "other-pool",
    "former-pool",
    "new-prefix",
    "renamed-pool",
    WITH_CLASS,
];

fn service(name: &str) -> Value {
    const POOL: &str = "metallb.universe.tf/address-pool";
    let (annotations, ip) = match name {
        "other-pool" => (json!({POOL: "lan"}), Some("172.30.0.193")),
        "former-pool" => (json!({POOL: "production"}), Some("172.30.0.194")),
        "new-prefix" => (json!({"metallb.io/loadBalancerIPs": "172.30.0.195"}), None),
        "renamed-pool" => (json!({POOL: "DMZ"}), None),
        _ => (json!({}), Some(IP_WITH_CLASS)),
    };
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "annotations": annotations},
        "spec": {"type": "LoadBalancer", "loadBalancerIP": ip, "selector": {"app": "single"}, "ports": [{"port": 80}]},
    })
}

/// Creates the Services, or replaces repaired ones. Their endpoint is the single pod of [`applications`](super::applications).
pub(super) fn create() {
    kubectl(&[&["delete", "--ignore-not-found", "services"], &NAMES[..]].concat());
    for name in NAMES {
        let mut service = service(name);
        if name == WITH_CLASS {
            service["spec"]["loadBalancerClass"] = json!("metallb");
        }
        apply(&service.to_string());
    }
    // MetalLB 0.12 ignores the class. FerroLB, which stands in for it without METALLB, does not.
    if !super::metallb::is_real() {
        let status =
            json!({"status": {"loadBalancer": {"ingress": [{"ip": IP_WITH_CLASS}]}}}).to_string();
        kubectl(&[
            "patch",
            "service",
            WITH_CLASS,
            "--subresource=status",
            "-p",
            &status,
        ]);
    }
    wait_until_served();
}

/// One of the two choices that the manual gives for a class.
pub(super) fn create_again_without_class() {
    kubectl(&["delete", "service", WITH_CLASS]);
    apply(&service(WITH_CLASS).to_string());
    wait_until_served();
}

pub(super) fn wait_until_served() {
    for name in NAMES {
        wait_for(&format!("{name} serves"), LATER, || {
            curl(ingress("default", name).first()?)
        });
    }
}

/// The Services that the errors in a command's output name.
pub(super) fn named_in(output: &str, error: &str) -> Vec<&'static str> {
    let errors: String = output
        .lines()
        .filter(|line| line.starts_with(error))
        .collect();
    NAMES
        .into_iter()
        .filter(|name| errors.contains(&format!("default/{name}")))
        .collect()
}
