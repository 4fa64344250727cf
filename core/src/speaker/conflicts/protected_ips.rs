//! The IPs of nodes and their default gateways, which no other node may announce: the nodes would become unreachable.
//!
//! Each speaker gossips those of its own node, so that all speakers decide alike. A speaker also protects what it alone knows of: its own
//! gateway while not all speakers gossip theirs, and the IPs of a live node without a speaker. That knowledge is applied after the election,
//! and only withholds an announcement. It can therefore never lead to two announcers.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::speaker::nodes::NodeTable;

/// The last answer of [`NodeTable::ips_without_speaker`], to find the Services that a change affects.
#[derive(Debug, Default)]
pub(in crate::speaker) struct ProtectedIps(BTreeSet<IpAddr>);

impl ProtectedIps {
    /// Follows the table of nodes, and returns the IPs whose protection has changed.
    pub(in crate::speaker) fn update(&mut self, nodes: &NodeTable) -> Vec<IpAddr> {
        let before = std::mem::replace(&mut self.0, nodes.ips_without_speaker().collect());
        before.symmetric_difference(&self.0).copied().collect()
    }

    pub(super) fn contains(&self, ip: IpAddr) -> bool {
        self.0.contains(&ip)
    }
}
