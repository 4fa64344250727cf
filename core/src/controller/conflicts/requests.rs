//! The leader's requests to the speakers that probe: the pending IPs, the last request, and its reports.
//!
//! Nothing here knows about Services. `controller/reservations.rs` decides which IPs need a probe, and what follows from the results.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ipnet::IpNet;

use super::devices::Devices;
use crate::ip_conflicts::{
    Clearances, ProbeRequest, ProbeResult, Records, Registration, Reply, Update,
};
use crate::speaker::conflicts::prober::PACKETS_PER_SECOND;

/// How long the leader waits for a report. After that, it assigns the IPs as MetalLB would.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The new IPs in one request. A speaker can probe this many in time even if the previous request has used up its rate limit.
const IPS_PER_REQUEST: usize = PACKETS_PER_SECOND;

/// How long the Services of a burst wait for their probes in all, including those for a second IP after a conflict.
const BURST_TIMEOUT: Duration = Duration::from_secs(10);

/// The IPs that a speaker can probe within [`BURST_TIMEOUT`]. Further ones would wait in vain.
const MAX_PENDING: usize = 10 * PACKETS_PER_SECOND;

/// The time between requests that only refresh what is known. Each request is two writes, which reach all speakers.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The known devices that one request probes again. The rest of the speaker's rate limit is left to new Services.
const MAX_RECHECKS: usize = 6;

/// The most IPs that speakers watch. This bounds the size of the annotations, and more could not be probed in time.
const MAX_WATCHED: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Probe {
    /// Every reply counts.
    Full,
    /// The IP is known to have a harmless owner, unless that turns out to be `ferrolb vip`.
    VipOnly,
}

#[derive(Debug)]
struct SentRequest {
    request: ProbeRequest,
    sent_at: Instant,
    /// The IPs that have neither a result nor timed out.
    open: BTreeSet<IpAddr>,
    /// The last result for each IP. That of a watched IP changes when its owner disappears.
    results: BTreeMap<IpAddr, ProbeResult>,
}

#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// `None`: the ConfigMap does not exist, so speakers cannot report.
    pub(crate) records: Option<Box<Records>>,
    /// The deadline for the first speaker of a new installation to appear. IPs wait for a probe until then.
    pub(crate) speaker_deadline: Option<Instant>,
    /// The reserved IPs without a result.
    pub(crate) pending: BTreeMap<IpAddr, Probe>,
    /// When all pending IPs are assigned. Set while they need several requests.
    burst_deadline: Option<Instant>,
    /// The pending IPs that a speaker has skipped once.
    skipped: BTreeSet<IpAddr>,
    /// The gateways in the last registration for each subnet. They outlast it, because IPs are assigned without a probe just then.
    gateways: BTreeMap<IpNet, BTreeSet<IpAddr>>,
    pub(crate) devices: Devices,
    /// The IPs that need no probe for a while, or only a [`Probe::VipOnly`].
    pub(crate) cleared: Clearances<Option<Probe>>,
    sent: Option<SentRequest>,
    /// The registrations that are ignored, and still have to be removed from the ConfigMap.
    revoked: BTreeMap<IpNet, Registration>,
}

impl Probes {
    /// Discards everything that is not in the ConfigMap, because the leader has changed.
    pub(crate) fn reset(&mut self) {
        let records = self.records.take();
        *self = Self {
            speaker_deadline: self.speaker_deadline,
            ..Self::default()
        };
        self.set_records(records);
    }

    /// Takes a new version of the ConfigMap, and returns the IPs that no longer wait.
    pub(crate) fn set_records(&mut self, records: Option<Box<Records>>) -> Vec<IpAddr> {
        let before = std::mem::replace(&mut self.records, records).unwrap_or_default();
        let Some(records) = &mut self.records else {
            self.devices.follow_entries(&before.taken, &BTreeMap::new());
            self.sent = None;
            return self.give_up(|_| true);
        };
        self.devices.follow_entries(&before.taken, &records.taken);
        for (subnet, prober) in &records.probers {
            self.gateways.insert(*subnet, prober.gateways.clone());
        }
        self.gateways.retain(|_, gateways| !gateways.is_empty());
        self.revoked
            .retain(|subnet, revoked| records.probers.get(subnet) == Some(revoked));
        records
            .probers
            .retain(|subnet, _| !self.revoked.contains_key(subnet));
        if !records.probers.is_empty() {
            self.speaker_deadline = None;
        }
        let mut finished = self.read_reports();
        finished.extend(self.give_up_without_prober());
        finished
    }

