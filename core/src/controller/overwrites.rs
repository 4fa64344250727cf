//! Tracks how another controller overwrites the status of a Service, to report it and to slow down a fight over the status.
//!
//! Some controllers overwrite the status as soon as it is restored. Others, such as k3s's ServiceLB, do so whenever an endpoint changes.
//! Only the first kind needs a backoff, because the Service's IP is not announced while a write waits.

use std::time::{Duration, Instant};

/// Overwrites that are not reported. Another controller may set a status briefly, for example while it is being uninstalled.
const MAX_UNREPORTED: u32 = 3;

/// Overwrites in one burst after which writes back off. Replacing one pod changes the endpoints about four times.
const MAX_BURST: u32 = 10;

/// A burst ends when the status has been stable for this long.
const BURST_TIMEOUT: Duration = Duration::from_secs(2);

/// The problem ends when the status has been stable for this long.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Overwrites {
    count: u32,
    /// The overwrites of the current burst.
    burst: u32,
    /// What the other controller wrote last.
    theirs: Vec<String>,
    /// Since when the status has been as it should be.
    stable_since: Option<Instant>,
}

impl Overwrites {
    pub(super) fn record(&mut self, theirs: &[String]) {
        self.count = self.count.saturating_add(1);
        self.burst = self.burst.saturating_add(1);
        self.theirs = theirs.to_vec();
        self.stable_since = None;
    }

    /// Call this every second. `is_stable`: no status write is pending.
    pub(super) fn pass_time(&mut self, now: Instant, is_stable: bool) {
        if self.count == 0 || !is_stable {
            self.stable_since = None;
            return;
        }
        let stable_for = now.saturating_duration_since(*self.stable_since.get_or_insert(now));
        if stable_for >= PROBLEM_TIMEOUT {
            *self = Self::default();
        } else if stable_for >= BURST_TIMEOUT {
            self.burst = 0;
        }
    }

    /// The number of steps by which the next write backs off.
    pub(super) fn backoff_steps(&self) -> u32 {
        self.burst.saturating_sub(MAX_BURST)
    }

    /// What the other controller writes, if it has done so often enough for a report.
    pub(super) fn to_report(&self) -> Option<&[String]> {
        (self.count > MAX_UNREPORTED).then_some(&self.theirs)
    }
}
