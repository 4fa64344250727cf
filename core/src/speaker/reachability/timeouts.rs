//! Recognises an IP for which some TCP probes keep timing out while others get a reply. That happens if the announcing node reaches only
//! some of the Service's pods.

use std::time::{Duration, Instant};

/// How long the timeouts must last. Kubernetes needs up to a minute to remove the pods of a dead node from their Services.
const MIN_DURATION: Duration = Duration::from_secs(90);

/// Of the last 16 probes, at least this many must have timed out, and at least this many must have had a reply. Occasional packet loss
/// causes fewer timeouts, and a complete outage is another problem.
const MIN_TIMEOUTS: u32 = 5;
const MIN_REPLIES: u32 = 2;

/// The probes of an IP since a timeout.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timeouts {
    since: Instant,
    /// One bit for each of the last 16 probes, with the newest one last.
    timeouts: u16,
    replies: u16,
    is_confirmed: bool,
}

impl Timeouts {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            since: now,
            timeouts: 0,
            replies: 0,
            is_confirmed: false,
        }
    }

    /// Adds the result of a probe. Returns `None` if the IP has recovered, or has stopped replying at all.
    pub(super) fn after_probe(mut self, now: Instant, has_timed_out: bool) -> Option<Self> {
        self.timeouts = self.timeouts << 1 | u16::from(has_timed_out);
        self.replies = self.replies << 1 | u16::from(!has_timed_out);
        self.is_confirmed |= has_timed_out
            && now >= self.since + MIN_DURATION
            && self.timeouts.count_ones() >= MIN_TIMEOUTS
            && self.replies.count_ones() >= MIN_REPLIES;
        (self.timeouts != 0 && self.timeouts != u16::MAX).then_some(self)
    }

    /// A rollout or a failover may explain the timeouts so far. A confirmed problem stays until the probes succeed.
    pub(super) fn endpoints_changed(&mut self, now: Instant) {
        self.since = now;
    }

    pub(super) fn has_replies(self) -> bool {
        self.replies != 0
    }

    pub(super) fn is_confirmed(self) -> bool {
        self.is_confirmed
    }
}
