//! Elects the node that announces a Service by layer 2.
//!
//! Like in MetalLB, the node with the lowest SHA-256 of `<node name>#<first IP>` announces. The hash must not change: during a
//! rolling upgrade, MetalLB's speakers and ours must elect the same node.
//!
//! **All speakers elect from the same input.** An [`Election`] learns about nodes only from the [`SharedView`]. What this speaker alone
//! knows cannot change the result. It can only keep the elected node from announcing a protected IP: see `conflicts/protected_ips.rs`. The
//! node's own drain state and claims are the exceptions, because the node uses them a moment before its gossip has reached the others.
//!
//! An isolated speaker is another exception: it ranks the nodes of other subnets last, so each subnet has its own announcer.
//!
//! The candidates are the nodes with a live speaker. With externalTrafficPolicy Local, they also need a ready endpoint. The live
//! speakers are determined by the first available source:
//!
//! 1. The members of memberlist, as in 0.12. Pod and Node conditions are ignored.
//! 2. The nodes with a Ready speaker pod. Nodes that are not Ready come last: the watch on Nodes reports a failed node before the
//!    list of pods does.
//! 3. The nodes with a ready endpoint, regardless of the policy. 0.12 would announce nothing in that situation.
//!    Endpoints can name nodes that do not exist; without memberlist, all Nodes are known, and such nodes come last too.
//!
//! With custom resources, only nodes that the advertisements select are candidates, and nodes with a preference come first. Nodes that are
//! excluded from external load balancers or have no network are not candidates. kubeadm and Talos exclude all control plane nodes, so these
//! are candidates nevertheless while no other node has a live speaker. Nodes without any of the advertisements' interfaces come last: if
//! there is no other, the elected one reports the error.
//!
//! With sticky ownership, the node that has held the address longest precedes the hash: see [`Ownership`].
//!
//! Nodes that clients cannot reach come after all others, if all speakers report how clients reach them: the link to the clients may be
//! down while the nodes reach each other by another network. The same applies to the condition `NetworkUnavailable` with the ConfigMap.
//!
//! A rebooted node comes last until it forwards, if all speakers report that.
//!
//! Only the node that has an IP as its own address is a candidate for that IP, because any other node would make it unreachable.
//!
//! Drained nodes come last, too, if the speakers gossip and all know how to drain: their addresses move, unless no other node can announce them.
//!
//! The fields of [`Rank`] give the order of these criteria.
//!
//! This speaker always counts as live, although its own pod becomes Ready only after its start.
//!
//! While a change propagates, two nodes may announce the same address. Both forward the traffic, and clients keep using the one in their
//! neighbour cache. As in 0.12, the first IP of a dual-stack Service decides for both. If Services that share an IP have different
//! winners, see [`super::shared_ips`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_compat::names::{LABEL_EXCLUDED_NODE, LABELS_CONTROL_PLANE};
use ring::digest::{SHA256, digest};

use super::claims::Interfaces;
use super::ownership::Ownership;
use super::service_state::ServiceState;
use crate::config::{L2Advertisement, Selector};
use crate::ip::bits;
use crate::reason::NodeReason;
use crate::speaker::nodes::{CandidateChange, Nodes, Penalties, SharedView};
use crate::text::MAX_NAMES;
use crate::view::Labels;

/// Whether a node lacks interfaces, and its weight.
type Preference = (bool, Reverse<u32>);

/// The election criteria of a node for a Service, the most important first. The node with the lowest rank announces.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank<P = Preference> {
    penalties: Penalties,
    preference: P,
    claim: u32,
    hash: Option<[u8; 32]>,
}

/// What the election needs besides the nodes.
#[derive(Debug, Default)]
pub(super) struct ElectionRules {
    pub(super) this_node: Arc<str>,
    /// Whether conflict detection is off, so that any node may announce the IP of another node.
    pub(super) ignores_node_ips: bool,
    pub(super) ownership: Ownership,
    ignore_exclude_label: bool,
    /// Whether control plane nodes ignore the exclude-from-external-load-balancers label, because all nodes with a live speaker have it.
    needs_control_plane: bool,
}

impl ElectionRules {
    pub(super) fn new(this_node: Arc<str>, ignore_exclude_label: bool) -> Self {
        Self {
            this_node,
            ignore_exclude_label,
            ..Self::default()
        }
    }

