//! Connects the announcer with the speaker's parts of [`crate::ip_conflicts`]: tells them about Services and the node's network, starts
//! their probes, and withholds the IPs that other devices use.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::layer2::{MacAddr, Problem as Found};
use ipnet::IpNet;

use super::{Announcer, Effect, Phase};
use crate::config::Protocol;
use crate::ip_conflicts::prober::Surroundings;
use crate::ip_conflicts::reporter::Candidate;
use crate::ip_conflicts::{ProbeResult, Records, Reply, Update};
use crate::reason::{self, Reason, Taken};
use crate::view::KubernetesEvent;

/// The maximum number of gossiped MAC addresses: more than the nodes of real clusters have in the subnets of pools, and few enough for the
/// 512 bytes of gossip metadata.
const MAX_GOSSIPED_MACS: usize = 8;

impl Surroundings for Announcer {
    fn local_network(&self) -> &LocalNetwork {
        &self.local
    }

    fn is_assigned(&self, ip: IpAddr) -> bool {
        Self::is_assigned(self, ip)
    }

    fn is_awaited(&self, ip: IpAddr) -> bool {
        self.new_ips.owner(ip).is_some() || self.reporter.is_watched(ip)
    }

    fn is_in_pool(&self, ip: IpAddr) -> bool {
        self.has_pool_in(&ip.into())
    }

    fn is_bgp_peer(&self, ip: IpAddr) -> bool {
        let mut peers = self.config().into_iter().flat_map(|config| &config.peers);
        peers.any(|peer| peer.peer_address == ip)
    }

    fn is_node_mac(&self, mac: MacAddr) -> bool {
        self.nodes.node_of(mac).is_some() || self.own_macs().contains(&mac)
    }

    fn knows_macs_of(&self, node: &str) -> bool {
        *self.params.node_name == *node || self.nodes.knows_macs_of(node)
    }
}

impl Announcer {
    pub(super) fn detects_conflicts(&self) -> bool {
        self.config()
            .is_none_or(|config| config.settings.detects_conflicts)
    }

    /// Follows a change of the IPs in a Service's status. The ownership already counts the new ones.
    pub(super) fn track_new_ips(&mut self, before: &[IpAddr], now: &[IpAddr]) {
        if self.phase != Phase::Running {
            return;
        }
        for ip in before.iter().copied() {
            if self.election.ownership.services_with(ip) == 0 {
                self.new_ips.released(ip);
            }
        }
        for ip in now.iter().filter(|ip| !before.contains(ip)) {
            let is_shared = self.election.ownership.services_with(*ip) > 1;
            let is_node_ip = self.election().is_node_ip(*ip);
            self.new_ips.assigned(*ip, is_shared || is_node_ip);
        }
    }

    /// Probes the requested IPs that have an entry in the ConfigMap. `aa74c831` may have held back their announcement.
    pub(super) fn probe_withheld_ips(&mut self) {
        let withheld: Vec<IpAddr> = self
            .load_balancers()
            .filter(|(_, service)| service.requests_ip)
            .flat_map(|(_, service)| service.addresses.iter().copied())
            .filter(|ip| self.detects_conflicts() && self.reporter.is_taken(*ip))
            .collect();
        for ip in withheld {
            self.new_ips.await_probe(ip);
            self.commands.push_back(Effect::Probe(ip));
        }
    }

    /// Starts the probes for a Service's new IPs if this speaker is about to announce them. `is_ready`: some speaker is about to announce
    /// them.
    pub(super) fn probe_new_ips(&mut self, addresses: &[IpAddr], is_planned: bool, is_ready: bool) {
        for ip in addresses {
            if !self.new_ips.is_new(*ip) {
                continue;
            }
            if is_planned {
                self.new_ips.await_probe(*ip);
                self.commands.push_back(Effect::Probe(*ip));
            } else if is_ready {
                self.new_ips.skip_probe(*ip);
            }
        }
    }

