//! Replicates which addresses each speaker holds, for sticky ownership and for connection handover. Each has its own [`Sharing`].
//!
//! A speaker sends its addresses to each of the others, one datagram at a time, until they are confirmed. Without changes it sends nothing.
//! Repetitions back off, and all peers share one [`Budget`].
//! The metadata of a member contains a random number for each process, so that data of a former process is ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::budget::{Budget, Priority};
use super::members::{Member, Members};
use super::message::{Held, HeldMessage, HeldPayload, Name, Topic};

mod budget;
#[cfg(test)]
mod tests;

/// The maximum number of addresses of one speaker. Limits memory if messages are forged.
const MAX_ADDRESSES: usize = 100_000;

/// Longer than any live speaker takes to respond.
const MAX_WAIT: Duration = Duration::from_secs(3);

/// For handover the wait is shorter, because the other speakers withdraw this one's addresses meanwhile.
const HANDOVER_WAIT: Duration = Duration::from_secs(1);

/// In a large cluster, the wait is this long for each peer instead, because all of them send their addresses at once.
const WAIT_PER_PEER: Duration = Duration::from_millis(25);

/// The range of the backoff while a peer does not reply.
const FIRST_RETRY: Duration = Duration::from_millis(200);
const LAST_RETRY: Duration = Duration::from_millis(3200);

/// The number of changes that fit into a datagram together with the longest node name.
const MAX_CHANGES: usize = 20;

/// Another speaker that takes part in the topic.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    pub(super) process: u32,
    pub(super) is_live: bool,
}

/// What a message has changed about the addresses of its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Update {
    None,
    /// The sender has no address in common with this speaker, and had none.
    Unrelated,
    Related,
}

#[derive(Debug)]
struct State {
    peer: Peer,
    /// The version of our addresses that the peer has confirmed.
    confirmed: Option<u64>,
    send_at: Instant,
    /// The time between the last datagram and its repetition. Zero: the peer has replied since.
    backoff: Duration,
    priority: Priority,
    /// Whether the last datagram had only a part of the changes. The peer cannot use them before it has the rest.
    is_sent_in_part: bool,
    received: u64,
    /// The content of version `received`.
    arriving: Held,
    /// The last complete version.
    held: Option<Arc<Held>>,
}

impl State {
    fn reset_backoff(&mut self, send_at: Instant) {
        (self.send_at, self.backoff) = (send_at, Duration::ZERO);
    }

    fn holds_any<'a>(&self, mut ips: impl Iterator<Item = &'a IpAddr>) -> bool {
        self.held
            .as_ref()
            .is_some_and(|held| ips.any(|ip| held.contains_key(ip)))
    }

    fn confirm(&self, own_name: &Name, topic: Topic) -> HeldMessage {
        HeldMessage {
            node: own_name.to_string(),
            process: self.peer.process,
            content: HeldPayload::Confirmed(self.received),
            topic,
        }
    }
}

/// Whether further changes follow those of this message.
fn is_part(message: &HeldMessage) -> bool {
    matches!(message.content, HeldPayload::Changes { version, latest, .. } if version < latest)
}

#[derive(Debug)]
pub(super) struct Sharing {
    topic: Topic,
    pub(super) process: u32,
    /// The addresses that this speaker holds. `None`: it does not take part in the topic.
    own: Option<Arc<Held>>,
    version: u64,
    /// The last change of each address, keyed by the version that made the change.
    changes: BTreeMap<u64, IpAddr>,
    others: BTreeMap<Name, State>,
    /// Whether no peer was [waiting](Sharing::waiting) at the last tick, and nothing has changed since. A heartbeat then costs the same in
    /// a cluster of any size.
    is_settled: bool,
    wait_until: Option<Instant>,
    budget: Budget,
}

impl Sharing {
    pub(super) fn new(topic: Topic, process: u32, own: Option<Arc<Held>>) -> Self {
        // Versions start at 1, because a confirmation of version 0 confirms nothing.
        let addresses = own.iter().flat_map(|own| own.keys().copied());
        let changes: BTreeMap<u64, IpAddr> = (2..).zip(addresses).collect();
        Self {
            topic,
            process,
            own,
            version: changes.last_key_value().map_or(1, |(version, _)| *version),
            changes,
            others: BTreeMap::new(),
            is_settled: false,
            wait_until: None,
            budget: Budget::default(),
        }
    }

    /// Whether this speaker takes part in the topic.
    pub(super) fn is_on(&self) -> bool {
        self.own.is_some()
    }

