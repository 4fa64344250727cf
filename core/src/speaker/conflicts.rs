//! The speaker's part of [IP conflict detection](crate::ip_conflicts): which IPs it has to probe, and which ones it must not announce.
//!
//! The announcer tells [`Conflicts`] about new IPs, and asks it before each announcement. [`super::probing`] connects it with the
//! [`prober`].

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::layer2::{MacAddr, Problem as Found};
use ferrolb_protocols::memberlist::Name;
use ipnet::IpNet;

use self::late::LateConflicts;
use self::new_ips::NewIps;
use self::protected_ips::ProtectedIps;
use self::reporter::{Candidate, Reporter};
use super::nodes::NodeTable;
use crate::config::{Config, Protocol};
use crate::ip_conflicts::{ProbeResult, Records, Reply, Update};
use crate::reason::{self, Reason, Taken};

pub(super) mod late;
mod new_ips;
pub mod prober;
mod protected_ips;
mod reporter;

/// The maximum number of gossiped MAC addresses: more than the nodes of real clusters have in the subnets of pools, and few enough for the
/// 512 bytes of gossip metadata.
const MAX_GOSSIPED_MACS: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Conflicts {
    this_node: Name,
    /// Whether the configuration turns conflict detection off.
    pub(super) is_off: bool,
    /// This node's IPs, MAC addresses and default gateways.
    pub(super) local: LocalNetwork,
    pub(super) protected: ProtectedIps,
    pub(super) new_ips: NewIps,
    pub(super) late: LateConflicts,
    reporter: Reporter,
    /// The IPs that the prober has not got yet.
    to_probe: Vec<IpAddr>,
}

impl Conflicts {
    pub(super) fn new(this_node: Name) -> Self {
        Self {
            this_node,
            ..Self::default()
        }
    }

    pub(super) fn take_ips_to_probe(&mut self) -> Vec<IpAddr> {
        std::mem::take(&mut self.to_probe)
    }

    fn probe(&mut self, ip: IpAddr) {
        self.new_ips.await_probe(ip);
        self.to_probe.push(ip);
    }

    /// Call this for an IP that this speaker does not announce. If the IP has an entry in the ConfigMap, another speaker or an earlier
    /// process may have withheld it, so it counts as new.
    pub(super) fn follow_entry(&mut self, ip: IpAddr) {
        if !self.is_off && self.reporter.is_taken(ip) {
            self.new_ips.distrust(ip);
        }
    }

    /// Starts the probes for a Service's new IPs if this speaker is about to announce them. `is_ready`: some speaker is about to announce
    /// them.
    pub(super) fn probe_new_ips(&mut self, addresses: &[IpAddr], is_planned: bool, is_ready: bool) {
        for ip in addresses {
            if !self.new_ips.is_new(*ip) {
                continue;
            }
            if is_planned && !self.is_off {
                self.probe(*ip);
            } else if is_ready {
                self.new_ips.skip_probe(*ip);
            }
        }
    }

    /// Whether a Service must wait for a probe. Until then, it stays announced with the IPs that it had before.
    pub(super) fn must_wait(&self, addresses: &[IpAddr], announced: &[IpAddr]) -> bool {
        !self.is_off && self.new_ips.are_pending(addresses, announced)
    }

    /// The IPs of a Service that this speaker may announce by a protocol. Those in `announced` are never withdrawn.
    pub(super) fn allowed_ips(
        &self,
        addresses: &Arc<[IpAddr]>,
        announced: &[IpAddr],
        protocol: Protocol,
        nodes: &NodeTable,
    ) -> Arc<[IpAddr]> {
        let has_conflict = |ip: IpAddr| match (self.new_ips.owner(ip), protocol) {
            _ if announced.contains(&ip) || self.is_off => false,
            (Some(Reply::Vip(_)), _) => true,
            // A route does not take an IP away from a device on the same link.
            (_, Protocol::Bgp) => false,
            (owner, Protocol::Layer2) => {
                owner.is_some() || self.node_behind_gateway(ip, nodes).is_some()
            }
        };
        if !addresses.iter().any(|ip| has_conflict(*ip)) {
            return addresses.clone();
        }
        let all = addresses.iter().copied();
        all.filter(|ip| !has_conflict(*ip)).collect()
    }

