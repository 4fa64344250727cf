//! Combines the signals about a node into the one [`NodeHealth`] that the election reads. [`crate::speaker::nodes`] lists the signals.
//!
//! Memberlist has already merged its probes and heartbeats into the list of members. The other signals come from [`super::signals`], which
//! gives out only what all speakers know.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::memberlist::{Forwarding, Metadata, Networks, PodNetwork, Reach};
use ipnet::IpNet;

use super::distant::DistantNodes;
use super::signals::{Gossip, NodeObjects, Nodes};
use crate::reason::NodeReason;
use crate::view::{DrainRequest, NetworkCondition, Node};

/// How fit a node is to announce one IP.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeHealth {
    /// Whether the node's speaker is live. `None`: there is no list of speakers.
    pub(crate) has_speaker: Option<bool>,
    pub(crate) penalties: Penalties,
}

/// The conditions that rank a live node behind others, the most important first. The lowest value is the healthiest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Penalties {
    /// See [`SharedView::is_distant`].
    is_distant: bool,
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

impl Penalties {
    /// The penalties that keep the traffic of clients from reaching the pods.
    fn of_traffic(self) -> (bool, Reach, bool) {
        (self.has_no_network, self.reach, self.is_rebooted)
    }
}

/// How the candidates have changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CandidateChange {
    None,
    /// `worse` nodes were removed or moved back in the order, `better` ones were added or moved forward.
    Some {
        worse: Nodes,
        better: Nodes,
    },
    /// The source of the live speakers has changed.
    All,
}

impl CandidateChange {
    fn between(before: Option<&Nodes>, now: Option<&Nodes>) -> Self {
        match (before, now) {
            _ if before == now => Self::None,
            (Some(before), Some(now)) => Self::Some {
                worse: before.difference(now).cloned().collect(),
                better: now.difference(before).cloned().collect(),
            },
            _ => Self::All,
        }
    }
}

/// The half of the table that is the same for all speakers: the latest value of each signal, for all nodes.
#[derive(Debug, Default)]
pub(crate) struct SharedView {
    this_node: Arc<str>,
    /// The members of memberlist, or `None` if it is disabled or no other speaker has responded.
    members: Option<Nodes>,
    /// The nodes with a Ready speaker pod, if known.
    ready_pods: Option<Nodes>,
    /// Counts only while this speaker is isolated, because speakers in different subnets do not agree about it.
    pub(super) distant: DistantNodes,
    pub(crate) gossip: Gossip,
    /// The drained nodes, which announce nothing that another node can announce.
    pub(crate) drained: Nodes,
    /// The other nodes that want to be drained.
    drained_others: Nodes,
    /// See [`SharedView::can_drain`].
    can_drain: bool,
    pub(crate) objects: NodeObjects,
}

impl SharedView {
    pub(super) fn new(this_node: Arc<str>) -> Self {
        Self {
            can_drain: this_node.is_empty(),
            this_node,
            ..Self::default()
        }
    }

    pub(crate) fn of(&self, node: &Arc<str>, ip: IpAddr) -> NodeHealth {
        NodeHealth {
            has_speaker: self.live().map(|live| live.contains(node)),
            penalties: Penalties {
                is_distant: self.is_distant(node),
                has_no_network: self.gossip.has_no_network(node),
                reach: self.reach(node, ip),
                is_rebooted: self.gossip.forwarding(node) == Some(Forwarding::Pending),
                is_not_ready: !self.has_members() && !self.is_ready(node),
                is_drained: self.drained.contains(node),
            },
        }
    }

    /// Why a node with these penalties ranks last. `best` are the penalties of the healthiest candidate.
    pub(crate) fn why_last(
        &self,
        node: &str,
        penalties: Penalties,
        best: Penalties,
    ) -> Option<NodeReason> {
        if penalties.is_drained {
            return Some(NodeReason::Drained);
        }
        if penalties.is_distant && !best.is_distant {
            return Some(NodeReason::Distant);
        }
        if penalties.of_traffic() <= best.of_traffic() {
            return None;
        }
        // An observer has no gossip about the condition, but has all Nodes.
        let has_no_network = penalties.has_no_network || self.has_no_network(node);
        Some(match (penalties.reach, self.gossip.forwarding(node)) {
            _ if has_no_network => NodeReason::NoNetwork,
            // No node has a link in the subnet of a routed IP.
            (Reach::No, _) if best.reach != Reach::No => NodeReason::NoLink,
            (_, Some(Forwarding::Pending)) => NodeReason::Rebooted,
            (_, Some(Forwarding::Ready)) => NodeReason::NewLink,
            (_, None) => NodeReason::NewLinkOrReboot,
        })
    }

    pub(super) fn set_members(
        &mut self,
        members: Option<&BTreeMap<Arc<str>, Metadata>>,
    ) -> CandidateChange {
        self.can_drain =
            members.is_some_and(|members| members.values().all(|metadata| metadata.can_drain));
        self.drained_others = members
            .into_iter()
            .flatten()
            .filter(|(node, metadata)| metadata.is_drained && **node != self.this_node)
            .map(|(node, _)| node.clone())
            .collect();
        let members = members.map(|all| self.with_this_node(all.keys().cloned().collect()));
        let before = std::mem::replace(&mut self.members, members);
        if std::mem::replace(&mut self.objects.has_memberlist, true) {
            CandidateChange::between(before.as_ref(), self.members())
        } else {
            CandidateChange::All
        }
    }

