//! `ferrolb plan` says which edits restart BGP sessions, and does not approve those that the router has to match.

use super::*;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Sessions {
    Stay,
    Restart,
    DependOnRouter,
}

fn sessions(cluster: &Cluster, input: &str) -> Sessions {
    assert_eq!(plan(cluster, input, &["--strict=false"]).0, 0);
    let (status, json) = plan(cluster, input, &[]);
    let restarts = json["configuration"]
        .to_string()
        .contains("restarts its BGP sessions");
    match (restarts, status) {
        (false, 0) => Sessions::Stay,
        (true, 0) => Sessions::Restart,
        (true, 1) if json["unchecked"].to_string().contains("router") => Sessions::DependOnRouter,
        _ => panic!("{json}"),
    }
}

/// `base` with the entries of this YAML mapping.
fn with(mut base: Value, entries: &str) -> Value {
    let entries: BTreeMap<String, Value> = serde_yaml::from_str(&format!("{{{entries}}}")).unwrap();
    base.as_object_mut().unwrap().extend(entries);
    base
}

fn old_peer(entries: &str) -> Value {
    with(
        json!({"my-asn": 1, "peer-asn": 2, "peer-address": "10.0.0.1"}),
        entries,
    )
}

fn with_peers(peers: &[Value], settings: &str) -> Value {
    let config = format!("{}peers: {}", CONFIG.replace("layer2", "bgp"), json!(peers));
    let mut object = config_map(NAMESPACE, "config", &config);
    object["data"]["ferrolb"] = json!(settings);
    object
}

fn peer(name: &str, entries: &str) -> Value {
    let spec = with(
        json!({"myASN": 1, "peerASN": 2, "peerAddress": "10.0.0.1"}),
        entries,
    );
    let mut peer = resource("BGPPeer", name, &spec);
    peer["apiVersion"] = json!("metallb.io/v1beta2");
    peer
}

#[test]
fn edits_of_the_config_map() {
    let (mut cluster, _) = shop();
    cluster.add(&with_peers(&[old_peer("")], ""));
    for (entries, settings, expected) in [
        ("", "", Sessions::Stay),
        ("hold-time: 90s", "", Sessions::Stay),
        ("", "bgp.as-path-prepend: 2", Sessions::Stay),
        ("hold-time: 30s", "", Sessions::Restart),
        ("router-id: 10.0.0.9", "", Sessions::Restart),
        ("", "bgp.graceful-restart: 30s", Sessions::Restart),
        ("password: hunter2", "", Sessions::DependOnRouter),
        ("my-asn: 3", "", Sessions::DependOnRouter),
        ("peer-asn: 3", "", Sessions::DependOnRouter),
        ("peer-address: 10.0.0.2", "", Sessions::DependOnRouter),
        ("peer-port: 1179", "", Sessions::DependOnRouter),
        ("source-address: 10.0.0.9", "", Sessions::DependOnRouter),
        ("ebgp-multihop: true", "", Sessions::DependOnRouter),
        ("", "bgp.ttl-security: 1", Sessions::DependOnRouter),
    ] {
        let input = manifest(with_peers(&[old_peer(entries)], settings));
        assert_eq!(sessions(&cluster, &input), expected, "{entries}{settings}");
    }
}

#[test]
fn edits_of_a_bgp_peer() {
    let cluster = with_pools(&[lan(), spare(), peer("router", "")]);
    for (entries, expected) in [
        ("", Sessions::Stay),
        ("holdTime: 30s", Sessions::Restart),
        ("vrf: red", Sessions::DependOnRouter),
        ("dualStackAddressFamily: true", Sessions::DependOnRouter),
        ("peerAddress: 10.0.0.2", Sessions::DependOnRouter),
    ] {
        assert_eq!(
            sessions(&cluster, &peer("router", entries).to_string()),
            expected,
            "{entries}"
        );
    }
    let unnumbered = |interface: &str| {
        let mut peer = peer("router", &format!("interface: {interface}"));
        peer["spec"].as_object_mut().unwrap().remove("peerAddress");
        peer
    };
    let cluster = with_pools(&[lan(), spare(), unnumbered("eth0")]);
    assert_eq!(
        sessions(&cluster, &unnumbered("eth1").to_string()),
        Sessions::DependOnRouter
    );
}

#[test]
fn added_removed_or_unused_peer_restarts_nothing() {
    let (first, second) = (old_peer(""), old_peer("peer-address: 10.0.0.2"));
    let unused = |entries: &str| {
        let selector = "peer-address: 10.0.0.3, node-selectors: [{match-labels: {rack: none}}]";
        with(old_peer(selector), entries)
    };
    for (before, after) in [
        (vec![first.clone()], vec![second.clone(), first.clone()]),
        (vec![first.clone(), second.clone()], vec![second]),
        (
            vec![first.clone(), unused("")],
            vec![first, unused("my-asn: 3")],
        ),
    ] {
        let (mut cluster, _) = shop();
        cluster.add(&with_peers(&before, ""));
        assert_eq!(
            sessions(&cluster, &manifest(with_peers(&after, ""))),
            Sessions::Stay
        );
    }
}

/// A peer of the ConfigMap is always dual-stack, and a BGPPeer is not by default. The speaker keeps the session nevertheless.
#[test]
fn change_of_the_format_restarts_nothing() {
    let (mut cluster, _) = shop();
    cluster.api_groups.push("metallb.io");
    let config = with_peers(&[old_peer("")], "");
    cluster.add(&config);
    for object in [
        pool("default", "192.0.2.1-192.0.2.9"),
        resource("BGPAdvertisement", "all", &json!({})),
        peer("router", ""),
    ] {
        cluster.add(&object);
    }
    let (status, json) = plan(&cluster, &manifest(config), &["--delete"]);
    let changes = json["configuration"].to_string();
    assert!(status == 0 && changes.contains("the format") && !changes.contains("restarts"));
}

#[test]
fn longer_as_path_changes_routes_and_restarts_nothing() {
    let advertisement = |spec| resource("BGPAdvertisement", "all", &spec);
    let cluster = with_pools(&[lan(), spare(), peer("router", ""), advertisement(json!({}))]);
    let input = advertisement(json!({"asPathPrepend": 3})).to_string();
    assert_eq!(sessions(&cluster, &input), Sessions::Stay);
    let (_, json) = plan(&cluster, &input, &[]);
    let [changes, services] = ["configuration", "services"].map(|key| json[key].to_string());
    assert!(changes.contains("asPathPrepend: none -> 3"), "{json}");
    assert!(services.contains("other attributes"), "{json}");
}
