//! What systemd and firewalls do on a node: reloads that drop IP packets, and reboots without a drain.

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::dead_nodes::interrupted;
use super::handover::{IP, configure, neighbour, simulate};
use crate::model::api::{Faults, NAMESPACE};
use crate::model::cluster::Cluster;
use crate::model::lan::{Port, Site};
use crate::model::manifest::Manifest;
use crate::model::node_name;
use crate::model::nodes::create_endpoints;
use crate::model::objects::set_drained;

/// Until all nodes have replied to a ping.
const FIRST_PINGS: u64 = 30;

/// The firewall of a node drops all IP packets for 1.5 s. Returns whether the clients have changed to another node meanwhile.
async fn reload_firewall(cluster: &mut Cluster, node: usize) -> bool {
    let lan = cluster.programs.lan.clone();
    let before = lan.neighbour(IP);
    let ports = [Port::Gossip, Port::Ping, Port::Kubelet];
    lan.set_faults(node, &ports, Duration::ZERO);
    cluster.programs.run_for(Duration::from_millis(1500)).await;
    let has_moved = lan.neighbour(IP) != before;
    lan.set_faults(node, &[], Duration::ZERO);
    cluster.wait(10).await;
    has_moved
}

/// Stops the speaker of a node as systemd does, while the kernel keeps running.
async fn begin_shutdown(cluster: &mut Cluster, node: usize) {
    cluster.programs.lan.begin_shutdown(node, true);
    let speaker = cluster.programs.controllers.len() + node;
    cluster.programs.end_process(speaker, true).await;
}

#[test]
fn reload_of_a_firewall_moves_no_ip_and_marks_no_pod() {
    for nodes in [2, 3, 5] {
        simulate(Manifest::ConfigMap, nodes, async |cluster, _, _| {
            cluster.wait(FIRST_PINGS).await;
            for node in 0..nodes {
                assert!(!reload_firewall(cluster, node).await, "{node} of {nodes}");
            }
            assert_eq!(interrupted(cluster), [""; 0]);
            assert_eq!(cluster.programs.lan.take_lost_connections(), [""; 0]);
        });
    }
}

#[test]
fn reload_of_a_firewall_marks_no_pod_without_layer2_pools() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, node| {
        for (name, _) in api.select("services", |service| {
            service["spec"]["type"] == "LoadBalancer"
        }) {
            api.delete("services", "default", &name);
        }
        // Only the pods of a Service are marked.
        api.put("services", "default", "internal", json!({"spec": {}}));
        create_endpoints(api, ("default", "internal"), "app-");
        cluster.wait(5).await;
        api.change("configmaps", NAMESPACE, "config", |map| {
            map["data"]["config"] =
                json!("address-pools: [{name: routed, protocol: bgp, addresses: [10.2.0.0/28]}]");
        });
        cluster.wait(FIRST_PINGS).await;
        reload_firewall(cluster, node).await;
        assert_eq!(interrupted(cluster), [""; 0]);
        cluster.programs.power_off(node).await;
        cluster.wait(2).await;
        assert_eq!(interrupted(cluster), [node_name(node)]);
    });
}

#[test]
fn switch_that_replies_for_a_dead_node_delays_the_failover_by_two_seconds() {
    for (has_arp_suppression, limit) in [(false, 600), (true, 2600)] {
        simulate(Manifest::ConfigMap, 3, async |cluster, _, owner| {
            let lan = cluster.programs.lan.clone();
            lan.set_site(Site {
                has_arp_suppression,
                ..lan.site()
            });
            cluster.wait(FIRST_PINGS).await;
            cluster.programs.power_off(owner).await;
            cluster.programs.run_for(Duration::from_millis(limit)).await;
            assert_ne!(neighbour(cluster), owner);
            cluster.wait(1).await;
            assert_eq!(interrupted(cluster), [node_name(owner)]);
        });
    }
}

#[test]
fn shutdown_without_a_reply_of_the_api_server_tells_the_clients() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, former| {
        set_drained(api, former, true);
        cluster.wait(5).await;
        let drop_requests = |faults: &mut Faults| faults.delay = Duration::from_secs(60);
        api.change_faults(&format!("speaker-{former}"), drop_requests);
        // The model requires that clients that only read are reset before the power goes off.
        cluster.reboot(former, true, 20).await;
        assert!(!cluster.programs.lan.has_stalled_connection());
    });
}

