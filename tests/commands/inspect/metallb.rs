//! The commands on a cluster that still runs MetalLB 0.12, on all nodes or on some.

use super::*;

/// MetalLB on three nodes, with the Service `web`. Its metrics name no version and no announcement.
fn metallb() -> Cluster {
    let mut cluster = three_speakers([None; 3]);
    cluster.serve("default/web", Some("192.0.2.1"));
    for pod in ["controller", "speaker", "speaker-2", "speaker-3"] {
        cluster.run_metallb(pod);
    }
    cluster
}

#[test]
fn metric_of_a_former_announcer_is_not_a_second_announcer() {
    let mut cluster = metallb();
    let explanation = cluster.read(&["explain", "web"]);
    let mut details = explanation["details"].as_array().unwrap().iter();
    let elected = details
        .find(|detail| detail["text"] == "is elected to announce it by ARP or NDP")
        .map(|detail| detail["about"].clone())
        .unwrap();
    for pod in ["speaker", "speaker-2", "speaker-3"] {
        cluster.announce(pod, "default/web", "192.0.2.1", "layer2");
        // The Service had this IP before, and the other Service is deleted.
        cluster.announce(pod, "default/web", "192.0.2.7", "layer2");
        cluster.announce(pod, "default/gone", "192.0.2.8", "layer2");
    }
    assert_eq!(codes(&cluster.read(&["status"])), [""; 0]);
    assert_eq!(cluster.run(&["preflight"]).status.code(), Some(0));
    let explanation = cluster.read(&["explain", "web"]);
    assert_eq!(explanation["announcedBy"], json!([elected]));
    assert!(
        super::details(&explanation, "not known")
            .concat()
            .contains("arping")
    );

    let metadata = json!({"namespace": "default", "name": "web"});
    cluster.add(&json!({"kind": "Endpoints", "metadata": metadata}));
    let status = cluster.read(&["status"]);
    assert_eq!(status["services"]["announced"], 0);
    assert_eq!(codes(&status), ["no-endpoint"]);
}

/// MetalLB and FerroLB both rank the nodes by the SHA-256 of `NODE#IP`.
#[test]
fn failover_order_is_the_same_for_each_mix_of_speakers() {
    const IP: &str = "192.0.2.6";

    // Each bit says whether a speaker is still MetalLB's.
    for mix in (1..8).rev() {
        let mut cluster = three_speakers([Some(3); 3]);
        cluster.serve("default/web", Some(IP));
        for (bit, pod) in ["speaker", "speaker-2", "speaker-3"]
            .into_iter()
            .enumerate()
        {
            if mix & (1 << bit) == 0 {
                cluster.run_ferrolb(pod)["members"] = json!(3);
            } else {
                cluster.run_metallb(pod);
            }
        }
        cluster.announce("speaker-2", "default/web", IP, "layer2");
        let explanation = cluster.read(&["explain", "web"]);
        assert_eq!(explanation["announcedBy"], json!(["node-2"]), "{mix:03b}");
        assert_eq!(
            details(&explanation, "next"),
            ["node-3, node-1 would take over in a failover, in this order"],
            "{mix:03b}"
        );
        assert!(!explanation.to_string().contains("comes last"), "{mix:03b}");
    }
}

#[test]
fn bgp_announcement_counts_only_if_a_peer_selects_the_node() {
    for (selectors, announcers) in [
        ("[]", json!(["node-1"])),
        ("[{match-labels: {rack: other}}]", json!([])),
    ] {
        let mut cluster = metallb();
        let peer =
            format!("my-asn: 1, peer-asn: 2, peer-address: 10.0.0.9, node-selectors: {selectors}");
        let config = format!("peers: [{{{peer}}}]\n{}", CONFIG.replace("layer2", "bgp"));
        cluster.add(&config_map(NAMESPACE, "config", &config));
        cluster.announce("speaker", "default/web", "192.0.2.1", "bgp");
        assert_eq!(cluster.read(&["explain", "web"])["announcedBy"], announcers);
    }
}

/// Only the speaker of node-1 advertises the IP, and that speaker is already FerroLB's.
#[test]
fn route_beside_metallb_needs_a_session_that_is_up() {
    for is_up in [false, true] {
        let mut cluster = metallb();
        let peers = "peers: [{my-asn: 1, peer-asn: 2, peer-address: 10.0.0.9}]\n";
        let config = format!("{peers}{}", CONFIG.replace("layer2", "bgp"));
        cluster.add(&config_map(NAMESPACE, "config", &config));
        let mut service = cluster.serve("default/web", Some("192.0.2.1"));
        service["spec"]["externalTrafficPolicy"] = json!("Local");
        cluster.add(&service);
        let speaker = cluster.run_ferrolb("speaker");
        speaker["sessions"] = json!([{"peer": "10.0.0.9:179", "isUp": is_up}]);
        let explanation = cluster.read(&["explain", "web"]);
        assert_eq!(codes(&explanation).contains(&"no-route"), !is_up);
    }
}

