//! Push/pull: two nodes exchange their complete state. A node joins with its first push/pull.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::event::Output;
use super::members::Members;
use super::message::{Message, Node, State};
use crate::random::Random;

/// memberlist's `PushPullInterval` and `TCPTimeout`.
const SYNC_INTERVAL: Duration = Duration::from_secs(30);
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// How often to try speakers that are not members, so that a partition heals quickly. MetalLB tries every minute.
const JOIN_INTERVAL: Duration = Duration::from_secs(2);

/// The kernel repeats a lost SYN after one second.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a speaker waits for the first response after its start.
const FIRST_JOIN: Duration = Duration::from_secs(3);

const MAX_JOINS: usize = 8;

/// Stalls with less time between them show a lack of CPU, which a push/pull after each of them would make worse.
const STARVATION: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct PushPull {
    pub(super) next_sync: Instant,
    next_join: Instant,
    last_stall: Option<Instant>,
    /// The addresses of all other speakers.
    peers: Option<BTreeSet<SocketAddr>>,
    pub(super) joining: BTreeSet<SocketAddr>,
    /// The end of the first join, while it is in progress.
    pub(super) first_join_until: Option<Instant>,
}

impl PushPull {
    pub(super) fn new(now: Instant, random: &mut Random) -> Self {
        Self {
            next_sync: now + random.within(SYNC_INTERVAL),
            next_join: now,
            last_stall: None,
            peers: None,
            joining: BTreeSet::new(),
            first_join_until: None,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let has_peers = self.peers.as_ref().is_some_and(|peers| !peers.is_empty());
        let join = has_peers.then_some(self.next_join);
        join.into_iter().chain([self.next_sync]).min()
    }

    /// Whether this node is known to be the only speaker.
    pub(super) fn has_no_peers(&self) -> bool {
        self.peers.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// Sets the addresses of the other speakers. Returns whether they have changed, or are still unknown.
    pub(super) fn set_peers(
        &mut self,
        members: &Members,
        peers: Option<BTreeSet<SocketAddr>>,
    ) -> bool {
        let Some(mut peers) = peers else {
            return true;
        };
        peers.remove(&members.own.address());
        if self.peers.is_none() {
            self.first_join_until = Some(members.now + FIRST_JOIN);
        }
        let is_new = self.peers.as_ref() != Some(&peers);
        if is_new {
            self.peers = Some(peers);
            self.next_join = members.now;
        }
        is_new
    }

    /// Other nodes may have declared this node dead while it was stalled.
    pub(super) fn sync_after_stall(&mut self, now: Instant) {
        if self
            .last_stall
            .replace(now)
            .is_none_or(|last| now >= last + STARVATION)
        {
            self.next_sync = now;
        }
    }

    /// Tries the speakers that are not members at once. The running attempts began during a partition, and wait for their timeout.
    pub(super) fn rejoin(&mut self, now: Instant) {
        self.joining.clear();
        self.next_join = now;
    }

    pub(super) fn tick(&mut self, members: &mut Members) {
        let partner = self.next_partner(members);
        let partner = partner.map(|member| (member, false, SYNC_TIMEOUT));
        let missing = self.next_missing(members).into_iter();
        let missing = missing.map(|peer| (peer, true, JOIN_TIMEOUT));
        for (to, join, timeout) in partner.into_iter().chain(missing) {
            let dial = Output::Dial {
                to,
                request: Self::message(members, join),
                deadline: members.now + timeout,
            };
            members.outputs.push_back(dial);
        }
    }

    /// A random member for the periodic push/pull, if one is due.
    fn next_partner(&mut self, members: &mut Members) -> Option<SocketAddr> {
        if self.next_sync > members.now {
            return None;
        }
        self.next_sync = members.now + SYNC_INTERVAL;
        let live: Vec<SocketAddr> = members.live().map(|member| member.node.address()).collect();
        let may_start = !live.is_empty() && !members.is_leaving;
        may_start.then(|| live[members.random.index(live.len())])
    }

    /// The speakers that are not members, if an attempt to join them is due.
    fn next_missing(&mut self, members: &mut Members) -> Vec<SocketAddr> {
        let is_due = self.next_join <= members.now;
        let Some(peers) = self.peers.as_ref().filter(|_| is_due) else {
            return Vec::new();
        };
        // In a large cluster, other speakers try as well.
        let interval = JOIN_INTERVAL * u32::try_from(1 + peers.len() / 32).unwrap_or(u32::MAX);
        self.next_join = members.now + interval;
        if members.is_leaving {
            return Vec::new();
        }
        let live: BTreeSet<SocketAddr> =
            members.live().map(|member| member.node.address()).collect();
        // The list of pods can be minutes old. A node that it lacks would only learn of its death from the next periodic push/pull.
        let dead: BTreeSet<SocketAddr> = members
            .others
            .values()
            .filter(|member| member.state == State::Dead)
            .map(|member| member.node.address())
            .collect();
        let mut missing: Vec<SocketAddr> = peers
            .union(&dead)
            .filter(|peer| !live.contains(peer) && !self.joining.contains(peer))
            .copied()
            .collect();
        // The members try too, and the cost of a push/pull grows with their number.
        let limit = MAX_JOINS.div_ceil(1 + live.len() / MAX_JOINS);
        let free = limit.saturating_sub(self.joining.len());
        members.random.shuffle_front(&mut missing, free);
        missing.truncate(free);
        self.joining.extend(&missing);
        missing
    }

    pub(super) fn message(members: &Members, join: bool) -> Message {
        let own_state = if members.is_leaving {
            State::Left
        } else {
            State::Alive
        };
        let others = members.others.values();
        let mut nodes: Vec<(Node, State)> = others
            .map(|member| (member.node.clone(), member.state))
            .collect();
        nodes.push((members.own.clone(), own_state));
        Message::PushPull { join, nodes }
    }
}

#[cfg(test)]
mod tests;