    /// Applies the new results for the last request, and returns the pending IPs among them.
    fn read_reports(&mut self) -> Vec<IpAddr> {
        let (Some(sent), Some(records)) = (&mut self.sent, &self.records) else {
            return Vec::new();
        };
        let mut finished = Vec::new();
        for ip in sent.request.ips.iter().copied() {
            let Some(mut result) = records.result(sent.request.id, ip) else {
                continue;
            };
            let is_update = sent.results.get(&ip).is_some_and(|last| *last != result);
            if !sent.open.remove(&ip) && !is_update {
                continue;
            }
            sent.results.insert(ip, result);
            // A survey may have used up the speaker's rate limit. One more request is enough, because the other cause is a lost link.
            if result == ProbeResult::NotProbed
                && self.pending.contains_key(&ip)
                && self.skipped.insert(ip)
            {
                continue;
            }
            let pending = self.pending.remove(&ip);
            if pending == Some(Probe::VipOnly)
                && !matches!(result, ProbeResult::Reply(Reply::Vip(_)))
            {
                result = ProbeResult::NotProbed;
            }
            self.devices.probed(ip, result);
            // A routine recheck may be a single packet, which is too little to assign the IP of a known device.
            let is_watch_over =
                sent.request.watch.contains(&ip) && result != ProbeResult::NotProbed;
            if result.exclusive_owner().is_some() {
                self.cleared.remove(ip);
            } else if pending.is_some() || is_watch_over {
                self.cleared.insert(ip, None);
            }
            finished.extend(pending.map(|_| ip));
        }
        finished
    }

    pub(crate) fn gateways(&self) -> impl Iterator<Item = IpAddr> {
        self.gateways.values().flatten().copied()
    }

    /// Whether a speaker can probe an IP, or a speaker that might be able to is about to start.
    pub(crate) fn can_probe(&self, ip: IpAddr) -> bool {
        self.records.as_ref().is_some_and(|records| {
            self.speaker_deadline.is_some() || records.prober_of(ip).is_some()
        })
    }

    /// Queues the probe of a reserved IP. Returns `false` if so many IPs wait already that this one is better assigned without a probe.
    pub(crate) fn queue(&mut self, ip: IpAddr, probe: Probe) -> bool {
        // Until the first speaker has registered, any IP may be a gateway.
        let has_room = self.pending.len() < MAX_PENDING || self.speaker_deadline.is_some();
        if has_room {
            self.pending.insert(ip, probe);
        }
        has_room
    }

    /// Records that a Service has released an IP. An IP that this leader did not assign itself may be the control plane VIP.
    pub(crate) fn release(&mut self, ip: IpAddr, was_assigned_here: bool) {
        let remaining = (!was_assigned_here).then_some(Probe::VipOnly);
        self.cleared.insert(ip, remaining);
    }

    /// Removes the registrations of a node. A speaker that is still there registers again within a second.
    pub(crate) fn revoke(&mut self, node: &str) {
        if let Some(records) = &mut self.records {
            let probers = &mut records.probers;
            self.revoked
                .extend(probers.extract_if(.., |_, prober| *prober.node == *node));
        }
    }

    /// Stops waiting for probes whose deadline has passed, and returns their IPs.
    pub(crate) fn time_out(&mut self, now: Instant) -> Vec<IpAddr> {
        if self.speaker_deadline.take_if(|end| *end <= now).is_some() {
            return self.give_up_without_prober();
        }
        if self.burst_deadline.take_if(|end| *end <= now).is_some() {
            return self.give_up(|_| true);
        }
        let (Some(sent), Some(records)) = (&mut self.sent, &self.records) else {
            return Vec::new();
        };
        if now < sent.sent_at + REPORT_TIMEOUT {
            return Vec::new();
        }
        let open = std::mem::take(&mut sent.open);
        // No speaker watches these IPs, so the next request is due as soon as one can.
        sent.request.watch.retain(|ip| !open.contains(ip));
        let silent: BTreeMap<_, _> = open
            .iter()
            .filter_map(|ip| records.prober_of(*ip))
            .map(|(subnet, prober)| (subnet, prober.node.clone()))
            .collect();
        for (subnet, node) in &silent {
            tracing::warn!(
                event = "probeTimedOut",
                %subnet,
                %node,
                "the speaker has not reported its probes in time, removing its registration and assigning IPs without conflict detection"
            );
            self.revoke(node);
        }
        // The later IPs in those subnets would time out in the same way, unless the speaker of a larger subnet can probe them.
        let mut unprobed = self.give_up(|ip| open.contains(&ip));
        if !silent.is_empty() {
            unprobed.extend(self.give_up_without_prober());
        }
        unprobed
    }

