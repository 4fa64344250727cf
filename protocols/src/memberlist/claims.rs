//! Alive, suspect and dead messages.
//!
//! Of contradicting messages, the one with the higher incarnation number is valid. Only the node itself increases its number, to
//! refute that it is suspect or dead.
//!
//! In HashiCorp's memberlist: `aliveNode`, `suspectNode`, `deadNode` and `refute`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::cluster::Memberlist;
use super::event::Status;
use super::members::{MAX_MEMBERS, Member};
use super::message::{Claim, Message, Name, Node, State, Topic};
use super::metadata::Metadata;
use super::suspicion::Suspicion;

/// Do not refute forged claims with higher numbers: the number would wrap around to 0, and all later messages would be ignored.
const MAX_INCARNATION: u32 = u32::MAX - 0xffff;

/// A node that returns this soon was probably alive, but overloaded or behind a flapping link.
const FLAP: Duration = Duration::from_secs(5);

/// For this time after a flap, heartbeats do not declare the node dead. memberlist's slower detection still does.
const TRUST_AFTER_FLAP: Duration = Duration::from_secs(60);

/// A new member becomes visible after this delay. By then it announces the addresses that it takes over.
const TAKEOVER: Duration = Duration::from_millis(200);

/// Each member beyond this number adds [`JOIN_INTERVAL_PER_MEMBER`] to the interval at which new members become visible.
const SMALL_CLUSTER: usize = 16;
const JOIN_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(25);
const MAX_JOIN_INTERVAL: Duration = Duration::from_secs(2);

/// How long after a claim that it is dead a node announces its addresses again: the other nodes withdraw them after [`TAKEOVER`].
const REVIVAL: Duration = TAKEOVER.saturating_mul(2);

/// More frequent refutations are only gossiped, so that forged claims cannot cause a flood.
const DIRECT_REFUTATIONS: Duration = Duration::from_millis(200);

impl Memberlist {
    pub(super) fn alive(&mut self, mut node: Node) {
        if node.port == 0 {
            // In HashiCorp's memberlist, nodes of protocol 1 do not send their port.
            node.port = self.members.own.port;
        }
        if node.name == self.members.own.name {
            let same_address = (node.ip, node.port) == (self.members.own.ip, self.members.own.port);
            if !same_address {
                self.log_name_conflict(&node, &self.members.own.clone());
            } else if node.incarnation > self.members.own.incarnation
                || node.incarnation == self.members.own.incarnation
                    && node.meta != self.members.own.meta
            {
                // From an earlier process of this node.
                self.refute(node.incarnation, &node.name, "alive");
            }
            return;
        }
        let now = self.members.now;
        let known = self.members.others.get(&node.name).cloned();
        let moved = |member: &Member| (node.ip, node.port) != (member.node.ip, member.node.port);
        match &known {
            None if node.incarnation == 0 => return,
            None if self.members.others.len() >= MAX_MEMBERS => {
                if self.may_warn("memberRefused") {
                    tracing::warn!(
                        event = "memberRefused",
                        member = %node.name,
                        "too many members, ignoring new one"
                    );
                }
                return;
            }
            Some(member) if moved(member) && member.state != State::Left => {
                return self.log_name_conflict(&node, &member.node);
            }
            Some(member) if !moved(member) && node.incarnation <= member.node.incarnation => return,
            _ => {}
        }
        let has_flapped = |member: &Member| member.was_silent && now - member.changed < FLAP;
        let trusted_until = match &known {
            Some(member) if has_flapped(member) => now + TRUST_AFTER_FLAP,
            Some(member) => member.trusted_until,
            None => now,
        };
        let death = self.members.take_death_of(&node);
        let was_dead = death.is_some();
        if let Some(claim) = death {
            // A node returns without a refutation if its metadata has changed or it was forgotten, and would not know that its addresses had
            // moved.
            self.members.send(node.address(), &[Message::Dead(claim)]);
            // After a partition, this node has to withdraw that node's addresses before it announces the rest again.
            self.revived_at = self.revived_at.map(|_| now + REVIVAL);
        }
        let visible_at = match &known {
            Some(member) if member.is_live() => member.visible_at,
            None if !was_dead => self.next_group_of_joins(),
            _ => now + TAKEOVER,
        };
        let live = known.filter(Member::is_live);
        if live.is_some() {
            self.heartbeats.reset(&node.name, now);
        } else {
            tracing::info!(
                event = "memberJoined",
                member = %node.name,
                address = %node.address(),
                "node joined"
            );
        }
        self.gossip
            .push(&node.name, &Message::Alive(node.clone()), live.is_none());
        let member = Member {
            state: State::Alive,
            metadata: Arc::new(Metadata::decode(&node.meta)),
            processes: Topic::ALL.map(|topic| Metadata::process(&node.meta, topic)),
            changed: now,
            suspicion: None,
            visible_at,
            trusted_until,
            was_silent: false,
            suspected_for: Duration::ZERO,
            node,
        };
        // A refutation changes nothing but the incarnation.
        if live.is_none_or(|before| before.node.meta != member.node.meta) {
            self.note_change_of(&member);
        }
        self.members.others.insert(member.node.name.clone(), member);
    }

