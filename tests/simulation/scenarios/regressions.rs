//! Histories that random runs have found, each reduced to the events that matter.
//!
//! Each [`Event`] is paired with the seconds until the next one. In an event about a node, the first number selects the node, and the last
//! is the duration: `(Event::CutNode(0, 12), 2)` partitions node 0 for 12 s, and the next event follows 2 s after its end.

use crate::model::checks::Format;
use crate::model::conditions::{Conditions, Environment, Kind};
use crate::model::event::{Deletion, Event};
use crate::model::history::History;
use crate::model::manifest::Manifest;

#[test]
fn addresses_leave_a_node_without_a_cable_to_the_clients() {
    for node in 0..3 {
        let history = History {
            seed: 1,
            manifest: Manifest::ConfigMap,
            nodes: 3,
            first: Format::ConfigMap,
            events: vec![(Event::Unplug(node), 5)],
        };
        assert_eq!(history.run(false).0, Ok(()));
    }
}

#[test]
fn configuration_is_known_after_two_updates() {
    let history = History {
        seed: 1,
        manifest: Manifest::ConfigMap,
        nodes: 3,
        first: Format::ConfigMap,
        events: vec![
            (Event::Break(Format::ConfigMap), 5),
            (Event::BreakControllerUpdate, 15),
            (Event::UpdateControllers, 20),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn restarted_speakers_use_resources_that_come_back() {
    let history = History {
        seed: 30653,
        manifest: Manifest::Resources,
        nodes: 3,
        first: Format::Resources,
        events: vec![
            (Event::Delete(Deletion::Resources), 65),
            (Event::UpdateSpeakers, 9),
            (Event::Break(Format::ConfigMap), 2),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn all_controllers_find_definitions_that_come_back() {
    let history = History {
        seed: 30504,
        manifest: Manifest::Resources,
        nodes: 4,
        first: Format::Resources,
        events: vec![
            (Event::Replace(Deletion::Definitions, 11, None), 8),
            (Event::Delete(Deletion::Resources), 65),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn new_controllers_report_deleted_definitions() {
    let history = History {
        seed: 1106,
        manifest: Manifest::Resources,
        nodes: 4,
        first: Format::Resources,
        events: vec![
            (Event::Delete(Deletion::Definitions), 65),
            (Event::UpdateControllers, 18),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn configuration_is_known_after_two_quick_updates() {
    let history = History {
        seed: 5066,
        manifest: Manifest::ConfigMap,
        nodes: 3,
        first: Format::ConfigMap,
        events: vec![
            (Event::Break(Format::ConfigMap), 1),
            (Event::UpdateControllers, 0),
            (Event::UpdateControllers, 20),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

/// The returning node has missed that another one ranks first by now.
#[test]
fn revived_node_does_not_announce_from_an_outdated_view() {
    let history = History {
        seed: 149,
        manifest: Manifest::Metallb,
        nodes: 4,
        first: Format::ConfigMap,
        events: vec![
            (Event::Unplug(1), 5),
            (Event::Replace(Deletion::ConfigMap, 8, None), 1),
            (Event::Unplug(3), 19),
            (Event::Restart(3, false, 1), 2),
            (Event::CutNode(0, 17), 4),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

/// For two seconds, it forbids everything.
#[test]
fn only_pod_of_a_service_stays_after_a_restart_of_the_api_server() {
    for seconds in 1..=8 {
        let history = History {
            seed: seconds,
            manifest: Manifest::ConfigMap,
            nodes: 3,
            first: Format::ConfigMap,
            events: vec![(Event::RestartApi(seconds), 5), (Event::CutNode(2, 5), 0)],
        };
        let (result, log) = history.run(true);
        assert_eq!(result, Ok(()), "{seconds}: {}", log.join("\n"));
    }
}

/// The node has declared all others dead, and has taken all IPs.
#[test]
fn partitioned_node_gives_ips_back_before_it_announces_again() {
    let history = History {
        seed: 208_162_625,
        manifest: Manifest::Resources,
        nodes: 3,
        first: Format::Resources,
        events: vec![(Event::CutNode(0, 12), 17)],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn speaker_that_restarts_soon_after_a_reboot_keeps_its_ips() {
    let history = History {
        seed: 208_151_492,
        manifest: Manifest::Metallb,
        nodes: 3,
        first: Format::ConfigMap,
        events: vec![(Event::Crash(3, 27), 11), (Event::Restart(1, false, 2), 6)],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

/// The API server delays the start of one speaker, which thereby becomes ready just before the update stops the next one.
#[test]
fn speaker_may_leave_just_after_another_has_joined() {
    let device = Event::Device {
        ip: [10, 1, 0, 15].into(),
        is_requested: true,
        seconds: None,
    };
    let history = History {
        seed: 208_160_864,
        manifest: Manifest::ConfigMap,
        nodes: 5,
        first: Format::ConfigMap,
        events: vec![
            (device, 2),
            (Event::Conflict(1, 11), 19),
            (Event::RemoveNode, 9),
            (Event::RestartApi(6), 8),
            (Event::Refuse(4, vec![429, 429]), 14),
            (Event::Drain(4, 9), 11),
            (Event::UpdateSpeakers, 7),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn repeated_gratuitous_arp_outlasts_a_short_partition() {
    let history = History {
        seed: 208_166_235,
        manifest: Manifest::Metallb,
        nodes: 3,
        first: Format::ConfigMap,
        events: vec![
            (Event::Reboot(3, 14), 19),
            (Event::Drain(4, 19), 0),
            (Event::CutNode(4, 4), 8),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn new_controller_takes_over_when_a_stopped_update_continues() {
    let history = History {
        seed: 208_175_360,
        manifest: Manifest::Metallb,
        nodes: 4,
        first: Format::ConfigMap,
        events: vec![
            (Event::UpdateControllers, 17),
            (Event::BreakControllerUpdate, 5),
            (Event::RemoveNode, 8),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn clients_return_to_the_owner_after_a_partition_with_packet_loss() {
    let partition = Some(Box::new(Event::CutNode(0, 17)));
    let history = History {
        seed: 208_174_569,
        manifest: Manifest::ConfigMap,
        nodes: 5,
        first: Format::ConfigMap,
        events: vec![
            (Event::LosePackets, 16),
            (Event::Replace(Deletion::ConfigMap, 20, partition), 11),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn overlapping_restarts_of_two_speakers_leave_no_client_hanging() {
    let history = History {
        seed: 208_175_153,
        manifest: Manifest::Resources,
        nodes: 3,
        first: Format::Resources,
        events: vec![
            (Event::FailRequests(("DELETE", "/leases"), 14), 7),
            (Event::Restart(2, true, 3), 0),
            (Event::Restart(4, false, 0), 2),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn ip_that_is_assigned_soon_after_the_return_of_a_link_may_move_once() {
    let device = Event::Device {
        ip: [10, 1, 0, 4].into(),
        is_requested: false,
        seconds: Some(5),
    };
    let history = History {
        seed: 208_175_756,
        manifest: Manifest::Metallb,
        nodes: 4,
        first: Format::ConfigMap,
        events: vec![(Event::Unplug(4), 13), (Event::Unplug(1), 15), (device, 4)],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn owner_draws_clients_back_only_when_it_knows_the_node_that_has_returned() {
    let history = History {
        seed: 208_170_148,
        manifest: Manifest::ConfigMap,
        nodes: 9,
        first: Format::ConfigMap,
        events: vec![(Event::CutNode(3, 15), 10)],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn node_that_returns_repeats_no_announcement_before_it_knows_all_members() {
    let device = Event::Device {
        ip: [10, 1, 0, 13].into(),
        is_requested: true,
        seconds: None,
    };
    let history = History {
        seed: 208_172_617,
        manifest: Manifest::Resources,
        nodes: 4,
        first: Format::ConfigMap,
        events: vec![
            (Event::BreakControllerUpdate, 19),
            (Event::Replace(Deletion::Definitions, 7, None), 14),
            (Event::Delay(0, 150), 16),
            (Event::RemoveNode, 8),
            (Event::UpdateControllers, 10),
            (Event::Write(Format::Resources, 8), 4),
            (device, 17),
            (Event::ProxyArp, 9),
            (Event::CutNode(0, 16), 3),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[track_caller]
fn assert_passes(seed: u64, manifest: Manifest, nodes: usize, events: &[(Event, u64)]) {
    let history = History {
        seed,
        manifest,
        nodes,
        first: Format::ConfigMap,
        events: events.to_vec(),
    };
    assert_eq!(history.run(false).0, Ok(()));
}

fn device(last: u8) -> Event {
    Event::Device {
        ip: [10, 1, 0, last].into(),
        is_requested: false,
        seconds: None,
    }
}

#[test]
fn prober_that_is_cut_off_takes_a_device_for_gone() {
    let events = [(device(2), 9), (Event::CutNode(0, 13), 5)];
    assert_passes(208_180_231, Manifest::Metallb, 3, &events);
}

#[test]
fn clients_miss_the_announcement_of_a_node_that_returns_behind_a_blocked_uplink() {
    let events = [(Event::CutNode(3, 9), 0), (Event::BlockUplink(3, 40), 8)];
    assert_passes(208_180_628, Manifest::ConfigMap, 4, &events);
}

#[test]
fn crash_ends_the_connections_to_a_pod_that_is_no_longer_selected() {
    let events = [
        (Event::RollOut([0, 0]), 12),
        (Event::ChangeSelector, 18),
        (Event::Crash(0, 28), 4),
    ];
    assert_passes(208_181_887, Manifest::ConfigMap, 3, &events);
}

#[test]
fn speaker_with_a_late_watch_does_not_announce_for_a_pod_that_has_left() {
    let events = [(Event::RollOutUnseen([2, 0], 5), 14)];
    assert_passes(208_181_602, Manifest::ConfigMap, 3, &events);
}

#[test]
fn conflict_that_only_a_speaker_has_found_holds_after_a_drain() {
    let events = [
        (device(3), 9),
        (Event::FailRequests(("PATCH", "/configmaps"), 32), 19),
        (Event::Drain(0, 2), 6),
    ];
    assert_passes(208_181_788, Manifest::ConfigMap, 3, &events);
}

#[test]
fn failover_is_slower_while_memberlist_still_counts_a_removed_node() {
    let events = [(Event::RemoveNode, 9), (Event::Crash(3, 28), 19)];
    assert_passes(208_190_581, Manifest::Metallb, 4, &events);
}

/// Node 0 is partitioned for 12 s. Soon afterwards node 3 is partitioned for 1 s, which is enough for fast detection to declare it dead.
#[test]
fn node_repeats_its_announcement_before_it_hears_of_a_false_alarm() {
    let events = [
        (Event::StuckPod(1, Some(19)), 18),
        (Event::CutNode(0, 12), 2),
        (Event::CutNode(3, 1), 10),
    ];
    assert_passes(208_190_004, Manifest::ConfigMap, 4, &events);
}

#[test]
fn node_returns_from_a_partition_and_freezes_before_it_has_joined() {
    let history = History {
        seed: 208_191_102,
        manifest: Manifest::Metallb,
        nodes: 3,
        first: Format::ConfigMap,
        events: vec![(Event::CutNode(4, 9), 1), (Event::Freeze(4, 34), 15)],
    };
    // No time limit covers this failover, which follows two faults at once.
    let conditions = Conditions {
        kind: Kind::AnyAtOnce,
        ..Conditions::default()
    };
    assert!(!history.fails_under(conditions));
}

#[test]
fn packets_to_an_earlier_successor_do_not_turn_handover_off() {
    let history = History {
        seed: 208_191_231,
        manifest: Manifest::Resources,
        nodes: 8,
        first: Format::Resources,
        events: vec![
            (Event::RequestNodeIp, 8),
            (Event::RequestGatewayIp, 16),
            (Event::DrainAndReset(0, 5), 2),
            (Event::BlockUplink(5, 38), 6),
            (Event::RestartSpeakers(3), 4),
            (Event::Freeze(9, 23), 10),
            (Event::Drain(9, 6), 0),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn drain_resets_connections_whose_clients_have_not_heard_of_the_move() {
    let history = History {
        seed: 208_200_013,
        manifest: Manifest::Resources,
        nodes: 4,
        first: Format::ConfigMap,
        events: vec![
            (Event::ThrottleLists(5, 19), 6),
            (Event::StuckPod(0, Some(1)), 0),
            (Event::Drain(1, 15), 3),
            (Event::CutNode(1, 7), 0),
            (Event::DrainAndReset(5, 2), 16),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn killed_speaker_that_cannot_list_pods_is_absent_for_too_long() {
    let events = [
        (Event::Restart(7, false, 0), 0),
        (Event::FailRequests(("GET", "/pods"), 32), 9),
    ];
    assert_passes(208_210_327, Manifest::ConfigMap, 7, &events);
}

#[test]
fn controller_starts_while_invalid_pools_are_replaced() {
    let update = Some(Box::new(Event::UpdateControllers));
    let history = History {
        seed: 208_210_893,
        manifest: Manifest::Resources,
        nodes: 3,
        first: Format::Resources,
        events: vec![
            (Event::Break(Format::Resources), 18),
            (Event::Replace(Deletion::Pools, 10, update), 8),
            (Event::AddService, 14),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn new_service_gets_the_ip_of_a_deleted_one_at_once() {
    let history = History {
        seed: 208_300_161,
        manifest: Manifest::Resources,
        nodes: 3,
        first: Format::Resources,
        events: vec![
            (Event::CutNode(0, 1), 13),
            (Event::Restart(0, false, 3), 2),
            (Event::RestoreEtcd(7), 8),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn node_freezes_before_it_has_reported_its_lost_link() {
    let events = [(Event::Unplug(4), 0), (Event::Freeze(4, 29), 12)];
    assert_passes(208_301_297, Manifest::ConfigMap, 3, &events);
}

#[test]
fn controller_that_starts_without_the_crds_follows_a_later_deletion() {
    let restart = Some(Box::new(Event::Restart(0, true, 3)));
    let history = History {
        seed: 208_305_186,
        manifest: Manifest::Resources,
        nodes: 4,
        first: Format::Resources,
        events: vec![
            (Event::Replace(Deletion::Definitions, 16, restart), 7),
            (Event::Delete(Deletion::Resources), 65),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn killed_speaker_rejoins_a_ring_with_several_former_nodes() {
    let during_replacement =
        |seconds, event| Event::Replace(Deletion::ConfigMap, seconds, Some(Box::new(event)));
    let device = Event::Device {
        ip: [10, 1, 0, 14].into(),
        is_requested: true,
        seconds: Some(8),
    };
    let history = History {
        seed: 208_304_302,
        manifest: Manifest::ConfigMap,
        nodes: 8,
        first: Format::ConfigMap,
        events: vec![
            (Event::Drain(9, 15), 19),
            (Event::Drain(0, 0), 19),
            (Event::ShareIp, 16),
            (during_replacement(14, Event::LosePackets), 15),
            (Event::DrainAndReset(5, 8), 8),
            (Event::Restart(7, true, 0), 15),
            (Event::RollOut([2, 2]), 19),
            (device, 15),
            (Event::RestartSpeakers(2), 17),
            (during_replacement(6, Event::Restart(7, false, 0)), 15),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn former_node_keeps_its_place_in_the_ring_when_its_speaker_restarts() {
    let events = [
        (Event::Interrupt(3), 8),
        (Event::LosePackets, 14),
        (Event::RestartSpeakers(1), 13),
        (Event::Restart(2, false, 0), 4),
    ];
    assert_passes(301_002_593, Manifest::ConfigMap, 4, &events);
}

#[test]
fn former_leader_cleans_up_after_a_long_backoff() {
    let history = History {
        seed: 301_007_383,
        manifest: Manifest::Resources,
        nodes: 3,
        first: Format::Resources,
        events: vec![
            (Event::Drain(4, 3), 3),
            (Event::Write(Format::Resources, 57), 3),
            (Event::Interrupt(4), 10),
            (Event::Delay(2, 120), 2),
            (Event::Unplug(4), 11),
            (Event::RollOut([0, 2]), 11),
            (Event::FailRequests(("GET", "/leases"), 18), 5),
            (Event::Reboot(3, 30), 10),
            (Event::FailRequests(("GET", "/namespaces"), 40), 11),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn pod_leaves_a_node_at_the_instant_at_which_its_drain_ends() {
    let history = History {
        seed: 302_000_282,
        manifest: Manifest::Resources,
        nodes: 3,
        first: Format::Resources,
        events: vec![
            (Event::RollOutUnseen([0, 0], 4), 1),
            (Event::Drain(3, 8), 0),
            (Event::RollOut([2, 0]), 10),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn pools_that_are_back_for_a_second_get_the_whole_deletion_delay_again() {
    let replace = |what, seconds, event| Event::Replace(what, seconds, Some(Box::new(event)));
    let history = History {
        seed: 302_005_331,
        manifest: Manifest::Resources,
        nodes: 4,
        first: Format::Resources,
        events: vec![
            (replace(Deletion::Resources, 4, Event::RestoreEtcd(17)), 1),
            (replace(Deletion::Pools, 2, Event::CutProgram(4, 18)), 7),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn device_takes_the_ip_of_a_removed_node_before_a_service_does() {
    let events = [(Event::RemoveNode, 1), (Event::Conflict(3, 12), 13)];
    assert_passes(302_007_706, Manifest::ConfigMap, 5, &events);
}

#[test]
fn uplink_returns_for_an_ip_that_has_changed_its_service_without_a_withdrawal() {
    let history = History {
        seed: 303_002_285,
        manifest: Manifest::Resources,
        nodes: 4,
        first: Format::Resources,
        events: vec![
            (Event::AddService, 19),
            (Event::Freeze(2, 22), 8),
            (Event::StuckPod(2, None), 12),
            (Event::Break(Format::Resources), 4),
            (Event::RestoreEtcd(1), 7),
            (Event::FailRequests(("GET", "/secrets"), 34), 16),
            (Event::BlockUplink(3, 28), 1),
        ],
    };
    assert_eq!(history.run(false).0, Ok(()));
}

#[test]
fn proxy_arp_is_turned_on_just_after_the_samples_of_a_survey() {
    let device = Event::Device {
        ip: [10, 1, 0, 15].into(),
        is_requested: true,
        seconds: None,
    };
    let events = [
        (Event::RequestGatewayIp, 6),
        (Event::FailRequests(("GET", "/configmaps"), 26), 14),
        (Event::BlockUplink(1, 36), 0),
        (Event::RequestNodeIp, 18),
        (device, 1),
        (Event::ProxyArp, 12),
    ];
    assert_passes(303_003_721, Manifest::ConfigMap, 3, &events);
}

#[test]
fn each_of_two_restarts_of_the_api_server_keeps_the_rate_limit() {
    let events = [(Event::RestoreEtcd(1), 2), (Event::RestartApi(4), 16)];
    assert_passes(501_000_861, Manifest::Resources, 3, &events);
}

#[test]
fn cordon_moves_ips_when_the_backoff_of_a_rejected_watch_is_over() {
    let history = History {
        seed: 512_000_858,
        manifest: Manifest::Resources,
        nodes: 2,
        first: Format::Resources,
        events: vec![
            (Event::Interrupt(1), 0),
            (Event::FailRequests(("GET", "/nodes"), 22), 0),
            (Event::SetCordoned(3, true), 0),
        ],
    };
    let conditions = Conditions {
        kind: Kind::OneAtATime,
        ..Conditions::default()
    };
    assert!(!history.fails_under(conditions));
}

#[test]
fn ip_is_left_to_its_device_again_when_it_returns_to_the_speaker_that_has_probed_it() {
    let device = Event::Device {
        ip: [10, 1, 0, 15].into(),
        is_requested: true,
        seconds: None,
    };
    let history = History {
        seed: 512_001_017,
        manifest: Manifest::Metallb,
        nodes: 2,
        first: Format::ConfigMap,
        events: vec![(device, 0), (Event::Drain(0, 5), 0)],
    };
    let conditions = Conditions {
        kind: Kind::OneAtATime,
        ..Conditions::default()
    };
    assert!(!history.fails_under(conditions));
}

#[test]
fn port_that_is_reused_through_a_second_announcer_does_not_hang_after_a_joint_restart() {
    let history = History {
        seed: 953_370_440,
        manifest: Manifest::ConfigMap,
        nodes: 3,
        first: Format::ConfigMap,
        events: vec![(Event::RestartSpeakers(1), 0)],
    };
    let conditions = Conditions {
        kind: Kind::OneAtATime,
        ..Conditions::default()
    };
    assert!(!history.fails_under(conditions));
}

/// For a moment, the speaker of node 1 lists no other speaker.
#[test]
fn speaker_behind_a_closed_port_keeps_following_the_pods_after_the_other_one_was_replaced() {
    let history = History {
        seed: 208_270_231,
        manifest: Manifest::Resources,
        nodes: 2,
        first: Format::Resources,
        events: vec![(Event::ShareLocalIp, 0), (Event::Restart(2, true, 2), 0)],
    };
    let conditions = Conditions {
        kind: Kind::OneAtATime,
        environment: Environment::ClosedGossipPort,
        ..Conditions::default()
    };
    assert!(!history.fails_under(conditions));
}

/// The gossip about the end of node 0's drain is lost, so node 2 announces an IP beside it. Node 2 is not its successor in the ring.
#[test]
fn port_that_is_reused_through_a_second_announcer_does_not_hang_after_lost_gossip() {
    let history = History {
        seed: 208_270_366,
        manifest: Manifest::ConfigMap,
        nodes: 3,
        first: Format::ConfigMap,
        events: vec![
            (Event::SetDrained(2, true), 13),
            (Event::Restart(1, false, 2), 1),
            (Event::RestartSpeakers(1), 4),
            (Event::SetCordoned(2, false), 18),
            (Event::Drain(0, 6), 0),
            (Event::DropIpPackets(3, 1050), 4),
            (Event::DrainAndReset(2, 11), 13),
        ],
    };
    let conditions = Conditions {
        kind: Kind::AnyAtOnce,
        ..Conditions::default()
    };
    assert!(!history.fails_under(conditions));
}