    /// The IPs of a Service that this speaker may announce by a protocol. Those in `announced` are never withdrawn.
    pub(super) fn without_conflicts(
        &self,
        addresses: &Arc<[IpAddr]>,
        announced: &[IpAddr],
        protocol: Protocol,
    ) -> Arc<[IpAddr]> {
        let has_conflict = |ip: IpAddr| match (self.new_ips.owner(ip), protocol) {
            _ if announced.contains(&ip) || !self.detects_conflicts() => false,
            (Some(Reply::Vip(_)), _) => true,
            // A route does not take an IP away from a device on the same link.
            (_, Protocol::Bgp) => false,
            (owner, Protocol::Layer2) => owner.is_some() || self.node_behind_gateway(ip).is_some(),
        };
        if !addresses.iter().any(|ip| has_conflict(*ip)) {
            return addresses.clone();
        }
        let all = addresses.iter().copied();
        all.filter(|ip| !has_conflict(*ip)).collect()
    }

    pub(super) fn set_local_network(&mut self, local: LocalNetwork) {
        let before = std::mem::replace(&mut self.local, local);
        let former_gateways = before.gateways.difference(&self.local.gateways);
        for key in self.services_with(&former_gateways.copied().collect::<Vec<_>>()) {
            self.process(&key);
        }
    }

    pub(super) fn tick_conflict_detection(&mut self, now: Instant) {
        self.new_ips.pass_time(now);
        self.reporter.pass_time(now);
        if self.phase != Phase::Running {
            return;
        }
        let candidate = Candidate {
            node: &self.params.node_name,
            subnets: self
                .subnets_to_probe()
                .map(|subnet| (subnet, self.has_pool_in(&subnet)))
                .collect(),
            gateways: self.known_gateways().collect(),
            has_ipvs: self.local.has_ipvs,
            is_first_live_node: self.election().is_first_live_node(),
            speakers: self.nodes.shared(),
        };
        self.reporter.update_registrations(now, &candidate);
    }

    pub(super) fn probed(&mut self, results: &[(IpAddr, ProbeResult)]) {
        let decided = self.new_ips.probed(results);
        for key in self.services_with(&decided) {
            self.process(&key);
        }
        self.reporter.probed(results);
        self.late_conflicts.probed(results);
    }

    pub(super) fn set_conflict_records(&mut self, now: Instant, records: Option<Box<Records>>) {
        for ip in self.reporter.set_records(records) {
            self.new_ips.clear(ip);
        }
        let requested = self.reporter.start_report(now, &self.params.node_name);
        self.commands
            .extend(requested.into_iter().map(Effect::Probe));
    }

    /// The changes that this speaker still has to write to the ConfigMap of IP conflicts.
    pub fn conflict_update(&self) -> Update {
        self.reporter
            .update(&self.params.node_name, || self.known_gateways())
    }

    /// Replaces the problems that layer 2 has found.
    pub(super) fn set_detected(&mut self, problems: Vec<Found>) {
        if self.detects_conflicts() {
            let unknown = self
                .late_conflicts
                .identify(&self.detected, &problems, &self.nodes);
            self.commands.extend(unknown.into_iter().map(Effect::Probe));
        }
        self.detected = problems;
    }

    /// The conflict that keeps this speaker from announcing one of these IPs. `is_elected`: it has won the layer 2 election.
    pub(super) fn why_withheld(&self, addresses: &[IpAddr], is_elected: bool) -> Option<Reason> {
        if !self.detects_conflicts() {
            return None;
        }
        addresses.iter().copied().find_map(|address| {
            if let Some(owner) = self.new_ips.owner(address) {
                return Some(Reason::new(reason::AddressTaken {
                    address,
                    owner,
                    result: Taken::NotAnnounced,
                }));
            }
            let node = self.node_behind_gateway(address)?.clone();
            is_elected.then(|| Reason::new(reason::DefaultGateway { address, node }))
        })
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
