//! Reachability probes for the addresses that layer 2 announces: which addresses this speaker probes, when, and what the results mean.
//!
//! Each address is probed once per [`PROBE_INTERVAL`] by a speaker that is in the address's subnet, but not on the announcing node. If there is no
//! reply, that speaker lists the address in its memberlist metadata. A second speaker then probes the address too, and reports the problem
//! if it gets no reply either. With two nodes there is no second speaker, and the first one reports the problem.
//!
//! If an address has never replied, the first speaker only warns, because a firewall or a network policy may block the probe.
//! It also warns if only some of the probes keep timing out, see [`timeouts`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::client::{Outcome, Test};
use ferrolb_protocols::memberlist::{Metadata, Networks, Reach};
use ipnet::IpNet;

use self::timeouts::Timeouts;
use super::ProbeReply;
use crate::ip::bits;
use crate::reason::{self, Problem, Reason};
use crate::view::ObjectReference;

#[cfg(test)]
mod tests;
mod timeouts;

/// The interval between probes of an address. It leaves time for retries within a minute.
const PROBE_INTERVAL: Duration = Duration::from_secs(50);

/// With thousands of addresses, several are probed per tick, because each wake-up costs more than a probe.
const BATCH_INTERVAL: Duration = Duration::from_millis(500);

/// A process that was stalled for longer does not catch up.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// Failed probes in a row before an address counts as unreachable.
const ATTEMPTS: u32 = 3;
const FAILED_PROBE_RETRY: Duration = Duration::from_secs(2);

/// Replaces [`ATTEMPTS`] while timeouts and replies alternate. The address is then probed more often, and short series fail by chance.
const ATTEMPTS_BETWEEN_REPLIES: u32 = 10;

/// The retry interval before an address's first reply. Pods without a readiness probe are ready before they listen.
const NEW_ADDRESS_RETRY: Duration = Duration::from_secs(15);

/// The interval between probes of an address that has failed lately, so that its problem ends soon after the repair.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// While this many probes are scheduled, further unreachable addresses wait for their round. That limits the load in a large outage.
const MAX_RECHECKS: usize = 100;

/// The same for addresses that reply again after a timeout. Each failover causes many of those, and switches limit the rate of ARP.
const MAX_RECHECKS_AFTER_REPLY: usize = 10;

/// When another node has taken over an address, clients and routers need a moment to learn it.
const DELAY_AFTER_MOVE: Duration = Duration::from_secs(10);

/// At most this many addresses fit into the metadata. If there are more, the list rotates.
const MAX_LISTED: usize = 4;
const LIST_ROTATION: Duration = Duration::from_secs(30);

/// What the live speakers gossip, from the table of nodes.
type Speakers = BTreeMap<Arc<str>, Metadata>;

/// An address that layer 2 announces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    pub service: ObjectReference,
    /// The node that announces it.
    pub node: Arc<str>,
    /// The TCP port to connect to. `None`: only ARP or NDP probes are sent.
    pub port: Option<u16>,
    /// Changes with the Service's endpoints.
    pub endpoints_revision: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    None,
    /// This speaker probes the address, and no other node can.
    Alone,
    First,
    /// This speaker probes the address if the first speaker gets no reply.
    Second,
}

#[derive(Debug)]
struct Address {
    target: Target,
    role: Role,
    /// Whether the first speaker has listed the address because it gets no reply.
    is_listed: bool,
    /// Failures before this time do not count.
    settled_at: Instant,
    is_tested: bool,
    last_answer: Option<ProbeReply>,
    /// Failed probes in a row.
    failures: u32,
    /// The outcome of the last failed probe.
    why: Outcome,
    timeouts: Option<Timeouts>,
}

impl Address {
    fn is_tested_here(&self) -> bool {
        match self.role {
            Role::None => false,
            Role::Alone | Role::First => true,
            Role::Second => self.is_listed || self.failures > 0,
        }
    }

    fn test(&self, ip: IpAddr, speakers: &Speakers) -> Test {
        let announcer = speakers
            .get(&self.target.node)
            .map(|speaker| speaker.macs.clone());
        Test {
            ip,
            port: self.target.port,
            announcer: announcer.unwrap_or_default(),
        }
    }