    pub(super) fn among<'a>(&'a self, health: &'a SharedView) -> Election<'a> {
        Election {
            rules: self,
            health,
        }
    }

    /// Decides whether control plane nodes ignore the exclude-from-external-load-balancers label. Returns whether that has changed.
    pub(super) fn update_control_plane(&mut self, health: &SharedView) -> bool {
        let election = self.among(health);
        let needs_control_plane = health.objects.selects_nodes
            && match health.live() {
                Some(live) => live.iter().all(|node| election.has_exclude_label(node)),
                None => (health.objects.names()).all(|node| election.has_exclude_label(node)),
            };
        std::mem::replace(&mut self.needs_control_plane, needs_control_plane) != needs_control_plane
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Election<'a> {
    rules: &'a ElectionRules,
    pub(super) health: &'a SharedView,
}

impl<'a> Election<'a> {
    /// The nodes that have an IP as their own address.
    pub(super) fn nodes_with(self, ip: IpAddr) -> impl Iterator<Item = &'a Arc<str>> {
        let SharedView {
            gossip, objects, ..
        } = self.health;
        [gossip.owners_of(ip), objects.owners_of(ip)]
            .into_iter()
            .flatten()
            .flatten()
    }

    pub(super) fn is_node_ip(&self, ip: IpAddr) -> bool {
        self.nodes_with(ip).next().is_some()
    }

    /// Whether another node has one of these addresses. That node would become unreachable if `node` announced the address.
    pub(super) fn is_of_other(&self, node: &Arc<str>, addresses: &[IpAddr]) -> bool {
        let is_of_other =
            |ip: &IpAddr| self.is_node_ip(*ip) && self.nodes_with(*ip).all(|owner| owner != node);
        !self.rules.ignores_node_ips && addresses.iter().any(is_of_other)
    }

    /// The names of all interfaces on which this node announces a Service with these advertisements.
    pub(super) fn interfaces(&self, advertisements: &[&L2Advertisement]) -> Interfaces {
        let selects = |advertisement| self.selects(advertisement, &self.rules.this_node);
        // This node can announce a shared IP because it has won another Service.
        let is_selected = advertisements.iter().copied().any(selects);
        let selected = advertisements
            .iter()
            .filter(|advertisement| !is_selected || selects(advertisement))
            .map(|advertisement| &advertisement.interfaces);
        if selected.clone().any(Vec::is_empty) {
            return Interfaces::default();
        }
        let names: BTreeSet<&String> = selected.flatten().collect();
        names.into_iter().cloned().collect()
    }

    fn selects(&self, advertisement: &L2Advertisement, node: &Arc<str>) -> bool {
        let selectors = &advertisement.node_selectors;
        let labels = self.labels(node);
        selectors.is_empty() || labels.is_some_and(|labels| Selector::any(selectors, labels))
    }

    /// Why the node must not announce anything.
    pub(super) fn exclusion(&self, node: &Arc<str>) -> Option<NodeReason> {
        if !self.health.objects.selects_nodes {
            None
        } else if self.health.has_no_network(node) {
            Some(NodeReason::NoNetwork)
        } else if self.has_exclude_label(node) && !self.ignores_exclude_label(node) {
            Some(NodeReason::Excluded)
        } else {
            None
        }
    }

    fn has_label(&self, node: &str, names: &[&str]) -> bool {
        let labels = self.labels(node);
        labels.is_some_and(|labels| names.iter().any(|name| labels.contains_key(*name)))
    }

    fn has_exclude_label(&self, node: &str) -> bool {
        self.has_label(node, &[LABEL_EXCLUDED_NODE])
    }

    fn ignores_exclude_label(&self, node: &str) -> bool {
        self.rules.ignore_exclude_label
            || self.rules.needs_control_plane && self.has_label(node, &LABELS_CONTROL_PLANE)
    }

    /// Whether this node announces despite the exclude-from-external-load-balancers label, without being configured to ignore it.
    pub(super) fn is_needed_although_excluded(&self) -> bool {
        !self.rules.ignore_exclude_label
            && self.has_exclude_label(&self.rules.this_node)
            && self.ignores_exclude_label(&self.rules.this_node)
    }

