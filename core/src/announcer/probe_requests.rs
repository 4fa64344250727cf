//! This speaker's part in the controller's conflict detection. [`crate::ip_conflicts`] has the overview.
//!
//! Every second, the speaker registers for those of its subnets that have no live prober. For these subnets it passes the controller's
//! requests to the [`crate::prober`], and reports the results. Only one speaker per subnet writes, because each write reaches all speakers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::MacAddr;
use ipnet::IpNet;

use super::{Announcer, Effect, Phase};
use crate::ip_conflicts::{ProbeResult, Records, Registration, Update};
use crate::view::KubernetesEvent;

/// Subnets get a prober before any pool is in them, because the controller assigns IPs the moment that it sees a new pool. This limit is
/// for clusters in which each node has subnets of its own.
const MAX_SUBNETS_WITHOUT_POOL: usize = 16;

/// How long this speaker takes over no subnet after another speaker has taken one over from it. Otherwise two speakers that do not see each
/// other in memberlist would replace each other every second.
const TAKEOVER_BACKOFF: Duration = Duration::from_secs(60);

/// The maximum number of gossiped MAC addresses: more than the nodes of real clusters have in the subnets of pools, and few enough for the
/// 512 bytes of gossip metadata.
const MAX_GOSSIPED_MACS: usize = 8;

/// How long the IPs of a request are watched. The controller renews its request every ten seconds while a Service waits.
const WATCH_TIME: Duration = Duration::from_secs(25);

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
pub(super) struct ProbeRequests {
    /// `None`: the ConfigMap does not exist.
    records: Option<Box<Records>>,
    /// The registrations that the last tick has decided on.
    registrations: Update,
    /// The subnets that this speaker was the prober of at the last tick.
    subnets: BTreeSet<IpNet>,
    no_takeover_until: Option<Instant>,
    report: Option<Report>,
}

impl ProbeRequests {
    pub(super) fn is_taken(&self, ip: IpAddr) -> bool {
        let records = self.records.as_ref();
        records.is_some_and(|records| records.taken.contains_key(&ip))
    }

    pub(super) fn is_watched(&self, ip: IpAddr) -> bool {
        let report = self.report.as_ref();
        report.is_some_and(|report| report.watched.contains(&ip))
    }

    pub(super) fn pass_time(&mut self, now: Instant) {
        if let Some(report) = &mut self.report
            && report.started_at + WATCH_TIME <= now
        {
            report.watched.clear();
        }
    }

    pub(super) fn probed(&mut self, results: &[(IpAddr, ProbeResult)]) {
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
}

impl Announcer {
    pub(super) fn set_conflict_records(&mut self, now: Instant, records: Option<Box<Records>>) {
        let requests = &mut self.probe_requests;
        let before = std::mem::replace(&mut requests.records, records).unwrap_or_default();
        // Another speaker may have registered first.
        requests.registrations = Update::default();
        let Some(records) = &requests.records else {
            requests.report = None;
            return;
        };
        for ip in records.request.ips.iter().copied() {
            let result = records.result(records.request.id, ip);
            let is_free = result.is_some_and(|result| {
                result != ProbeResult::NotProbed && result.exclusive_owner().is_none()
            });
            // The last report stays in the ConfigMap for any length of time, and counts only when it is new.
            if is_free && result != before.result(records.request.id, ip) {
                self.new_ips.clear(ip);
            }
        }
        self.start_report(now);
    }

    /// Starts the probes of a request, unless this speaker has done so already.
    fn start_report(&mut self, now: Instant) {
        let Some(records) = &self.probe_requests.records else {
            return;
        };
        let request = &records.request;
        let (subnets, ips): (BTreeSet<IpNet>, BTreeSet<IpAddr>) = request
            .ips
            .iter()
            .filter_map(|ip| {
                let (subnet, prober) = records.prober_of(*ip)?;
                (prober.node == self.params.node_name).then_some((subnet, *ip))
            })
            .unzip();
        let current = self.probe_requests.report.as_ref();
        if current.is_some_and(|report| report.request == request.id && report.subnets == subnets) {
            return;
        }
        // A speaker that restarts finds the report of its predecessor. If a Service still waits, the controller renews the request.
        let is_due = ips
            .iter()
            .any(|ip| records.result(request.id, *ip).is_none());
        if !is_due {
            self.probe_requests.report = None;
            return;
        }
        self.commands.extend(ips.iter().copied().map(Effect::Probe));
        self.probe_requests.report = Some(Report {
            request: request.id,
            subnets,
            watched: &request.watch & &ips,
            results: ips.into_iter().map(|ip| (ip, None)).collect(),
            started_at: now,
        });
    }

