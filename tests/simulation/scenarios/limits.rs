//! Histories that meet a limit of FerroLB. Each passes, and fails without the exception that describes the limit.

use crate::model::checks::Format;
use crate::model::conditions::{Conditions, Environment, Kind};
use crate::model::event::{Deletion, Event};
use crate::model::history::History;
use crate::model::invariants::{self, EXCEPTIONS, Exception};
use crate::model::manifest::Manifest;
use crate::model::tally::Tally;

/// The node that announces the first IP of the layer 2 pool in a cluster of three, and the index of its speaker.
const OWNER: usize = 1;
const OWNERS_SPEAKER: usize = 2 + OWNER;

struct Limit {
    history: History,
    conditions: Conditions,
}

impl Limit {
    fn new(events: &[Event]) -> Self {
        Self {
            history: History {
                seed: 1,
                manifest: Manifest::ConfigMap,
                nodes: 3,
                first: Format::ConfigMap,
                events: events.iter().map(|event| (event.clone(), 0)).collect(),
            },
            conditions: Conditions {
                kind: Kind::OneAtATime,
                ..Conditions::default()
            },
        }
    }

    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn with_manifest_of_metallb(self) -> Self {
        self.with(|limit| limit.history.manifest = Manifest::Metallb)
    }

    #[track_caller]
    fn assert_needs(&self, exception: Exception) {
        let run = |without| {
            let conditions = Conditions {
                without,
                ..self.conditions
            };
            self.history
                .run_under(conditions, false, &mut Tally::default())
                .0
        };
        assert_eq!(run(None), Ok(()));
        assert_ne!(run(Some(exception)), Ok(()));
    }
}

/// A device has the IP that a new Service requests.
fn device() -> Event {
    Event::Device {
        ip: [10, 1, 0, 13].into(),
        is_requested: true,
        seconds: None,
    }
}

#[test]
fn each_exception_has_a_scenario() {
    for Exception(name) in EXCEPTIONS {
        let call = format!("assert_needs(invariants::{name})");
        assert!(include_str!("limits.rs").contains(&call), "{name}");
    }
}

#[test]
fn reader_hangs_after_the_crash_of_its_node() {
    Limit::new(&[Event::Crash(OWNER, 20)]).assert_needs(invariants::SILENT_READER);
}

#[test]
fn crash_ends_the_connections_of_its_node() {
    Limit::new(&[Event::Crash(OWNER, 20)]).assert_needs(invariants::HOLDER_CRASHES);
}

#[test]
fn ip_returns_to_the_node_of_a_stuck_pod() {
    let events = [
        Event::RollOut([0, 0]),
        Event::StuckPod(1, None),
        Event::RollOut([0, 0]),
        Event::Drain(2, 30),
    ];
    Limit::new(&events)
        .with(|limit| {
            limit.conditions.kind = Kind::Scenario;
            limit.history.events[3].1 = 30;
        })
        .assert_needs(invariants::POD_FAILS_ON_OWNER);
}

#[test]
fn speaker_without_the_api_server_does_not_follow_a_pod() {
    Limit::new(&[Event::RollOutUnseen([0, 0], 15)]).assert_needs(invariants::NO_API_SERVER);
}

#[test]
fn drain_resets_connections_without_handover() {
    Limit::new(&[Event::Drain(OWNER, 5)])
        .with_manifest_of_metallb()
        .assert_needs(invariants::NO_HANDOVER);
}

#[test]
fn drain_resets_connections_behind_a_source_guard() {
    Limit::new(&[Event::SetDrained(OWNER, true)])
        .with(|limit| limit.conditions.environment = Environment::SourceGuard)
        .assert_needs(invariants::SOURCE_GUARD);
}

#[test]
fn former_node_ends_the_connections_to_a_stuck_pod() {
    Limit::new(&[Event::StuckPod(0, None)]).assert_needs(invariants::STUCK_POD);
}

#[test]
fn former_node_ends_the_connections_to_a_pod_that_is_no_longer_selected() {
    let events = [
        Event::RollOut([0, 0]),
        Event::ChangeSelector,
        Event::RollOut([1, 1]),
    ];
    Limit::new(&events).assert_needs(invariants::POD_UNLISTED);
}

