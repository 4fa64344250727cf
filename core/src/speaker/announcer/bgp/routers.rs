//! Which peers have the route to an address, and why others do not.
//!
//! Speakers report to each other which of their sessions are established. MetalLB's speakers do not, so their peers count as if they had
//! the route.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::bgp::{Families, PeerKey, Sessions};

use super::peers;
use super::routes::{Advertisement, route_attributes};
use crate::config::{Config, Peer, Selector};
use crate::ip::IpFamily;
use crate::reason::{self, NodeReason, PeerReason, Reason};
use crate::speaker::announcer::service_state::{Pool, ServiceState};
use crate::speaker::announcer::{Announcer, Route};
use crate::speaker::nodes::NodeTable;
use crate::text::MAX_NAMES;
use crate::view::{Labels, ObjectKey};

/// What decides which routers get the routes of a Service.
pub(crate) struct Routers<'a> {
    announcer: &'a Announcer,
    nodes: &'a NodeTable,
    config: &'a Config,
    state: ServiceState<'a>,
}

/// Caches why routers do not have a route, for Services that differ only in their address: there may be thousands.
pub(crate) type RouteCache<'a> = BTreeMap<Conditions<'a>, Option<Reason>>;

/// All that decides whether routers have the route to an address.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Conditions<'a> {
    pool: *const Pool,
    family: IpFamily,
    has_layer2: bool,
    /// The Service's labels. `None`: no advertisement selects Services by label.
    labels: Option<&'a Labels>,
    /// The nodes with an endpoint, if externalTrafficPolicy is Local.
    endpoints: Option<&'a [Arc<str>]>,
}

impl Announcer {
    /// `None`: the Service does not use BGP, or has no endpoint for it.
    pub(in crate::speaker::announcer) fn routers<'a>(
        &'a self,
        state: ServiceState<'a>,
        nodes: &'a NodeTable,
    ) -> Option<Routers<'a>> {
        let routers = Routers {
            announcer: self,
            nodes,
            config: self.config()?,
            state,
        };
        let uses_bgp = routers.advertisements().next().is_some();
        (uses_bgp && routers.state.endpoints.any_for_bgp).then_some(routers)
    }

    /// Whether a router has the route to an address of a Service from this node. Also true if that is not known.
    pub(in crate::speaker) fn has_route(
        &self,
        nodes: &NodeTable,
        node: &Arc<str>,
        service: &ObjectKey,
        ip: IpAddr,
    ) -> bool {
        let entry = self.services.get(service);
        let state = entry.and_then(|entry| self.pools.state_of(entry).ok());
        let routers = state.and_then(|state| self.routers(state, nodes));
        routers.is_none_or(|routers| routers.has_route(node, ip))
    }

    /// Whether an established session of this node carries the route that these advertisements make for an IP.
    pub(in crate::speaker::announcer) fn is_route_carried(
        &self,
        advertisements: &[Arc<Advertisement>],
        ip: IpAddr,
    ) -> bool {
        let is_named = |name| {
            advertisements
                .iter()
                .any(|advertisement| advertisement.names(name))
        };
        self.bgp.peers.current.iter().any(|peer| {
            peer.session
                .as_ref()
                .is_ok_and(|families| families.contains(ip))
                && peer.desired.names.iter().any(is_named)
        })
    }

    /// The established and failed sessions of a node. `None`: it has no peers, or does not report its sessions.
    fn sessions_of<'a>(&'a self, node: &Arc<str>, nodes: &'a NodeTable) -> Option<&'a Sessions> {
        if *node == self.params.node_name {
            self.bgp.sessions.as_ref()
        } else {
            nodes.speakers().get(node)?.sessions.as_ref()
        }
    }

    /// Updates the sessions of this node.
    pub(crate) fn update_sessions(&mut self) {
        let mut sessions = Sessions::new();
        for peer in &self.bgp.peers.current {
            let session = sessions.entry(peer.desired.params.key()).or_default();
            *session = session.union(peer.session.clone().unwrap_or_default());
        }
        let has_peers = self.config().is_some_and(|config| !config.peers.is_empty());
        self.bgp.sessions = has_peers.then_some(sessions);
    }
}