    /// The first speaker lists only addresses that have replied before.
    fn has_answered(&self) -> bool {
        self.last_answer.is_some() || self.role == Role::Second
    }

    fn needs_second_speaker(&self) -> bool {
        self.role == Role::First && self.has_answered()
    }

    fn has_failed(&self) -> bool {
        let attempts = if self.timeouts.is_some_and(Timeouts::has_replies) {
            ATTEMPTS_BETWEEN_REPLIES
        } else {
            ATTEMPTS
        };
        self.is_tested_here() && self.failures >= attempts
    }

    fn count_timeouts(&mut self, now: Instant, outcome: Outcome) {
        self.timeouts = match outcome {
            _ if now < self.settled_at || !matches!(self.role, Role::Alone | Role::First) => None,
            Outcome::NotTested => None,
            Outcome::Answered => self
                .timeouts
                .and_then(|timeouts| timeouts.after_probe(now, false)),
            Outcome::NoConnection => self
                .timeouts
                .unwrap_or(Timeouts::new(now))
                .after_probe(now, true),
            Outcome::NoNeighbour | Outcome::Refused => self.timeouts,
        };
    }

    fn problem(&self, ip: IpAddr, prober: &Arc<str>) -> Option<Reason> {
        if self.has_failed() && !self.needs_second_speaker() {
            return Some(Reason::new(reason::NoAnswer {
                address: ip,
                port: self.target.port,
                node: self.target.node.clone(),
                why: self.why,
                never: (!self.has_answered()).then(|| prober.clone()),
            }));
        }
        if !self.timeouts?.is_confirmed() {
            return None;
        }
        Some(Reason::new(reason::IntermittentTimeouts {
            address: ip,
            port: self.target.port?,
            node: self.target.node.clone(),
        }))
    }
}

#[derive(Debug)]
pub(super) struct Reachability {
    node: Arc<str>,
    is_enabled: bool,
    addresses: BTreeMap<IpAddr, Address>,
    /// How many of the addresses this speaker probes, one after the other.
    tested_here: u32,
    last: Option<IpAddr>,
    next_at: Instant,
    /// Probes that are scheduled outside the regular round.
    extra: BTreeSet<(Instant, IpAddr)>,
    polled_at: Instant,
    started: Instant,
}

impl Reachability {
    pub(super) fn new(node: Arc<str>, now: Instant) -> Self {
        Self {
            node,
            is_enabled: false,
            addresses: BTreeMap::new(),
            tested_here: 0,
            last: None,
            next_at: now,
            extra: BTreeSet::new(),
            polled_at: now,
            started: now,
        }
    }

    pub(super) fn set_enabled(&mut self, now: Instant, is_enabled: bool, speakers: &Speakers) {
        if std::mem::replace(&mut self.is_enabled, is_enabled) != is_enabled {
            self.assign(now, speakers);
        }
    }

    /// Replaces all targets. Call this also when the speakers have changed.
    /// If Services share an address, the first one with a TCP port counts.
    pub(super) fn set_targets(
        &mut self,
        now: Instant,
        targets: impl Iterator<Item = (IpAddr, Target)>,
        speakers: &Speakers,
    ) {
        let mut wanted: BTreeMap<IpAddr, Target> = BTreeMap::new();
        for (ip, target) in targets {
            let known = wanted.get(&ip);
            if known.is_none_or(|known| known.port.is_none() && target.port.is_some()) {
                wanted.insert(ip, target);
            }
        }
        self.addresses.retain(|ip, _| wanted.contains_key(ip));
        for (ip, target) in wanted {
            let new = || Address {
                target: target.clone(),
                role: Role::None,
                is_listed: false,
                settled_at: now,
                is_tested: false,
                last_answer: None,
                failures: 0,
                why: Outcome::NotTested,
                timeouts: None,
            };
            let address = self.addresses.entry(ip).or_insert_with(new);
            let before = &address.target;
            if (&before.service, before.port) != (&target.service, target.port) {
                *address = new();
            } else if before.node != target.node {
                address.failures = 0;
                address.settled_at = now + DELAY_AFTER_MOVE;
                address.timeouts = None;
            } else if before.endpoints_revision != target.endpoints_revision
                && let Some(timeouts) = &mut address.timeouts
            {
                timeouts.endpoints_changed(now);
            }
            address.target = target;
        }
        self.assign(now, speakers);
    }