    pub(super) fn set_own(&mut self, now: Instant, own: Option<Arc<Held>>) {
        if own == self.own {
            return;
        }
        self.is_settled = false;
        if self.own.is_none() && own.is_some() {
            // The other speakers may not have noticed that this one did not take part.
            self.process = self.process.wrapping_add(1);
        }
        let before = std::mem::replace(&mut self.own, own).unwrap_or_default();
        let own = self.own.clone().unwrap_or_default();
        let released = before.keys().filter(|ip| !own.contains_key(*ip));
        let taken = own
            .iter()
            .filter(|(ip, claim)| before.get(*ip) != Some(*claim));
        let changed = released.chain(taken.map(|(ip, _)| ip)).copied();
        let changed: BTreeSet<IpAddr> = changed.collect();
        self.changes.retain(|_, ip| !changed.contains(ip));
        let version = self.version;
        for &ip in &changed {
            self.version += 1;
            self.changes.insert(self.version, ip);
        }
        for other in self.others.values_mut() {
            if other.confirmed == Some(version) {
                other.reset_backoff(now);
            }
            if other.holds_any(changed.iter()) {
                other.priority = Priority::SharesAddress;
            }
        }
    }

    /// Follows a change of the members.
    pub(super) fn update(&mut self, members: &Members) {
        let shares = self.is_on() && !members.is_leaving;
        let peer = |member: &Member| {
            let peer = Peer {
                address: member.node.address(),
                process: member.processes[self.topic as usize]?,
                is_live: member.is_live(),
            };
            Some((member.node.name.clone(), peer))
        };
        let peers = members.others.values().filter(|_| shares).filter_map(peer);
        self.set_peers(members.now, peers.collect());
    }

    /// Replaces the other speakers that take part in the topic.
    fn set_peers(&mut self, now: Instant, peers: BTreeMap<Name, Peer>) {
        self.is_settled = false;
        let mut before = std::mem::take(&mut self.others);
        let state = |(name, peer): (Name, Peer)| {
            let known = before
                .remove(&name)
                .filter(|state| state.peer.process == peer.process);
            let state = match known {
                Some(known) if peer.is_live && !known.peer.is_live => State {
                    peer,
                    send_at: now,
                    backoff: Duration::ZERO,
                    priority: known.priority.min(Priority::Joined),
                    ..known
                },
                Some(known) => State { peer, ..known },
                None => State {
                    peer,
                    confirmed: None,
                    send_at: now,
                    backoff: Duration::ZERO,
                    priority: Priority::Joined,
                    is_sent_in_part: false,
                    received: 0,
                    arriving: Held::new(),
                    held: None,
                },
            };
            (name, state)
        };
        self.others = peers.into_iter().map(state).collect();
    }

    /// Until when to wait for the addresses of live speakers. Only waits when this speaker finds others for the first time.
    pub(super) fn wait(&mut self, now: Instant) -> Option<Instant> {
        let mut live = self.others.values().filter(|state| state.peer.is_live);
        if live.all(|state| state.held.is_some()) {
            return None;
        }
        let peers = u32::try_from(self.others.len()).unwrap_or(u32::MAX);
        let longest = match self.topic {
            Topic::Ownership => MAX_WAIT,
            Topic::Handover => (WAIT_PER_PEER * peers).clamp(HANDOVER_WAIT, MAX_WAIT),
        };
        let until = *self.wait_until.get_or_insert(now + longest);
        Some(until).filter(|until| *until > now)
    }

    /// `None`: the addresses of that speaker's process have not arrived yet.
    pub(super) fn held_by(&self, name: &Name) -> Option<Arc<Held>> {
        self.others.get(name)?.held.clone()
    }

    /// Returns what has changed, and the response.
    pub(super) fn receive(
        &mut self,
        now: Instant,
        own_name: &Name,
        message: HeldMessage,
    ) -> (Update, Option<(SocketAddr, HeldMessage)>) {
        let Some(other) = self.others.get_mut(&*message.node) else {
            return (Update::None, None);
        };
        self.is_settled = false;
        match message.content {
            HeldPayload::Confirmed(version) => {
                // A reply to a duplicate would be confirmed too, so that duplicates would multiply (RFC 1123 §4.2.3.1).
                let is_duplicate = other.confirmed == Some(version);
                if message.process == self.process && version <= self.version && !is_duplicate {
                    other.confirmed = Some(version);
                    if version == self.version {
                        other.priority = Priority::Background;
                    } else {
                        other.reset_backoff(now);
                    }
                    self.forget();
                }
                (Update::None, None)
            }
            HeldPayload::Changes {
                after,
                version,
                latest,
                addresses,
            } => {
                // A late packet, or one that an attacker has replayed, must not move addresses back.
                if message.process != other.peer.process || latest < other.received {
                    return (Update::None, None);
                }
                if after == 0 {
                    other.arriving.clear();
                }
                let is_next = after == 0 || after == other.received;
                if is_next {
                    for (ip, number) in addresses {
                        match number {
                            Some(_) if other.arriving.len() >= MAX_ADDRESSES => None,
                            Some(number) => other.arriving.insert(ip, number),
                            None => other.arriving.remove(&ip),
                        };
                    }
                    other.received = version;
                }
                let is_complete = is_next && version == latest;
                let answer = Some((other.peer.address, other.confirm(own_name, self.topic)));
                if !is_complete || other.held.as_deref() == Some(&other.arriving) {
                    return (Update::None, answer);
                }
                let own = self.own.clone().unwrap_or_default();
                let was_related = other.holds_any(own.keys());
                other.held = Some(Arc::new(other.arriving.clone()));
                let unconfirmed = self.changes.range(other.confirmed.unwrap_or(0) + 1..);
                if other.holds_any(unconfirmed.map(|(_, ip)| ip)) {
                    other.priority = Priority::SharesAddress;
                }
                if other.backoff > FIRST_RETRY {
                    // The peer is reachable again.
                    other.reset_backoff(now);
                }
                if was_related || other.holds_any(own.keys()) {
                    (Update::Related, answer)
                } else {
                    (Update::Unrelated, answer)
                }
            }
        }
    }

