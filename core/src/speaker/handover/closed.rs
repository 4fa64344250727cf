//! For which IPs this node may have conntrack entries of closed connections (`TIME_WAIT` and `CLOSE`) that have to be deleted.
//!
//! A client can reuse the port of such an entry for a connection through another node. If packets of that connection come here, the entry
//! makes them look out of window. They are dropped instead of passed on, and the connection hangs.
//!
//! The deletion has a risk of its own: if the client reuses the port through this node at that moment, the new connection loses its entry
//! and is reset. A node therefore deletes these entries in each count while it does not announce the IP. If the IP comes back before they
//! are all gone, as in a false alarm, the node deletes those from before the return, once, when it knows another holder.
//! It does the same whenever another node begins or ceases to announce the IP beside it, as after lost gossip about a drain.
//!
//! Without the entries, masquerading can also reuse a port that the pod still has in `TIME_WAIT`, and that client repeats its SYN.
//!
//! Speakers that start together announce the same IP for a moment, in which clients alternate between their nodes. For a speaker that has
//! just started, the return therefore lasts until the others have withdrawn the IP.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Linux's default for `nf_conntrack_tcp_timeout_time_wait`, after which the entries are gone anyway.
const LIFETIME: Duration = Duration::from_secs(120);

#[derive(Debug, Default)]
pub(super) struct ClosedEntries {
    /// For each IP, the time until which connections have closed whose ports can be in use through another node.
    until: BTreeMap<IpAddr, Instant>,
    /// The last argument of [`ClosedEntries::follow_withdrawals`].
    former_nodes: BTreeMap<IpAddr, usize>,
}

impl ClosedEntries {
    pub(super) fn record(&mut self, now: Instant, ip: IpAddr) {
        self.until.insert(ip, now);
    }

    /// Takes the number of former nodes of each IP that this speaker has just taken at its start.
    pub(super) fn follow_withdrawals(
        &mut self,
        now: Instant,
        former_nodes: BTreeMap<IpAddr, usize>,
    ) {
        for (ip, count) in &former_nodes {
            if *count > self.former_nodes.get(ip).copied().unwrap_or_default() {
                self.record(now, *ip);
            }
        }
        self.former_nodes = former_nodes;
    }

    pub(super) fn closed_before(&self, ip: IpAddr) -> Option<Instant> {
        self.until.get(&ip).copied()
    }

    pub(super) fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.until.keys().copied()
    }

    /// Takes the [`Count::closed_before`](super::Count::closed_before) of a count that has succeeded.
    pub(super) fn deleted(&mut self, closed_before: &BTreeMap<IpAddr, Instant>) {
        self.until
            .retain(|ip, time| closed_before.get(ip).is_none_or(|deleted| deleted < time));
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.until.retain(|_, time| now < *time + LIFETIME);
    }
}