    /// The addresses that other nodes announce.
    pub(super) fn elsewhere(&self) -> BTreeSet<IpAddr> {
        let addresses = self.addresses.iter();
        let others = addresses.filter(|(_, address)| address.target.node != self.node);
        others.map(|(ip, _)| *ip).collect()
    }

    /// Decides which addresses this speaker probes.
    fn assign(&mut self, now: Instant, speakers: &Speakers) {
        let others = speakers.iter().filter(|(node, _)| **node != self.node);
        let listed = others.flat_map(|(_, metadata)| metadata.silent.iter().flatten());
        let listed: BTreeSet<&IpAddr> = listed.collect();
        let testers = speakers.iter().filter(|(node, metadata)| {
            if **node == self.node {
                self.is_enabled
            } else {
                metadata.silent.is_some()
            }
        });
        let networks = testers
            .clone()
            .filter_map(|(_, metadata)| metadata.networks.as_ref());
        let networks: BTreeSet<&IpNet> = networks.flat_map(|networks| networks.0.keys()).collect();
        // Addresses in the same subnets are probed by the same speakers.
        let mut known = BTreeMap::new();
        for (ip, address) in &mut self.addresses {
            let around = networks.iter().filter(|subnet| subnet.contains(ip));
            let testers = known.entry(around.collect::<Vec<_>>()).or_insert_with(|| {
                let reaches = |networks: &Networks| networks.reach(*ip) == Reach::Yes;
                let testers = testers.clone();
                testers
                    .filter(|(_, metadata)| metadata.networks.as_ref().is_none_or(reaches))
                    .map(|(node, _)| node)
                    .collect::<Vec<_>>()
            });
            let role = role(testers, &self.node, *ip, &address.target.node);
            if std::mem::replace(&mut address.role, role) != role {
                address.timeouts = None;
                if address.last_answer.is_none() {
                    address.failures = 0;
                }
            }
            let is_listed = address.role == Role::Second && listed.contains(ip);
            if is_listed && !address.is_listed {
                self.extra.insert((now, *ip));
            }
            address.is_listed = is_listed;
        }
        let tested_here = (self.addresses.values()).filter(|address| address.is_tested_here());
        self.tested_here = tested_here.map(|_| 1).sum();
        self.next_at = self.next_at.min(now + self.interval());
    }

    fn interval(&self) -> Duration {
        PROBE_INTERVAL / self.tested_here.max(1)
    }

    /// The next probe, if one is due.
    pub(super) fn poll(&mut self, now: Instant, speakers: &Speakers) -> Option<Test> {
        self.polled_at = now;
        while let Some((at, ip)) = self.extra.first().copied()
            && at <= now
        {
            self.extra.pop_first();
            let address = self.addresses.get(&ip);
            if let Some(address) = address.filter(|address| address.is_tested_here()) {
                return Some(address.test(ip, speakers));
            }
        }
        if now < self.next_at {
            return None;
        }
        let after = self.last.map_or(Unbounded, Excluded);
        let following = self.addresses.range((after, Unbounded));
        let mut following = following.chain(&self.addresses);
        let (ip, address) = following.find(|(_, address)| address.is_tested_here())?;
        let test = address.test(*ip, speakers);
        self.last = Some(*ip);
        self.next_at += self.interval();
        if self.next_at + MAX_DELAY < now {
            self.next_at = now;
        }
        Some(test)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let next = (self.tested_here > 0).then_some(self.next_at);
        let extra = self.extra.first().map(|(at, _)| *at);
        let first = next.into_iter().chain(extra).min()?;
        Some(first.max(self.polled_at + BATCH_INTERVAL))
    }