#[test]
fn operator_asks_for_a_reset() {
    Limit::new(&[Event::DrainAndReset(OWNER, 10)]).assert_needs(invariants::DRAIN_RESET);
}

#[test]
fn killed_speaker_returns_too_late() {
    Limit::new(&[Event::Restart(OWNERS_SPEAKER, false, 30)]).assert_needs(invariants::LONG_ABSENCE);
}

#[test]
fn all_speakers_are_killed_while_an_ip_has_a_former_node() {
    let events = [
        Event::Crash(4, 24),
        Event::SetCordoned(2, true),
        Event::RestartSpeakers(2),
    ];
    Limit::new(&events)
        .with(|limit| limit.history.seed = 1071)
        .assert_needs(invariants::JOINT_RESTART);
}

/// With MetalLB's RBAC, both speakers wait for a ConfigMap, and so join at the same instant.
#[test]
fn two_speakers_start_together_and_find_each_other_before_a_running_one() {
    let events = [
        Event::Delete(Deletion::ConfigMap),
        Event::Freeze(2, 28),
        Event::Crash(3, 13),
    ];
    Limit::new(&events)
        .with_manifest_of_metallb()
        .with(|limit| (limit.history.seed, limit.history.events[0].1) = (208_270_815, 65))
        .assert_needs(invariants::JOINT_START);
}

#[test]
fn node_returns_from_a_long_outage() {
    Limit::new(&[Event::UpdateSpeakers, Event::BlockUplink(3, 22)])
        .with(|limit| (limit.history.seed, limit.history.manifest) = (1043, Manifest::Resources))
        .assert_needs(invariants::LONG_PARTITION);
}

#[test]
fn speaker_that_was_cut_off_declares_a_live_node_dead() {
    Limit::new(&[Event::CutNode(1, 4)])
        .with_manifest_of_metallb()
        .with(|limit| limit.history.seed = 8)
        .assert_needs(invariants::STALE_SUSPICION);
}

#[test]
fn node_of_the_only_pod_crashes() {
    let events = [Event::RollOut([0, 0]), Event::Crash(0, 30)];
    Limit::new(&events).assert_needs(invariants::NO_CANDIDATE);
}

#[test]
fn uplink_fails_but_keeps_its_carrier() {
    Limit::new(&[Event::BlockUplink(OWNER, 30)]).assert_needs(invariants::SILENT_UPLINK);
}

#[test]
fn speakers_without_gossip_do_not_know_the_ip_of_another_node() {
    Limit::new(&[Event::RequestNodeIp])
        .with_manifest_of_metallb()
        .with(|limit| {
            limit.history.nodes = 4;
            limit.conditions.environment = Environment::ClosedGossipPort;
        })
        .assert_needs(invariants::UNKNOWN_NODE);
}

#[test]
fn next_speaker_does_not_know_of_a_device_with_the_rbac_of_metallb() {
    let events = [device(), Event::UpdateSpeakers];
    Limit::new(&events)
        .with_manifest_of_metallb()
        .assert_needs(invariants::UNSHARED_CONFLICT);
}

#[test]
fn speaker_that_is_cut_off_takes_a_device_for_gone() {
    let events = [
        device(),
        Event::CutNode(0, 20),
        Event::CutNode(1, 20),
        Event::CutNode(2, 20),
    ];
    Limit::new(&events)
        .with_manifest_of_metallb()
        .assert_needs(invariants::PROBE_UNANSWERED);
}

#[test]
fn second_update_follows_a_broken_one_at_once_while_the_configuration_is_invalid() {
    let history = History {
        seed: 303_009_392,
        manifest: Manifest::ConfigMap,
        nodes: 4,
        first: Format::ConfigMap,
        events: vec![
            (Event::Break(Format::ConfigMap), 13),
            (Event::BreakControllerUpdate, 5),
            (Event::UpdateControllers, 5),
        ],
    };
    let conditions = Conditions::default();
    Limit {
        history,
        conditions,
    }
    .assert_needs(invariants::SKIPPED_REVISION);
}
