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
        (
            &[
                json!({"serviceSelectors": [{"matchExpressions": [{"key": "app", "operator": "Exists"}]}]}),
            ],
            false,
        ),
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

/// `excluding` names the advertisements that exclude `admin`. None of them excludes `web`.
fn assert_exposure(cluster: &Cluster, excluding: Option<&str>) {
    let (status, _, stderr) = cluster.verify_for("0.15.3");
    assert_eq!(status, i32::from(excluding.is_some()), "{stderr}");
    assert!(stderr.contains("[newer-field]"), "{stderr}");
    if let Some(excluding) = excluding {
        let error = format!("error: Service shop/admin would newly be announced by {excluding},");
        assert!(stderr.contains(&error), "{stderr}");
        assert!(!stderr.contains("shop/web"), "{stderr}");
        assert!(!stderr.contains("from a pool"), "{stderr}");
        assert_eq!(accept(cluster, &stderr).0, 0);
    }
    let (status, _, stderr) = cluster.verify_for("0.16.0");
    assert_eq!((status, messages(&stderr)), (0, 0), "{stderr}");
}

fn selecting_both() -> Value {
    json!({"serviceSelectors": [{"matchLabels": {"app": "web"}}, {"matchLabels": {"app": "admin"}}]})
}

#[test]
fn release_that_ignores_the_selectors_fails_if_an_l2_advertisement_excludes_a_service() {
    let first = Some("L2Advertisement first");
    for (advertisements, excluding) in [
        (vec![selecting("web")], first),
        (vec![selecting("web"), json!({})], first),
        (vec![selecting_both()], None),
        (
            vec![with(selecting("web"), "ipAddressPools", json!(["other"]))],
            None,
        ),
    ] {
        let cluster = with_private_service().with_specs("l2advertisements", &advertisements);
        assert_exposure(&cluster, excluding);
    }
}

#[test]
fn release_that_ignores_the_selectors_fails_if_a_bgp_advertisement_excludes_a_service() {
    let peer = json!({"myASN": 1, "peerASN": 1, "peerAddress": "198.51.100.1"});
    let tagged = |spec, community: &str| with(spec, "communities", json!([community]));
    let of_pool = Some("a BGPAdvertisement of pool lan");
    for (advertisements, excluding) in [
        (vec![selecting("web")], of_pool),
        // The peer has both routes today, and the selectors only choose their communities.
        (
            vec![
                tagged(selecting("web"), "64512:100"),
                tagged(json!({}), "65535:65281"),
            ],
            of_pool,
        ),
        (vec![selecting_both()], None),
    ] {
        let cluster = with_private_service()
            .with_peers(std::slice::from_ref(&peer))
            .with_specs("bgpadvertisements", &advertisements);
        assert_exposure(&cluster, excluding);
    }
}