    /// Whether the other live speakers learn of a drain, and take over. Without gossip they do not learn of it, and MetalLB's ignore it.
    /// A drained node must then keep all its announcements.
    pub(crate) fn can_drain(&self) -> bool {
        self.can_drain
    }

    pub(super) fn update_drained(&mut self, is_this_node_drained: bool) -> bool {
        let drained = self
            .drained_others
            .iter()
            .chain(is_this_node_drained.then_some(&self.this_node))
            .filter(|_| self.can_drain)
            .cloned()
            .collect();
        std::mem::replace(&mut self.drained, drained) != self.drained
    }

    /// Replaces a Node. `None`: it was deleted.
    pub(super) fn set_node(&mut self, name: &Arc<str>, node: Option<Node>) -> CandidateChange {
        // Speakers exchange this by memberlist. An observer has only the Nodes.
        if self.this_node.is_empty()
            && node
                .as_ref()
                .is_some_and(|node| node.drain != DrainRequest::None)
        {
            self.drained_others.insert(name.clone());
            self.update_drained(false);
        }
        let was_ready = self.is_ready(name);
        let before = self.objects.get(name).cloned();
        self.objects.set(name, node);
        let (is_ready, now) = (self.is_ready(name), self.objects.get(name));
        let others = |node: &Node| Node {
            ready: true,
            ..node.clone()
        };
        let addresses =
            |node: Option<&Node>| node.map(|node| node.addresses.clone()).unwrap_or_default();
        let has_moved = addresses(before.as_ref()) != addresses(now);
        let has_changed = before.as_ref().map(others) != now.map(others);
        if has_moved || has_changed && self.objects.selects_nodes {
            return CandidateChange::All;
        }
        if was_ready == is_ready || self.has_members() {
            return CandidateChange::None;
        }
        let (one, none) = (Nodes::from([name.clone()]), Nodes::new());
        let (worse, better) = if is_ready { (none, one) } else { (one, none) };
        CandidateChange::Some { worse, better }
    }

    pub(crate) fn members(&self) -> Option<&Nodes> {
        self.members.as_ref()
    }

    pub(crate) fn has_members(&self) -> bool {
        self.members.is_some()
    }

    /// Whether memberlist runs, and no other speaker has responded.
    pub(super) fn is_isolated(&self) -> bool {
        self.objects.has_memberlist && !self.has_members()
    }

    /// Whether this speaker is isolated, and the speaker pod of another node has an IP in none of this node's subnets.
    pub(crate) fn is_distant(&self, node: &str) -> bool {
        self.is_isolated() && self.distant.contains(node) && *node != *self.this_node
    }

    /// Replaces the nodes with a Ready speaker pod. An empty list counts as none: no pod is Ready yet, or
    /// the configured labels match no pod.
    pub(super) fn set_ready_pods(&mut self, nodes: Option<Nodes>) -> CandidateChange {
        let nodes = nodes
            .filter(|nodes| !nodes.is_empty())
            .map(|nodes| self.with_this_node(nodes));
        let before = std::mem::replace(&mut self.ready_pods, nodes);
        if self.has_members() {
            CandidateChange::None
        } else {
            CandidateChange::between(before.as_ref(), self.live())
        }
    }

    pub(crate) fn has_ready_pod(&self, node: &str) -> bool {
        self.ready_pods
            .as_ref()
            .is_some_and(|nodes| nodes.contains(node))
    }

    /// Whether this node sees fewer than half of the speakers that Kubernetes counts as Ready.
    pub(crate) fn is_in_minority(&self) -> bool {
        let all = self.ready_pods.as_ref().map_or(0, Nodes::len);
        self.members().is_none_or(|members| 2 * members.len() < all)
    }

    pub(crate) fn networks_of(&self, node: &str) -> Option<&Networks> {
        self.gossip.networks().get(node)
    }

    /// Whether clients reach another node in a subnet.
    pub(crate) fn has_other_in(&self, network: &IpNet) -> bool {
        self.gossip.networks().iter().any(|(node, networks)| {
            *node != self.this_node && networks.reach(network.addr()) < Reach::No
        })
    }

    fn reach(&self, node: &str, ip: IpAddr) -> Reach {
        self.networks_of(node)
            .map_or(Reach::Yes, |networks| networks.reach(ip))
    }

    /// Whether the condition `NetworkUnavailable` of a shared Node object is set, and is not held down.
    pub(crate) fn has_no_network(&self, node: &str) -> bool {
        let object = self.objects.get(node);
        object.is_some_and(|object| self.is_in_effect(node, object.network))
    }

    /// Whether a node with this condition counts as having no network.
    pub(crate) fn is_in_effect(&self, node: &str, condition: NetworkCondition) -> bool {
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
    pub(crate) fn live(&self) -> Option<&Nodes> {
        self.members.as_ref().or(self.ready_pods.as_ref())
    }

    /// A node without a Node object is not Ready, unless the speakers do not watch each other's Nodes.
    pub(crate) fn is_ready(&self, node: &str) -> bool {
        !self.objects.are_shared() || self.objects.get(node).is_some_and(|node| node.ready)
    }

    fn with_this_node(&self, mut nodes: Nodes) -> Nodes {
        if !self.this_node.is_empty() {
            nodes.insert(self.this_node.clone());
        }
        nodes
    }
}
