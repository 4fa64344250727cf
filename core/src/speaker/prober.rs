//! This speaker's part in the controller's conflict detection. [`crate::ip_conflicts`] has the overview.
//!
//! Every second, the speaker registers for those of its subnets that have no live prober. For these subnets it handles the controller's
//! probe requests, and removes the entries of devices that are gone. Only one speaker per subnet writes, because each write reaches all
//! speakers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::MacAddr;
use ipnet::IpNet;

use super::ip_conflicts::MAX_UNANSWERED;
use super::{Effect, Phase, ProbeResult, Speaker};
use crate::ip_conflicts::{Prober, Records, Reply, Update};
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

/// The work on one request of the controller.
#[derive(Debug)]
struct Report {
    request: u32,
    subnets: BTreeSet<IpNet>,
    unfinished: BTreeSet<IpAddr>,
    replies: BTreeMap<IpAddr, Reply>,
}

#[derive(Debug, Default)]
pub(super) struct ProberState {
    /// `None`: the ConfigMap does not exist.
    records: Option<Box<Records>>,
    /// The registrations that the last tick has decided on.
    registrations: Update,
    /// The subnets that this speaker was the prober of at the last tick.
    subnets: BTreeSet<IpNet>,
    no_takeover_until: Option<Instant>,
    report: Option<Report>,
    /// Unanswered probes in a row, for each conflict entry in this speaker's subnets.
    unanswered: BTreeMap<IpAddr, u8>,
}

impl ProberState {
    pub(super) fn is_taken(&self, ip: IpAddr) -> bool {
        let records = self.records.as_ref();
        records.is_some_and(|records| records.taken.contains_key(&ip))
    }
}

impl Speaker {
    pub(super) fn set_conflict_records(&mut self, records: Option<Box<Records>>) {
        let prober = &mut self.prober;
        prober.records = records;
        // Another speaker may have registered first.
        prober.registrations = Update::default();
        let Some(records) = &prober.records else {
            return;
        };
        prober
            .unanswered
            .retain(|ip, _| records.taken.contains_key(ip));
        for ip in &records.request.ips {
            if let Some((_, report)) = records.prober_of(*ip)
                && report.request == Some(records.request.id)
                && matches!(report.replies.get(ip), None | Some(Reply::Node(_)))
            {
                self.new_ips.clear(*ip);
            }
        }
        self.start_report();
    }

    /// Starts the probes of a request that this speaker has not reported on yet.
    fn start_report(&mut self) {
        let Some(records) = &self.prober.records else {
            return;
        };
        let request = &records.request;
        let (subnets, ips): (BTreeSet<IpNet>, BTreeSet<IpAddr>) = request
            .ips
            .iter()
            .filter_map(|ip| {
                let (subnet, prober) = records.prober_of(*ip)?;
                let is_due =
                    prober.node == self.params.node_name && prober.request != Some(request.id);
                is_due.then_some((subnet, *ip))
            })
            .unzip();
        let current = self.prober.report.as_ref();
        if current.is_some_and(|report| report.request == request.id && report.subnets == subnets) {
            return;
        }
        self.commands.extend(ips.iter().copied().map(Effect::Probe));
        self.prober.report = (!ips.is_empty()).then(|| Report {
            request: request.id,
            subnets,
            unfinished: ips,
            replies: BTreeMap::new(),
        });
    }

