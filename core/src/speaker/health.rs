//! Combines the signals about a node into the one [`NodeHealth`] that the election reads. ARCHITECTURE.md has a table of the signals.
//!
//! Memberlist has already merged its probes and heartbeats into the list of members. Each speaker has merged its link state, its
//! `NetworkUnavailable` hold-down and its reboot hold-down into the metadata that it gossips. A gossiped signal counts only if all
//! speakers send it, because MetalLB's speakers would otherwise elect another node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::memberlist::{Metadata, Networks, PodNetwork, Reach};
use ipnet::IpNet;

use crate::view::{NetworkCondition, Node};

pub(super) type Nodes = BTreeSet<Arc<str>>;

/// How fit a node is to announce one IP.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeHealth {
    /// Whether the node's speaker is live. `None`: there is no list of speakers.
    pub(super) has_speaker: Option<bool>,
    pub(super) has_no_network: bool,
    pub(super) handicaps: Handicaps,
}

/// The conditions that rank a live node behind others, the most important first. The lowest value is the healthiest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Handicaps {
    /// How clients reach the node in the IP's subnet.
    pub(super) reach: Reach,
    /// Always false with memberlist, which notices a failure long before Kubernetes does.
    is_not_ready: bool,
    pub(super) is_drained: bool,
}

/// The latest value of each signal, for all nodes.
#[derive(Debug, Default)]
pub(super) struct HealthSignals {
    this_node: Arc<str>,
    /// The members of memberlist, or `None` if it is disabled or no other speaker has responded.
    members: Option<Nodes>,
    has_memberlist: bool,
    /// The nodes with a Ready speaker pod, if known.
    ready_pods: Option<Nodes>,
    /// What the speakers gossip about themselves.
    pub(super) speakers: BTreeMap<Arc<str>, Metadata>,
    /// Whether all speakers report how clients reach them.
    knows_networks: bool,
    /// Whether all speakers apply a hold-down to the condition `NetworkUnavailable`.
    has_hold_down: bool,
    /// The drained nodes, which announce nothing that another node can announce.
    pub(super) drained: Nodes,
    /// `None`: the Node was deleted. With memberlist and the ConfigMap, only this node is known.
    pub(super) objects: BTreeMap<Arc<str>, Option<Node>>,
    /// See [`Format::select_nodes`](ferrolb_compat::Format::select_nodes).
    pub(super) selects_nodes: bool,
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
            has_no_network: self.has_no_network(node),
            handicaps: Handicaps {
                reach: self.reach(node, ip),
                is_not_ready: !self.has_members() && !self.is_ready(node),
                is_drained: self.drained.contains(node),
            },
        }
    }

    /// Replaces the members. Returns whether this is the first member list, and the previous members.
    pub(super) fn set_members(&mut self, members: Option<Nodes>) -> (bool, Option<Nodes>) {
        let members = members.map(|nodes| self.with_this_node(nodes));
        let is_first = !std::mem::replace(&mut self.has_memberlist, true);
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

    /// Sets what the speakers report about themselves. Returns whether their interfaces or subnets have changed.
    pub(super) fn set_speakers(&mut self, speakers: BTreeMap<Arc<str>, Metadata>) -> bool {
        let before = std::mem::replace(&mut self.speakers, speakers);
        self.knows_networks = self
            .speakers
            .values()
            .all(|speaker| speaker.networks.is_some());
        self.has_hold_down = self
            .speakers
            .values()
            .all(|speaker| speaker.pod_network.is_some());
        let deciding = |(node, speaker): (_, &Metadata)| {
            let (interfaces, networks) =
                (speaker.missing_interfaces.clone(), speaker.networks.clone());
            (Arc::clone(node), interfaces, networks, speaker.pod_network)
        };
        !before
            .iter()
            .map(deciding)
            .eq(self.speakers.iter().map(deciding))
    }

    pub(super) fn networks_of(&self, node: &str) -> Option<&Networks> {
        let speaker = self.speakers.get(node).filter(|_| self.knows_networks);
        speaker?.networks.as_ref()
    }

    /// Whether clients reach another node in a subnet.
    pub(super) fn has_other_in(&self, network: &IpNet) -> bool {
        let mut others = self.speakers.keys().filter(|node| **node != self.this_node);
        others.any(|node| {
            let networks = self.networks_of(node);
            networks.is_some_and(|networks| networks.reach(network.addr()) < Reach::No)
        })
    }

    fn reach(&self, node: &str, ip: IpAddr) -> Reach {
        self.networks_of(node)
            .map_or(Reach::Yes, |networks| networks.reach(ip))
    }

    /// Whether a node's condition `NetworkUnavailable` is set, and is not held down.
    pub(super) fn has_no_network(&self, node: &str) -> bool {
        let is_held_down = || {
            let verdict = self
                .speakers
                .get(node)
                .and_then(|speaker| speaker.pod_network);
            self.has_hold_down && verdict == Some(PodNetwork::Up)
        };
        match self.object(node).map(|node| node.network) {
            None | Some(NetworkCondition::Available) => false,
            // With custom resources, MetalLB withdraws at once. Only Calico's restart is known to leave the node forwarding.
            Some(NetworkCondition::Unavailable) if self.selects_nodes => true,
            Some(NetworkCondition::Unavailable | NetworkCondition::CalicoIsDown) => !is_held_down(),
        }
    }

    pub(super) fn object(&self, name: &str) -> Option<&Node> {
        self.objects.get(name)?.as_ref()
    }

    /// The nodes with a live speaker, if known.
    pub(super) fn live(&self) -> Option<&Nodes> {
        self.members.as_ref().or(self.ready_pods.as_ref())
    }

    pub(super) fn is_ready(&self, node: &str) -> bool {
        match self.objects.get(node) {
            Some(node) => node.as_ref().is_some_and(|node| node.ready),
            None => self.has_memberlist || self.ready_pods.is_some() || *node == *self.this_node,
        }
    }

    fn with_this_node(&self, mut nodes: Nodes) -> Nodes {
        if !self.this_node.is_empty() {
            nodes.insert(self.this_node.clone());
        }
        nodes
    }
}