impl<'a> Routers<'a> {
    /// The advertisements that select the Service.
    fn advertisements(&self) -> impl Iterator<Item = &'a Arc<Advertisement>> {
        let ServiceState { service, pool, .. } = self.state;
        let all = pool.bgp.iter();
        all.filter(|advertisement| advertisement.selects_service(&service.labels))
    }

    pub(super) fn labels(&self, node: &Arc<str>) -> Option<&'a Labels> {
        if *node == self.announcer.params.node_name {
            Some(&self.announcer.bgp.node_labels)
        } else {
            self.announcer.election(self.nodes).labels(node)
        }
    }

    /// Whether a node advertises to a peer, or to any with `None`.
    fn advertises(&self, node: &Arc<str>, peer: Option<&Peer>) -> Result<(), NodeReason> {
        let none = Labels::new();
        let labels = self.labels(node).unwrap_or(&none);
        let (service, endpoints) = (self.state.service, self.state.endpoints);
        let is_selected = |advertisement: &Arc<Advertisement>| {
            advertisement.selects(labels, &service.labels)
                && peer.is_none_or(|peer| advertisement.names(&peer.name))
        };
        if let Some(reason) = self.announcer.election(self.nodes).exclusion(node) {
            Err(reason)
        } else if service.is_local && !endpoints.is_on(node) {
            Err(NodeReason::NoEndpoint)
        } else if !self.advertisements().any(is_selected) {
            Err(NodeReason::NotSelected)
        } else {
            Ok(())
        }
    }

    /// The families that a peer gets from a node, none while the session is down. `None`: the node does not advertise to the peer.
    fn carried(&self, node: &Arc<str>, peer: &Peer) -> Option<Families> {
        self.advertises(node, Some(peer)).ok()?;
        self.session(node, peer)
    }

    /// The families of a node's session with a peer, none while it is down. `None`: the node does not connect to the peer.
    pub(super) fn session(&self, node: &Arc<str>, peer: &Peer) -> Option<Families> {
        match self.announcer.sessions_of(node, self.nodes) {
            Some(sessions) => sessions.get(&peer.key()).copied(),
            None => {
                let labels = self.labels(node);
                let is_selected = labels.is_none_or(|labels| peer.selects(labels));
                let is_disabled = self.config.settings.bgp.of(peer).is_disabled;
                (is_selected && !is_disabled).then_some(Families::ALL)
            }
        }
    }

    pub(crate) fn has_route_from_any_node(&self, ip: IpAddr) -> bool {
        let election = self.announcer.election(self.nodes);
        election.nodes().any(|node| self.has_route(node, ip))
    }

    fn has_route(&self, node: &Arc<str>, ip: IpAddr) -> bool {
        let mut peers = self.config.peers.iter();
        peers.any(|peer| {
            self.carried(node, peer)
                .is_some_and(|families| families.contains(ip))
        })
    }

    /// Whether a router has a route from another node that is not drained.
    pub(crate) fn has_other(&self) -> bool {
        let election = self.announcer.election(self.nodes);
        let others = election.health.live().into_iter().flatten();
        let mut others = others.filter(|node| {
            **node != self.announcer.params.node_name && !election.health.drained.contains(*node)
        });
        let addresses = &self.state.service.addresses;
        others.any(|node| addresses.iter().any(|ip| self.has_route(node, *ip)))
    }

    /// The peers that the advertisements name.
    pub(crate) fn named(&self) -> Vec<PeerKey> {
        let peers = self.config.peers.iter();
        let named = peers.filter(|peer| {
            self.advertisements()
                .any(|advertisement| advertisement.names(&peer.name))
        });
        named.map(Peer::key).collect()
    }

    /// The peers that have a route, and the nodes that they have it from, as far as that is known.
    pub(crate) fn with_route(&self) -> Vec<(String, Vec<Arc<str>>)> {
        let mut found: BTreeMap<String, Vec<Arc<str>>> = BTreeMap::new();
        for peer in &self.config.peers {
            let has_it = |node: &&Arc<str>| {
                let carried = self.carried(node, peer).unwrap_or_default();
                let mut addresses = self.state.service.addresses.iter();
                self.announcer.sessions_of(node, self.nodes).is_some()
                    && addresses.any(|ip| carried.contains(*ip))
            };
            let nodes = self.announcer.election(self.nodes).nodes().filter(has_it);
            let nodes: Vec<Arc<str>> = nodes.cloned().collect();
            if !nodes.is_empty() {
                found.entry(peer.label()).or_default().extend(nodes);
            }
        }
        found.into_iter().collect()
    }

    pub(crate) fn conditions(&self, ip: IpAddr) -> Conditions<'a> {
        let ServiceState { service, pool, .. } = self.state;
        let labels = &service.labels;
        let selects_services = (pool.bgp.iter())
            .any(|advertisement| !advertisement.configured.service_selectors.is_empty());
        Conditions {
            pool,
            family: IpFamily::of(ip),
            has_layer2: service.owner.is_some() && pool.layer2_for(labels).next().is_some(),
            labels: selects_services.then_some(labels),
            endpoints: service.is_local.then_some(&self.state.endpoints.nodes),
        }
    }

    /// The routes to an IP that the peers have from any node.
    pub(crate) fn routes(&self, ip: IpAddr) -> BTreeSet<Route> {
        let mut routes = BTreeSet::new();
        for peer in &self.config.peers {
            // The node's name affects only the router ID.
            if !peers::params(peer, self.config.settings.bgp.of(peer), "").advertises(ip) {
                continue;
            }
            for node in self.announcer.election(self.nodes).nodes() {
                if self
                    .carried(node, peer)
                    .is_some_and(|families| families.contains(ip))
                {
                    routes.extend(self.routes_between(node, peer, ip));
                }
            }
        }
        routes
    }

    fn routes_between(&self, node: &Arc<str>, peer: &Peer, ip: IpAddr) -> Vec<Route> {
        let none = Labels::new();
        let labels = self.labels(node).unwrap_or(&none);
        let mut by_length: BTreeMap<u8, Vec<_>> = BTreeMap::new();
        for advertisement in self.advertisements() {
            if advertisement.selects_node(labels) && advertisement.names(&peer.name) {
                let length = advertisement.prefix(ip).prefix_len();
                by_length
                    .entry(length)
                    .or_default()
                    .push(&advertisement.configured);
            }
        }
        let (bgp_type, format) = (self.announcer.params.bgp_type, self.config.format);
        by_length
            .into_iter()
            .filter_map(|(prefix_length, advertisements)| {
                Some(Route {
                    peer: peer.key(),
                    prefix_length,
                    attributes: route_attributes(&advertisements, bgp_type, format)?,
                })
            })
            .collect()
    }

    /// Why no router has the route to one of the addresses, if that is so.
    pub(crate) fn why_none(&self, known: &mut RouteCache<'a>) -> Option<Reason> {
        if self.config.peers.is_empty() && self.config.invalid_peers.is_empty() {
            // The controller reports that there are no peers.
            return None;
        }
        self.state.service.addresses.iter().find_map(|ip| {
            let conditions = self.conditions(*ip);
            let has_layer2 = conditions.has_layer2;
            let reason = known.entry(conditions);
            let reason = reason.or_insert_with(|| self.why_no_route(*ip, has_layer2));
            let mut reason = reason.clone()?;
            reason.modify::<reason::NoRoute>(|details| details.address = *ip);
            reason.modify::<reason::NoNode>(|details| details.address = *ip);
            Some(reason)
        })
    }

    fn why_no_route(&self, address: IpAddr, has_layer2: bool) -> Option<Reason> {
        let nodes = || self.announcer.election(self.nodes).nodes();
        if nodes().any(|node| self.has_route(node, address)) {
            return None;
        }
        if !has_layer2 && nodes().all(|node| self.advertises(node, None).is_err()) {
            let why = |node: &Arc<str>| Some((node.clone(), self.advertises(node, None).err()?));
            let selected = self
                .advertisements()
                .map(|advertisement| Selector::describe(&advertisement.configured.node_selectors));
            return Some(Reason::new(reason::NoNode::new(
                address,
                nodes().filter_map(why).take(MAX_NAMES + 1).collect(),
                selected,
            )));
        }
        let peers = self.config.peers.iter();
        let mut peers: Vec<(String, PeerReason)> = peers
            .map(|peer| (peer.label(), self.why_not(peer, address)))
            .chain(self.config.invalid_peers.iter().map(|peer| {
                let why = PeerReason::Refused(peer.error.message.to_string());
                (peer.name.clone(), why)
            }))
            .collect();
        // The peers that are closest to having a route come first.
        peers.sort_by(|(_, one), (_, other)| one.cmp(other));
        peers.dedup();
        if let Some((_, PeerReason::Down(_) | PeerReason::NoFamily(_))) = peers.first() {
            // The advertisements name a suitable peer, so the other peers are not the cause.
            peers.retain(|(_, why)| *why != PeerReason::NotNamed);
        }
        peers.truncate(MAX_NAMES + 1);
        Some(Reason::new(reason::NoRoute {
            address,
            has_layer2,
            peers,
        }))
    }

    fn why_not(&self, peer: &Peer, ip: IpAddr) -> PeerReason {
        if self.config.settings.bgp.of(peer).is_disabled {
            return PeerReason::Disabled;
        }
        if !self
            .advertisements()
            .any(|advertisement| advertisement.names(&peer.name))
        {
            return PeerReason::NotNamed;
        }
        let nodes = self.announcer.election(self.nodes).nodes();
        let carried = nodes.filter_map(|node| Some((node, self.carried(node, peer)?)));
        let carried: Vec<(&Arc<str>, Families)> = carried.collect();
        let Some((node, _)) = carried.first() else {
            return PeerReason::NoNode(Selector::describe(&peer.node_selectors));
        };
        if carried
            .iter()
            .all(|(_, families)| *families == Families::default())
        {
            let key = peer.key();
            // An observer has no sessions of its own.
            let is_node = !self.announcer.params.node_name.is_empty();
            let mut failed = self.announcer.failed_sessions().filter(|_| is_node);
            let error = failed.find_map(|reason| {
                let session: &reason::BgpSessionDown = reason.get()?;
                (session.peer == key).then(|| session.why.clone())
            });
            PeerReason::Down(
                error.unwrap_or_else(|| format!("see the Events of Node {node}").as_str().into()),
            )
        } else {
            PeerReason::NoFamily(IpFamily::of(ip))
        }
    }
}

impl Peer {
    /// The peer's name, or its address in the 0.12 format.
    fn label(&self) -> String {
        if self.name.is_empty() {
            self.key().to_string()
        } else {
            self.name.clone()
        }
    }
}
