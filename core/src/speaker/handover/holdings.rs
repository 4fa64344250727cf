//! This node's *holdings*: the IPs for which it may have connections, because it announces them or did so earlier.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_protocols::memberlist::Held;

use super::ConnectionCounts;
use super::closed::ClosedEntries;
use super::flapping::Flapping;

/// The gossiped flags of a holding: the node announces the IP, has lately received passed packets for it, and has a rule for it.
pub(super) const ANNOUNCED: u32 = 1;
pub(super) const RECEIVED: u32 = 2;
pub(super) const HAS_RULE: u32 = 4;

/// Clients can open connections for this long after a withdrawal, until the next owner's gratuitous packets have reached them.
const SETTLING: Duration = Duration::from_secs(5);

/// How long a node keeps its rule after it has left a ring. Until its predecessor knows that, packets for other holders still come here.
const LINGER: Duration = Duration::from_secs(5);

/// A restarted speaker refutes the exit of its previous process, and repeats its announcements 400 ms later as after a false alarm. A real
/// false alarm takes longer than this time, because the other nodes first have to miss heartbeats.
const REVIVAL_AT_START: Duration = Duration::from_millis(700);

#[derive(Debug, Clone, Copy)]
struct Former {
    withdrawn_at: Instant,
    /// `None`: not counted since the withdrawal, or since the timeout.
    connections: Option<u32>,
    /// When the node stopped gossiping the holding.
    ended_at: Option<Instant>,
}

impl Former {
    /// Whether the holding has timed out, and waits for the count that reports or ends its connections.
    fn awaits_last_count(&self) -> bool {
        self.ended_at.is_some() && self.connections.is_none()
    }
}

#[derive(Debug, Default)]
pub(super) struct Holdings {
    /// With each IP, since when this node announces it.
    announced: BTreeMap<IpAddr, Instant>,
    first_announced_at: Option<Instant>,
    former: BTreeMap<IpAddr, Former>,
    received: BTreeSet<IpAddr>,
    pub(super) flapping: Flapping,
    pub(super) closed: ClosedEntries,
    /// The IPs to count even if this node announces them, and until when.
    requested: BTreeMap<IpAddr, Instant>,
}

impl Holdings {
    /// Records whether this node announces an IP. Returns whether the IP has just lost its handover because it keeps moving.
    pub(super) fn set_announced(&mut self, now: Instant, ip: IpAddr, is_announced: bool) -> bool {
        let has_moved = is_announced != self.announces(ip);
        if is_announced {
            self.announced.entry(ip).or_insert(now);
            self.first_announced_at.get_or_insert(now);
        } else {
            self.announced.remove(&ip);
        }
        let begins_suspension = has_moved && self.flapping.record_move(now, ip);
        // While a holding lasts, further connections can have closed since the last count.
        let was_open = self
            .former
            .remove(&ip)
            .is_some_and(|former| former.ended_at.is_none() || former.awaits_last_count());
        if has_moved && (!is_announced || was_open) {
            self.closed.record(now, ip);
        }
        if !is_announced {
            self.add_former(now, ip, None);
        }
        begins_suspension
    }

    /// Records that clients return from other nodes although this one has never withdrawn their IPs.
    pub(super) fn announced_again(&mut self, now: Instant) {
        if self
            .first_announced_at
            .is_some_and(|at| now < at + REVIVAL_AT_START)
        {
            return;
        }
        for ip in self.announced.keys() {
            self.closed.record(now, *ip);
        }
    }

    /// Records that another node announces an IP, or has done so until now. If this node has just taken the IP, the gossip of the other node is only late.
    pub(super) fn announced_elsewhere(&mut self, now: Instant, ip: IpAddr) {
        if self.announces(ip) && !self.has_just_taken(now, ip) {
            self.closed.record(now, ip);
        }
    }

    pub(super) fn has_just_taken(&self, now: Instant, ip: IpAddr) -> bool {
        let since = self.announced.get(&ip);
        since.is_some_and(|since| now < *since + SETTLING)
    }

    /// The announced IPs that have handover.
    fn held_as_owner(&self) -> impl Iterator<Item = &IpAddr> {
        self.announced
            .keys()
            .filter(|ip| !self.flapping.is_suspended(**ip))
    }

    /// Adds the IPs with connections that this process has not announced.
    pub(super) fn adopt(&mut self, now: Instant, counts: &ConnectionCounts) {
        for (ip, count) in counts {
            if !self.announces(*ip) {
                self.add_former(now, *ip, Some(*count));
            }
        }
    }

    /// Keeps the previous process's rules for [`LINGER`], for those of its IPs that this process does not hold. The other speakers have
    /// kept this node in their rings, and learn only after the join that its connections have closed.
    pub(super) fn linger(&mut self, now: Instant, inherited: &BTreeSet<IpAddr>) {
        let ended = Former {
            withdrawn_at: now,
            connections: Some(0),
            ended_at: Some(now),
        };
        for ip in inherited {
            if !self.announces(*ip) {
                self.former.entry(*ip).or_insert(ended);
            }
        }
    }

