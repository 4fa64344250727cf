//! Open connections while IPs move, and the default of `fast-detection`.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::json;

use crate::model::api::{Api, Faults, NAMESPACE};
use crate::model::checks::Format;
use crate::model::event::Event;
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::invariants::{Client, LONG_ABSENCE};
use crate::model::lan::{Site, address};
use crate::model::manifest::Manifest;
use crate::model::objects::set_drained;
use crate::model::routine::LOCAL_IP;

/// The first IP of the layer 2 pool.
pub(super) const IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 0, 0));

/// The test gets the node that announces [`IP`].
pub(super) fn simulate(
    manifest: Manifest,
    nodes: usize,
    test: impl AsyncFnOnce(&mut Cluster, &Api, usize),
) {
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
        assert_eq!(cluster.programs.lan.check_invariants(), Ok(()));
    });
}

pub(super) fn neighbour(cluster: &Cluster) -> usize {
    cluster.programs.lan.neighbour(IP).unwrap()
}

#[track_caller]
fn assert_nothing_lost(cluster: &Cluster) {
    assert_eq!(cluster.programs.lan.take_lost_connections(), [""; 0]);
}

pub(super) async fn configure(cluster: &mut Cluster, api: &Api, settings: &str) {
    api.change("configmaps", NAMESPACE, "config", |map| {
        map["data"]["ferrolb"] = json!(settings)
    });
    cluster.wait(5).await;
}

/// Drops the frames of a node for a time, and returns whether the clients have changed to another node meanwhile.
pub(super) async fn interrupt(cluster: &mut Cluster, node: usize, milliseconds: u64) -> bool {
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

/// Gives all three nodes connections to [`IP`].
async fn spread_connections(cluster: &mut Cluster, api: &Api, owner: usize) {
    for other in [(owner + 1) % 3, (owner + 2) % 3] {
        for is_drained in [true, false] {
            set_drained(api, owner, is_drained);
            set_drained(api, other, is_drained);
            cluster.wait(1).await;
        }
    }
}

#[test]
fn node_without_a_speaker_keeps_its_connections_only_briefly() {
    // Memberlist declares a crashed speaker dead after 5 to 8 s.
    for (has_exited, kept_for, lost_after) in [(true, 58, 63), (false, 14, 20)] {
        simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
            spread_connections(cluster, api, owner).await;
            let speaker = cluster.programs.controllers.len() + owner;
            cluster.programs.stop(speaker, has_exited).await;
            cluster.wait(kept_for).await;
            assert_ne!(neighbour(cluster), owner);
            assert_nothing_lost(cluster);
            cluster.wait(lost_after - kept_for).await;
            let clients = &cluster.programs.lan.take_experience()[&IP];
            assert_eq!(clients.losses, [""; 0]);
            assert!(clients.excuses.contains(&LONG_ABSENCE));
        });
    }
}

/// The other holders pass packets through that node until they have heard from its new speaker.
#[test]
fn speaker_that_returns_without_connections_resets_none_of_other_nodes() {
    for (offset, is_update) in [(1, true), (2, true), (1, false), (2, false)] {
        simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
            spread_connections(cluster, api, owner).await;
            let node = (owner + offset) % 3;
            let speaker = cluster.programs.controllers.len() + node;
            cluster.programs.stop(speaker, is_update).await;
            cluster.wait(2).await;
            cluster.programs.lan.close_connections_through(node);
            cluster.programs.start(speaker, is_update);
            cluster.wait(10).await;
            assert_nothing_lost(cluster);

            cluster.programs.lan.close_connections();
            cluster.wait(20).await;
            assert_eq!(cluster.programs.lan.next_hops(), 0);
        });
    }
}

#[test]
fn former_node_keeps_its_connections_until_the_timeout() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        configure(cluster, api, "layer2: {handover-timeout: 3m}").await;
        set_drained(api, owner, true);
        let events = || {
            api.select("events", |event| {
                event["reason"] == "HandoverTimedOut"
                    && event["involvedObject"]["name"] == "service-1"
            })
        };
        cluster.wait(175).await;
        assert_nothing_lost(cluster);
        assert_eq!(events(), []);
        cluster.wait(10).await;
        assert_eq!(events().len(), 1);
        assert_ne!(cluster.programs.lan.take_lost_connections(), [""; 0]);
        assert!(!cluster.programs.lan.has_stalled_connection());
    });
}

