//! What a speaker knows about its own node. The election must not read it: the other speakers learn only what this one gossips.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_protocols::layer2::Problem;
use ipnet::IpNet;

use self::network_condition::HoldDown;
use self::networks::OwnNetworks;
use super::nodes::NodeTable;
use crate::config::Config;
use crate::view::Node;

mod network_condition;
mod networks;

#[derive(Debug, Default)]
pub(super) struct OwnNode {
    /// `None` until the Node is read, and after its deletion.
    pub(super) object: Option<Node>,
    pub(super) networks: OwnNetworks,
    pub(super) network_condition: HoldDown,
    /// The interfaces of L2Advertisements that this node does not have.
    pub(super) missing_interfaces: BTreeSet<String>,
    /// The problems that layer 2 sees now.
    pub(super) layer2_problems: Vec<Problem>,
    /// Whether a false alarm would reset connections: see [`Handover::gap`](super::handover::Handover::gap).
    pub(super) has_handover_gap: bool,
}

impl OwnNode {
    /// Why this speaker cannot serve the layer 2 pools. `None`: it can, or no pool uses layer 2.
    pub(super) fn layer2_outage(&self, config: Option<&Config>) -> Option<&str> {
        // Without sockets, layer 2 detects no other problem.
        let [Problem::Unavailable { error }] = &self.layer2_problems[..] else {
            return None;
        };
        config?.has_layer2_pool().then_some(error)
    }

    /// Whether this node's condition `NetworkUnavailable` is set, and is not held down.
    pub(super) fn has_no_network(&self, nodes: &NodeTable) -> bool {
        self.object
            .as_ref()
            .is_some_and(|node| nodes.shared().is_in_effect(&node.name, node.network))
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &IpAddr> {
        self.object.iter().flat_map(|node| &node.addresses)
    }

    pub(super) fn pod_networks(&self) -> &[IpNet] {
        self.object.as_ref().map_or(&[], |node| &node.pod_networks)
    }

    /// The subnets of this node that may contain other devices.
    pub(super) fn subnets_with_other_devices(&self) -> impl Iterator<Item = IpNet> {
        self.networks
            .subnets()
            .copied()
            // The prefix length is 0 until the interfaces are known.
            .filter(|subnet| subnet.prefix_len() > 0)
            .filter(|subnet| !self.pod_networks().iter().any(|pods| pods.contains(subnet)))
    }
}