    /// When an unknown node becomes visible. Many that start together do so in groups, because each status repeats all elections.
    fn next_group_of_joins(&self) -> Instant {
        let earliest = self.members.now + TAKEOVER;
        let excess = self.members.size().saturating_sub(SMALL_CLUSTER);
        let interval = JOIN_INTERVAL_PER_MEMBER * u32::try_from(excess).unwrap_or(u32::MAX);
        match self.members.live().map(|member| member.visible_at).max() {
            Some(last) if last >= earliest => last,
            Some(last) => earliest.max(last + interval.min(MAX_JOIN_INTERVAL)),
            None => earliest,
        }
    }

    fn log_name_conflict(&mut self, node: &Node, known: &Node) {
        if self.may_warn("memberConflict") {
            tracing::error!(
                event = "memberConflict",
                member = %node.name,
                address = %known.address(),
                second = %node.address(),
                "two nodes use the same name, ignoring the second"
            );
        }
    }

    pub(super) fn suspect(&mut self, claim: &Claim) {
        if claim.node == self.members.own.name {
            return self.refute(claim.incarnation, &claim.from, "suspect");
        }
        let own_name = self.members.own.name.clone();
        let size = self.members.size();
        let now = self.members.now;
        let Some(member) = self.members.claimed(claim) else {
            return;
        };
        match (&mut member.suspicion, member.state) {
            (Some(suspicion), _) => {
                if !suspicion.confirm(&claim.from) {
                    return;
                }
            }
            (None, State::Alive) => {
                member.node.incarnation = claim.incarnation;
                member.state = State::Suspect;
                member.changed = now;
                member.suspicion = Some(Suspicion::new(now, claim.from.clone(), size));
                self.counters.suspicions += 1;
                self.has_suspects = true;
                if claim.from == own_name {
                    // While many speakers join, gossip can take longer to reach the suspect than the suspicion lasts.
                    let address = member.node.address();
                    self.members
                        .send(address, &[Message::Suspect(claim.clone())]);
                }
                tracing::debug!(
                    event = "memberSuspect",
                    member = %claim.node,
                    from = %claim.from,
                    "node does not answer pings"
                );
            }
            (None, _) => return,
        }
        self.gossip
            .push(&claim.node, &Message::Suspect(claim.clone()), false);
    }

