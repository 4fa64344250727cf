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
        // The default of a newer CRD.
        (json!({"asPathPrepend": 0}), false),
        (json!({"asPathPrepend": 2}), true),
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
        assert_eq!(output.contains("spec.asPathPrepend"), is_dropped);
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