    pub(crate) fn give_up_without_prober(&mut self) -> Vec<IpAddr> {
        let open = self.sent.iter().flat_map(|sent| &sent.open);
        let waiting = self.pending.keys().chain(open).copied();
        let unprobed: BTreeSet<IpAddr> = waiting.filter(|ip| !self.can_probe(*ip)).collect();
        self.give_up(|ip| unprobed.contains(&ip))
    }

    /// Lets pending IPs be assigned without a result, and returns them. A late report about them is ignored.
    pub(crate) fn give_up(&mut self, is_affected: impl Fn(IpAddr) -> bool) -> Vec<IpAddr> {
        if let Some(sent) = &mut self.sent {
            sent.open.retain(|ip| !is_affected(*ip));
        }
        let affected: Vec<IpAddr> = self
            .pending
            .extract_if(.., |ip, _| is_affected(*ip))
            .map(|(ip, _)| ip)
            .collect();
        for ip in &affected {
            self.cleared.insert(*ip, None);
        }
        affected
    }

    /// Starts the next request if one is needed and none is open. `awaited` holds the IPs whose owners keep a Service waiting.
    pub(crate) fn start_request(
        &mut self,
        now: Instant,
        awaited: impl Iterator<Item = IpAddr>,
        id: impl FnOnce() -> u32,
    ) {
        let last = self.sent.as_ref();
        if self.speaker_deadline.is_some() || last.is_some_and(|last| !last.open.is_empty()) {
            return;
        }
        self.skipped.retain(|ip| self.pending.contains_key(ip));
        if self.pending.is_empty() {
            self.burst_deadline = None;
        } else if self.pending.len() > IPS_PER_REQUEST {
            // The IPs have queued up while the last request was open, unless that was long ago.
            let since = last
                .map(|last| last.sent_at)
                .filter(|sent_at| now <= *sent_at + REPORT_TIMEOUT);
            self.burst_deadline
                .get_or_insert(since.unwrap_or(now) + BURST_TIMEOUT);
        }
        let watch: BTreeSet<IpAddr> = awaited
            .filter(|ip| self.can_probe(*ip))
            .take(MAX_WATCHED)
            .collect();
        let is_refresh_due = last.is_none_or(|last| last.sent_at + REFRESH_INTERVAL <= now);
        let has_new_watch = last.is_some_and(|last| !watch.is_subset(&last.request.watch));
        if self.pending.is_empty() && !is_refresh_due && !has_new_watch {
            return;
        }
        let mut ips: BTreeSet<IpAddr> = self
            .pending
            .keys()
            .take(IPS_PER_REQUEST)
            .chain(&watch)
            .copied()
            .collect();
        // Rechecks would delay the Services that wait for their first probe.
        if self.pending.is_empty() && is_refresh_due {
            let due = self.devices.due(now).into_iter();
            ips.extend(due.filter(|ip| self.can_probe(*ip)).take(MAX_RECHECKS));
        }
        if ips.is_empty() {
            return;
        }
        for ip in &ips {
            self.devices.mark_requested(*ip, now);
        }
        self.sent = Some(SentRequest {
            open: ips.clone(),
            request: ProbeRequest {
                id: id(),
                ips,
                watch,
            },
            sent_at: now,
            results: BTreeMap::new(),
        });
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let open = self.sent.as_ref().filter(|sent| !sent.open.is_empty());
        let report_deadline = open.map(|sent| sent.sent_at + REPORT_TIMEOUT);
        self.speaker_deadline
            .or(report_deadline.into_iter().chain(self.burst_deadline).min())
    }

    /// The changes that still have to be written to the ConfigMap.
    pub(crate) fn update(&self) -> Update {
        let Some(records) = &self.records else {
            return Update::default();
        };
        let entries = self.devices.entries();
        let added = entries
            .iter()
            .filter(|(ip, reply)| records.taken.get(ip) != Some(reply))
            .map(|(ip, reply)| (*ip, Some(*reply)));
        let removed = records.taken.keys().filter(|ip| !entries.contains_key(ip));
        let request = self.sent.as_ref().filter(|sent| !sent.open.is_empty());
        Update {
            taken: added.chain(removed.map(|ip| (*ip, None))).collect(),
            request: request
                .map(|sent| &sent.request)
                .filter(|request| request.id != records.request.id)
                .cloned(),
            probers: self.revoked.keys().map(|subnet| (*subnet, None)).collect(),
            ..Update::default()
        }
    }
}
