//! Workloads of tenants whose names resemble those of a load balancer.

use super::*;

fn daemon_set(name: &str, template: &Value) -> Value {
    json!({"kind": "DaemonSet", "metadata": {"namespace": "tenant", "name": name}, "spec": {"template": template}})
}

#[test]
fn daemon_set_with_a_container_speaker_is_not_the_load_balancer() {
    // Pod Security admits a DaemonSet that asks for the host's network, but not its pods.
    for (asks_for_host_network, forbidden) in [
        (false, vec![]),
        (true, vec![]),
        (false, vec!["/daemonsets"]),
    ] {
        let mut cluster = Cluster::new(NAMESPACE);
        cluster.forbidden = forbidden;
        cluster.serve("tenant/web", Some("192.0.2.1"));
        let mut audio = pod("tenant", "speaker");
        audio["metadata"]["name"] = json!("audio");
        audio["spec"]["hostNetwork"] = json!(asks_for_host_network);
        cluster.add(&daemon_set("audio", &audio));
        audio["spec"]["hostNetwork"] = json!(false);
        cluster.add(&audio);
        let problem = json!({"object": {"kind": "Node", "name": "node-1"}, "code": "layer2-unavailable", "fix": "TENANT'S TEXT"});
        cluster.routes.insert(
            "audio/state".to_owned(),
            json!({"version": "0.1.0", "hasConfig": true, "problems": [problem]}),
        );
        for command in [
            &["status"][..],
            &["explain", "web"],
            &["explain", "web", "-n", "tenant"],
        ] {
            let output = cluster.run_in("tenant", command);
            assert_eq!(output.status.code(), Some(0), "{command:?}");
            assert!(!text(&output.stdout).contains("TENANT"), "{command:?}");
        }
    }
}

#[test]
fn servicelb_outside_kube_system_needs_its_labels_and_k3s() {
    let labels = json!({"svccontroller.k3s.cattle.io/nodeselector": "false"});
    for (version, labels, is_servicelb) in [
        ("v1.30.0", &json!({}), false),
        ("v1.30.0", &labels, false),
        ("v1.30.0+k3s1", &json!({}), false),
        ("v1.23.17+k3s1", &labels, true),
        ("v1.30.0+rke2r1", &labels, true),
    ] {
        let mut cluster = Cluster::new(NAMESPACE);
        cluster.version = version;
        cluster.serve("tenant/web", Some("192.0.2.1"));
        let mut candidate = daemon_set("svclb-web", &json!({}));
        candidate["metadata"]["labels"] = labels.clone();
        cluster.add(&candidate);
        cluster.add(&daemon_set("kube-vip-docs", &json!({})));
        for command in ["status", "preflight"] {
            let output = cluster.run(&[command]);
            assert_eq!(
                text(&output.stdout).contains("other-load-balancer"),
                is_servicelb,
                "{version} {labels}"
            );
        }
    }
}

/// With both formats, a component waits for the list of all Services before it chooses one.
#[test]
fn command_does_not_wait_for_a_forbidden_list_of_services() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.api_groups.push("metallb.io");
    cluster.add(&super::ip_changes::lan());
    cluster.serve("shop/web", Some("192.0.2.1"));
    cluster.forbidden.push("/api/v1/services");
    let output = cluster.run(&["explain", "shop/web"]);
    assert!(output.status.success() && text(&output.stdout).contains("192.0.2.1"));
}
