//! Finds the IPs that keep moving, which get no handover.
//!
//! Each move of an IP with handover is an nftables transaction on both nodes, and each transaction makes a running `iptables-save` or
//! `iptables-restore` of kube-proxy start over. A tenant who edits Services in a loop could otherwise keep kube-proxy from finishing a sync.
//!
//! The harm depends on the node's total of transactions. A common budget would let one tenant turn handover off for all others, so a high
//! total only lowers the limit for each IP. No transaction is delayed, because the announcement of the IP waits for it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How often an IP may come to this node or leave it. An update, a drain with its undo, or a false alarm does that twice on each node involved.
const MOVES: Limit = Limit {
    interval: Duration::from_secs(2),
    burst: 20,
};

/// Above this rate of transactions, the node is overloaded. All IPs that move at once count as one transaction.
const TRANSACTIONS: Limit = MOVES;

/// The limit for the moves of an IP while the node is overloaded. A drain, its undo and an update take four, which leaves two for a false alarm.
const MOVES_IN_OVERLOAD: Limit = Limit {
    interval: Duration::from_secs(60),
    burst: 6,
};

/// How long an IP stays without handover after its last move.
const SUSPENSION: Duration = Duration::from_secs(60);

/// Allows one event in each `interval`, and `burst` events in quick succession.
#[derive(Debug, Clone, Copy)]
struct Limit {
    interval: Duration,
    burst: u32,
}

#[derive(Debug, Default)]
struct LeakyBucket {
    empty_at: Option<Instant>,
}

impl LeakyBucket {
    fn level(&self, now: Instant) -> Duration {
        self.empty_at
            .map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }

    /// The level stops at one and a half bursts, so that the bucket also recovers soon after a long series of events.
    fn add(&mut self, now: Instant, limit: Limit) {
        let capacity = limit.burst * limit.interval * 3 / 2;
        self.empty_at = Some(now + capacity.min(self.level(now) + limit.interval));
    }

    fn exceeds(&self, now: Instant, limit: Limit) -> bool {
        self.level(now) > limit.burst * limit.interval
    }
}

#[derive(Debug, Default)]
struct RecentMoves {
    all: LeakyBucket,
    in_overload: LeakyBucket,
}

#[derive(Debug, Default)]
pub(super) struct Flapping {
    transactions: LeakyBucket,
    moves: BTreeMap<IpAddr, RecentMoves>,
    suspended_until: BTreeMap<IpAddr, Instant>,
}

impl Flapping {
    pub(super) fn is_suspended(&self, ip: IpAddr) -> bool {
        self.suspended_until.contains_key(&ip)
    }

    pub(super) fn record_transaction(&mut self, now: Instant) {
        self.transactions.add(now, TRANSACTIONS);
    }

    /// Records that this node has started or stopped announcing an IP. Returns whether that suspends the IP's handover.
    pub(super) fn record_move(&mut self, now: Instant, ip: IpAddr) -> bool {
        // Suspensions end the overload, so they must not end with it.
        if let Some(until) = self.suspended_until.get_mut(&ip) {
            *until = now + SUSPENSION;
            return false;
        }
        let moves = self.moves.entry(ip).or_default();
        moves.all.add(now, MOVES);
        let mut is_flapping = moves.all.exceeds(now, MOVES);
        if self.transactions.exceeds(now, TRANSACTIONS) {
            moves.in_overload.add(now, MOVES_IN_OVERLOAD);
            is_flapping |= moves.in_overload.exceeds(now, MOVES_IN_OVERLOAD);
        }
        if is_flapping {
            self.suspended_until.insert(ip, now + SUSPENSION);
        }
        is_flapping
    }

    /// Returns the IPs that get handover again.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<IpAddr> {
        self.moves.retain(|_, moves| {
            !moves.all.level(now).is_zero() || !moves.in_overload.level(now).is_zero()
        });
        self.suspended_until
            .extract_if(.., |_, until| *until <= now)
            .map(|(ip, _)| ip)
            .collect()
    }
}
