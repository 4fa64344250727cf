//! Limits for latencies. They apply only in `tests/run cluster failover`, which runs one test at a time on an idle machine.
//!
//! In all other runs, the machine may be busy, and tests assert only order and final state.

use std::time::Duration;

/// How long a client goes on after a fault, if this run measures latencies.
pub(crate) fn measured() -> Option<Duration> {
    let seconds = std::env::var("FAILOVER_SECONDS").ok()?;
    Some(Duration::from_secs(seconds.parse().unwrap()))
}

/// Prints a latency, and compares it with its limit if this run measures latencies.
#[track_caller]
#[expect(clippy::print_stdout, reason = "the figures are of interest")]
pub(crate) fn check(what: &str, time: Duration, limit: Duration) {
    println!("{what}: {time:.2?}");
    assert!(
        measured().is_none() || time <= limit,
        "{what}: {time:?} exceeds {limit:?}"
    );
}
