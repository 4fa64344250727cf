//! Random histories, each of which follows from its seed.

use super::variable;
use crate::model::history::History;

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
#[ignore = "takes half an hour: run by tests/run simulation"]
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
}

#[test]
fn same_seed_repeats_exactly() {
    let history = History::random(0);
    let [(first, one), (second, other)] = [history.run(true), history.run(true)];
    let difference = one.iter().zip(&other).find(|(one, other)| one != other);
    assert_eq!(difference, None);
    assert_eq!((first, one.len()), (second, other.len()));
}
