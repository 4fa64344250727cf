//! What `/state` tells `ferrolb migrate verify` about the subnets of the node.

use serde_json::{Value, json};

use super::*;

const POOLS: &str = "address-pools:
- {name: lan, protocol: layer2, addresses: [10.1.0.16/28, 10.2.0.16/28]}
- {name: routed, protocol: bgp, addresses: [10.3.0.0/24]}
";

#[tokio::test(start_paused = true)]
async fn state_says_to_which_layer_2_ranges_the_node_is_connected() {
    let driven = driven();
    let mut registry = Registry::default();
    driven.context.metrics.register(&mut registry);
    let subnet = "10.1.0.0/24";
    driven
        .networks
        .send_replace([subnet.parse().unwrap()].into());
    driven.send_config(POOLS).await;
    driven.send(speakers(&["node-1"], &[])).await;
    for kind in [Kind::Config, Kind::Services, Kind::Endpoints, Kind::Nodes] {
        driven.send(Change::Synced(kind)).await;
    }
    for (settings, expected) in [
        (None, json!({"10.1.0.16/28": true, "10.2.0.16/28": false})),
        (
            Some("layer2: {on-link-subnets: [10.2.0.0/24]}"),
            json!({"10.1.0.16/28": true, "10.2.0.16/28": true}),
        ),
        (Some("defaults: metallb"), json!({})),
    ] {
        driven.send_settings(POOLS, settings).await;
        driven
            .until(&expected.to_string(), |_| {
                let state: Value = serde_json::from_str(&registry.state()).unwrap();
                state["connectedRanges"] == expected
            })
            .await;
        assert!(!registry.state().contains(subnet));
    }
}

#[test]
fn peer_is_connected_if_it_is_in_a_subnet_of_the_node() {
    let peers = [
        "127.0.0.2:179",
        "203.0.113.77:179",
        "169.254.77.1:179",
        "[fe80::1]:179",
        "eth0",
        "127.0.0.2:179%absent",
    ]
    .map(bgp::PeerKey::from);
    let expected = [
        (peers[0].clone(), true),
        (peers[1].clone(), false),
        (peers[2].clone(), false),
    ];
    assert_eq!(connected_peers(peers.iter()), expected.into());
}