#[test]
fn faults_of_a_former_node_leave_no_client_hanging_that_sends() {
    let faults: [fn(usize) -> Event; 4] = [
        |node| Event::Crash(node, 20),
        |node| Event::Reboot(node, 20),
        |node| Event::Freeze(node, 40),
        |node| Event::BlockUplink(node, 40),
    ];
    for fault in faults {
        simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
            spread_connections(cluster, api, owner).await;
            // By then, the subscribers have had a message.
            cluster.wait(21).await;
            cluster.play(&fault((owner + 1) % 3)).await;
            assert!(!cluster.programs.lan.has_stalled_connection());
            cluster.wait(5).await;
            assert_eq!(cluster.programs.problems(), [].into());
            assert!(interrupt(cluster, owner, 700).await, "failover is fast");
        });
    }
}

#[test]
fn source_guard_without_a_speaker_leaves_no_client_hanging() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, owner| {
        cluster.play(&Event::SourceGuard).await;
        let speaker = cluster.programs.controllers.len() + owner;
        cluster.programs.stop(speaker, true).await;
        cluster.wait(30).await;
        assert!(cluster.programs.lan.has_stalled_connection());
        cluster.wait(35).await;
        assert!(!cluster.programs.lan.has_stalled_connection());
    });
}

#[test]
fn exit_counts_as_a_shutdown_if_the_api_server_is_down_but_not_if_it_is_busy() {
    type Fault = fn(&mut Faults);
    let cases: [(Fault, bool); 5] = [
        (|faults| faults.is_cut = true, true),
        (|faults| faults.refuse = vec![503; 9], true),
        (|faults| faults.refuse = vec![503], false),
        (|faults| faults.refuse = vec![429; 9], false),
        (|faults| faults.delay = Duration::from_secs(1), false),
    ];
    for (number, (fault, is_shutdown)) in cases.into_iter().enumerate() {
        simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
            api.change_faults(&format!("speaker-{owner}"), fault);
            let speaker = cluster.programs.controllers.len() + owner;
            cluster.programs.stop(speaker, true).await;
            cluster.wait(3).await;
            let lost = cluster.programs.lan.take_lost_connections();
            assert_eq!(!lost.is_empty(), is_shutdown, "case {number}");
        });
    }
}

#[test]
fn connections_to_an_unselected_pod_survive_a_crash_of_the_speaker() {
    let events = [
        Event::RollOut([0, 0]),
        Event::ChangeSelector,
        Event::Restart(2, false, 1),
    ];
    assert_invariants_hold(3, &events);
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
        cluster.wait(19).await;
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

#[track_caller]
fn assert_invariants_hold(nodes: usize, events: &[Event]) {
    let history = History {
        seed: 1,
        manifest: Manifest::ConfigMap,
        nodes,
        first: Format::ConfigMap,
        events: events.iter().map(|event| (event.clone(), 5)).collect(),
    };
    assert_eq!(history.run(false).0, Ok(()));
}

fn longest_pause(cluster: &Cluster, ip: IpAddr, client: Client) -> Duration {
    cluster.programs.lan.take_experience()[&ip].pause(client)
}

#[test]
fn rolling_reboot_leaves_no_client_hanging() {
    for nodes in [2, 3] {
        assert_invariants_hold(nodes, &[0, 1, 2].map(|node| Event::Reboot(node, 10)));
    }
}

/// Crashes a node, and starts its speaker while the node neither forwards nor passes handover's check.
async fn boot_without_kube_proxy(cluster: &mut Cluster, node: usize) {
    let lan = cluster.programs.lan.clone();
    let speaker = cluster.programs.controllers.len() + node;
    lan.power_off(node);
    cluster.programs.end_process(speaker, false).await;
    cluster.wait(30).await;
    // Only the connections from after the crash count.
    lan.take_lost_connections();
    lan.set_forwarding_after_boot(node, false);
    lan.hide_translation(node, true);
    lan.cut(node, false);
    cluster.programs.start(speaker, false);
}

/// The checks of forwarding and of handover back off independently, so either can be the first to succeed.
#[test]
fn rebooted_node_activates_handover_before_it_takes_its_ips_back() {
    for first_sync in [3, 7, 13, 18, 35, 70] {
        simulate(Manifest::ConfigMap, 3, async |cluster, _, owner| {
            boot_without_kube_proxy(cluster, owner).await;
            cluster.wait(first_sync).await;
            let lan = cluster.programs.lan.clone();
            lan.set_forwarding_after_boot(owner, true);
            lan.hide_translation(owner, false);
            cluster.wait(20).await;
            assert_eq!(neighbour(cluster), owner, "after {first_sync} s");
            assert_nothing_lost(cluster);
        });
    }
}

#[test]
fn rebooted_node_does_not_wait_for_a_handover_that_cannot_work() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, owner| {
        boot_without_kube_proxy(cluster, owner).await;
        cluster.wait(7).await;
        cluster.programs.lan.set_forwarding_after_boot(owner, true);
        cluster.wait(15).await;
        assert_eq!(neighbour(cluster), owner);
    });
}