#[test]
fn pods_are_marked_when_a_node_goes_off_after_its_speaker_has_exited() {
    let cases = [
        (Manifest::ConfigMap, "{}", 2..4),
        (Manifest::Resources, "{}", 2..4),
        (Manifest::ConfigMap, "gossip.fast-detection: false", 5..7),
    ];
    for (manifest, settings, seconds) in cases {
        simulate(manifest, 4, async |cluster, api, node| {
            configure(cluster, api, settings).await;
            cluster.wait(FIRST_PINGS).await;
            begin_shutdown(cluster, node).await;
            cluster.wait(10).await;
            assert_eq!(interrupted(cluster), [""; 0], "the node still replies");
            let off_at = Instant::now();
            cluster.programs.power_off(node).await;
            cluster.wait(10).await;
            let took = cluster.programs.left_after(node, off_at).unwrap();
            assert!(seconds.contains(&took.as_secs()), "{settings}: {took:?}");
            assert_eq!(interrupted(cluster), [node_name(node)]);
        });
    }
}

#[test]
fn no_pod_is_marked_while_a_node_without_a_speaker_replies_or_reloads_its_firewall() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, node| {
        cluster.wait(FIRST_PINGS).await;
        let speaker = cluster.programs.controllers.len() + node;
        cluster.programs.stop(speaker, true).await;
        cluster.wait(5).await;
        for _ in 0..6 {
            reload_firewall(cluster, node).await;
        }
        assert_eq!(interrupted(cluster), [""; 0]);
    });
}

#[test]
fn no_pod_is_marked_when_two_nodes_shut_down_together() {
    simulate(Manifest::ConfigMap, 5, async |cluster, _, _| {
        cluster.wait(FIRST_PINGS).await;
        let nodes = [0, 3];
        for node in nodes {
            begin_shutdown(cluster, node).await;
        }
        cluster.wait(10).await;
        for node in nodes {
            cluster.programs.power_off(node).await;
        }
        cluster.wait(20).await;
        assert_eq!(interrupted(cluster), [""; 0]);
    });
}

/// Gives each node a subnet of its own, so that no ARP request reaches another node.
fn route_between_nodes(cluster: &Cluster) {
    let lan = &cluster.programs.lan;
    lan.set_site(Site {
        network: "10.1.0.0/32".parse().unwrap(),
        ..lan.site()
    });
}

#[test]
fn exit_of_a_speaker_marks_no_pod_on_hosts_that_limit_pings() {
    // Whether the nodes are in different subnets, their closed ports, and whether a node that then goes off is detected.
    for (is_routed, closed, is_detected) in [
        (false, &[Port::Kubelet][..], true),
        (true, &[], true),
        (true, &[Port::Kubelet], false),
    ] {
        simulate(Manifest::ConfigMap, 5, async |cluster, _, node| {
            let case = format!("routed: {is_routed}, closed: {closed:?}");
            let lan = cluster.programs.lan.clone();
            lan.set_faults(node, closed, Duration::ZERO);
            lan.limit_pings(node);
            if is_routed {
                route_between_nodes(cluster);
            }
            cluster.wait(FIRST_PINGS).await;
            begin_shutdown(cluster, node).await;
            cluster.wait(15).await;
            assert_eq!(interrupted(cluster), [""; 0], "{case}");
            cluster.programs.power_off(node).await;
            cluster.wait(8).await;
            assert_eq!(
                interrupted(cluster).len(),
                usize::from(is_detected),
                "{case}"
            );
        });
    }
}

#[test]
fn reboot_behind_a_switch_that_replies_to_arp_is_left_to_kubernetes() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, node| {
        let lan = cluster.programs.lan.clone();
        lan.set_site(Site {
            has_arp_suppression: true,
            ..lan.site()
        });
        cluster.wait(FIRST_PINGS).await;
        begin_shutdown(cluster, node).await;
        cluster.wait(5).await;
        cluster.programs.power_off(node).await;
        cluster.wait(20).await;
        assert_eq!(interrupted(cluster), [""; 0]);
    });
}
