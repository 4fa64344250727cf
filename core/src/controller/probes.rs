//! The leader's probes of reserved IPs: the pending IPs, the request in flight, and the results.
//!
//! Nothing here knows about Services. [`super::ip_conflicts`] decides which IPs need a probe, and what follows from the results.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::ip_conflicts::{ProbeRequest, Records, Reply, Update};

/// How long the leader waits for a report. After that, it assigns the IPs as MetalLB would.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// IPs in one request. Even IPv6 addresses then need less than a fifth of the 256 KiB that Kubernetes allows for annotations.
const BATCH: usize = 1024;

/// How long an IP needs no probe after a probe has found it free, or after a Service has released it. For a while, the previous announcer
/// may still reply, and so may a switch that suppresses ARP.
const CLEARANCE: Duration = Duration::from_secs(60);

/// How long a reply stays valid if it is not stored in the ConfigMap.
const REPLY_LIFETIME: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    /// Every reply counts.
    Full,
    /// The IP is known to have a harmless owner, unless that turns out to be `ferrolb vip`.
    VipOnly,
}

/// A value that expires. Changes of objects carry no time, so its age counts from the next tick.
#[derive(Debug)]
struct Expiring<T> {
    value: T,
    since: Option<Instant>,
}

impl<T> Expiring<T> {
    fn new(value: T) -> Self {
        Self { value, since: None }
    }

    fn age(&mut self, now: Instant) -> Duration {
        now.duration_since(*self.since.get_or_insert(now))
    }
}

#[derive(Debug, Default)]
pub(super) struct Probes {
    /// `None`: the ConfigMap does not exist, so speakers cannot report.
    pub(super) records: Option<Box<Records>>,
    /// The deadline for the first speaker of a new installation to appear. IPs wait for a probe until then.
    pub(super) speaker_deadline: Option<Instant>,
    /// The reserved IPs without a result.
    pub(super) pending: BTreeMap<IpAddr, Probe>,
    /// The request in flight, and its deadline.
    request: Option<(ProbeRequest, Instant)>,
    /// The IPs that need no probe for a while, or only a [`Probe::VipOnly`].
    cleared: BTreeMap<IpAddr, Expiring<Option<Probe>>>,
    replies: BTreeMap<IpAddr, Expiring<Reply>>,
}

impl Probes {
    /// Discards the leader's probe state. The next leader probes again.
    pub(super) fn reset(&mut self) {
        *self = Self {
            records: self.records.take(),
            speaker_deadline: self.speaker_deadline,
            ..Self::default()
        };
    }

    /// Takes a new version of the ConfigMap, and returns the IPs that no longer wait.
    pub(super) fn set_records(&mut self, records: Option<Box<Records>>) -> Vec<IpAddr> {
        let before = std::mem::replace(&mut self.records, records);
        // A user or a speaker has removed these entries.
        for ip in before.iter().flat_map(|records| records.taken.keys()) {
            if !self.is_stored(*ip) {
                self.replies.remove(ip);
            }
        }
        let Some(records) = &self.records else {
            return self.give_up(|_| true);
        };
        if !records.probers.is_empty() {
            self.speaker_deadline = None;
        }
        let mut finished = Vec::new();
        if let Some((request, _)) = &self.request {
            for ip in &request.ips {
                if let Some((_, prober)) = records.prober_of(*ip)
                    && prober.request == Some(request.id)
                    && let Some(probe) = self.pending.remove(ip)
                {
                    match (prober.replies.get(ip), probe) {
                        (Some(reply @ Reply::Vip(_)), _) | (Some(reply), Probe::Full) => {
                            self.replies.insert(*ip, Expiring::new(*reply));
                        }
                        _ => drop(self.cleared.insert(*ip, Expiring::new(None))),
                    }
                    finished.push(*ip);
                }
            }
        }
        finished.extend(self.give_up_without_prober());
        finished
    }

    fn is_stored(&self, ip: IpAddr) -> bool {
        let records = self.records.as_ref();
        records.is_some_and(|records| records.taken.contains_key(&ip))
    }

    /// Whether a speaker can probe an IP, or a speaker that might be able to is about to start.
    pub(super) fn can_probe(&self, ip: IpAddr) -> bool {
        self.records.as_ref().is_some_and(|records| {
            self.speaker_deadline.is_some() || records.prober_of(ip).is_some()
        })
    }

    /// What a recent probe or release leaves to be probed. The outer `None`: nothing is known about the IP.
    pub(super) fn remaining_probe(&self, ip: IpAddr) -> Option<Option<Probe>> {
        if self.replies.contains_key(&ip) {
            return Some(None);
        }
        self.cleared.get(&ip).map(|cleared| cleared.value)
    }

