//! Elects the control plane node that serves the VIP. `ferrolb vip run` feeds one [`Election`] with health checks, members and time.
//!
//! Each node gossips the readiness of its own API server, and its claim to the VIP: a number. The highest claim wins, so the node that took
//! the VIP last keeps it, and clients move only once when a partition heals. Nodes that cannot see each other each serve the VIP if their
//! API server is ready, so that clients reach a working one either way.
//!
//! | state | event | next state |
//! | --- | --- | --- |
//! | `Standby` | there is no owner, or its readiness is lower than this node's | `Candidate` |
//! | `Candidate` | that is no longer so | `Standby` |
//! | `Candidate` | its turn has come, and the last owner has vanished from memberlist | `Provisional` |
//! | `Candidate` | its turn has come otherwise | `Owner` |
//! | `Provisional` | [`FALSE_ALARM`] has passed | `Owner` |
//! | `Provisional` | another node's claim appears, such as that of the last owner | `Standby` |
//! | `Owner` | a higher claim appears | `Standby` |
//! | `Provisional`, `Owner` | its API server has stopped, or no API server has been ready for [`NONE_READY`] | `Standby` |

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use ferrolb_protocols::memberlist::Readiness;
use ferrolb_protocols::memberlist::{Metadata, Name, Status};

pub mod connections;
#[cfg(test)]
mod tests;

/// Failed health checks in a row before the API server counts as not ready. A busy one can miss a single check.
const FAILED_CHECKS: u32 = 2;

/// How long the owner stays if no API server is ready. etcd elects a leader in one to two seconds.
const NONE_READY: Duration = Duration::from_secs(5);

/// Within this time, a node that was declared dead by mistake rejoins memberlist.
const FALSE_ALARM: Duration = Duration::from_millis(500);

/// How long memberlist takes at most to find the other nodes after a partition.
const REJOIN: Duration = Duration::from_secs(3);

/// If the first candidate does not take the VIP, the next one does after this time.
const NEXT_CANDIDATE: Duration = Duration::from_secs(1);

/// The backoff between moves away from a running API server. A slow disk makes one API server after the other miss its checks, and each
/// move resets the connections of all clients.
const FIRST_BACKOFF: Duration = Duration::from_secs(10);
const LONGEST_BACKOFF: Duration = Duration::from_secs(320);

/// The result of one health check of a node's own API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    Ready,
    /// The API server runs, but neither it nor etcd reports whether the API server is ready.
    Unknown,
    /// Includes a timeout.
    NotReady,
    /// Nothing listens on the API server's port.
    Stopped,
}

/// What a node gossips.
#[derive(Debug, Clone, Copy)]
struct Member {
    readiness: Readiness,
    claim: Option<u32>,
}

impl Member {
    fn new(vip: IpAddr, metadata: &Metadata) -> Self {
        let readiness = metadata.api_server.unwrap_or(Readiness::Ready);
        let claim = metadata
            .held
            .as_ref()
            .and_then(|held| held.get(&vip).copied());
        Self { readiness, claim }
    }

    /// Of two nodes with a claim, the one with the higher precedence is the owner. [`Readiness::Unknown`] counts as ready here.
    ///
    /// Each member computes this by itself, so a change of the order can give the VIP two owners during an upgrade.
    fn precedence(self, name: &Name) -> (bool, Option<u32>, &Name) {
        (self.readiness != Readiness::NotReady, self.claim, name)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Standby,
    /// Waits for its turn, after the `ahead` better candidates.
    Candidate {
        ahead: usize,
        since: Instant,
    },
    /// Serves the VIP, but does not gossip its claim, so that the last owner wins if it was declared dead by mistake.
    Provisional {
        claim: u32,
        until: Instant,
    },
    Owner {
        claim: u32,
    },
}

/// Why no node has a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Vacancy {
    /// There has been no owner, or it has given the VIP up.
    #[default]
    Released,
    OwnerVanished,
    /// The owner vanished while this node was not ready. Perhaps this node was partitioned, and the owner is still there.
    MaybePartitioned,
}

/// The health of this node's own API server.
#[derive(Debug, Default)]
struct Health {
    readiness: Readiness,
    failed_checks: u32,
}

/// What this node has observed of the VIP's owners.
#[derive(Debug, Default)]
struct History {
    owner: Option<Name>,
    highest_claim: u32,
    vacancy: Vacancy,
    /// When the VIP last moved away from a running API server, and how long the next such move waits.
    last_move: Option<(Instant, Duration)>,
    none_ready_since: Option<Instant>,
}

