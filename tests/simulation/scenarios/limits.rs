//! Histories that meet a limit of FerroLB. Each passes only because of the exception that describes the limit.

use crate::model::checks::Format;
use crate::model::event::{Deletion, Event};
use crate::model::history::History;
use crate::model::invariants::{
    Exception, HOLDING_LOST, NO_LINK, POD_UNSEEN, REMOVAL_UNSEEN, RING_EXIT_LOST, SECOND_MOVE,
    SKIPPED_REVISION, UNRECORDED_CONFLICT,
};
use crate::model::programs::Manifest;
use crate::model::tally::Tally;

fn history(seed: u64, events: &[(Event, u64)]) -> History {
    History {
        seed,
        manifest: Manifest::Resources,
        nodes: 3,
        first: Format::Resources,
        events: events.to_vec(),
    }
}

#[track_caller]
fn assert_excused(history: &History, exception: Exception) {
    let mut tally = Tally::default();
    assert_eq!(history.run_counting(false, &mut tally).0, Ok(()));
    assert!(tally.has_excused(exception), "{tally}");
}

fn device(last: u8, is_requested: bool) -> Event {
    Event::Device {
        ip: [10, 1, 0, last].into(),
        is_requested,
        seconds: None,
    }
}

#[test]
fn all_speakers_are_killed_while_one_probes_a_device() {
    let events = [
        (device(3, false), 12),
        (Event::ThrottleLists(100, 5), 3),
        (Event::RestartSpeakers(2), 5),
    ];
    assert_excused(&history(208_210_472, &events), UNRECORDED_CONFLICT);
}

#[test]
fn ip_moves_before_its_speaker_has_recorded_the_device() {
    let events = [
        (Event::FailRequests(("GET", "/configmaps"), 38), 1),
        (device(14, true), 2),
        (Event::Unplug(0), 16),
    ];
    assert_excused(&history(208_211_063, &events), UNRECORDED_CONFLICT);
}

#[test]
fn speaker_starts_while_a_former_node_has_no_link() {
    let events = [(Event::Unplug(1), 1), (Event::UpdateSpeakers, 7)];
    assert_excused(&history(208_300_561, &events), NO_LINK);
}

#[test]
fn speaker_starts_while_a_former_node_is_partitioned() {
    let events = [
        (Event::Drain(4, 5), 13),
        (Event::Restart(3, false, 0), 0),
        (Event::CutNode(3, 9), 12),
    ];
    assert_excused(&history(208_305_446, &events), NO_LINK);
}

#[test]
fn ip_leaves_a_node_whose_speaker_has_not_seen_the_pod() {
    let events = [
        (Event::Unplug(7), 5),
        (Event::StuckPod(1, None), 9),
        (Event::RollOutUnseen([2, 2], 9), 2),
        (Event::StuckPod(2, Some(13)), 18),
    ];
    let history = History {
        nodes: 6,
        ..history(208_303_050, &events)
    };
    assert_excused(&history, POD_UNSEEN);
}

#[test]
fn next_owner_misses_every_datagram_about_a_shutdown() {
    let device = |last, is_requested, seconds| Event::Device {
        ip: [10, 1, 0, last].into(),
        is_requested,
        seconds: Some(seconds),
    };
    let events = [
        (device(4, false, 20), 11),
        (Event::Restart(1, true, 4), 18),
        (device(14, true, 19), 17),
        (Event::Delete(Deletion::ConfigMap), 65),
        (Event::Replace(Deletion::ConfigMap, 3, None), 7),
        (Event::LosePackets, 10),
        (Event::Reboot(3, 29), 15),
    ];
    let history = History {
        nodes: 4,
        first: Format::ConfigMap,
        ..history(301_003_674, &events)
    };
    assert_excused(&history, RING_EXIT_LOST);
}

#[test]
fn node_with_the_ip_of_a_service_is_removed_while_nodes_cannot_be_read() {
    let history = History {
        seed: 303_000_517,
        manifest: Manifest::Metallb,
        nodes: 4,
        first: Format::ConfigMap,
        events: vec![
            (Event::RequestNodeIp, 10),
            (Event::RemoveNode, 2),
            (Event::FailRequests(("GET", "/nodes"), 32), 1),
        ],
    };
    assert_excused(&history, REMOVAL_UNSEEN);
}

#[test]
fn next_owner_is_drained_while_the_first_one_has_no_speaker() {
    let events = [
        (Event::Restart(3, true, 3), 0),
        (Event::DrainAndReset(0, 13), 15),
    ];
    let history = History {
        nodes: 4,
        first: Format::ConfigMap,
        ..history(303_001_851, &events)
    };
    assert_excused(&history, SECOND_MOVE);
}

#[test]
fn owner_loses_its_link_at_the_instant_at_which_a_drain_ends() {
    let events = [
        (device(2, false), 1),
        (Event::RestartApi(18), 2),
        (Event::DrainAndReset(0, 18), 0),
        (Event::Unplug(4), 13),
    ];
    assert_excused(&history(303_001_248, &events), SECOND_MOVE);
}

#[test]
fn second_update_follows_a_broken_one_at_once_while_the_configuration_is_invalid() {
    let mut history = History {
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
    assert_excused(&history, SKIPPED_REVISION);
    history
        .events
        .push((Event::Delete(Deletion::ConfigMap), 65));
    assert_excused(&history, SKIPPED_REVISION);
}

#[test]
fn drain_is_undone_before_a_lost_datagram_is_repeated() {
    let events = [
        (Event::Break(Format::Resources), 17),
        (Event::BlockUplink(0, 24), 12),
        (Event::LosePackets, 38),
        (Event::FailRequests(("PATCH", "/metallb.io"), 16), 16),
        (device(13, true), 7),
        (Event::Drain(5, 0), 12),
    ];
    let history = History {
        nodes: 4,
        ..history(303_009_660, &events)
    };
    assert_excused(&history, HOLDING_LOST);
}
