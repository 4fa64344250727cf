//! Open connections while IPs move, and the default of `fast-detection`.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::json;

use super::api::{Api, NAMESPACE};
use super::checks::Format;
use super::event::Event;
use super::history::{Cluster, History, in_virtual_time};
use super::lan::Site;
use super::objects::set_drained;
use super::programs::Manifest;

/// The first IP of the layer 2 pool.
const IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 0, 0));

/// The test gets the node that announces [`IP`].
fn simulate(manifest: Manifest, nodes: usize, test: impl AsyncFnOnce(&mut Cluster, &Api, usize)) {
    let history = History {
        seed: 1,
        manifest,
        nodes,
        first: Format::ConfigMap,
        events: Vec::new(),
    };
    in_virtual_time(1, async {
        let api = Api::new(false);
        let mut cluster = history.start(&api).await.unwrap();
        let owner = neighbour(&cluster);
        test(&mut cluster, &api, owner).await;
    });
}

fn neighbour(cluster: &Cluster) -> usize {
    cluster.programs.lan.neighbour(IP).unwrap()
}

#[track_caller]
fn assert_nothing_lost(cluster: &Cluster) {
    assert_eq!(cluster.programs.lan.take_lost_connections(), [""; 0]);
}

async fn configure(cluster: &mut Cluster, api: &Api, settings: &str) {
    api.change("configmaps", NAMESPACE, "config", |map| {
        map["data"]["ferrolb"] = json!(settings)
    });
    cluster.wait(5).await;
}

/// Drops the frames of a node for a time, and returns whether the clients have changed to another node meanwhile.
async fn interrupt(cluster: &mut Cluster, node: usize, milliseconds: u64) -> bool {
    cluster.programs.lan.cut(node, true);
    cluster
        .programs
        .run_for(Duration::from_millis(milliseconds))
        .await;
    let has_moved = neighbour(cluster) != node;
    cluster.programs.lan.cut(node, false);
    has_moved
}

#[test]
fn false_alarm_loses_no_connection_and_clients_return() {
    for (nodes, milliseconds) in [(2, 1000), (2, 3000), (3, 700), (3, 3000), (4, 2000)] {
        simulate(Manifest::ConfigMap, nodes, async |cluster, _, owner| {
            assert!(interrupt(cluster, owner, milliseconds).await);
            cluster.wait(5).await;
            assert_eq!(neighbour(cluster), owner, "{nodes} nodes");
            assert_nothing_lost(cluster);
        });
    }
}

#[test]
fn connections_are_lost_with_handover_turned_off() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        configure(cluster, api, "layer2: {handover: false}").await;
        assert!(!interrupt(cluster, owner, 3000).await);
        assert_nothing_lost(cluster);
        cluster.play(&Event::Drain(owner, 5)).await;
        assert_ne!(cluster.programs.lan.take_lost_connections(), [""; 0]);
        assert_eq!(cluster.programs.lan.next_hops(), 0);
    });
}

#[test]
fn without_handover_short_faults_move_nothing_unless_the_user_asks_for_it() {
    simulate(Manifest::Metallb, 3, async |cluster, api, owner| {
        assert!(!interrupt(cluster, owner, 3000).await);
        cluster.wait(10).await;
        cluster.programs.lan.unplug(owner);
        cluster.wait(4).await;
        cluster.programs.lan.unplug(None);
        cluster.wait(60).await;
        assert_nothing_lost(cluster);

        cluster.programs.lan.unplug(owner);
        cluster.wait(9).await;
        assert_ne!(neighbour(cluster), owner);
        cluster.programs.lan.unplug(None);
        cluster.wait(60).await;

        configure(cluster, api, "gossip: {fast-detection: true}").await;
        assert!(interrupt(cluster, owner, 700).await);
        cluster.wait(5).await;
        assert_eq!(neighbour(cluster), owner);
    });
}

#[test]
fn connections_survive_several_moves_and_the_rules_end_with_them() {
    simulate(Manifest::ConfigMap, 4, async |cluster, api, owner| {
        assert_eq!(cluster.programs.lan.next_hops(), 0);
        let mut drained = Vec::new();
        for _ in 0..3 {
            drained.push(neighbour(cluster));
            set_drained(api, neighbour(cluster), true);
            cluster.wait(2).await;
        }
        assert!(!drained.contains(&neighbour(cluster)));
        cluster.play(&Event::UpdateSpeakers).await;
        for node in drained {
            set_drained(api, node, false);
            cluster.wait(2).await;
        }
        cluster.wait(130).await;
        assert_eq!(neighbour(cluster), owner);
        assert_nothing_lost(cluster);
        cluster.programs.lan.close_connections();
        cluster.wait(20).await;
        assert_eq!(cluster.programs.lan.next_hops(), 0);
    });
}

#[test]
fn node_without_a_speaker_keeps_its_connections_until_the_timeout() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        configure(cluster, api, "layer2: {handover-timeout: 3m}").await;
        // The other two nodes get connections, too.
        for other in [(owner + 1) % 3, (owner + 2) % 3] {
            for is_drained in [true, false] {
                set_drained(api, owner, is_drained);
                set_drained(api, other, is_drained);
                cluster.wait(1).await;
            }
        }
        let speaker = cluster.programs.controllers.len() + owner;
        cluster.programs.stop(speaker, false).await;
        cluster.wait(3).await;
        assert_eq!(neighbour(cluster), owner, "its kernel replies");
        cluster.wait(160).await;
        assert_ne!(neighbour(cluster), owner);
        assert_nothing_lost(cluster);
        cluster.wait(40).await;
        assert_ne!(cluster.programs.lan.take_lost_connections(), [""; 0]);
    });
}

#[test]
fn passing_to_a_dead_node_ends() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, owner| {
        let speaker = cluster.programs.controllers.len() + owner;
        cluster.programs.lan.cut(owner, true);
        cluster.programs.stop(speaker, false).await;
        cluster.wait(5).await;
        assert_ne!(cluster.programs.lan.next_hops(), 0);
        cluster.wait(5).await;
        assert_eq!(cluster.programs.lan.next_hops(), 0);
    });
}

#[test]
fn dropped_packets_end_in_a_reset_a_report_and_slow_detection() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        cluster.programs.lan.set_site(Site {
            has_source_guard: true,
            ..Site::default()
        });
        set_drained(api, owner, true);
        cluster.wait(15).await;
        assert_ne!(cluster.programs.lan.take_lost_connections(), [""; 0]);
        let problems = cluster.programs.problems();
        assert!(
            problems
                .iter()
                .any(|problem| problem.contains("handover-dropped")),
            "{problems:?}"
        );
        assert!(!interrupt(cluster, neighbour(cluster), 3000).await);
    });
}
