//! Limits the packets that a node sends to probe for IP conflicts.

use std::time::{Duration, Instant};

use super::Timing;

/// With dynamic ARP inspection, Cisco and Dell switches disable a port that sends more than 15 ARP packets in a second, and by default do
/// not enable it again. The rest of that limit is left to the node's kernel and to the speaker's announcements.
pub(crate) const PACKETS_PER_SECOND: usize = 8;

/// A sliding window. Unlike a token bucket, it permits no burst on top of the rate.
#[derive(Debug, Default)]
pub(super) struct RateLimit {
    /// For each recent packet, the time from which it no longer counts.
    expiries: Vec<Instant>,
}

impl RateLimit {
    /// The number of packets that may be sent now.
    pub(super) fn available(&mut self, now: Instant) -> usize {
        self.expiries.retain(|expiry| *expiry > now);
        PACKETS_PER_SECOND.saturating_sub(self.expiries.len())
    }

    /// Counts the requests of a batch that starts now.
    pub(super) fn count(&mut self, now: Instant, ips: usize, timing: Timing) {
        for request in 0..timing.requests {
            let sent_at = now + timing.timeout * request / timing.requests;
            let expiry = sent_at + Duration::from_secs(1);
            self.expiries.extend(std::iter::repeat_n(expiry, ips));
        }
    }

    pub(super) fn expiries(&self) -> impl Iterator<Item = Instant> {
        self.expiries.iter().copied()
    }
}
