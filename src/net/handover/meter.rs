//! Lets `ferrolb drain --reset` tell a slow speaker from one that is stuck, or that cannot reach the clients.

use std::sync::atomic::{AtomicU64, Ordering};

/// Totals since the start of the process.
#[derive(Debug, Clone, Copy, Default)]
pub struct WorkDone {
    /// The conntrack entries that were read, plus the bursts of tickle ACKs that were sent.
    pub steps: u64,
    pub failed_tickle_rounds: u64,
}

/// The threads that count and tickle write this, and the speaker's event loop reads it.
#[derive(Debug, Default)]
pub struct WorkMeter {
    steps: AtomicU64,
    failed_tickle_rounds: AtomicU64,
}

impl WorkMeter {
    pub(super) fn add_step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn add_failed_tickle_round(&self) {
        self.failed_tickle_rounds.fetch_add(1, Ordering::Relaxed);
    }

    pub fn read(&self) -> WorkDone {
        WorkDone {
            steps: self.steps.load(Ordering::Relaxed),
            failed_tickle_rounds: self.failed_tickle_rounds.load(Ordering::Relaxed),
        }
    }
}
