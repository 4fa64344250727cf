//! This speaker's part in the controller's conflict detection. [`crate::ip_conflicts`] has the overview.
//!
//! Every second, the speaker registers for those of its subnets that have no live prober. For these subnets it passes the controller's
//! requests to the [`super::prober`], and reports the results. Only one speaker per subnet writes, because each write reaches all speakers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ipnet::IpNet;

use crate::ip_conflicts::{ProbeResult, Records, Registration, Reply, Update};
use crate::speaker::nodes::SharedView;

/// Subnets get a prober before any pool is in them, because the controller assigns IPs the moment that it sees a new pool. This limit is
/// for clusters in which each node has subnets of its own.
const MAX_SUBNETS_WITHOUT_POOL: usize = 16;

/// How long this speaker takes over no subnet after another speaker has taken one over from it. Otherwise two speakers that do not see each
/// other in memberlist would replace each other every second.
const TAKEOVER_BACKOFF: Duration = Duration::from_secs(60);

/// How long the IPs of a request are watched. The controller renews its request every ten seconds while a Service waits.
const WATCH_TIME: Duration = Duration::from_secs(25);

/// What a speaker knows when it decides for which subnets it registers.
pub(crate) struct Candidate<'a> {
    pub(crate) node: &'a Arc<str>,
    /// The subnets that the node can probe, and whether each overlaps a pool.
    pub(crate) subnets: BTreeMap<IpNet, bool>,
    /// The default gateways of all nodes.
    pub(crate) gateways: BTreeSet<IpAddr>,
    pub(crate) has_ipvs: bool,
    /// Whether the node's name sorts first among the live speakers.
    pub(crate) is_first_live_node: bool,
    pub(crate) speakers: &'a SharedView,
}

/// A node's registration for a subnet, without a report.
fn registration(
    node: &Arc<str>,
    subnet: &IpNet,
    gateways: impl Iterator<Item = IpAddr>,
) -> Registration {
    Registration {
        node: node.clone(),
        gateways: gateways.filter(|ip| subnet.contains(ip)).collect(),
        ..Registration::default()
    }
}

/// The work on one request of the controller.
#[derive(Debug)]
struct Report {
    request: u32,
    subnets: BTreeSet<IpNet>,
    /// The result for each IP, or `None` while it is being probed.
    results: BTreeMap<IpAddr, Option<ProbeResult>>,
    /// The IPs whose results are kept up to date.
    watched: BTreeSet<IpAddr>,
    started_at: Instant,
}

