//! The timeout after which a suspect is declared dead. Each member that confirms the suspicion shortens it (Lifeguard).

use std::time::{Duration, Instant};

use super::message::Name;

/// memberlist's `SuspicionMult` · `ProbeInterval`.
const MIN_TIMEOUT: Duration = Duration::from_secs(4);

/// memberlist's `SuspicionMaxTimeoutMult`.
const MAX_FACTOR: f64 = 6.0;

/// How much n confirmations shorten the timeout, from 0 (longest) to 1 (shortest): ln(n + 1) / ln(3).
const REDUCTION: [f64; 3] = [0.0, 0.631, 1.0];

/// How long a probe takes to fail, before a suspicion begins: memberlist's `ProbeInterval`.
const FAILED_PROBE: Duration = Duration::from_secs(1);

fn min_timeout(size: usize) -> Duration {
    let size_factor = f64::from(u32::try_from(size).unwrap_or(u32::MAX)).log10();
    MIN_TIMEOUT.mul_f64(size_factor.max(1.0))
}

/// The shortest silence after which HashiCorp's memberlist can declare one of so many nodes dead.
pub fn shortest_detection(size: usize) -> Duration {
    FAILED_PROBE + min_timeout(size)
}

#[derive(Debug, Clone)]
pub(super) struct Suspicion {
    pub(super) since: Instant,
    min: Duration,
    /// Small clusters have too few members to confirm a suspicion.
    can_be_confirmed: bool,
    accusers: Vec<Name>,
}

impl Suspicion {
    /// Like in memberlist, `size` includes dead nodes.
    pub(super) fn new(now: Instant, from: Name, size: usize) -> Self {
        Self {
            since: now,
            min: min_timeout(size),
            can_be_confirmed: size >= 4,
            accusers: vec![from],
        }
    }

    /// Returns whether the confirmation is new and shortens the timeout.
    pub(super) fn confirm(&mut self, from: &Name) -> bool {
        let new = self.can_be_confirmed
            && self.accusers.len() < REDUCTION.len()
            && !self.accusers.contains(from);
        if new {
            self.accusers.push(from.clone());
        }
        new
    }

    /// For how long the suspect has been silent at least.
    pub(super) fn silence(&self, now: Instant) -> Duration {
        FAILED_PROBE + now.saturating_duration_since(self.since)
    }

    pub(super) fn deadline(&self) -> Instant {
        if !self.can_be_confirmed {
            return self.since + self.min;
        }
        let factor = MAX_FACTOR - REDUCTION[self.accusers.len() - 1] * (MAX_FACTOR - 1.0);
        self.since + self.min.mul_f64(factor)
    }
}
