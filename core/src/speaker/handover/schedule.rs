//! When to count this node's connections. Each count reads the whole conntrack table, however few of its entries are of interest.

use std::time::{Duration, Instant};

/// Most connections end soon after a move, so the regular interval between two counts is this fraction of the time since the move.
const AGE_DIVISOR: u32 = 10;
const MAX_REGULAR_INTERVAL: Duration = Duration::from_secs(10);

/// The least pause after a count, as a multiple of its duration. Only a reset does not wait for that.
const PAUSE_FACTOR: u32 = 10;

/// The same while nothing waits for the result. Counting then takes 2 millicores, which is less than the rest of an idle speaker.
const IDLE_PAUSE_FACTOR: u32 = 500;

/// The longest time for which the metrics are outdated, and for which a holding outlasts its last connection.
const MAX_IDLE_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(super) struct Schedule {
    /// When the last count ended.
    counted_at: Instant,
    /// When a count last ended, or was skipped.
    considered_at: Instant,
    /// How long the last two counts took.
    durations: [Duration; 2],
}

impl Schedule {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            counted_at: now,
            considered_at: now,
            durations: Default::default(),
        }
    }

    pub(super) fn counted(&mut self, now: Instant, started: Instant) {
        (self.counted_at, self.considered_at) = (now, now);
        self.durations = [self.durations[1], now - started];
    }

    pub(super) fn skip(&mut self, now: Instant) {
        self.considered_at = now;
    }

    /// A single count that has deleted many entries, or has tickled their clients, does not predict the duration of the next.
    fn expected_duration(&self) -> Duration {
        self.durations[0].min(self.durations[1])
    }

    pub(super) fn has_paused(&self, now: Instant) -> bool {
        now >= self.counted_at + PAUSE_FACTOR * self.expected_duration()
    }

    /// `moved_at` is when an IP has last left this node.
    pub(super) fn is_regular_count_due(&self, now: Instant, moved_at: Instant) -> bool {
        let interval = now.saturating_duration_since(moved_at) / AGE_DIVISOR;
        now >= self.considered_at + interval.min(MAX_REGULAR_INTERVAL)
    }

    /// Whether a count for which nothing waits can be left out. The interval at most doubles from one count to the next.
    pub(super) fn may_skip(&self, now: Instant, moved_at: Instant) -> bool {
        let interval = (IDLE_PAUSE_FACTOR * self.expected_duration())
            .min(self.counted_at.saturating_duration_since(moved_at))
            .min(MAX_IDLE_INTERVAL);
        now < self.counted_at + interval
    }
}