    /// Deletes released addresses after all live speakers have confirmed that.
    fn forget(&mut self) {
        let is_current = |state: &State| state.confirmed == Some(self.version);
        let mut live = self.others.values().filter(|state| state.peer.is_live);
        let own = self.own.clone().unwrap_or_default();
        if self.changes.len() < 2 * own.len() + 64 || !live.all(is_current) {
            return;
        }
        self.changes.retain(|_, ip| own.contains_key(ip));
        for other in self.others.values_mut() {
            if other.confirmed != Some(self.version) {
                other.confirmed = None;
            }
        }
    }

    /// The live peers that lack this speaker's addresses, or whose addresses this speaker lacks.
    fn waiting(&self) -> impl Iterator<Item = (&Name, &State)> {
        self.others
            .iter()
            .take_while(|_| !self.is_settled)
            .filter(|(_, state)| {
                state.peer.is_live
                    && (state.confirmed != Some(self.version) || state.held.is_none())
            })
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting()
            .map(|(_, state)| self.budget.allows_at(state.send_at, state.priority))
            .min()
    }

    /// The peer to serve now: of the most urgent ones, the one that has waited longest. A peer does not queue again for each part of its
    /// changes, because a round takes seconds in a large cluster.
    fn next_peer(&self, now: Instant) -> Option<(&Name, &State)> {
        self.waiting()
            .filter(|(_, state)| state.send_at <= now)
            .min_by_key(|(_, state)| (state.priority, !state.is_sent_in_part, state.send_at))
            .filter(|(_, state)| self.budget.allows_at(now, state.priority) <= now)
    }

    pub(super) fn tick(&mut self, now: Instant, own_name: &Name) -> Vec<(SocketAddr, HeldMessage)> {
        let is_settled = self.waiting().next().is_none();
        self.is_settled = is_settled;
        let mut messages = Vec::new();
        while let Some((name, other)) = self.next_peer(now) {
            let (name, address) = (name.clone(), other.peer.address);
            let is_repetition = !other.backoff.is_zero();
            let changes = (other.confirmed != Some(self.version))
                .then(|| self.changes_after(own_name, other.confirmed));
            // The peer may have sent its addresses before this speaker knew the peer, or before this speaker forgot it.
            let needs_request =
                other.held.is_none() && (is_repetition || other.confirmed.is_none());
            let request = needs_request.then(|| other.confirm(own_name, self.topic));
            let is_sent_in_part = changes.as_ref().is_some_and(is_part);
            for message in changes.into_iter().chain(request) {
                let cost = if is_part(&message) && !is_repetition {
                    budget::PART
                } else {
                    budget::DATAGRAM
                };
                self.budget.spend(now, cost);
                messages.push((address, message));
            }
            let other = self.others.get_mut(&name).expect("a waiting peer is known");
            other.backoff = (2 * other.backoff).clamp(FIRST_RETRY, LAST_RETRY);
            other.send_at = now + other.backoff;
            // A peer that does not confirm may be dead. Its retransmissions queue like any datagram, so that they cannot starve other peers.
            other.is_sent_in_part = is_sent_in_part && !is_repetition;
        }
        messages
    }

    /// The next changes for each peer that lacks some, whatever the budget. A leaving speaker has no later turn.
    pub(super) fn last_messages(
        &self,
        own_name: &Name,
    ) -> impl Iterator<Item = (SocketAddr, HeldMessage)> {
        self.waiting().map(move |(_, state)| {
            (
                state.peer.address,
                self.changes_after(own_name, state.confirmed),
            )
        })
    }

    fn changes_after(&self, own_name: &Name, confirmed: Option<u64>) -> HeldMessage {
        let after = confirmed.unwrap_or(0);
        let mut changes = self.changes.range(after + 1..);
        let next: Vec<_> = changes.by_ref().take(MAX_CHANGES).collect();
        let version = match (changes.next(), next.last()) {
            (Some(_), Some((version, _))) => **version,
            _ => self.version,
        };
        let own = self.own.clone().unwrap_or_default();
        let change = |(_, ip): &(&u64, &IpAddr)| (**ip, own.get(*ip).copied());
        HeldMessage {
            node: own_name.to_string(),
            process: self.process,
            topic: self.topic,
            content: HeldPayload::Changes {
                after,
                version,
                latest: self.version,
                addresses: next.iter().map(change).collect(),
            },
        }
    }
}