impl Report {
    /// The registration with the results for one subnet. `None`: some are missing.
    fn for_subnet(&self, subnet: &IpNet, registration: Registration) -> Option<Registration> {
        let mut report = Registration {
            request: Some(self.request),
            ..registration
        };
        for (ip, result) in self.results.iter().filter(|(ip, _)| subnet.contains(*ip)) {
            match (*result)? {
                ProbeResult::Reply(reply) => drop(report.replies.insert(*ip, reply)),
                ProbeResult::NotProbed => drop(report.skipped.insert(*ip)),
                ProbeResult::NoReply => {}
            }
        }
        Some(report)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Reporter {
    /// `None`: the ConfigMap does not exist.
    records: Option<Box<Records>>,
    /// The registrations and entries that the last tick has decided on.
    registrations: Update,
    /// The subnets that this speaker was the prober of at the last tick.
    subnets: BTreeSet<IpNet>,
    no_takeover_until: Option<Instant>,
    report: Option<Report>,
}

impl Reporter {
    pub(crate) fn is_taken(&self, ip: IpAddr) -> bool {
        let records = self.records.as_ref();
        records.is_some_and(|records| records.taken.contains_key(&ip))
    }

    pub(crate) fn is_watched(&self, ip: IpAddr) -> bool {
        let report = self.report.as_ref();
        report.is_some_and(|report| report.watched.contains(&ip))
    }

    pub(crate) fn pass_time(&mut self, now: Instant) {
        if let Some(report) = &mut self.report
            && report.started_at + WATCH_TIME <= now
        {
            report.watched.clear();
        }
    }

    pub(crate) fn probed(&mut self, results: &[(IpAddr, ProbeResult)]) {
        let Some(report) = &mut self.report else {
            return;
        };
        for (ip, result) in results {
            if let Some(known) = report.results.get_mut(ip)
                && (known.is_none() || report.watched.contains(ip))
            {
                *known = Some(*result);
            }
            if result.exclusive_owner().is_none() {
                report.watched.remove(ip);
            }
        }
    }

    /// Takes a new version of the ConfigMap, and returns the IPs that any speaker has just reported as free.
    pub(crate) fn set_records(&mut self, records: Option<Box<Records>>) -> Vec<IpAddr> {
        let before = std::mem::replace(&mut self.records, records).unwrap_or_default();
        // Another speaker may have registered first.
        self.registrations = Update::default();
        let Some(records) = &self.records else {
            self.report = None;
            return Vec::new();
        };
        let is_newly_free = |ip: &IpAddr| {
            let result = records.result(records.request.id, *ip);
            let is_free = result.is_some_and(|result| {
                result != ProbeResult::NotProbed && result.exclusive_owner().is_none()
            });
            // The last report stays in the ConfigMap for any length of time, and counts only when it is new.
            is_free && result != before.result(records.request.id, *ip)
        };
        records
            .request
            .ips
            .iter()
            .copied()
            .filter(is_newly_free)
            .collect()
    }

    /// Starts the work on the controller's request, unless this speaker has done so already. Returns the IPs to probe.
    pub(crate) fn start_report(&mut self, now: Instant, this_node: &Arc<str>) -> BTreeSet<IpAddr> {
        let Some(records) = &self.records else {
            return BTreeSet::new();
        };
        let request = &records.request;
        let (subnets, ips): (BTreeSet<IpNet>, BTreeSet<IpAddr>) = request
            .ips
            .iter()
            .filter_map(|ip| {
                let (subnet, prober) = records.prober_of(*ip)?;
                (prober.node == *this_node).then_some((subnet, *ip))
            })
            .unzip();
        let current = self.report.as_ref();
        if current.is_some_and(|report| report.request == request.id && report.subnets == subnets) {
            return BTreeSet::new();
        }
        // A speaker that restarts finds the report of its predecessor. If a Service still waits, the controller renews the request.
        let is_due = ips
            .iter()
            .any(|ip| records.result(request.id, *ip).is_none());
        if !is_due {
            self.report = None;
            return BTreeSet::new();
        }
        self.report = Some(Report {
            request: request.id,
            subnets,
            watched: &request.watch & &ips,
            results: ips.iter().map(|ip| (*ip, None)).collect(),
            started_at: now,
        });
        ips
    }

    /// Registers for the subnets that need a prober, and gives up those that this node has left. Call this every second.
    pub(crate) fn update_registrations(&mut self, now: Instant, candidate: &Candidate<'_>) {
        let Some(records) = &self.records else {
            return;
        };
        let this_node = candidate.node;
        let registered: BTreeSet<IpNet> = records
            .probers
            .iter()
            .filter(|(_, prober)| prober.node == *this_node)
            .map(|(subnet, _)| *subnet)
            .collect();
        let mut lost = self.subnets.difference(&registered);
        if lost.any(|subnet| records.probers.contains_key(subnet)) {
            self.no_takeover_until = Some(now + TAKEOVER_BACKOFF);
        }
        let may_take_over = self.no_takeover_until.is_none_or(|end| end <= now);
        let is_dead = |node: &Arc<str>| {
            candidate
                .speakers
                .live()
                .is_some_and(|live| !live.contains(node))
        };

        let mut update = Update::default();
        for subnet in registered
            .iter()
            .filter(|subnet| !candidate.subnets.contains_key(subnet))
        {
            update.probers.insert(*subnet, None);
        }
        for (&subnet, &has_pool) in &candidate.subnets {
            let own = registration(this_node, &subnet, candidate.gateways.iter().copied());
            let is_vacant = match records.probers.get(&subnet) {
                Some(prober) => may_take_over && is_dead(&prober.node),
                None => has_pool || records.probers.len() < MAX_SUBNETS_WITHOUT_POOL,
            };
            if is_vacant {
                update.probers.insert(subnet, Some(own));
            } else if let Some(stored) = records.probers.get(&subnet)
                && stored.node == *this_node
                && own.gateways != stored.gateways
            {
                let renewed = Registration {
                    gateways: own.gateways,
                    ..stored.clone()
                };
                update.probers.insert(subnet, Some(renewed));
            }
        }
        update.ipvs_node = match (&records.ipvs_node, candidate.has_ipvs) {
            (Some(node), false) if node == this_node => Some(None),
            // The controller ignores the IPVS entry only if its Node is deleted, so a takeover is never urgent.
            (Some(node), true) if is_dead(node) && candidate.is_first_live_node => {
                Some(Some(this_node.clone()))
            }
            (None, true) => Some(Some(this_node.clone())),
            _ => None,
        };
        self.registrations = update;
        self.subnets = registered;
    }

    /// Adds the entries that the ConfigMap lacks for these owners. The leader then probes them like its own, and removes them in the end.
    /// Call this after [`Reporter::update_registrations`].
    pub(crate) fn record(&mut self, owners: impl Iterator<Item = (IpAddr, Reply)>) {
        self.registrations.taken = owners
            .filter(|(ip, _)| !self.is_taken(*ip))
            .map(|(ip, owner)| (ip, Some(owner)))
            .collect();
    }

    /// The changes that this speaker still has to write to the ConfigMap of IP conflicts.
    pub(crate) fn update<I: Iterator<Item = IpAddr>>(
        &self,
        this_node: &Arc<str>,
        gateways: impl Fn() -> I,
    ) -> Update {
        let Some(records) = &self.records else {
            return Update::default();
        };
        let mut update = self.registrations.clone();
        if let Some(report) = &self.report {
            for subnet in &report.subnets {
                let own = registration(this_node, subnet, gateways());
                if let Some(finished) = report.for_subnet(subnet, own)
                    && records.probers.get(subnet) != Some(&finished)
                {
                    update.probers.entry(*subnet).or_insert(Some(finished));
                }
            }
        }
        update
    }
}