    pub(super) fn dead(&mut self, claim: &Claim) {
        if claim.node == self.members.own.name {
            if self.revived_at.is_none() {
                self.revived_at = Some(self.members.now + REVIVAL);
                // This node has missed gossip, and must not announce addresses that belong to others by now.
                self.push_pull.next_sync = self.members.now;
                if self.status != Status::Joining {
                    self.push_pull.rejoin(self.members.now);
                }
            }
            return self.refute(claim.incarnation, &claim.from, "dead");
        }
        let now = self.members.now;
        let Some(member) = self
            .members
            .claimed(claim)
            .filter(|member| member.is_live())
        else {
            return;
        };
        member.node.incarnation = claim.incarnation;
        let suspicion = member.suspicion.take();
        member.suspected_for = suspicion.map_or(Duration::ZERO, |suspicion| suspicion.silence(now));
        member.changed = now;
        if claim.from == claim.node {
            member.state = State::Left;
            tracing::info!(event = "memberLeft", member = %claim.node, "node left");
            // A new member sees itself as a candidate for the addresses of that node, so the others must too.
            for other in self.members.others.values_mut() {
                other.visible_at = other.visible_at.min(now);
            }
        } else {
            member.state = State::Dead;
            // Otherwise the node that sent the message was isolated.
            member.was_silent = self.heartbeats.is_silent(&claim.node, now);
            self.counters.deaths += 1;
            tracing::info!(
                event = "memberDead",
                member = %claim.node,
                from = %claim.from,
                "node is dead"
            );
        }
        self.note_change();
        self.gossip
            .push(&claim.node, &Message::Dead(claim.clone()), true);
    }

    /// Refutes a claim that this node is suspect or dead.
    fn refute(&mut self, incarnation: u32, from: &Name, claim: &'static str) {
        if incarnation < self.members.own.incarnation
            || incarnation >= MAX_INCARNATION
            || self.members.is_leaving
        {
            return;
        }
        self.members.own.incarnation = incarnation + 1;
        self.counters.refutations += 1;
        if self.may_warn("memberRefutation") {
            tracing::warn!(
                event = "memberRefutation",
                claim,
                %from,
                "refuting a claim about this node"
            );
        }
        self.broadcast_own();
        let last = self.gossip.last_refutation.replace(self.members.now);
        if last.is_none_or(|at| self.members.now - at >= DIRECT_REFUTATIONS) {
            self.members
                .send_to_all(&Message::Alive(self.members.own.clone()));
        }
    }

    pub(super) fn broadcast_own(&mut self) {
        let own = &self.members.own;
        self.gossip
            .push(&own.name, &Message::Alive(own.clone()), true);
    }

    pub(super) fn suspects(&self) -> impl Iterator<Item = (&Node, &Suspicion)> {
        self.members
            .others
            .values()
            .take_while(|_| self.has_suspects)
            .filter_map(|member| Some((&member.node, member.suspicion.as_ref()?)))
    }

    pub(super) fn expire_suspicions(&mut self) {
        let has_suspects = self.suspects().next().is_some();
        self.has_suspects = has_suspects;
        let claims: Vec<Claim> = self
            .suspects()
            .filter(|(_, suspicion)| suspicion.deadline() <= self.members.now)
            .map(|(node, _)| self.members.claim_about(node))
            .collect();
        for claim in claims {
            self.dead(&claim);
        }
    }

    /// Declares a node dead because it does not ack heartbeats.
    pub(super) fn declare_dead(&mut self, name: &Name, silence: Duration) {
        let Some(member) = self.members.others.get(name) else {
            return;
        };
        let claim = self.members.claim_about(&member.node);
        self.counters.heartbeat_failures += 1;
        tracing::info!(
            event = "memberSilent",
            member = %name,
            silence = format!("{}ms", silence.as_millis()),
            "node does not answer heartbeats"
        );
        self.dead(&claim);
        self.members.send_to_all(&Message::Dead(claim));
    }

    /// Merges the state from a push/pull.
    pub(super) fn merge(&mut self, nodes: Vec<(Node, State)>) {
        for (node, state) in nodes {
            let mut claim = self.members.claim_about(&node);
            match state {
                State::Alive => self.alive(node),
                State::Left => {
                    claim.from = node.name;
                    self.dead(&claim);
                }
                State::Dead if node.name == self.members.own.name => self.dead(&claim),
                // Like in memberlist, a node that is dead on another node becomes suspect here.
                State::Suspect | State::Dead => self.suspect(&claim),
            }
        }
    }
}
