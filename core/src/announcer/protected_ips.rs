//! The IPs of nodes and their default gateways, which no other node may announce: the nodes would become unreachable.
//!
//! Each speaker gossips those of its own node, so that all speakers decide alike. A speaker also protects what it alone knows of: its own
//! gateway while not all speakers gossip theirs, and the IPs of a live node without a speaker. That knowledge is applied after the election,
//! and only withholds an announcement. It can therefore never lead to two announcers.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use super::Announcer;

impl Announcer {
    /// Follows the table of nodes, and returns the IPs whose protection has changed.
    pub(super) fn update_protected_ips(&mut self) -> Vec<IpAddr> {
        let before = std::mem::replace(
            &mut self.protected_ips,
            self.nodes.ips_without_speaker().collect(),
        );
        before
            .symmetric_difference(&self.protected_ips)
            .copied()
            .filter(|ip| self.is_assigned(*ip))
            .collect()
    }

    /// Whether another node has one of these IPs. A node keeps its IP while its speaker restarts, although it is not a member then.
    pub(super) fn is_of_other_node(&self, addresses: &[IpAddr]) -> bool {
        let is_of_former_member =
            |ip: &IpAddr| self.protected_ips.contains(ip) && !self.election().is_node_ip(*ip);
        self.election()
            .is_of_other(&self.params.node_name, addresses)
            || self.detects_conflicts() && addresses.iter().any(is_of_former_member)
    }

    /// A node whose default gateway is this IP.
    pub(super) fn node_behind_gateway(&self, ip: IpAddr) -> Option<&Arc<str>> {
        if self.local.gateways.contains(&ip) {
            Some(&self.params.node_name)
        } else {
            self.nodes.shared().gossip.node_behind_gateway(ip)
        }
    }

    /// The addresses of this Node that the other speakers need to know.
    pub(super) fn node_ips_to_gossip(&self) -> BTreeSet<IpAddr> {
        self.in_layer2_pools(self.own_node.iter().flat_map(|node| &node.addresses))
    }

    /// The default gateways of this node that the other speakers need to know.
    pub(super) fn gateways_to_gossip(&self) -> BTreeSet<IpAddr> {
        self.in_layer2_pools(self.local.gateways.iter())
    }

    fn in_layer2_pools<'a>(&self, ips: impl Iterator<Item = &'a IpAddr>) -> BTreeSet<IpAddr> {
        ips.copied()
            .filter(|ip| self.announces_in(&(*ip).into()))
            .collect()
    }
}