    /// Registers for the subnets that need a prober, and gives up those that this node has left. Call this every second.
    pub(super) fn update_registrations(&mut self, now: Instant) {
        let Some(records) = &self.prober.records else {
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
        let mut lost = self.prober.subnets.difference(&registered);
        if lost.any(|subnet| records.probers.contains_key(subnet)) {
            self.prober.no_takeover_until = Some(now + TAKEOVER_BACKOFF);
        }
        let may_take_over = self.prober.no_takeover_until.is_none_or(|end| end <= now);
        let is_dead = |node: &Arc<str>| {
            self.election
                .health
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
                let prober = Prober {
                    node: this_node.clone(),
                    ..Prober::default()
                };
                update.probers.insert(subnet, Some(prober));
            }
        }
        update.ipvs_node = match (&records.ipvs_node, self.local.has_ipvs) {
            (Some(node), false) if node == this_node => Some(None),
            // The controller ignores the IPVS entry only if its Node is deleted, so a takeover is never urgent.
            (Some(node), true) if is_dead(node) && self.election.is_first_live_node() => {
                Some(Some(this_node.clone()))
            }
            (None, true) => Some(Some(this_node.clone())),
            _ => None,
        };
        self.prober.registrations = update;
        self.prober.subnets = registered;
    }

    /// The subnets of this node that may contain other devices.
    fn subnets_to_probe(&self) -> impl Iterator<Item = IpNet> {
        let node = self.own_node.as_ref();
        let pod_networks = node.map_or(&[][..], |node| &node.pod_networks);
        self.own_networks
            .keys()
            .copied()
            // The prefix length is 0 until the interfaces are known.
            .filter(|subnet| self.detects_conflicts() && subnet.prefix_len() > 0)
            .filter(|subnet| !pod_networks.iter().any(|pods| pods.contains(subnet)))
    }

    fn has_pool_in(&self, subnet: &IpNet) -> bool {
        self.config()
            .into_iter()
            .flat_map(|config| &config.pools)
            .flat_map(|pool| &pool.addresses)
            .any(|cidr| cidr.contains(subnet) || subnet.contains(cidr))
    }

    /// Probes the entries in this speaker's subnets, to find out whether their devices are still there.
    pub(super) fn probe_entries_again(&mut self) {
        let Some(records) = &self.prober.records else {
            return;
        };
        let is_ours = |ip: &&IpAddr| {
            let prober = records.prober_of(**ip);
            prober.is_some_and(|(_, prober)| prober.node == self.params.node_name)
        };
        for ip in records.taken.keys().filter(is_ours) {
            self.prober.unanswered.entry(*ip).or_default();
            self.commands.push_back(Effect::Probe(*ip));
        }
    }

    pub(super) fn requested_ips_probed(&mut self, results: &[(IpAddr, ProbeResult)]) {
        for (ip, result) in results {
            if let Some(report) = &mut self.prober.report
                && report.unfinished.remove(ip)
                && let ProbeResult::Reply(reply) = result
            {
                report.replies.insert(*ip, *reply);
            }
            if let Some(unanswered) = self.prober.unanswered.get_mut(ip) {
                *unanswered = match result {
                    ProbeResult::NotProbed => *unanswered,
                    ProbeResult::Reply(Reply::Device(_) | Reply::Vip(_)) => 0,
                    ProbeResult::NoReply | ProbeResult::Reply(Reply::Node(_)) => {
                        unanswered.saturating_add(1)
                    }
                };
            }
        }
    }

    /// The changes that this speaker still has to write to the ConfigMap of IP conflicts.
    pub fn conflict_update(&self) -> Update {
        let prober = &self.prober;
        if prober.records.is_none() {
            return Update::default();
        }
        let mut update = prober.registrations.clone();
        update.taken = prober
            .unanswered
            .iter()
            .filter(|(_, unanswered)| **unanswered >= MAX_UNANSWERED)
            .map(|(ip, _)| (*ip, None))
            .collect();
        if let Some(report) = &prober.report
            && report.unfinished.is_empty()
        {
            for subnet in &report.subnets {
                let mut replies = report.replies.clone();
                replies.retain(|ip, _| subnet.contains(ip));
                update.probers.entry(*subnet).or_insert(Some(Prober {
                    node: self.params.node_name.clone(),
                    request: Some(report.request),
                    replies,
                }));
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

    /// The MAC addresses that the speakers have gossiped.
    pub fn node_macs(&self) -> BTreeSet<MacAddr> {
        let speakers = self.speakers.values();
        speakers
            .flat_map(|speaker| &speaker.macs)
            .copied()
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
