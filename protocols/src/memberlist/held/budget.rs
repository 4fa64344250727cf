//! Limits the datagrams that a speaker sends on one topic, however many peers it has.
//!
//! Without a limit, each speaker's work grows with the cluster. Late replies then cause repetitions and false deaths, and these change
//! the holdings again. Confirmations are not counted: there is one for each datagram from another speaker's budget.

use std::time::{Duration, Instant};

/// The cost of a datagram: 20 a second, after a burst.
pub(super) const DATAGRAM: Duration = Duration::from_millis(50);

/// The cost of an incomplete part of a long list, unless the part is repeated. Such parts follow the peer's confirmations and cause no
/// election. A starting speaker waits only a second for thousands of addresses.
pub(super) const PART: Duration = Duration::from_millis(1);

/// How much a peer needs this speaker's addresses. The most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// The peer holds an address that this speaker holds or has released, so its ring or its election depends on the change.
    SharesAddress,
    /// The peer has started or returned, and may be waiting for the addresses before it announces.
    Joined,
    /// The peer needs the addresses only for a later move.
    Background,
}

impl Priority {
    /// Each priority leaves a reserve for the more urgent ones. In a cluster of a dozen, a few changes in a row reach all peers at once.
    const fn burst(self) -> u32 {
        match self {
            Self::SharesAddress => 96,
            Self::Joined => 64,
            Self::Background => 48,
        }
    }
}

/// A token bucket, stored as the time at which it is full again.
#[derive(Debug, Default)]
pub(super) struct Budget {
    full_at: Option<Instant>,
}

impl Budget {
    /// When a datagram that is due at `due` may be sent.
    pub(super) fn allows_at(&self, due: Instant, priority: Priority) -> Instant {
        self.full_at
            .and_then(|full_at| full_at.checked_sub(DATAGRAM * priority.burst()))
            .map_or(due, |refilled_at| refilled_at.max(due))
    }

    pub(super) fn spend(&mut self, now: Instant, cost: Duration) {
        self.full_at = Some(self.full_at.unwrap_or(now).max(now) + cost);
    }
}