#[test]
fn rollout_with_policy_local_leaves_no_client_hanging() {
    assert_invariants_hold(3, &[Event::RollOut([0, 1])]);
}

/// Linux retransmits after 6.2 s at the earliest, and the next time after 12.6 s.
#[test]
fn clients_of_a_crashed_node_are_reset_before_their_fifth_retransmission() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, owner| {
        cluster.play(&Event::Crash(owner, 20)).await;
        let pause = longest_pause(cluster, IP, Client::Asks);
        assert!(pause < Duration::from_secs(6), "{pause:?}");
    });
}

#[test]
fn slow_verdict_on_a_crashed_node_is_not_followed_by_another_timeout() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        configure(cluster, api, "gossip: {fast-detection: false}").await;
        cluster.play(&Event::Crash(owner, 20)).await;
        let clients = &cluster.programs.lan.take_experience()[&IP];
        let later = clients.pause(Client::Asks) - clients.pause(Client::Short);
        assert!(later < Duration::from_secs(1), "{later:?}");
    });
}

#[test]
fn reused_ports_work_after_a_false_alarm_if_the_substitute_was_a_holder() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, owner| {
        cluster.play(&Event::Drain(owner, 2)).await;
        cluster.wait(20).await;
        assert!(interrupt(cluster, owner, 2000).await);
        cluster.wait(20).await;
        let pause = longest_pause(cluster, IP, Client::ReusesPort);
        assert!(pause < Duration::from_secs(4), "{pause:?}");
    });
}

/// A node without a pod would drop the packet instead.
#[test]
fn unknown_packets_are_reset_by_the_announcing_node_in_rings_of_any_size() {
    simulate(Manifest::ConfigMap, 7, async |cluster, _, _| {
        for node in 0..7 {
            // The former nodes stay in the ring.
            cluster
                .programs
                .lan
                .slow_down_counts(node, Duration::from_secs(600));
            cluster.roll_out(node).await;
            cluster.wait(2).await;
            assert_eq!(cluster.programs.lan.reset_by(LOCAL_IP), Some(node));
        }
    });
}

#[test]
fn slow_count_delays_no_announcement_and_loses_no_connection() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        let delay = Duration::from_secs(30);
        cluster.programs.lan.slow_down_counts(owner, delay);
        let speaker = cluster.programs.controllers.len() + owner;
        cluster.play(&Event::Restart(speaker, true, 1)).await;
        cluster.wait(2).await;
        assert_eq!(neighbour(cluster), owner);

        set_drained(api, owner, true);
        cluster.wait(2).await;
        cluster.play(&Event::Restart(speaker, true, 1)).await;
        cluster.wait(60).await;
        assert_nothing_lost(cluster);
    });
}

#[test]
fn cable_flap_with_spanning_tree_leaves_handover_and_fast_detection_on() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, owner| {
        let lan = cluster.programs.lan.clone();
        lan.unplug(owner);
        lan.block(owner, true);
        cluster.wait(2).await;
        lan.unplug(None);
        cluster.wait(30).await;
        lan.block(owner, false);
        cluster.wait(15).await;
        let clients = &lan.take_experience()[&IP];
        assert_eq!(clients.losses, [""; 0]);
        assert!(clients.pause(Client::Asks) < Duration::from_secs(15));
        assert_eq!(cluster.programs.problems(), [].into());
        assert_eq!(neighbour(cluster), owner);
        assert!(interrupt(cluster, owner, 700).await);
    });
}

#[test]
fn node_keeps_its_own_ip_while_its_speaker_is_down() {
    simulate(Manifest::ConfigMap, 4, async |cluster, _, _| {
        cluster.play(&Event::RequestNodeIp).await;
        cluster.recover().await.unwrap();
        assert_eq!(cluster.programs.lan.owners(address(3)), [3]);
        let speaker = cluster.programs.controllers.len() + 3;
        cluster.play(&Event::Restart(speaker, true, 120)).await;
        cluster.wait(5).await;
        cluster.play(&Event::RestartSpeakers(2)).await;
        cluster.recover().await.unwrap();
        assert_eq!(cluster.programs.lan.hijacked(), [].into());
    });
}

#[test]
fn ip_that_moves_back_at_once_loses_no_connection() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        // The periodic gossip is at whole seconds, and must not help.
        cluster.programs.run_for(Duration::from_millis(500)).await;
        set_drained(api, owner, true);
        cluster.programs.run_for(Duration::from_millis(30)).await;
        assert_ne!(neighbour(cluster), owner);
        set_drained(api, owner, false);
        cluster.wait(5).await;
        assert_eq!(neighbour(cluster), owner);
        assert_nothing_lost(cluster);
    });
}