/// The decisions of one node.
#[derive(Debug)]
pub struct Election {
    vip: IpAddr,
    name: Name,
    state: State,
    health: Health,
    /// The other members. `None`: memberlist is still joining.
    others: Option<BTreeMap<Name, Member>>,
    history: History,
}

impl Election {
    /// `name` is the node's name in memberlist.
    pub fn new(vip: IpAddr, name: Name) -> Self {
        Self {
            vip,
            name,
            state: State::Standby,
            health: Health::default(),
            others: None,
            history: History::default(),
        }
    }

    /// Whether this node replies to ARP or NDP for the VIP.
    pub fn is_owner(&self) -> bool {
        matches!(self.state, State::Provisional { .. } | State::Owner { .. })
    }

    /// Whether this node is the owner, and no longer expects the previous owner to return.
    pub fn is_confirmed_owner(&self) -> bool {
        matches!(self.state, State::Owner { .. })
    }

    pub fn readiness(&self) -> Readiness {
        self.health.readiness
    }

    /// The node that serves the VIP, as far as this node knows.
    pub fn owner(&self) -> Option<&Name> {
        self.history.owner.as_ref()
    }

    /// What this node gossips.
    pub fn metadata(&self) -> Metadata {
        let own = self.as_member();
        let claim = own.claim.map(|number| (self.vip, number));
        Metadata {
            fast_detection: true,
            api_server: Some(own.readiness),
            held: Some(Arc::new(claim.into_iter().collect())),
            ..Metadata::default()
        }
    }

    fn as_member(&self) -> Member {
        Member {
            readiness: self.health.readiness,
            claim: match self.state {
                State::Owner { claim } => Some(claim),
                State::Standby | State::Candidate { .. } | State::Provisional { .. } => None,
            },
        }
    }

    /// When to call [`Election::tick`].
    pub fn next_deadline(&self) -> Option<Instant> {
        self.others.as_ref()?;
        match self.state {
            State::Standby => None,
            State::Candidate { ahead, since } => Some(self.turn(ahead, since)),
            State::Provisional { until, .. } => {
                Some(self.give_up_at().map_or(until, |at| at.min(until)))
            }
            State::Owner { .. } => self.give_up_at(),
        }
    }

    pub fn set_check(&mut self, now: Instant, check: Check) {
        let health = &mut self.health;
        health.failed_checks = match check {
            Check::Ready | Check::Unknown => 0,
            Check::NotReady => health.failed_checks.saturating_add(1),
            Check::Stopped => FAILED_CHECKS,
        };
        health.readiness = match check {
            Check::Ready => Readiness::Ready,
            Check::Unknown => Readiness::Unknown,
            _ if health.failed_checks < FAILED_CHECKS => health.readiness,
            _ => Readiness::NotReady,
        };
        if check == Check::Stopped {
            // There is no connection to protect, so the next candidate need not wait for a backoff.
            self.state = State::Standby;
        }
        self.tick(now);
    }

    pub fn set_members(&mut self, now: Instant, status: &Status) {
        self.others = match status {
            Status::Joining => None,
            Status::Isolated => Some(BTreeMap::new()),
            Status::Members(members) => Some(
                members
                    .iter()
                    .filter(|(name, _)| **name != self.name)
                    .map(|(name, metadata)| (name.clone(), Member::new(self.vip, metadata)))
                    .collect(),
            ),
        };
        self.tick(now);
    }

    /// Makes the transitions that the time and the last changes call for.
    pub fn tick(&mut self, now: Instant) {
        if self.others.is_none() {
            return;
        }
        let has_vanished = self.observe(now);
        // An owner that steps down can be a candidate at once, and a candidate whose turn has come can be the owner at once.
        self.state = self.next_as_owner(now);
        self.state = self.next_as_candidate(now);
        if let State::Provisional { claim, .. } | State::Owner { claim } = self.state {
            self.history.highest_claim = self.history.highest_claim.max(claim);
            self.history.vacancy = Vacancy::Released;
        }
        self.record_owner(now, has_vanished);
    }

    fn others(&self) -> impl Iterator<Item = (&Name, Member)> {
        let others = self.others.iter().flatten();
        others.map(|(name, member)| (name, *member))
    }

    /// The other node with the best claim.
    fn rival(&self) -> Option<(&Name, Member)> {
        self.others()
            .filter(|(_, member)| member.claim.is_some())
            .max_by_key(|(name, member)| member.precedence(name))
    }