    /// Assumes that this node has connections to each of these IPs, until the count of conntrack entries that began at `started` has ended.
    pub(super) fn assume_connections(&mut self, started: Instant, ips: BTreeSet<IpAddr>) {
        // This process has not announced them, so no connections can be about to come.
        let long_ago = started.checked_sub(SETTLING).unwrap_or(started);
        for ip in ips {
            if !self.announces(ip) {
                self.add_former(long_ago, ip, None);
            }
        }
    }

    fn add_former(&mut self, now: Instant, ip: IpAddr, connections: Option<u32>) {
        let former = Former {
            withdrawn_at: now,
            connections,
            ended_at: None,
        };
        if !self.flapping.is_suspended(ip) {
            self.former.insert(ip, former);
        }
    }

    pub(super) fn forget(&mut self, ip: IpAddr) {
        self.former.remove(&ip);
    }

    pub(super) fn forget_former(&mut self) {
        self.former.clear();
    }

    pub(super) fn set_received(&mut self, ips: BTreeSet<IpAddr>) {
        self.received = ips;
    }

    pub(super) fn announces(&self, ip: IpAddr) -> bool {
        self.announced.contains_key(&ip)
    }

    /// The IPs for which this node needs a rule if there are other holders.
    pub(super) fn ips(&self) -> impl Iterator<Item = IpAddr> {
        self.held_as_owner().chain(self.former.keys()).copied()
    }

    pub(super) fn connections(&self, ip: IpAddr) -> Option<u32> {
        self.former.get(&ip)?.connections
    }

    fn open(&self) -> impl Iterator<Item = (&IpAddr, &Former)> {
        self.former
            .iter()
            .filter(|(_, former)| former.ended_at.is_none())
    }

    /// The holdings as they are gossiped.
    pub(super) fn flags(&self, has_rule: impl Fn(&IpAddr) -> bool) -> Held {
        let flag = |is_set: bool, flag| if is_set { flag } else { 0 };
        let announced = self.held_as_owner().map(|ip| (ip, ANNOUNCED));
        announced
            .chain(self.open().map(|(ip, _)| (ip, 0)))
            .map(|(ip, flags)| {
                (
                    *ip,
                    flags
                        | flag(self.received.contains(ip), RECEIVED)
                        | flag(has_rule(ip), HAS_RULE),
                )
            })
            .collect()
    }

    /// Has the stale conntrack entries of an IP deleted. That takes several counts, because a handshake only becomes stale after a second.
    pub(super) fn request_cleanup(&mut self, now: Instant, ip: IpAddr) {
        self.requested.insert(ip, now + SETTLING);
    }

    /// Has the connections of all former IPs counted at once.
    pub(super) fn request_count(&mut self, now: Instant) {
        let until = now + SETTLING;
        self.requested
            .extend(self.former.keys().map(|ip| (*ip, until)));
    }

    /// The IPs that have to be counted without waiting for the regular interval.
    pub(super) fn take_requested(&mut self, now: Instant) -> BTreeSet<IpAddr> {
        let ips = self
            .requested
            .keys()
            .copied()
            .chain(self.timed_out())
            .collect();
        self.requested.retain(|_, until| now < *until);
        ips
    }

    /// The former IPs to which connections may be open.
    pub(super) fn open_ips(&self) -> impl Iterator<Item = IpAddr> {
        self.open().map(|(ip, _)| *ip)
    }

    /// When the last of the [`Holdings::open_ips`] has left this node.
    pub(super) fn last_withdrawal(&self) -> Option<Instant> {
        self.open().map(|(_, former)| former.withdrawn_at).max()
    }

    pub(super) fn has_uncounted(&self) -> bool {
        self.former
            .values()
            .any(|former| former.connections.is_none())
    }

    pub(super) fn timed_out(&self) -> impl Iterator<Item = IpAddr> {
        self.former
            .iter()
            .filter(|(_, former)| former.awaits_last_count())
            .map(|(ip, _)| *ip)
    }

    pub(super) fn counted(&mut self, now: Instant, started: Instant, counts: &ConnectionCounts) {
        for (ip, former) in &mut self.former {
            if former.ended_at.is_some_and(|at| at <= started) {
                former.connections = Some(0);
            }
            if former.withdrawn_at >= started || former.ended_at.is_some() {
                continue;
            }
            let count = counts.get(ip).copied().unwrap_or_default();
            former.connections = Some(count);
            if count == 0 && started >= former.withdrawn_at + SETTLING {
                former.ended_at = Some(now);
            }
        }
    }

    /// Ends the holdings that are older than `timeout`. Returns whether a rule is no longer needed.
    pub(super) fn expire(&mut self, now: Instant, timeout: Duration) -> bool {
        let before = self.former.len();
        self.former.retain(|_, former| {
            if former.ended_at.is_none() && now >= former.withdrawn_at + timeout {
                former.connections = None;
                former.ended_at = Some(now);
            }
            former.awaits_last_count() || former.ended_at.is_none_or(|at| now < at + LINGER)
        });
        self.former.len() != before
    }
}
