//! The simulated cluster: the real controllers and speakers in one process and in virtual time, with an API server in memory and a simulated
//! network. Random events happen, and when it is quiet again, everything that users rely on must be as it should be.
//!
//! A failure prints the seed, which repeats it exactly: `SEED=7 cargo test --workspace --test simulation -- --exact one --ignored --nocapture`. With `SHRINK=1`, it
//! prints the log of the shortest history that still fails.

#![cfg(test)]
#![cfg(target_os = "linux")]

#[path = "../../tests/support/answer.rs"]
#[expect(dead_code, reason = "shared with other tests")]
mod answer;
mod api;
mod checks;
mod classes;
mod cluster;
mod comparison;
mod configuration;
mod dead_nodes;
mod election;
mod event;
mod first_start;
mod handover;
#[path = "../../tests/support/heap.rs"]
#[expect(dead_code, reason = "shared with other tests")]
mod heap;
mod history;
mod ip_conflicts;
mod lan;
mod memory;
mod mistakes;
mod moves;
mod networks;
mod nodes;
mod objects;
mod programs;
mod routine;
mod status;

use checks::Format;
use event::{Deletion, Event};
use ferrolb::kubernetes::Http;
use history::History;
use programs::Manifest;

fn node_name(node: usize) -> String {
    format!("node-{node}")
}

/// A number from the environment.
fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// Runs histories in two threads, and returns the shortest of each that fails.
fn run_all(seeds: std::ops::Range<u64>) -> Vec<String> {
    let run = |seed| {
        let history = History::random(seed);
        history.run(false).0.err()?;
        let shortest = history.shrink();
        let error = shortest.run(false).0.err().unwrap_or_default();
        let failure = format!("{error}\n  {shortest:?}");
        println!("{failure}");
        Some(failure)
    };
    std::thread::scope(|scope| {
        let threads = [0, 1].map(|thread| {
            let seeds = seeds.clone().skip(thread).step_by(2);
            scope.spawn(move || seeds.filter_map(run).collect::<Vec<_>>())
        });
        let found = threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap());
        found.collect()
    })
}

#[test]
fn cluster_recovers_from_random_events() {
    let first = variable("SEED", 0);
    let failures = run_all(first..first + 8);
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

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
        assert_eq!(history.run(false).0, Ok(()), "{seconds}");
    }
}

#[test]
#[ignore = "takes a quarter of an hour: run by tests/run simulation"]
fn cluster_recovers_from_many_random_events() {
    let first = variable("SEED", 0);
    let failures = run_all(first..first + variable("HISTORIES", 10_000));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "to examine one seed"]
fn one() {
    let mut history = History::random(variable("SEED", 0));
    if variable("SHRINK", 0) > 0 {
        history = history.shrink();
    }
    let (result, log) = history.run(true);
    println!("{history:?}\n{}\n{result:?}", log.join("\n"));
    let (_, log) = history.run_control(history.seed, true);
    println!("CONTROL\n{}", log.join("\n"));
}

#[test]
fn same_seed_repeats_exactly() {
    let history = History::random(0);
    let [(first, one), (second, other)] = [history.run(true), history.run(true)];
    let difference = one.iter().zip(&other).find(|(one, other)| one != other);
    assert_eq!(difference, None);
    assert_eq!((first, one.len()), (second, other.len()));
}
