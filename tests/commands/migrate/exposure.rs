//! Services that `serviceSelectors` keep off a network must not be announced there without a word.

use super::newest_release::{OLD_SHARING, selecting};
use super::services::{accept, service, with_services};
use super::*;

/// A cluster that uses custom resources, with `web`, which has a sharing key, and `admin`. Each has its name in the label `app`.
fn with_private_service() -> Cluster {
    let services = [
        ("web", "192.0.2.1", json!({OLD_SHARING: "key"})),
        ("admin", "192.0.2.2", json!({})),
    ]
    .map(|(name, ip, annotations)| {
        let mut service = service(name, ip, &annotations, json!({}));
        service["metadata"]["labels"] = json!({"app": name});
        service
    });
    with_services(&services).failing(CONFIG_MAP, 404)
}

fn with(mut spec: Value, field: &str, value: Value) -> Value {
    spec[field] = value;
    spec
}

#[test]
fn advice_for_a_shared_ip_begins_with_0_16_1_and_names_the_exposed_services() {
    for (advertisements, is_exposed) in [
        (&[selecting("web")][..], true),
        (&[selecting("web"), selecting("admin")], false),
    ] {
        let (status, _, stderr) = with_private_service()
            .with_specs("l2advertisements", advertisements)
            .verify_for("0.16.2");
        assert_eq!(status, 1, "{stderr}");
        for part in ["fix: choose MetalLB 0.16.1", "all Services of its pools"] {
            assert!(stderr.contains(part), "{part}: {stderr}");
        }
        assert_eq!(stderr.contains("shop/admin"), is_exposed, "{stderr}");
    }
}

fn assert_exposure(cluster: &Cluster, way: Option<&str>) {
    let (status, _, stderr) = cluster.verify_for("0.15.3");
    assert_eq!(status, i32::from(way.is_some()), "{stderr}");
    assert!(stderr.contains("[newer-field]"), "{stderr}");
    if let Some(way) = way {
        let error = format!("error: Service shop/admin would newly be announced {way},");
        assert!(stderr.contains(&error), "{stderr}");
        assert!(!stderr.contains("shop/web"), "{stderr}");
        assert_eq!(accept(cluster, &stderr).0, 0);
    }
    let (status, _, stderr) = cluster.verify_for("0.16.0");
    assert_eq!((status, messages(&stderr)), (0, 0), "{stderr}");
}

#[test]
fn release_that_ignores_the_selectors_fails_if_layer_2_gains_a_service() {
    let on = |spec, interface: &str| with(spec, "interfaces", json!([interface]));
    let no_node = json!([{"matchLabels": {"rack": "none"}}]);
    let first = Some("by L2Advertisement first");
    for (advertisements, way) in [
        (vec![selecting("web")], first),
        (
            vec![on(selecting("web"), "eth1"), on(json!({}), "eth0")],
            first,
        ),
        (
            vec![
                selecting("web"),
                with(json!({}), "nodeSelectors", no_node.clone()),
            ],
            first,
        ),
        (
            vec![on(selecting("web"), "eth0"), on(json!({}), "eth0")],
            None,
        ),
        (vec![selecting("web"), json!({})], None),
        (vec![selecting("web"), selecting("admin")], None),
        (vec![with(selecting("web"), "nodeSelectors", no_node)], None),
        (
            vec![with(selecting("web"), "ipAddressPools", json!(["other"]))],
            None,
        ),
    ] {
        let cluster = with_private_service().with_specs("l2advertisements", &advertisements);
        assert_exposure(&cluster, way);
    }
}

#[test]
fn release_that_ignores_the_selectors_fails_if_a_peer_gains_a_service() {
    let peers = ["198.51.100.1", "198.51.100.2"]
        .map(|address| json!({"myASN": 1, "peerASN": 2, "peerAddress": address}));
    let to = |spec, peer: &str| with(spec, "peers", json!([peer]));
    for (advertisements, way) in [
        (vec![selecting("web")], Some("to BGPPeer first,second")),
        (
            vec![selecting("web"), to(json!({}), "first")],
            Some("to BGPPeer second"),
        ),
        (
            vec![to(selecting("web"), "first"), to(json!({}), "first")],
            None,
        ),
        (vec![to(selecting("web"), "absent")], None),
    ] {
        let cluster = with_private_service()
            .with_peers(&peers)
            .with_specs("bgpadvertisements", &advertisements);
        assert_exposure(&cluster, way);
    }
}