    /// The conflict that keeps this speaker from announcing one of these IPs. `is_elected`: it has won the layer 2 election.
    pub(super) fn why_withheld(
        &self,
        addresses: &[IpAddr],
        is_elected: bool,
        nodes: &NodeTable,
    ) -> Option<Reason> {
        if self.is_off {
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
            let node = self.node_behind_gateway(address, nodes)?.clone();
            is_elected.then(|| Reason::new(reason::DefaultGateway { address, node }))
        })
    }

    /// Whether another device has replied for an IP.
    pub(super) fn is_taken(&self, ip: IpAddr) -> bool {
        self.new_ips.owner(ip).is_some() || self.reporter.is_taken(ip)
    }

    /// Whether a Service waits until an IP is free.
    pub(super) fn is_awaited(&self, ip: IpAddr) -> bool {
        self.new_ips.owner(ip).is_some() || self.reporter.is_watched(ip)
    }

    /// Whether an IP is that of a live node without a speaker, which the election does not know.
    pub(super) fn is_of_node_without_speaker(&self, ip: IpAddr) -> bool {
        !self.is_off && self.protected.contains(ip)
    }

    /// A node whose default gateway is this IP.
    fn node_behind_gateway<'a>(&'a self, ip: IpAddr, nodes: &'a NodeTable) -> Option<&'a Name> {
        if self.local.gateways.contains(&ip) {
            Some(&self.this_node)
        } else {
            nodes.shared().gossip.node_behind_gateway(ip)
        }
    }

    /// The default gateways of this node, and those that the other speakers gossip.
    fn known_gateways(&self, nodes: &NodeTable) -> impl Iterator<Item = IpAddr> {
        let gossiped = nodes.shared().gossip.gateways();
        self.local.gateways.iter().copied().chain(gossiped)
    }

    /// The MAC addresses with which this node can reply for IPs of pools. In balance-alb mode, a bond uses those of all its ports.
    pub(super) fn own_macs(&self, config: Option<&Config>) -> BTreeSet<MacAddr> {
        self.local
            .addresses
            .iter()
            .filter(|(address, _)| {
                config.is_some_and(|config| config.has_pool_in(&address.trunc()))
            })
            .map(|(_, mac)| *mac)
            .chain(self.local.bond_ports.iter().copied())
            .take(MAX_GOSSIPED_MACS)
            .collect()
    }

    pub(super) fn pass_time(&mut self, now: Instant) {
        self.new_ips.pass_time(now);
        self.reporter.pass_time(now);
    }

    /// Decides for which of this node's subnets it offers probes to the controller, and which conflicts it has to record.
    pub(super) fn update_registrations(
        &mut self,
        now: Instant,
        subnets: impl Iterator<Item = IpNet>,
        config: Option<&Config>,
        is_first_live_node: bool,
        nodes: &NodeTable,
    ) {
        let has_pool = |subnet: &IpNet| config.is_some_and(|config| config.has_pool_in(subnet));
        let candidate = Candidate {
            node: &self.this_node,
            subnets: subnets
                .filter(|_| !self.is_off)
                .map(|subnet| (subnet, has_pool(&subnet)))
                .collect(),
            gateways: self.known_gateways(nodes).collect(),
            has_ipvs: self.local.has_ipvs,
            is_first_live_node,
            speakers: nodes.shared(),
        };
        self.reporter.update_registrations(now, &candidate);
        // A device keeps no route from being advertised.
        let is_withheld = |(ip, _): &(IpAddr, Reply)| {
            !self.is_off && config.is_some_and(|config| config.has_layer2_pool_in(&(*ip).into()))
        };
        self.reporter
            .record(self.new_ips.owners().filter(is_withheld));
    }

    /// Applies the results of probes, and returns the IPs whose announcement they change.
    pub(super) fn probed(&mut self, results: &[(IpAddr, ProbeResult)]) -> Vec<IpAddr> {
        self.reporter.probed(results);
        self.late.probed(results);
        self.new_ips.probed(results)
    }

    /// Takes the content of the ConfigMap of IP conflicts.
    pub(super) fn set_records(&mut self, now: Instant, records: Option<Box<Records>>) {
        for ip in self.reporter.set_records(records) {
            self.new_ips.exempt_from_probe(ip);
        }
        let requested = self.reporter.start_report(now, &self.this_node);
        self.to_probe.extend(requested);
    }

    /// The changes that this speaker still has to write to that ConfigMap.
    pub(super) fn pending_update(&self, nodes: &NodeTable) -> Update {
        self.reporter
            .update(&self.this_node, || self.known_gateways(nodes))
    }

    /// Follows a change of the problems that layer 2 has found.
    pub(super) fn identify_devices(
        &mut self,
        before: &[Found],
        after: &[Found],
        nodes: &NodeTable,
    ) {
        if !self.is_off {
            let unknown = self.late.identify(before, after, nodes);
            self.to_probe.extend(unknown);
        }
    }
}