    /// Handles the result of a probe. `time` is the Unix time in seconds.
    pub(super) fn tested(&mut self, now: Instant, time: u64, ip: IpAddr, outcome: Outcome) {
        let Some(address) = self.addresses.get_mut(&ip) else {
            return;
        };
        address.is_tested = outcome != Outcome::NotTested;
        address.count_timeouts(now, outcome);
        match outcome {
            Outcome::Answered => {
                address.last_answer = Some(ProbeReply {
                    at: now,
                    unix_time: time,
                });
                address.failures = 0;
                if address.timeouts.is_some() {
                    self.recheck(now, ip, MAX_RECHECKS_AFTER_REPLY);
                }
            }
            Outcome::NotTested => address.failures = 0,
            _ if now < address.settled_at => {}
            Outcome::NoNeighbour | Outcome::NoConnection | Outcome::Refused => {
                address.why = outcome;
                address.failures = address.failures.saturating_add(1);
                if address.failures < ATTEMPTS {
                    let has_answered = address.has_answered();
                    let pause = if has_answered {
                        FAILED_PROBE_RETRY
                    } else {
                        NEW_ADDRESS_RETRY
                    };
                    self.extra.insert((now + pause, ip));
                } else {
                    self.recheck(now, ip, MAX_RECHECKS);
                }
            }
        }
    }

    /// Schedules a probe outside the regular round, unless the address has one, or `limit` probes are scheduled.
    fn recheck(&mut self, now: Instant, ip: IpAddr, limit: usize) {
        if self.extra.len() < limit && self.extra.iter().all(|(_, scheduled)| *scheduled != ip) {
            self.extra.insert((now + RECHECK_INTERVAL, ip));
        }
    }

    /// The addresses that a second speaker should probe now. `None`: this speaker probes no addresses.
    pub(super) fn listed(&self, now: Instant) -> Option<BTreeSet<IpAddr>> {
        let failed = self
            .failed()
            .filter(|(_, address)| address.needs_second_speaker());
        let count = failed.clone().count();
        let turn = now.saturating_duration_since(self.started).as_secs() / LIST_ROTATION.as_secs();
        let begin = usize::try_from(turn).unwrap_or_default() * MAX_LISTED % count.max(1);
        let listed = failed.cycle().skip(begin).take(MAX_LISTED.min(count));
        self.is_enabled.then(|| listed.map(|(ip, _)| *ip).collect())
    }

    fn failed(&self) -> impl Iterator<Item = (&IpAddr, &Address)> + Clone {
        self.addresses
            .iter()
            .filter(|(_, address)| address.has_failed())
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> + '_ {
        self.addresses.iter().filter_map(|(ip, address)| {
            Some(Problem {
                reason: address.problem(*ip, &self.node)?,
                about: address.target.service.clone(),
            })
        })
    }

    /// The probed addresses, each with its last reply.
    pub(super) fn answers(&self) -> impl Iterator<Item = (IpAddr, Option<ProbeReply>)> + '_ {
        self.addresses.iter().filter_map(|(ip, address)| {
            let is_probed = address.is_tested && address.role != Role::None;
            (is_probed || address.last_answer.is_some()).then_some((*ip, address.last_answer))
        })
    }
}

/// What a node does for an address that `announcer` announces. All speakers with the same sorted `testers` agree.
fn role(testers: &[&Arc<str>], node: &Arc<str>, ip: IpAddr, announcer: &Arc<str>) -> Role {
    let excluded = testers.binary_search(&announcer).ok();
    let count = testers.len() - usize::from(excluded.is_some());
    if count == 0 {
        return Role::None;
    }
    let is_here = |index: usize| {
        let index = index % count;
        let skipped = usize::from(excluded.is_some_and(|excluded| excluded <= index));
        testers.get(index + skipped) == Some(&node)
    };
    let count = u128::try_from(count).unwrap_or(u128::MAX);
    let first = usize::try_from(bits(ip) % count).unwrap_or_default();
    match (is_here(first), is_here(first + 1)) {
        (true, true) => Role::Alone,
        (true, false) => Role::First,
        (false, true) => Role::Second,
        (false, false) => Role::None,
    }
}
