//! Combines the signals about a node into the one [`NodeHealth`] that the election reads. ARCHITECTURE.md has a table of the signals.
//!
//! Memberlist has already merged its probes and heartbeats into the list of members. The other signals come from [`super::shared`], which
//! gives out only what all speakers know.

use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::memberlist::{Forwarding, Networks, PodNetwork, Reach};
use ipnet::IpNet;

use super::shared::{Gossip, NodeObjects, Nodes};
use crate::reason::NodeReason;
use crate::view::NetworkCondition;

/// How fit a node is to announce one IP.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeHealth {
    /// Whether the node's speaker is live. `None`: there is no list of speakers.
    pub(super) has_speaker: Option<bool>,
    pub(super) handicaps: Handicaps,
}

/// The conditions that rank a live node behind others, the most important first. The lowest value is the healthiest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Handicaps {
    /// Whether the node's condition `NetworkUnavailable` is set, and is not held down.
    has_no_network: bool,
    /// How clients reach the node in the IP's subnet.
    reach: Reach,
    /// Whether the node cannot forward yet after a reboot.
    is_rebooted: bool,
    /// Always false with memberlist, which notices a failure long before Kubernetes does.
    is_not_ready: bool,
    is_drained: bool,
}

impl Handicaps {
    /// The handicaps that keep the traffic of clients from reaching the pods.
    fn of_traffic(self) -> (bool, Reach, bool) {
        (self.has_no_network, self.reach, self.is_rebooted)
    }
}

/// The latest value of each signal, for all nodes.
#[derive(Debug, Default)]
pub(super) struct HealthSignals {
    this_node: Arc<str>,
    /// The members of memberlist, or `None` if it is disabled or no other speaker has responded.
    members: Option<Nodes>,
    /// The nodes with a Ready speaker pod, if known.
    ready_pods: Option<Nodes>,
    pub(super) gossip: Gossip,
    /// The drained nodes, which announce nothing that another node can announce.
    pub(super) drained: Nodes,
    pub(super) objects: NodeObjects,
}

impl HealthSignals {
    pub(super) fn new(this_node: Arc<str>) -> Self {
        Self {
            this_node,
            ..Self::default()
        }
    }

    pub(super) fn of(&self, node: &Arc<str>, ip: IpAddr) -> NodeHealth {
        NodeHealth {
            has_speaker: self.live().map(|live| live.contains(node)),
            handicaps: Handicaps {
                has_no_network: self.gossip.has_no_network(node),
                reach: self.reach(node, ip),
                is_rebooted: self.gossip.forwarding(node) == Some(Forwarding::Pending),
                is_not_ready: !self.has_members() && !self.is_ready(node),
                is_drained: self.drained.contains(node),
            },
        }
    }

    /// Why a node with these handicaps ranks last. `best` are the handicaps of the healthiest candidate.
    pub(super) fn why_last(
        &self,
        node: &str,
        handicaps: Handicaps,
        best: Handicaps,
    ) -> Option<NodeReason> {
        if handicaps.is_drained {
            return Some(NodeReason::Drained);
        }
        if handicaps.of_traffic() <= best.of_traffic() {
            return None;
        }
        // An observer has no gossip about the condition, but has all Nodes.
        let has_no_network = handicaps.has_no_network || self.has_no_network(node);
        Some(match (handicaps.reach, self.gossip.forwarding(node)) {
            _ if has_no_network => NodeReason::NoNetwork,
            (Reach::No, _) => NodeReason::NoLink,
            (_, Some(Forwarding::Pending)) => NodeReason::Rebooted,
            (_, Some(Forwarding::Ready)) => NodeReason::NewLink,
            (_, None) => NodeReason::NewLinkOrReboot,
        })
    }

    /// Replaces the members. Returns whether this is the first member list, and the previous members.
    pub(super) fn set_members(&mut self, members: Option<Nodes>) -> (bool, Option<Nodes>) {
        let members = members.map(|nodes| self.with_this_node(nodes));
        let is_first = !std::mem::replace(&mut self.objects.has_memberlist, true);
        (is_first, std::mem::replace(&mut self.members, members))
    }

    pub(super) fn members(&self) -> Option<&Nodes> {
        self.members.as_ref()
    }

    pub(super) fn has_members(&self) -> bool {
        self.members.is_some()
    }

    /// Replaces the nodes with a Ready speaker pod, and returns the previous list. An empty list counts as none: no pod is Ready yet, or
    /// the configured labels match no pod.
    pub(super) fn set_ready_pods(&mut self, nodes: Option<Nodes>) -> Option<Nodes> {
        let nodes = nodes
            .filter(|nodes| !nodes.is_empty())
            .map(|nodes| self.with_this_node(nodes));
        std::mem::replace(&mut self.ready_pods, nodes)
    }

    /// Whether this node sees fewer than half of the speakers that Kubernetes counts as Ready.
    pub(super) fn is_in_minority(&self) -> bool {
        let all = self.ready_pods.as_ref().map_or(0, Nodes::len);
        self.members().is_none_or(|members| 2 * members.len() < all)
    }

    pub(super) fn networks_of(&self, node: &str) -> Option<&Networks> {
        self.gossip.networks().get(node)
    }

    /// Whether clients reach another node in a subnet.
    pub(super) fn has_other_in(&self, network: &IpNet) -> bool {
        self.gossip.networks().iter().any(|(node, networks)| {
            *node != self.this_node && networks.reach(network.addr()) < Reach::No
        })
    }

    fn reach(&self, node: &str, ip: IpAddr) -> Reach {
        self.networks_of(node)
            .map_or(Reach::Yes, |networks| networks.reach(ip))
    }

    /// Whether the condition `NetworkUnavailable` of a shared Node object is set, and is not held down.
    pub(super) fn has_no_network(&self, node: &str) -> bool {
        let object = self.objects.get(node);
        object.is_some_and(|object| self.is_in_effect(node, object.network))
    }

    /// Whether a node with this condition counts as having no network.
    pub(super) fn is_in_effect(&self, node: &str, condition: NetworkCondition) -> bool {
        match condition {
            NetworkCondition::Available => false,
            // With custom resources, MetalLB withdraws at once. Only Calico's restart is known to leave the node forwarding.
            NetworkCondition::Unavailable if self.objects.selects_nodes => true,
            NetworkCondition::Unavailable | NetworkCondition::CalicoIsDown => {
                self.gossip.pod_network(node) != Some(PodNetwork::Up)
            }
        }
    }

    /// The nodes with a live speaker, if known.
    pub(super) fn live(&self) -> Option<&Nodes> {
        self.members.as_ref().or(self.ready_pods.as_ref())
    }

    pub(super) fn is_ready(&self, node: &str) -> bool {
        self.objects.is_ready(node).unwrap_or_else(|| {
            self.objects.has_memberlist || self.ready_pods.is_some() || *node == *self.this_node
        })
    }

    fn with_this_node(&self, mut nodes: Nodes) -> Nodes {
        if !self.this_node.is_empty() {
            nodes.insert(self.this_node.clone());
        }
        nodes
    }
}
