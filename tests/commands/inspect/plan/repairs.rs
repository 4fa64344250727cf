//! `ferrolb plan` for an edit that repairs a rejected ConfigMap, while the active one cannot be read.

use super::local_traffic::{serve, with_three_nodes};
use super::verdicts::{exit_codes, rejecting};
use super::*;
use crate::inspect::ip_changes::store;

fn misspelt() -> Cluster {
    rejecting(&CONFIG.replace("layer2", "Layer2"))
}

/// The ConfigMap with `protocol: bgp`, and a peer for the nodes that these selectors match.
fn with_bgp(node_selectors: Option<&str>) -> Value {
    let mut config = CONFIG.replace("layer2", "bgp");
    if let Some(selectors) = node_selectors {
        config += &format!(
            "peers: [{{my-asn: 1, peer-asn: 2, peer-address: 192.0.2.99, node-selectors: [{selectors}]}}]"
        );
    }
    config_map(NAMESPACE, "config", &config)
}

#[test]
fn service_that_would_not_be_announced_is_not_checked() {
    let mut controller_only = with_bgp(None);
    controller_only["data"]["ferrolb"] = json!("controller-only: true");
    // The second ConfigMap is valid, and was rejected because it lacks an IP in use.
    for cluster in [misspelt(), rejecting(&CONFIG.replace(".1-", ".7-"))] {
        for (config, is_silent) in [
            (with_bgp(None), true),
            (with_bgp(Some("{match-labels: {rack: absent}}")), true),
            (config_map(NAMESPACE, "config", CONFIG), false),
            (with_bgp(Some("")), false),
            (controller_only.clone(), false),
        ] {
            let config = manifest(config);
            let unchecked = plan(&cluster, &config, &[]).1["unchecked"].to_string();
            for service in ["shop/plain", "shop/web"] {
                assert_eq!(unchecked.contains(service), is_silent, "{config}");
            }
            assert_eq!(exit_codes(&cluster, &config), [0, is_silent.into()]);
        }
    }
}

#[test]
fn loss_is_certain_if_the_active_configuration_is_stored() {
    let mut cluster = misspelt();
    store(&mut cluster, json!({"config": CONFIG}));
    assert_eq!(exit_codes(&cluster, &manifest(with_bgp(None))), [1, 1]);
}

#[test]
fn service_without_an_ip_of_this_load_balancer_stops_no_repair() {
    let mut cluster = misspelt();
    cluster.serve("shop/pending", None);
    let mut foreign = cluster.serve("shop/foreign", Some("198.51.100.1"));
    foreign["spec"]["loadBalancerClass"] = json!("example.com/other");
    cluster.add(&foreign);
    let repair = manifest(config_map(NAMESPACE, "config", CONFIG));
    assert_eq!(exit_codes(&cluster, &repair), [0, 0]);
    let unchecked = plan(&cluster, &manifest(with_bgp(None)), &[]).1["unchecked"].to_string();
    assert!(!unchecked.contains("pending") && !unchecked.contains("foreign"));
}

#[test]
fn local_service_needs_a_pod_on_a_node_that_can_announce_it() {
    let repair = manifest(with_bgp(Some("{match-labels: {name: node-1}}")));
    for (policy, nodes, expected) in [
        ("Local", &["node-2"][..], [0, 1]),
        ("Local", &["node-1", "node-2"], [0, 0]),
        ("Cluster", &["node-2"], [0, 0]),
        // Without a ready pod, the Service is not announced today either.
        ("Local", &[], [0, 0]),
    ] {
        let mut cluster = with_three_nodes(misspelt());
        serve(&mut cluster, policy, nodes);
        assert_eq!(
            exit_codes(&cluster, &repair),
            expected,
            "{policy} {nodes:?}"
        );
    }
}

#[test]
fn local_service_is_not_checked_if_its_endpoints_cannot_be_read() {
    let mut cluster = with_three_nodes(misspelt());
    serve(&mut cluster, "Local", &["node-1"]);
    cluster.forbidden = vec!["/endpoints"];
    let repair = manifest(with_bgp(Some("{match-labels: {name: node-1}}")));
    assert_eq!(exit_codes(&cluster, &repair), [0, 1]);
}
