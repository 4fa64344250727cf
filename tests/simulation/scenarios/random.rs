//! Random histories, each of which follows from its seed.

use std::ops::Range;
use std::sync::Mutex;

use super::variable;
use crate::model::event::Event;
use crate::model::history::History;
use crate::model::invariants::FAST_FAILOVER;
use crate::model::tally::Tally;

/// How many histories `.ci/run` includes. They take about two minutes on two cores.
const QUICK_HISTORIES: u64 = 120;

/// A long run prints its progress after this many histories, which take a few minutes.
const PROGRESS_INTERVAL: u64 = 1000;

/// Runs histories on all cores, and prints what they have judged. Panics with the shortest form of each that fails.
fn run_all(seeds: Range<u64>) -> Tally {
    let first = seeds.start;
    let seeds = Mutex::new(seeds);
    let run = || {
        let (mut tally, mut failures) = (Tally::default(), Vec::new());
        for seed in std::iter::from_fn(|| seeds.lock().unwrap().next()) {
            let begun = seed - first + 1;
            if begun.is_multiple_of(PROGRESS_INTERVAL) {
                println!("running history {begun}");
            }
            let history = History::random(seed);
            if history.run_counting(false, &mut tally).0.is_err() {
                let shortest = history.shrink();
                let error = shortest.run(false).0.err().unwrap_or_default();
                let failure = format!("{error}\n  {shortest:?}");
                println!("{failure}");
                failures.push(failure);
            }
        }
        (tally, failures)
    };
    let (mut total, mut failures) = (Tally::default(), Vec::new());
    std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(run)).collect();
        for thread in threads {
            let (tally, failed) = thread.join().unwrap();
            total.add(tally);
            failures.extend(failed);
        }
    });
    println!("{total}{:9} histories failed", failures.len());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    total
}

#[test]
#[ignore = "takes two minutes: run by tests/run scenarios"]
fn cluster_recovers_from_random_events() {
    let tally = run_all(0..QUICK_HISTORIES);
    assert!(tally.failovers_within(FAST_FAILOVER) > 0);
}

#[test]
#[ignore = "takes 45 minutes: run by tests/run simulation"]
fn cluster_recovers_from_many_random_events() {
    let first = variable("SEED", 0);
    run_all(first..first + variable("HISTORIES", 10_000));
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
}

#[test]
fn same_seed_repeats_exactly() {
    assert_repeats(&History::random(0));
}

/// The end of an outage wakes many tasks at once.
#[test]
fn outage_of_the_api_server_repeats_exactly() {
    assert_repeats(&History {
        events: vec![(Event::RestartApi(11), 1)],
        ..History::random(0)
    });
}

#[track_caller]
fn assert_repeats(history: &History) {
    let [(first, one), (second, other)] = [history.run(true), history.run(true)];
    let difference = one.iter().zip(&other).find(|(one, other)| one != other);
    assert_eq!(difference, None);
    assert_eq!((first, one.len()), (second, other.len()));
}