    /// Registers for the subnets that need a prober, and gives up those that this node has left. Call this every second.
    pub(super) fn update_registrations(&mut self, now: Instant) {
        let Some(records) = &self.probe_requests.records else {
            return;
        };
        if self.phase != Phase::Running {
            return;
        }
        let this_node = &self.params.node_name;
        let registered: BTreeSet<IpNet> = records
            .probers
            .iter()
            .filter(|(_, prober)| prober.node == *this_node)
            .map(|(subnet, _)| *subnet)
            .collect();
        let mut lost = self.probe_requests.subnets.difference(&registered);
        if lost.any(|subnet| records.probers.contains_key(subnet)) {
            self.probe_requests.no_takeover_until = Some(now + TAKEOVER_BACKOFF);
        }
        let may_take_over = self
            .probe_requests
            .no_takeover_until
            .is_none_or(|end| end <= now);
        let is_dead = |node: &Arc<str>| {
            self.nodes
                .shared()
                .live()
                .is_some_and(|live| !live.contains(node))
        };

        let mut update = Update::default();
        let reachable: BTreeSet<IpNet> = self.subnets_to_probe().collect();
        for subnet in registered.difference(&reachable) {
            update.probers.insert(*subnet, None);
        }
        for subnet in reachable {
            let is_vacant = match records.probers.get(&subnet) {
                Some(prober) => may_take_over && is_dead(&prober.node),
                None => {
                    self.has_pool_in(&subnet) || records.probers.len() < MAX_SUBNETS_WITHOUT_POOL
                }
            };
            if is_vacant {
                update
                    .probers
                    .insert(subnet, Some(self.registration_for(&subnet)));
            } else if let Some(stored) = records.probers.get(&subnet)
                && stored.node == *this_node
                && let Registration { gateways, .. } = self.registration_for(&subnet)
                && gateways != stored.gateways
            {
                let renewed = Registration {
                    gateways,
                    ..stored.clone()
                };
                update.probers.insert(subnet, Some(renewed));
            }
        }
        update.ipvs_node = match (&records.ipvs_node, self.local.has_ipvs) {
            (Some(node), false) if node == this_node => Some(None),
            // The controller ignores the IPVS entry only if its Node is deleted, so a takeover is never urgent.
            (Some(node), true) if is_dead(node) && self.election().is_first_live_node() => {
                Some(Some(this_node.clone()))
            }
            (None, true) => Some(Some(this_node.clone())),
            _ => None,
        };
        self.probe_requests.registrations = update;
        self.probe_requests.subnets = registered;
    }

    /// This speaker's registration for a subnet, without a report.
    fn registration_for(&self, subnet: &IpNet) -> Registration {
        let gateways = self.known_gateways().filter(|ip| subnet.contains(ip));
        Registration {
            node: self.params.node_name.clone(),
            gateways: gateways.collect(),
            ..Registration::default()
        }
    }

    /// The default gateways of this node, and those that the other speakers gossip.
    fn known_gateways(&self) -> impl Iterator<Item = IpAddr> {
        let gossiped = self.nodes.shared().gossip.gateways();
        self.local.gateways.iter().copied().chain(gossiped)
    }

    /// The subnets of this node that may contain other devices.
    fn subnets_to_probe(&self) -> impl Iterator<Item = IpNet> {
        let node = self.own_node.as_ref();
        let pod_networks = node.map_or(&[][..], |node| &node.pod_networks);
        self.own_networks
            .subnets()
            .copied()
            // The prefix length is 0 until the interfaces are known.
            .filter(|subnet| self.detects_conflicts() && subnet.prefix_len() > 0)
            .filter(|subnet| !pod_networks.iter().any(|pods| pods.contains(subnet)))
    }

    pub(super) fn has_pool_in(&self, subnet: &IpNet) -> bool {
        self.config()
            .into_iter()
            .flat_map(|config| &config.pools)
            .flat_map(|pool| &pool.addresses)
            .any(|cidr| cidr.contains(subnet) || subnet.contains(cidr))
    }

    /// The changes that this speaker still has to write to the ConfigMap of IP conflicts.
    pub fn conflict_update(&self) -> Update {
        let requests = &self.probe_requests;
        let Some(records) = &requests.records else {
            return Update::default();
        };
        let mut update = requests.registrations.clone();
        if let Some(report) = &requests.report {
            for subnet in &report.subnets {
                if let Some(finished) = report.for_subnet(subnet, self.registration_for(subnet))
                    && records.probers.get(subnet) != Some(&finished)
                {
                    update.probers.entry(*subnet).or_insert(Some(finished));
                }
            }
        }
        update
    }

    /// Whether a Service has an IP in its status.
    pub fn is_assigned(&self, ip: IpAddr) -> bool {
        self.election.ownership.services_with(ip) > 0
    }

    /// The MAC addresses with which this node can reply for IPs of pools. In balance-alb mode, a bond uses those of all its ports.
    pub(super) fn own_macs(&self) -> BTreeSet<MacAddr> {
        self.local
            .addresses
            .iter()
            .filter(|(address, _)| self.has_pool_in(&address.trunc()))
            .map(|(_, mac)| *mac)
            .chain(self.local.bond_ports.iter().copied())
            .take(MAX_GOSSIPED_MACS)
            .collect()
    }

    pub(super) fn report_proxy_arp(&mut self, subnet: IpNet, mac: MacAddr) {
        let message = format!(
            "the device with MAC address {mac} replies for unused IPs of {subnet} (proxy ARP), so conflict detection ignores its replies. \
             Exclude that device's own IPs from the address pools"
        );
        tracing::warn!(event = "proxyARP", %subnet, %mac, "a device replies for unused IPs, ignoring its replies to probes");
        self.reports.push_back(Effect::Record(KubernetesEvent {
            about: self.this_node(),
            warning: true,
            reason: "ProxyARP",
            message,
        }));
    }
}
