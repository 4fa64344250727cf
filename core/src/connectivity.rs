//! What FerroLB's speakers report about the subnets of their nodes, for the commands.
//!
//! A [dry run](crate::dry_run) knows no subnets. `ferrolb plan` and `migrate verify` therefore sort its candidates by these reports.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::bgp::PeerKey;
use ipnet::IpNet;

/// By the name of the node. MetalLB's speakers, and those that cannot be reached, report nothing.
pub type Reports = BTreeMap<Arc<str>, Connectivity>;

/// The report of one speaker.
#[derive(Debug, Clone, Default)]
pub struct Connectivity {
    /// For each CIDR of the layer 2 pools, whether the node is connected to it.
    pub ranges: BTreeMap<IpNet, bool>,
    /// For each of the node's peers, whether it is directly connected.
    pub peers: BTreeMap<PeerKey, bool>,
}

impl Connectivity {
    /// `None` if the speaker reports no range with this IP.
    pub fn is_connected_to(&self, ip: IpAddr) -> Option<bool> {
        let (range, is_connected) = self.ranges.range(..=IpNet::from(ip)).next_back()?;
        range.contains(&ip).then_some(*is_connected)
    }
}

/// The names of nodes, by whether the nodes have the subnet of one IP. Each list is in the order of the input.
#[derive(Default)]
pub(crate) struct NodesBySubnet {
    pub(crate) connected: Vec<Arc<str>>,
    pub(crate) unconnected: Vec<Arc<str>>,
    /// The nodes that report nothing about the IP.
    pub(crate) unknown: Vec<Arc<str>>,
}

impl NodesBySubnet {
    pub(crate) fn new<'a>(
        nodes: impl IntoIterator<Item = &'a Arc<str>>,
        ip: IpAddr,
        reports: &Reports,
    ) -> Self {
        let mut sorted = Self::default();
        for node in nodes {
            let report = reports.get(node);
            let list = match report.and_then(|report| report.is_connected_to(ip)) {
                Some(true) => &mut sorted.connected,
                Some(false) => &mut sorted.unconnected,
                None => &mut sorted.unknown,
            };
            list.push(node.clone());
        }
        sorted
    }

    /// Sorts all nodes that have sent a report.
    pub(crate) fn of_all(ip: IpAddr, reports: &Reports) -> Self {
        Self::new(reports.keys(), ip, reports)
    }

    /// Whether one node has the subnet, and another one lacks it.
    pub(crate) fn is_mixed(&self) -> bool {
        !self.connected.is_empty() && !self.unconnected.is_empty()
    }

    /// Whether there is a node, and each node reports that it lacks the subnet.
    pub(crate) fn are_all_unconnected(&self) -> bool {
        !self.unconnected.is_empty() && self.connected.is_empty() && self.unknown.is_empty()
    }
}