    /// Records that a Service has released an IP. An IP that this leader did not assign itself may be the control plane VIP.
    pub(super) fn release(&mut self, ip: IpAddr, was_assigned_here: bool) {
        let remaining = (!was_assigned_here).then_some(Probe::VipOnly);
        self.cleared.insert(ip, Expiring::new(remaining));
    }

    /// The probe replies from the ConfigMap and from this leader's probes. Later items are more precise.
    pub(super) fn replies(&self) -> impl Iterator<Item = (IpAddr, Reply)> {
        let stored = self.records.iter().flat_map(|records| &records.taken);
        let found = self
            .replies
            .iter()
            .filter(|(ip, reply)| reply.value.exclusive_owner().is_some() || !self.is_stored(**ip));
        stored
            .map(|(ip, mac)| (*ip, Reply::Device(*mac)))
            .chain(found.map(|(ip, reply)| (*ip, reply.value)))
    }

    /// Forgets old results. Returns whether a reply was among them.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        self.cleared
            .retain(|_, cleared| cleared.age(now) < CLEARANCE);
        let (count, records) = (self.replies.len(), &self.records);
        self.replies.retain(|ip, reply| {
            let mut stored = records.iter().map(|records| &records.taken);
            reply.age(now) < REPLY_LIFETIME || stored.any(|taken| taken.contains_key(ip))
        });
        self.replies.len() < count
    }

    /// Stops waiting for probes whose deadline has passed, and returns their IPs.
    pub(super) fn time_out(&mut self, now: Instant) -> Vec<IpAddr> {
        if self.speaker_deadline.take_if(|end| *end <= now).is_some() {
            return self.give_up_without_prober();
        }
        let Some((request, _)) = self.request.take_if(|(_, deadline)| *deadline <= now) else {
            return Vec::new();
        };
        // Later requests for the same subnets would time out one after the other.
        let silent: BTreeMap<_, _> = request
            .ips
            .iter()
            .filter(|ip| self.pending.contains_key(ip))
            .filter_map(|ip| self.records.as_ref()?.prober_of(*ip))
            .map(|(subnet, prober)| (subnet, prober.node.clone()))
            .collect();
        for (subnet, node) in &silent {
            tracing::warn!(
                event = "probeTimedOut",
                %subnet,
                %node,
                "the speaker has not reported its probes in time, assigning IPs without conflict detection"
            );
        }
        self.give_up(|ip| silent.keys().any(|subnet| subnet.contains(&ip)))
    }

    fn give_up_without_prober(&mut self) -> Vec<IpAddr> {
        let pending = self.pending.keys().copied();
        let unprobed: BTreeSet<IpAddr> = pending.filter(|ip| !self.can_probe(*ip)).collect();
        self.give_up(|ip| unprobed.contains(&ip))
    }

    /// Lets pending IPs be assigned without a result, and returns them.
    pub(super) fn give_up(&mut self, is_affected: impl Fn(IpAddr) -> bool) -> Vec<IpAddr> {
        let affected: Vec<IpAddr> = self
            .pending
            .extract_if(.., |ip, _| is_affected(*ip))
            .map(|(ip, _)| ip)
            .collect();
        self.cleared
            .extend(affected.iter().map(|ip| (*ip, Expiring::new(None))));
        affected
    }

    /// Starts the next request, unless one is in flight.
    pub(super) fn start_request(&mut self, now: Instant, id: impl FnOnce() -> u32) {
        let is_open = |request: &ProbeRequest| {
            let mut ips = request.ips.iter();
            ips.any(|ip| self.pending.contains_key(ip))
        };
        self.request.take_if(|(request, _)| !is_open(request));
        if self.request.is_none() && self.speaker_deadline.is_none() && !self.pending.is_empty() {
            let ips = self.pending.keys().copied().take(BATCH).collect();
            self.request = Some((ProbeRequest { id: id(), ips }, now + REPORT_TIMEOUT));
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let request = self.request.as_ref();
        self.speaker_deadline
            .or(request.map(|(_, deadline)| *deadline))
    }

    /// The changes that still have to be written to the ConfigMap.
    pub(super) fn update(&self) -> Update {
        let Some(records) = &self.records else {
            return Update::default();
        };
        let taken = self
            .replies
            .iter()
            .filter(|(ip, _)| !records.taken.contains_key(ip))
            .filter_map(|(ip, reply)| Some((*ip, Some(reply.value.exclusive_owner()?))));
        let request = self.request.as_ref().map(|(request, _)| request);
        Update {
            taken: taken.collect(),
            request: request
                .filter(|request| request.id != records.request.id)
                .cloned(),
            ..Update::default()
        }
    }
}
