//! What FerroLB's manifests would grant, or drop, in the load balancer's namespace.

use super::*;

#[test]
fn warns_that_speakers_could_read_the_secrets_of_other_applications() {
    let mut cluster = Cluster::new("kube-system");
    for (name, is_other) in [
        ("frr-k8s-daemon-x2v7q", false),
        ("metallb-operator-webhook-server-1", false),
        ("coredns", true),
    ] {
        cluster.add(&pod("kube-system", name));
        let output = cluster.run(&["preflight"]);
        assert_eq!(output.status.code(), Some(0));
        let output = text(&output.stdout);
        assert_eq!(output.contains("warning[shared-namespace]"), is_other);
        assert_eq!(output.contains(name), is_other);
    }
}

#[test]
fn warns_that_the_crds_would_drop_a_field_of_a_newer_metallb() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.api_groups.push("metallb.io");
    for (spec, is_dropped) in [
        (json!({"localPref": 100}), false),
        (json!({"asPathPrepend": 2}), false),
        // The default of a newer CRD.
        (json!({"multiExitDiscriminator": 0}), false),
        (json!({"multiExitDiscriminator": 2}), true),
    ] {
        cluster.add(&json!({
            "apiVersion": "metallb.io/v1beta1", "kind": "BGPAdvertisement",
            "metadata": {"namespace": NAMESPACE, "name": "backup"}, "spec": spec,
        }));
        let output = cluster.run(&["preflight"]);
        let output = text(&output.stdout);
        assert_eq!(
            output.contains("warning[newer-field] BGPAdvertisement metallb-system/backup"),
            is_dropped
        );
        assert_eq!(output.contains("spec.multiExitDiscriminator"), is_dropped);
    }
}

#[test]
fn fault_that_costs_a_service_its_ip_is_not_called_unchanged() {
    for (address, code) in [(Some("192.0.2.1"), 1), (None, 0)] {
        let mut cluster = instructions::metallb("v0.11.0");
        let mut service = cluster.serve("default/web", address);
        service["spec"]["loadBalancerIP"] = json!("198.51.100.7");
        cluster.add(&service);
        let output = helm::preflight(&cluster, None, code);
        assert!(output.contains("warning[address-not-allowed] Service default/web"));
        assert_eq!(output.contains("does not change"), address.is_none());
    }
}

/// The line about a Service that has 192.0.2.1 from the pool `default`, and this annotation. The pool `dmz` exists too.
fn changed_ip(annotation: &str, value: &str, code: i32) -> Option<String> {
    let mut cluster = instructions::metallb("v0.10.2");
    let dmz = "- {name: dmz, protocol: layer2, addresses: [198.51.100.0/24]}";
    cluster.add(&config_map(NAMESPACE, "config", &format!("{CONFIG}{dmz}")));
    let mut service = cluster.serve("default/web", Some("192.0.2.1"));
    service["metadata"]["annotations"] = json!({annotation: value});
    cluster.add(&service);
    let output = helm::preflight(&cluster, None, code);
    let line = output.lines().find(|line| line.contains("192.0.2.1 -> "));
    line.map(str::to_owned)
}

const REQUESTED_IPS: &str = "metallb.universe.tf/loadBalancerIPs";
const REQUESTED_POOL: &str = "metallb.universe.tf/address-pool";

#[test]
fn annotation_that_would_change_an_ip_is_named() {
    for (annotation, value, fix) in [
        (REQUESTED_IPS, "192.0.2.5", "set it to 192.0.2.1"),
        (REQUESTED_POOL, "dmz", "set it to default"),
    ] {
        let line = changed_ip(annotation, value, 1).unwrap();
        assert!(line.contains(annotation) && line.contains(fix));
    }
}

#[test]
fn annotation_that_requests_the_present_ip_changes_nothing() {
    assert_eq!(changed_ip(REQUESTED_IPS, "192.0.2.1", 0), None);
    assert_eq!(changed_ip(REQUESTED_POOL, "default", 0), None);
}