    /// Whether a node lacks the interfaces of the advertisements of a Service, and the sum of the weights that they give to it.
    fn preference(
        &self,
        node: &Arc<str>,
        state: ServiceState<'_>,
    ) -> Result<Preference, NodeReason> {
        if state.pool.layer2.is_empty() {
            return Ok(Preference::default());
        }
        if let Some(reason) = self.exclusion(node) {
            return Err(reason);
        }
        let weight = |advertisement: &L2Advertisement| -> u32 {
            let labels = self.labels(node);
            let preferred = advertisement.preferred_nodes.iter();
            preferred
                .filter(|(_, selector)| labels.is_some_and(|labels| selector.matches(labels)))
                .map(|(weight, _)| weight)
                .sum()
        };
        let lacks_interfaces = |advertisement: &L2Advertisement| {
            let is_missing = |name: &String| self.health.gossip.lacks_interface(node, name);
            !advertisement.interfaces.is_empty() && advertisement.interfaces.iter().all(is_missing)
        };
        let advertisements = state.pool.layer2_for(&state.service.labels);
        advertisements
            .filter(|advertisement| self.selects(advertisement, node))
            .map(|advertisement| {
                (
                    lacks_interfaces(advertisement),
                    Reverse(weight(advertisement)),
                )
            })
            .reduce(|(lacks, Reverse(sum)), (also_lacks, Reverse(weight))| {
                (lacks && also_lacks, Reverse(sum.saturating_add(weight)))
            })
            .ok_or(NodeReason::NotSelected)
    }

    /// The rank of a node in the election for a Service, or why the node cannot announce the Service.
    fn rank(&self, node: &Arc<str>, state: ServiceState<'_>) -> Result<Rank, NodeReason> {
        let addresses = &state.service.addresses;
        let health = self.health.of(node, addresses[0]);
        if health.has_speaker == Some(false) {
            return Err(NodeReason::NoSpeaker);
        }
        // Without a list of speakers, the nodes with an endpoint are the candidates.
        let needs_endpoint = state.service.is_local || health.has_speaker.is_none();
        if needs_endpoint && !state.endpoints.is_on(node) {
            return Err(NodeReason::NoEndpoint);
        }
        if self.is_of_other(node, addresses) {
            return Err(NodeReason::OtherHost);
        }
        let preference = self.preference(node, state)?;
        Ok(self.rank_with(node, addresses, health.penalties, preference))
    }

    /// The rank of a node for one IP. The lowest `preference` wins among equally healthy nodes.
    pub(super) fn rank_by<P>(&self, node: &Arc<str>, ip: IpAddr, preference: P) -> Rank<P> {
        self.rank_with(node, &[ip], self.health.of(node, ip).penalties, preference)
    }

    fn rank_with<P>(
        &self,
        node: &Arc<str>,
        addresses: &[IpAddr],
        penalties: Penalties,
        preference: P,
    ) -> Rank<P> {
        let ip = addresses[0];
        let claim = if *node == self.rules.this_node {
            self.rules.ownership.own_claim(ip, addresses)
        } else {
            self.rules.ownership.claim_of(node, ip)
        };
        // Go and Rust both format addresses as in RFC 5952.
        let hash = digest(&SHA256, format!("{node}#{ip}").as_bytes());
        Rank {
            penalties,
            preference,
            claim,
            hash: hash.as_ref().first_chunk::<32>().copied(),
        }
    }

