//! Custom resources that no longer allow the IP of a Service, and changes of the format.

use base64::Engine as _;

use super::*;

pub(super) fn resource(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": {"namespace": NAMESPACE, "name": name}, "spec": spec})
}

pub(super) fn pool(name: &str, range: &str) -> Value {
    resource("IPAddressPool", name, &json!({"addresses": [range]}))
}

/// The Service `web` has 192.0.2.1. The controller has stored the pools `lan` and `spare` as its active configuration.
pub(super) fn with_pools(pools: &[Value]) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.api_groups.push("metallb.io");
    cluster.remove(&config_map(NAMESPACE, "config", ""));
    cluster.serve("default/web", Some("192.0.2.1"));
    let advertisement = resource("L2Advertisement", "all", &json!({}));
    for object in pools.iter().chain([&advertisement]) {
        cluster.add(object);
    }
    let resources = [lan(), spare(), advertisement];
    store(&mut cluster, json!({"resources": resources}));
    cluster
}

/// Makes this the configuration that the controller has stored.
pub(super) fn store(cluster: &mut Cluster, mut stored: Value) {
    (stored["version"], stored["revision"]) = (json!(1), json!(1));
    let stored = stored.to_string();
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "controller", "uid": "u"});
    cluster.add(&json!({
        "kind": "Secret",
        "metadata": {"namespace": NAMESPACE, "name": "ferrolb-configuration", "ownerReferences": [owner]},
        "data": {"configuration.json": base64::engine::general_purpose::STANDARD.encode(stored)},
    }));
    cluster.add(&json!({
        "kind": "Deployment",
        "metadata": {"namespace": NAMESPACE, "name": "controller", "annotations": {"deployment.kubernetes.io/revision": "1"}},
    }));
}

pub(super) fn lan() -> Value {
    pool("lan", "192.0.2.1-192.0.2.9")
}

pub(super) fn spare() -> Value {
    pool("spare", "192.0.2.20-192.0.2.29")
}

#[test]
fn service_that_is_about_to_lose_its_ip_is_an_error() {
    let mistyped = with_pools(&[pool("lan", "192.0.2.5-192.0.2.9"), spare()]);
    let mut reserved = lan();
    reserved["spec"]["serviceAllocation"] = json!({"namespaces": ["other"]});
    // The ConfigMap has just been deleted.
    let mut other_format = with_pools(&[spare()]);
    store(&mut other_format, json!({"config": CONFIG}));
    for (cluster, new_ip) in [
        (with_pools(&[reserved, spare()]), "192.0.2.20"),
        (other_format, "192.0.2.20"),
        (mistyped, "192.0.2.5"),
        (with_pools(&[spare()]), "192.0.2.20"),
    ] {
        for command in [
            &["status", "--ignore-applications"][..],
            &["explain", "web"],
        ] {
            let output = cluster.read(command);
            let mut codes = codes(&output);
            // The custom resources have no effect until the format has changed.
            codes.retain(|code| *code != "config-ignored");
            assert_eq!(codes, ["address-changing"]);
            assert!(message(&output, "address-changing").ends_with(new_ip));
            assert_eq!(cluster.run(command).status.code(), Some(1));
        }
    }
}

#[test]
fn changes_that_keep_the_ip_are_no_error() {
    let mut back_to_config_map = with_pools(&[]);
    back_to_config_map.remove(&resource("L2Advertisement", "all", &json!({})));
    back_to_config_map.add(&config_map(NAMESPACE, "config", CONFIG));
    for cluster in [
        with_pools(&[lan(), spare()]),
        with_pools(&[lan()]),
        with_pools(&[pool("renamed", "192.0.2.1-192.0.2.9"), spare()]),
        back_to_config_map,
    ] {
        assert_eq!(cluster.read(&["status"])["healthy"], true);
    }
}

/// After a rollback, FerroLB's stored configuration and the custom resources are still there.
#[test]
fn advice_fits_the_only_format_that_metallb_reads() {
    for (release, in_use) in [("v0.12.1", "ConfigMap"), ("v0.13.7", "custom resources")] {
        let mut cluster = with_pools(&[lan()]);
        cluster.add(&config_map(NAMESPACE, "config", CONFIG));
        let mut controller = pod(NAMESPACE, "controller");
        controller["spec"]["containers"][0]["image"] =
            json!(format!("metallb/controller:{release}"));
        cluster.add(&controller);
        cluster.run_metallb("controller");

        let status = cluster.run(&["status"]).stdout;
        let is_in_use = |line: &str| line.starts_with("configuration") && line.contains(in_use);
        assert!(text(&status).lines().any(is_in_use), "{}", text(&status));
        assert!(
            !text(&status).contains("config-ignored"),
            "{}",
            text(&status)
        );
        let preflight = cluster.run(&["preflight"]).stdout;
        assert!(
            text(&preflight).contains(&format!("keep the {in_use}")),
            "{}",
            text(&preflight)
        );
    }
}