    /// Updates the history. Returns whether the last owner is no longer a member.
    fn observe(&mut self, now: Instant) -> bool {
        let is_ready = self.health.readiness != Readiness::NotReady;
        let is_any_ready = is_ready
            || self
                .others()
                .any(|(_, member)| member.readiness != Readiness::NotReady);
        let highest_claim = self.others().filter_map(|(_, member)| member.claim).max();
        let has_vanished = self.owner().is_some_and(|owner| {
            *owner != self.name && self.others().all(|(name, _)| name != owner)
        });

        let history = &mut self.history;
        history.highest_claim = history.highest_claim.max(highest_claim.unwrap_or_default());
        history.none_ready_since = (!is_any_ready).then(|| history.none_ready_since.unwrap_or(now));
        history.vacancy = match (highest_claim, has_vanished) {
            (Some(_), _) => Vacancy::Released,
            (None, true) if is_ready => Vacancy::OwnerVanished,
            (None, true) => Vacancy::MaybePartitioned,
            (None, false) => history.vacancy,
        };
        has_vanished
    }

    fn give_up_at(&self) -> Option<Instant> {
        Some(self.history.none_ready_since? + NONE_READY)
    }

    /// The transitions out of `Provisional` and `Owner`.
    fn next_as_owner(&self, now: Instant) -> State {
        let (state, claim) = match self.state {
            State::Standby | State::Candidate { .. } => return self.state,
            State::Provisional { until, .. } if now < until => (self.state, None),
            State::Provisional { claim, .. } | State::Owner { claim } => {
                (State::Owner { claim }, Some(claim))
            }
        };
        let own = Member {
            claim,
            ..self.as_member()
        };
        let is_replaced = self
            .rival()
            .is_some_and(|(name, rival)| rival.precedence(name) > own.precedence(&self.name));
        if is_replaced || self.give_up_at().is_some_and(|at| at <= now) {
            State::Standby
        } else {
            state
        }
    }

    /// The transitions out of `Standby` and `Candidate`.
    fn next_as_candidate(&self, now: Instant) -> State {
        if self.is_owner() {
            return self.state;
        }
        let own = self.health.readiness;
        if own
            <= self
                .rival()
                .map_or(Readiness::NotReady, |(_, rival)| rival.readiness)
        {
            return State::Standby;
        }
        let is_ahead = |(name, member): &(&Name, Member)| {
            member.readiness > own || member.readiness == own && **name < self.name
        };
        let ahead = self.others().filter(is_ahead).count();
        let since = match self.state {
            State::Candidate {
                ahead: before,
                since,
            } if before == ahead => since,
            _ => now,
        };
        let claim = self.history.highest_claim.saturating_add(1);
        match self.history.vacancy {
            _ if now < self.turn(ahead, since) => State::Candidate { ahead, since },
            Vacancy::Released => State::Owner { claim },
            Vacancy::OwnerVanished | Vacancy::MaybePartitioned => State::Provisional {
                claim,
                until: now + FALSE_ALARM,
            },
        }
    }

    /// When a candidate takes the VIP.
    fn turn(&self, ahead: usize, since: Instant) -> Instant {
        let start = match (self.history.last_move, self.history.vacancy) {
            (Some((at, backoff)), _) if self.rival().is_some() => since.max(at + backoff),
            (_, Vacancy::MaybePartitioned) => since + REJOIN,
            _ => since,
        };
        start + NEXT_CANDIDATE * u32::try_from(ahead).unwrap_or(u32::MAX)
    }

    /// Records the current owner, and lengthens the backoff if the VIP was taken from a node that still served it.
    fn record_owner(&mut self, now: Instant, has_vanished: bool) {
        let rival = self.rival().map(|(name, _)| name.clone());
        let was_served = rival.is_some() && !has_vanished;
        let owner = self.is_owner().then(|| self.name.clone()).or(rival);
        let history = &mut self.history;
        let before = std::mem::replace(&mut history.owner, owner);
        if before.is_some() && before != history.owner && was_served {
            // The backoff delays the VIP's next move. It starts anew if the VIP has not moved for twice its length.
            let recent = history
                .last_move
                .filter(|(at, backoff)| now < *at + 2 * *backoff);
            let backoff = recent.map_or(FIRST_BACKOFF, |(_, backoff)| {
                LONGEST_BACKOFF.min(2 * backoff)
            });
            history.last_move = Some((now, backoff));
        }
    }
}