    /// The given nodes that can announce a Service, with their ranks. The lowest rank wins.
    fn able<'n>(
        &self,
        nodes: impl IntoIterator<Item = &'n Arc<str>>,
        state: ServiceState<'_>,
    ) -> impl Iterator<Item = (Rank, &'n Arc<str>)> {
        let rank = move |node| Some((self.rank(node, state).ok()?, node));
        nodes.into_iter().filter_map(rank)
    }

    /// The nodes that may be able to announce a Service.
    fn nodes_for<'n>(&'n self, state: ServiceState<'n>) -> impl Iterator<Item = &'n Arc<str>> {
        let live = self.health.live().filter(|_| !state.service.is_local);
        let ready = state.endpoints.nodes.iter();
        let ready = ready.filter(move |_| live.is_none());
        live.into_iter().flatten().chain(ready)
    }

    /// Elects the owner.
    pub(super) fn owner(&self, state: ServiceState<'_>) -> Option<Arc<str>> {
        let able = self.able(self.nodes_for(state), state);
        able.min().map(|(_, node)| node.clone())
    }

    /// Elects the owner after a change of the candidates. Avoids a full election for Services that keep their owner.
    pub(super) fn next_owner(
        &self,
        state: ServiceState<'_>,
        owner: Option<Arc<str>>,
        change: &CandidateChange,
    ) -> Option<Arc<str>> {
        match (owner, change) {
            (owner, CandidateChange::None) => owner,
            (Some(owner), CandidateChange::Some { worse, better }) if !worse.contains(&owner) => {
                let better = self.able(better, state).min();
                let better = better.filter(|(best, _)| {
                    let own = self.rank(&owner, state);
                    !own.is_ok_and(|own| own < *best)
                });
                Some(better.map_or(owner, |(_, node)| node.clone()))
            }
            _ => self.owner(state),
        }
    }

    /// The nodes that can announce a Service, the owner first.
    pub(super) fn candidates(&self, state: ServiceState<'_>) -> Vec<Arc<str>> {
        let order: BTreeMap<_, _> = self.able(self.nodes_for(state), state).collect();
        order.into_values().cloned().collect()
    }

    /// Whether another node than this one can announce a Service.
    pub(super) fn has_other_candidate(&self, state: ServiceState<'_>) -> bool {
        let mut able = self.able(self.nodes_for(state), state);
        state.endpoints.any && able.any(|(_, node)| *node != self.rules.this_node)
    }

    /// Whether a [distant](SharedView::is_distant) node can announce a Service. Its speaker then elects without this node.
    pub(super) fn has_distant_candidate(&self, state: ServiceState<'_>) -> bool {
        let distant = self
            .nodes_for(state)
            .filter(|node| self.health.is_distant(node));
        self.able(distant, state).next().is_some()
    }

    /// Why nodes cannot announce a Service, or rank last. Nodes with an endpoint are listed first.
    pub(super) fn why_none(&self, state: ServiceState<'_>) -> Vec<(Arc<str>, NodeReason)> {
        let ready = &state.endpoints.nodes;
        let others = self.health.live().into_iter().flatten();
        let others = others.filter(|node| !ready.contains(node));
        let able = self.able(self.nodes_for(state), state);
        let best = able.map(|(rank, _)| rank.penalties).min();
        let why = |node: &Arc<str>| match self.rank(node, state) {
            Err(reason) => Some(reason),
            Ok(rank) => self.health.why_last(node, rank.penalties, best?),
        };
        ready
            .iter()
            .chain(others)
            .filter_map(|node| Some((node.clone(), why(node)?)))
            .take(MAX_NAMES + 1)
            .collect()
    }

    /// Why another node cannot announce a Service, or is less healthy than this one.
    pub(super) fn why_behind(
        &self,
        node: &Arc<str>,
        state: ServiceState<'_>,
    ) -> Option<NodeReason> {
        match self.rank(node, state) {
            Err(reason) => Some(reason),
            Ok(rank) => {
                let own = self
                    .health
                    .of(&self.rules.this_node, state.service.addresses[0]);
                self.health.why_last(node, rank.penalties, own.penalties)
            }
        }
    }

    /// Whether this speaker is the one that reports an address's problem that affects all nodes.
    pub(super) fn is_reporter(&self, ip: IpAddr) -> bool {
        let Some(live) = self
            .health
            .live()
            .filter(|_| !self.rules.this_node.is_empty())
        else {
            return true;
        };
        let count = u128::try_from(live.len()).unwrap_or(1).max(1);
        let index = usize::try_from(bits(ip) % count).unwrap_or_default();
        live.iter().nth(index) == Some(&self.rules.this_node)
    }

    /// Picks one speaker for a job that any of them can do.
    pub(super) fn is_first_live_node(&self) -> bool {
        self.health.live().and_then(Nodes::first) == Some(&self.rules.this_node)
    }

    /// Whether no other node has a live speaker.
    pub(super) fn is_alone(&self) -> bool {
        let live = self.health.live();
        live.is_some_and(|live| live.iter().all(|node| *node == self.rules.this_node))
    }

    /// The nodes with a live speaker, or all known nodes if there is no list of speakers.
    pub(super) fn nodes(self) -> impl Iterator<Item = &'a Arc<str>> {
        let live = self.health.live();
        let objects = &self.health.objects;
        let own = Some(&self.rules.this_node).filter(|_| !objects.are_shared());
        let known = objects.names().chain(own).filter(move |_| live.is_none());
        live.into_iter().flatten().chain(known)
    }

    pub(super) fn labels(&self, node: &str) -> Option<&'a Labels> {
        self.health.objects.get(node).map(|node| &node.labels)
    }
}
