//! Connects the speaker's [`Conflicts`] with the [`prober`], the table of nodes and the announcer.

use std::net::IpAddr;
use std::time::Instant;

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::memberlist::Name;
use ipnet::IpNet;

use super::announcer::{Announcer, Trigger};
use super::conflicts::Conflicts;
use super::conflicts::prober::{self, Surroundings};
use super::nodes::{CandidateChange, NodeTable};
use super::{Output, Speaker};
use crate::ip_conflicts::ProbeResult;
use crate::view::{KubernetesEvent, ObjectReference};

/// The parts that the prober reads.
struct Parts<'a> {
    announcer: &'a Announcer,
    conflicts: &'a Conflicts,
    nodes: &'a NodeTable,
}

impl Surroundings for Parts<'_> {
    fn local_network(&self) -> &LocalNetwork {
        &self.conflicts.local
    }

    fn is_assigned(&self, ip: IpAddr) -> bool {
        self.announcer.is_assigned(ip)
    }

    fn is_awaited(&self, ip: IpAddr) -> bool {
        self.conflicts.is_awaited(ip)
    }

    fn is_in_pool(&self, ip: IpAddr) -> bool {
        let config = self.announcer.config();
        config.is_some_and(|config| config.has_pool_in(&ip.into()))
    }

    fn is_bgp_peer(&self, ip: IpAddr) -> bool {
        let config = self.announcer.config();
        config.is_some_and(|config| config.peers.iter().any(|peer| peer.peer_address == ip))
    }

    fn is_node_mac(&self, mac: MacAddr) -> bool {
        let config = self.announcer.config();
        self.nodes.node_of(mac).is_some() || self.conflicts.own_macs(config).contains(&mac)
    }

    fn knows_macs_of(&self, node: &str) -> bool {
        **self.announcer.node_name() == *node || self.nodes.knows_macs_of(node)
    }
}

impl Speaker {
    /// Starts the queued IP conflict probes, and publishes the results of earlier ones.
    pub(super) fn continue_conflict_detection(&mut self, now: Instant) {
        loop {
            for ip in self.conflicts.take_ips_to_probe() {
                self.prober.start(now, ip);
            }
            let parts = Parts {
                announcer: &self.announcer,
                conflicts: &self.conflicts,
                nodes: &self.nodes,
            };
            match self.prober.poll(now, &parts) {
                Some(prober::Output::Send(batch)) => {
                    self.outputs.push_back(Output::ProbeConflicts(batch));
                }
                Some(prober::Output::ListNodes(subnet)) => {
                    self.outputs.push_back(Output::ListNodes(subnet));
                }
                Some(prober::Output::Probed(results)) => {
                    self.apply_probe_results(now, &results);
                    self.flush(now);
                }
                Some(prober::Output::NodeMacs(macs)) => self.add_node_macs(now, macs),
                Some(prober::Output::ProxyArp(subnet, mac)) => self.report_proxy_arp(subnet, mac),
                None => break,
            }
        }
        let update = self.conflicts.pending_update(&self.nodes);
        self.outputs.push_back(Output::UpdateConflicts(update));
    }

    pub(super) fn apply_probe_results(&mut self, now: Instant, results: &[(IpAddr, ProbeResult)]) {
        let decided = self.conflicts.probed(results);
        self.with_announcer(|announcer, context| announcer.process_addresses(context, &decided));
        self.settle(now, Trigger::Other);
    }

    pub(super) fn add_node_macs(&mut self, now: Instant, macs: Vec<(MacAddr, Name)>) {
        for (mac, node) in macs {
            self.nodes.add_probed_mac(now, node, mac);
        }
    }

    pub(super) fn set_local_network(&mut self, now: Instant, local: LocalNetwork) {
        self.handover.set_links(local.links.clone());
        let subnets = local.subnets.values().flatten().copied();
        if self.nodes.set_own_subnets(subnets) {
            self.elect_all(&CandidateChange::All);
        }
        let before = std::mem::replace(&mut self.conflicts.local, local);
        let former_gateways: Vec<IpAddr> = before
            .gateways
            .difference(&self.conflicts.local.gateways)
            .copied()
            .collect();
        self.with_announcer(|announcer, context| {
            announcer.process_addresses(context, &former_gateways);
        });
        self.settle(now, Trigger::Other);
    }

    /// Follows the table of nodes, and returns the IPs of Services whose protection has changed.
    pub(super) fn update_protected_ips(&mut self) -> Vec<IpAddr> {
        let mut changed = self.conflicts.protected.update(&self.nodes);
        changed.retain(|ip| self.announcer.is_assigned(*ip));
        changed
    }

    pub(super) fn tick_conflict_detection(&mut self, now: Instant) {
        self.conflicts.pass_time(now);
        if self.announcer.is_running() {
            self.conflicts.update_registrations(
                now,
                self.own.subnets_with_other_devices(),
                self.announcer.config(),
                self.announcer.is_first_live_node(&self.nodes),
                &self.nodes,
            );
        }
    }

    fn report_proxy_arp(&mut self, subnet: IpNet, mac: MacAddr) {
        let message = format!(
            "the device with MAC address {mac} replies for unused IPs of {subnet} (proxy ARP), so conflict detection ignores its replies. \
             Exclude that device's own IPs from the address pools"
        );
        tracing::warn!(event = "proxyARP", %subnet, %mac, "a device replies for unused IPs, ignoring its replies to probes");
        self.outputs.push_back(Output::Record(KubernetesEvent {
            about: ObjectReference::node(self.announcer.node_name()),
            warning: true,
            reason: "ProxyARP",
            message,
        }));
    }
}