fn node(name: &str, taint: &str, effect: &str) -> Value {
    json!({
        "kind": "Node",
        "metadata": {"name": name, "labels": {"kubernetes.io/os": "linux"}},
        "spec": {"taints": [{"key": taint, "effect": effect}]},
    })
}

/// The line of `preflight` that begins with `label`, or an empty string.
fn preflight_line(cluster: &Cluster, label: &str) -> String {
    let output = cluster.run(&["preflight"]);
    assert_eq!(output.status.code(), Some(0));
    let mut lines = text(&output.stdout).lines();
    let line = lines.find(|line| line.starts_with(label));
    line.unwrap_or_default().to_owned()
}

#[test]
fn preflight_names_the_nodes_that_get_a_speaker() {
    let control_plane = "node-role.kubernetes.io/control-plane";
    let mut cluster = metallb();
    cluster.add(&node("node-1", control_plane, "NoSchedule"));
    assert_eq!(preflight_line(&cluster, "new speakers"), "");

    let mut windows = node("windows", control_plane, "NoSchedule");
    windows["metadata"]["labels"]["kubernetes.io/os"] = json!("windows");
    cluster.add(&windows);
    cluster.add(&node("control", control_plane, "NoSchedule"));
    cluster.add(&node(
        "cordoned",
        "node.kubernetes.io/unschedulable",
        "NoSchedule",
    ));
    cluster.add(&node("gpu", "example.com/gpu", "NoSchedule"));
    cluster.add(&node("spare", "example.com/spare", "PreferNoSchedule"));
    let line = preflight_line(&cluster, "new speakers");
    assert!(line.contains(" control, cordoned, spare: "), "{line}");
    assert_eq!(preflight_line(&cluster, "no speaker"), "");
}

#[test]
fn preflight_names_a_taint_that_costs_a_speaker() {
    let mut cluster = metallb();
    // Only node-3 has a speaker now.
    for name in ["node-3", "node-4"] {
        cluster.add(&node(name, "CriticalAddonsOnly", "NoExecute"));
    }
    let line = preflight_line(&cluster, "warning[speaker-lost] Node node-3");
    assert!(line.contains("CriticalAddonsOnly:NoExecute"), "{line}");
    let line = preflight_line(&cluster, "no speaker");
    for expected in ["node-4", "CriticalAddonsOnly:NoExecute", "three speakers"] {
        assert!(line.contains(expected), "{line}");
    }
}

#[test]
fn preflight_recommends_dead_nodes_only_where_it_is_safe() {
    let mut cluster = metallb();
    cluster.not_permitted = "patch pods/status";
    for (version, is_advised) in [
        ("v1.24.3", false),
        ("v1.29.15+k3s1", false),
        ("v1.30.0", true),
    ] {
        cluster.version = version;
        let warning = preflight_line(&cluster, "warning[slow-failover]");
        assert_eq!(!warning.is_empty(), is_advised, "{version}");
        let note = preflight_line(&cluster, "dead nodes");
        assert_eq!(note.contains("1.30"), !is_advised, "{version}");
    }
}

#[test]
fn ipvs_without_strict_arp_is_a_warning_until_our_speakers_can_read_the_sysctls() {
    let metadata = json!({"namespace": "kube-system", "name": "kube-proxy"});
    let config_map = |config| json!({"kind": "ConfigMap", "metadata": metadata, "data": {"config.conf": config}});
    let daemon_set = json!({"kind": "DaemonSet", "metadata": metadata});
    let warns = |cluster: &Cluster, command| {
        let output = cluster.run(&[command]);
        assert_eq!(output.status.code(), Some(0), "{command}");
        text(&output.stdout).contains("warning[strict-arp-off] ConfigMap kube-system/kube-proxy")
    };

    let mut cluster = metallb();
    cluster.add(&config_map("mode: ipvs"));
    assert!(!warns(&cluster, "preflight"), "kube-proxy does not run");
    cluster.add(&daemon_set);
    for (config, is_off) in [
        ("mode: ipvs\nipvs: {strictARP: true}", false),
        ("mode: ''\nipvs: {strictARP: false}", false),
        ("[", false),
        ("mode: ipvs", true),
        ("mode: \"ipvs\"\nipvs:\n  strictARP: False", true),
    ] {
        cluster.add(&config_map(config));
        assert_eq!(warns(&cluster, "status"), is_off, "{config}");
        assert_eq!(warns(&cluster, "preflight"), is_off, "{config}");
    }

    cluster
        .objects
        .retain(|object| object["metadata"]["namespace"] != NAMESPACE);
    assert!(warns(&cluster, "preflight"), "before a first installation");

    let mut ferrolb = Cluster::new(NAMESPACE);
    ferrolb.add(&config_map("mode: ipvs"));
    ferrolb.add(&daemon_set);
    assert!(!warns(&ferrolb, "status"));
}
