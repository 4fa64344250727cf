//! An account with few permissions gets no false verdict.

use super::*;

#[test]
fn unreadable_custom_resources_are_no_fault_of_the_configuration() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.api_groups.push("metallb.io");
    cluster.serve("default/web", Some("192.0.2.1"));
    let mut settings = config_map(NAMESPACE, "config", "");
    settings["data"] = json!({"ferrolb": "layer2: {ownership: sticky}"});
    cluster.add(&settings);
    for (kind, spec) in [
        ("IPAddressPool", json!({"addresses": ["192.0.2.1/32"]})),
        ("L2Advertisement", json!({})),
    ] {
        let metadata = json!({"namespace": NAMESPACE, "name": "lan"});
        cluster.add(&json!({"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": metadata, "spec": spec}));
    }
    assert_eq!(cluster.run(&["status"]).status.code(), Some(0));

    for plural in ["ipaddresspools", "l2advertisements"] {
        cluster.forbidden = vec![plural];
        for command in ["status", "preflight"] {
            let output = cluster.run(&[command]);
            assert_eq!(output.status.code(), Some(2));
            assert!(text(&output.stderr).contains(plural));
        }
        let explanation = cluster.read(&["explain", "web"]);
        assert_eq!(codes(&explanation), [""; 0]);
        assert!(details(&explanation, "not known")[0].contains(plural));
    }
}

#[test]
fn config_map_needs_no_access_to_custom_resources() {
    let mut cluster = applications::without_endpoint(&json!({"app": "staging"}));
    cluster.api_groups.push("metallb.io");
    cluster.forbidden = vec!["ipaddresspools"];
    assert_eq!(codes(&cluster.read(&["status"])), ["no-endpoint"]);
}

#[test]
fn preflight_only_needs_to_list_daemon_sets() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.forbidden = vec!["/daemonsets/"];
    assert!(text(&cluster.run(&["preflight"]).stdout).contains("kubectl apply"));
}
