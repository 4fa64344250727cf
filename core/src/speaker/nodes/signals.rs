//! The input about nodes that is the same for all speakers. The election has no other.
//!
//! Speakers do not tell each other whom they have elected. If one of them reads something that another one does not know, two nodes
//! announce an IP, or none. The types here therefore take everything that a speaker has received, and give out only what all speakers
//! have. Their fields are private to keep it that way. What only this speaker knows stays in the [rows](super::row), which the
//! election cannot see.
//!
//! To add an input, gossip it as an `Option` in [`Metadata`], and read it in [`Gossip::new`] by [`sent_by_all`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::memberlist::{Forwarding, Metadata, Networks, PodNetwork};

use crate::view::Node;

pub(crate) type Nodes = BTreeSet<Arc<str>>;

type ByNode<T> = BTreeMap<Arc<str>, T>;

/// The nodes that have each IP. Behind NAT, several nodes have the same ExternalIP.
type IpOwners = BTreeMap<IpAddr, Nodes>;

/// The signals that all live speakers gossip.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Gossip {
    networks: ByNode<Networks>,
    has_no_network: ByNode<bool>,
    pod_network: ByNode<PodNetwork>,
    forwarding: ByNode<Forwarding>,
    missing_interfaces: ByNode<BTreeSet<String>>,
    ip_owners: IpOwners,
    gateways: ByNode<BTreeSet<IpAddr>>,
}

/// Each speaker's value of a signal, or no values if a speaker does not send the signal. MetalLB's speakers send no signal, and
/// elect without. FerroLB's leave out a signal that does not fit into their metadata.
fn sent_by_all<T>(
    speakers: &ByNode<Metadata>,
    signal: impl Fn(&Metadata) -> Option<T>,
) -> ByNode<T> {
    speakers
        .iter()
        .map(|(node, metadata)| Some((node.clone(), signal(metadata)?)))
        .collect::<Option<_>>()
        .unwrap_or_default()
}

impl Gossip {
    pub(super) fn new(speakers: &ByNode<Metadata>) -> Self {
        let gossip_ips = sent_by_all(speakers, |speaker| Some([speaker.gossip_ip?].into()));
        let node_ips = sent_by_all(speakers, |speaker| speaker.node_ips.clone());
        let mut ip_owners = IpOwners::new();
        for (node, ips) in gossip_ips.into_iter().chain(node_ips) {
            for ip in ips {
                ip_owners.entry(ip).or_default().insert(node.clone());
            }
        }
        Self {
            networks: sent_by_all(speakers, |speaker| speaker.networks.clone()),
            has_no_network: sent_by_all(speakers, |speaker| {
                speaker.networks.is_some().then_some(speaker.has_no_network)
            }),
            pod_network: sent_by_all(speakers, |speaker| speaker.pod_network),
            forwarding: sent_by_all(speakers, |speaker| speaker.forwarding),
            // The encoding cannot tell a speaker that misses no interface from one that does not report them. If MetalLB elects a node
            // that lacks the interfaces, nothing is announced either way.
            missing_interfaces: sent_by_all(speakers, |speaker| {
                Some(speaker.missing_interfaces.clone())
            }),
            ip_owners,
            gateways: sent_by_all(speakers, |speaker| speaker.gateways.clone()),
        }
    }

    /// Whether a node has the same signals in both.
    pub(crate) fn agrees_about(&self, other: &Self, node: &str) -> bool {
        // The pattern names all fields, so that a new signal cannot be forgotten. Owners and gateways are facts about IPs.
        let Self {
            networks,
            has_no_network,
            pod_network,
            forwarding,
            missing_interfaces,
            ip_owners: _,
            gateways: _,
        } = self;
        networks.get(node) == other.networks.get(node)
            && has_no_network.get(node) == other.has_no_network.get(node)
            && pod_network.get(node) == other.pod_network.get(node)
            && forwarding.get(node) == other.forwarding.get(node)
            && missing_interfaces.get(node) == other.missing_interfaces.get(node)
    }

    /// The IPs of all nodes with a live speaker.
    pub(crate) fn node_ips(&self) -> impl Iterator<Item = IpAddr> {
        self.ip_owners.keys().copied()
    }

    /// The subnets in which clients reach each node.
    pub(crate) fn networks(&self) -> &ByNode<Networks> {
        &self.networks
    }

    pub(crate) fn has_no_network(&self, node: &str) -> bool {
        self.has_no_network.get(node) == Some(&true)
    }

    pub(crate) fn pod_network(&self, node: &str) -> Option<PodNetwork> {
        self.pod_network.get(node).copied()
    }

    pub(crate) fn forwarding(&self, node: &str) -> Option<Forwarding> {
        self.forwarding.get(node).copied()
    }

    pub(crate) fn lacks_interface(&self, node: &str, interface: &str) -> bool {
        let missing = self.missing_interfaces.get(node);
        missing.is_some_and(|missing| missing.contains(interface))
    }

    /// The nodes with a live speaker that have an IP.
    pub(crate) fn owners_of(&self, ip: IpAddr) -> Option<&Nodes> {
        self.ip_owners.get(&ip)
    }

    pub(crate) fn gateways(&self) -> impl Iterator<Item = IpAddr> {
        self.gateways.values().flatten().copied()
    }

    /// A node whose default gateway is this IP.
    pub(crate) fn node_behind_gateway(&self, ip: IpAddr) -> Option<&Arc<str>> {
        self.gateways
            .iter()
            .find_map(|(node, gateways)| gateways.contains(&ip).then_some(node))
    }
}

/// The Node objects, while all speakers watch all of them.
///
/// With memberlist and the ConfigMap, a speaker watches only its own Node, unless it has seen custom resources before. The election then
/// ignores all Nodes, because the speakers know different ones.
#[derive(Debug, Default)]
pub(crate) struct NodeObjects {
    received: ByNode<Node>,
    ip_owners: IpOwners,
    pub(crate) has_memberlist: bool,
    /// See [`Format::select_nodes`](ferrolb_compat::Format::select_nodes).
    pub(crate) selects_nodes: bool,
}

impl NodeObjects {
    pub(crate) fn are_shared(&self) -> bool {
        self.selects_nodes || !self.has_memberlist
    }

    /// Replaces a Node. `None`: it was deleted.
    pub(super) fn set(&mut self, name: &Arc<str>, node: Option<Node>) {
        let before = self.received.remove(name);
        for ip in before.iter().flat_map(|node| &node.addresses) {
            if let Some(owners) = self.ip_owners.get_mut(ip) {
                owners.remove(name);
                if owners.is_empty() {
                    self.ip_owners.remove(ip);
                }
            }
        }
        for ip in node.iter().flat_map(|node| &node.addresses) {
            self.ip_owners.entry(*ip).or_default().insert(name.clone());
        }
        self.received.extend(node.map(|node| (name.clone(), node)));
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Node> {
        self.received.get(name).filter(|_| self.are_shared())
    }

    /// The names of all Nodes.
    pub(crate) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.received.keys().filter(|_| self.are_shared())
    }

    /// The Nodes that have an IP.
    pub(crate) fn owners_of(&self, ip: IpAddr) -> Option<&Nodes> {
        self.ip_owners.get(&ip).filter(|_| self.are_shared())
    }
}
