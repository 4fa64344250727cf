//! What the recorded verdicts of MetalLB do not show: the rules of its CRDs, unknown nodes, and large configurations.

use super::*;
use crate::migrate::rejections::Rejections;
use crate::migrate::{BgpMode, MigrationProblem};
use crate::text::MAX_NAMES;

fn object(kind: &str, number: usize, spec: &Value) -> Value {
    let version = if kind == "BGPPeer" {
        "v1beta2"
    } else {
        "v1beta1"
    };
    json!({
        "apiVersion": format!("metallb.io/{version}"),
        "kind": kind,
        "metadata": {"name": format!("object{number}")},
        "spec": spec,
    })
}

fn errors_with_frr(objects: &[Value], release: &str) -> Vec<MigrationProblem> {
    let config = parse_resources(objects, None).unwrap();
    assert_eq!(config.invalid_peers, []);
    Rejections::new(&config, objects, &[]).errors(release.parse().unwrap(), Some(BgpMode::Frr), &[])
}

#[test]
fn crd_rejects_some_values_of_a_peer() {
    for (field, value, release, is_rejected) in [
        ("connectTime", json!("1500ms"), "0.14.4", true),
        ("connectTime", json!("1500ms"), "0.14.3", false),
        ("connectTime", json!("2000ms"), "0.16.2", false),
        ("peerPort", json!(16385), "0.13.4", true),
        ("peerPort", json!(16384), "0.16.2", false),
        ("peerPort", json!(0), "0.15.0", true),
        ("peerPort", json!(0), "0.14.9", false),
    ] {
        let spec = json!({"myASN": 1, "peerASN": 2, "peerAddress": "192.0.2.1", field: value});
        let errors = errors_with_frr(&[object("BGPPeer", 1, &spec)], release);
        assert_eq!(errors.len(), usize::from(is_rejected), "{spec} {release}");
        assert!(errors.iter().all(|error| error.message.contains(field)));
    }
}

#[test]
fn without_nodes_advertisements_conflict_unless_their_selectors_exclude_each_other() {
    for (selectors, is_rejected) in [
        (json!([{"matchLabels": {"rack": "b"}}]), false),
        (json!([{"matchLabels": {"zone": "b"}}]), true),
        (json!([]), true),
    ] {
        let in_rack = json!({"localPref": 1, "nodeSelectors": [{"matchLabels": {"rack": "a"}}]});
        let objects = [
            object("IPAddressPool", 1, &json!({"addresses": ["192.0.2.0/24"]})),
            object("BGPAdvertisement", 1, &in_rack),
            object(
                "BGPAdvertisement",
                2,
                &json!({"localPref": 2, "nodeSelectors": selectors}),
            ),
        ];
        let errors = errors_with_frr(&objects, "0.16.2");
        assert_eq!(errors.len(), usize::from(is_rejected), "{selectors}");
    }
}

#[test]
fn mistake_in_many_peers_gives_a_few_errors() {
    let peers: Vec<Value> = (0..200)
        .map(|number| {
            let spec = json!({"myASN": number + 1, "peerASN": 64512, "peerAddress": format!("192.0.2.{number}")});
            object("BGPPeer", number, &spec)
        })
        .collect();
    let errors = errors_with_frr(&peers, "0.16.2");
    assert_eq!(errors.len(), MAX_NAMES);
    assert!(
        errors[MAX_NAMES - 1].message.contains("194 more"),
        "{errors:?}"
    );
}
