//! Why addresses are not announced or not reachable, as far as this speaker can tell.

use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_compat::Format;
use ferrolb_protocols::bgp::PeerKey;
use ferrolb_protocols::layer2::Problem as Found;
use ferrolb_protocols::memberlist::EVERYWHERE;
use ipnet::IpNet;

use super::bgp::aggregates::Aggregates;
use super::bgp::routers::RouteCache;
use super::election::Election;
use super::moves::Move;
use super::service::{Announced, Entry, How};
use super::{Announcer, Phase};
use crate::config::{Protocol, Selector};
use crate::reason::{
    self, ConfigLocation, EndpointReason, InterfaceList, NodeReason, Problem, Reason,
};
use crate::speaker::conflicts::{Conflicts, late};
use crate::speaker::nodes::NodeTable;
use crate::speaker::own_node::OwnNode;
use crate::text::MAX_NAMES;
use crate::view::{ObjectKey, ObjectReference};

/// The maximum number of Services that get an Event about the same shared address.
const MAX_EVENTS: usize = 20;

/// What decides where a Service is announced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    pub uses_bgp: bool,
    /// The BGP peers that have a route, and the nodes that they have it from.
    pub routers: Vec<(String, Vec<Arc<str>>)>,
    /// Whether externalTrafficPolicy is Local.
    pub is_local: bool,
    /// The BGP peers that the Service's advertisements name.
    pub peers: Vec<PeerKey>,
    /// Whether the Service has a ready endpoint. Endpoints outside the cluster count, too.
    pub has_endpoint: bool,
    /// The nodes with a ready endpoint.
    pub endpoints: Vec<Arc<str>>,
    /// The nodes that can announce the Service by layer 2, the elected node first.
    pub candidates: Vec<Arc<str>>,
    pub others: Vec<(Arc<str>, NodeReason)>,
    /// This node, and when it has started to announce the Service by layer 2.
    pub moves: (Arc<str>, Vec<Move>),
}

/// The parts of the speaker that tell why something is, or is not, announced.
#[derive(Clone, Copy)]
pub(in crate::speaker) struct Diagnosis<'a> {
    pub(in crate::speaker) announcer: &'a Announcer,
    pub(in crate::speaker) nodes: &'a NodeTable,
    pub(in crate::speaker) own: &'a OwnNode,
    pub(in crate::speaker) conflicts: &'a Conflicts,
}

impl<'a> Diagnosis<'a> {
    /// The current problems that users need to fix.
    pub(in crate::speaker) fn problems(self) -> impl Iterator<Item = Problem> + 'a {
        let is_running = self.announcer.phase == Phase::Running && self.announcer.config.loaded();
        let refused = self
            .announcer
            .config
            .refused()
            .cloned()
            .map(ConfigLocation::Rejected);
        // If only a peer is invalid, the rest of the configuration is active.
        let is_only_peer = self
            .announcer
            .config
            .refused()
            .is_some_and(|object| object.kind == "BGPPeer");
        let services = self.announcer.services.iter().filter(move |_| is_running);
        let mut known = RouteCache::new();
        let aggregates = Aggregates::new(self.announcer, self.nodes);
        let services = services.flat_map(move |(key, entry)| {
            let problem = |reason: Option<Reason>| {
                let reason = reason?;
                let may_be_cause = !is_only_peer || reason.is::<reason::NoRoute>();
                Some(Problem {
                    about: entry.service.as_ref()?.reference(key),
                    reason: reason.in_configuration(refused.as_ref().filter(|_| may_be_cause)),
                })
            };
            let no_route = self.why_no_route(entry, &mut known);
            let reasons = [
                self.why_not_announced(entry),
                no_route
                    .or_else(|| aggregates.misrouted(entry))
                    .or_else(|| self.routed_in_network(entry)),
            ];
            reasons.map(problem).into_iter().flatten()
        });
        let sessions = self
            .announcer
            .failed_sessions()
            .chain(
                self.announcer
                    .bgp
                    .peers
                    .without_bfd()
                    .map(reason::BfdSessionDown)
                    .map(Reason::new),
            )
            .map(move |reason| self.of_this_node(reason));
        let split = late::why_split(
            &self.own.layer2_problems,
            &self.announcer.params.node_name,
            self.nodes,
        )
        .map(move |reason| self.of_this_node(reason));
        services.chain(sessions).chain(self.detected()).chain(split)
    }

    /// Why a Service is not announced, if this speaker is to report it.
    fn why_not_announced(self, entry: &Entry) -> Option<Reason> {
        let service = entry.service.as_ref()?;
        let mut announced = service.announced.iter().flatten().peekable();
        if announced.peek().is_some() {
            let names = entry.port_names.as_ref();
            let mut ports = service.port_names.iter();
            let missing = ports.find(|name| names.is_some_and(|names| !names.contains(name)));
            let found = announced.find_map(|announced| {
                self.missing_interface(announced)
                    .or_else(|| self.network_address(announced))
            });
            let found = found.or(missing.cloned().map(reason::NoPort).map(Reason::new));
            return found.or_else(|| self.outside_networks(entry));
        }
        let state = match self.announcer.pools.state_of(entry) {
            Ok(state) => state,
            // Like MetalLB 0.12, a speaker with the ConfigMap announces any class, but another load balancer's IPs are not reported as a
            // problem.
            Err((_, reason)) => return reason.filter(|_| !service.has_other_class),
        };
        let (pool, endpoints) = (state.pool, state.endpoints);
        let addresses = &service.addresses;
        let uses_layer2 = pool.layer2_for(&service.labels).next().is_some();
        let is_elected =
            uses_layer2 && service.owner.as_ref() == Some(&self.announcer.params.node_name);
        if let Some(conflict) = self
            .conflicts
            .why_withheld(addresses, is_elected, self.nodes)
        {
            return Some(conflict);
        }
        let address = *addresses.first()?;
        let has_endpoint = endpoints.any && (uses_layer2 || endpoints.any_for_bgp);
        if is_elected
            && has_endpoint
            && self
                .announcer
                .is_of_other_node(addresses, self.nodes, self.conflicts)
        {
            let nodes = vec![(
                self.announcer.params.node_name.clone(),
                NodeReason::OtherHost,
            )];
            let no_node = reason::NoNode::new(address, nodes, std::iter::empty());
            return Some(Reason::new(no_node));
        }
        // Each node decides about BGP for itself.
        let is_announced = !uses_layer2 || service.owner.is_some();
        // The controller reports that there is no advertisement.
        if !uses_layer2 && !pool.uses(Protocol::Bgp)
            || has_endpoint && is_announced
            || !self.election().is_reporter(address)
        {
            return None;
        }
        if !has_endpoint {
            let are_terminating = !endpoints.any && entry.endpoints.by(Format::Resources).any;
            return Some(Reason::new(reason::NoEndpoint {
                addresses: addresses.to_vec(),
                why: match (entry.endpoints.exist, service.has_selector) {
                    (true, _) if are_terminating => EndpointReason::Terminating,
                    (true, _) => EndpointReason::NotReady,
                    (false, true) => EndpointReason::NoPod,
                    (false, false) => EndpointReason::NoSelector,
                },
            }));
        }
        let advertisements = pool.layer2_for(&service.labels);
        let selected =
            advertisements.map(|advertisement| Selector::describe(&advertisement.node_selectors));
        let nodes = self.election().why_none(state);
        Some(Reason::new(reason::NoNode::new(address, nodes, selected)))
    }

    /// Why no router has the route of a Service, if this speaker is to report it.
    fn why_no_route(self, entry: &'a Entry, known: &mut RouteCache<'a>) -> Option<Reason> {
        let state = self.announcer.pools.state_of(entry).ok()?;
        let is_reporter = self.election().is_reporter(state.service.addresses[0]);
        self.announcer
            .routers(state, self.nodes)
            // Routes are not computed for peers that run with their last valid settings.
            .filter(|_| is_reporter && self.announcer.bgp.last_valid.is_empty())?
            .why_none(known)
    }

    /// What decides where a Service is announced. `None`: the Service has no address, or the configuration does not allow its address.
    pub(in crate::speaker) fn explain(self, key: &ObjectKey) -> Option<Explanation> {
        let entry = self.announcer.services.get(key)?;
        let state = self.announcer.pools.state_of(entry).ok()?;
        let (pool, endpoints) = (state.pool, state.endpoints);
        let uses_layer2 = pool.uses(Protocol::Layer2);
        Some(Explanation {
            uses_bgp: pool.uses(Protocol::Bgp),
            routers: self
                .announcer
                .routers(state, self.nodes)
                .map_or_else(Vec::new, |routers| routers.with_route()),
            peers: self
                .announcer
                .routers(state, self.nodes)
                .map_or_else(Vec::new, |routers| routers.named()),
            has_endpoint: endpoints.any && !state.service.needs_no_endpoint,
            is_local: state.service.is_local,
            endpoints: endpoints.nodes.to_vec(),
            candidates: if uses_layer2 && endpoints.any {
                let announcer = self.announcer.winners.sent(state.service.addresses[0]);
                let others = self.election().candidates(state).into_iter();
                let others = others.filter(|node| Some(node) != announcer);
                announcer.cloned().into_iter().chain(others).collect()
            } else {
                Vec::new()
            },
            moves: (
                self.announcer.params.node_name.clone(),
                state.service.moves.to_vec(),
            ),
            others: self.election().why_none(state),
        })
    }

    /// Interfaces may appear later, so this node announces without them.
    fn missing_interface(self, announced: &Announced) -> Option<Reason> {
        let How::Layer2(interfaces) = &announced.how else {
            return None;
        };
        let settings = self
            .announcer
            .config()
            .map(|config| &*config.settings.layer2.interfaces);
        let are_missing = |names: &&[String]| {
            let mut names = names.iter();
            names.len() > 0 && names.all(|name| self.own.missing_interfaces.contains(name))
        };
        let mut limits = [&**interfaces, settings.unwrap_or_default()].into_iter();
        let interfaces = limits.find(are_missing)?;
        Some(Reason::new(reason::InterfaceMissing {
            address: announced.addresses[0],
            interfaces: interfaces.into(),
            node: self.announcer.params.node_name.clone(),
        }))
    }

    /// Many clients do not connect to the first or last address of their subnet (the network and broadcast addresses).
    fn network_address(self, announced: &Announced) -> Option<Reason> {
        let is_layer2 = matches!(announced.how, How::Layer2(_));
        let mut networks = self.own.networks.subnets().filter(|_| is_layer2);
        networks.find_map(|network| {
            let mut ips = announced.addresses.iter();
            let is_edge = |ip: &&IpAddr| [network.network(), network.broadcast()].contains(ip);
            let address = *ips.find(is_edge)?;
            // RFC 3021: point-to-point links use both.
            let has_edges = address.is_ipv4() && network.prefix_len() < 31;
            has_edges.then_some(Reason::new(reason::NetworkAddress {
                address,
                network: *network,
            }))
        })
    }

    /// Clients send ARP and NDP requests only for addresses in their own subnet, unless they have an on-link route to others.
    fn outside_networks(self, entry: &Entry) -> Option<Reason> {
        let service = entry.service.as_ref()?;
        let announced = service.announced[Protocol::Layer2 as usize].as_ref()?;
        // A speaker without layer 2 does not know the subnets of its node.
        if self.has_layer2_outage() {
            return None;
        }
        // With BGP, routers have a route to the address.
        let is_routed = service.announced[Protocol::Bgp as usize].is_some();
        let networks = self.own.networks.subnets();
        let declared = &self.announcer.config()?.settings.layer2.on_link_subnets;
        // A link that is down says nothing about the pool, and has a problem of its own.
        let without_carrier = self
            .own
            .layer2_problems
            .iter()
            .filter_map(|found| match found {
                Found::NoCarrier { networks, .. } => Some(networks),
                _ => None,
            });
        let exempt = declared.iter().chain(without_carrier.flatten());
        let mut addresses = announced
            .addresses
            .iter()
            .copied()
            .filter(|ip| !is_routed && !exempt.clone().any(|subnet| subnet.contains(ip)));
        let excluded = addresses.clone().find_map(|ip| {
            self.excluded_by_setting(ip)
                .or_else(|| self.excluded_by_advertisements(ip))
                .filter(|_| !self.is_routed_by_any_node(entry, ip))
        });
        if excluded.is_some() {
            return excluded;
        }
        let address = addresses.find(|ip| !networks.clone().any(|subnet| subnet.contains(ip)))?;
        // Isolated speakers in different subnets all announce the IP, and the other node may well have the IP's subnet.
        let state = self.announcer.pools.state_of(entry);
        if state.is_ok_and(|state| self.election().has_distant_candidate(state)) {
            return None;
        }
        let is_of_pods = |subnet: &IpNet| self.own.pod_networks().contains(subnet);
        let networks = networks
            .filter(|subnet| subnet.addr().is_ipv4() == address.is_ipv4() && !is_of_pods(subnet));
        let shared = self.nodes.shared();
        Some(Reason::new(reason::OutsideNetworks {
            address,
            node: self.announcer.params.node_name.clone(),
            networks: networks.take(MAX_NAMES + 1).copied().collect(),
            is_bound_to_pods: service.is_local && shared.has_other_in(&address.into()),
        }))
    }

    /// A BGPAdvertisement can select other nodes than the one that is elected for layer 2.
    fn is_routed_by_any_node(self, entry: &Entry, ip: IpAddr) -> bool {
        let state = self.announcer.pools.state_of(entry).ok();
        state
            .and_then(|state| self.announcer.routers(state, self.nodes))
            .is_some_and(|routers| routers.has_route_from_any_node(ip))
    }

    fn excluded_by_setting(self, address: IpAddr) -> Option<Reason> {
        let named = &self.announcer.config()?.settings.layer2.interfaces;
        let subnets = self.own.networks.subnets();
        self.excluded_interface(address, InterfaceList::Setting, named, subnets)
    }

    /// The advertisements of all Services that share `address` add up.
    fn excluded_by_advertisements(self, address: IpAddr) -> Option<Reason> {
        let named = self.announcer.layer2.sent(address)?;
        let subnets = named
            .iter()
            .filter_map(|name| self.conflicts.local.subnets.get(name))
            .flatten();
        self.excluded_interface(address, InterfaceList::Advertisements, named, subnets)
    }

    /// Whether a list keeps this node from announcing `address` in its subnet. `subnets` are those of the interfaces `named`.
    fn excluded_interface<'s>(
        self,
        address: IpAddr,
        excluded_by: InterfaceList,
        named: &[String],
        mut subnets: impl Iterator<Item = &'s IpNet> + Clone,
    ) -> Option<Reason> {
        if named.is_empty() || subnets.clone().any(|subnet| subnet.contains(&address)) {
            return None;
        }
        let local = &self.conflicts.local;
        let subnet = local.links.keys().find(|own| own.contains(&address))?;
        // An interface without a subnet can be on any link, also on that of the excluded interface.
        let names_addressless = local
            .lan_interfaces
            .iter()
            .any(|interface| !interface.has_subnet && named.contains(&interface.name));
        // Such an interface may still get an IPv6 subnet from router advertisements, which says nothing about its IPv4 subnet.
        let has_other_subnet = subnets.any(|other| address.is_ipv6() || other.addr().is_ipv4());
        (has_other_subnet && !names_addressless).then(|| {
            Reason::new(reason::InterfaceExcluded {
                address,
                subnet: subnet.trunc(),
                excluded_by,
                interfaces: named.into(),
                node: self.announcer.params.node_name.clone(),
            })
        })
    }

    /// Clients resolve addresses in their own subnet by ARP or NDP, and do not send those packets to a router.
    fn routed_in_network(self, entry: &Entry) -> Option<Reason> {
        let state = self.announcer.pools.state_of(entry).ok()?;
        let (service, pool) = (state.service, state.pool);
        let (address, network) = service.addresses.iter().find_map(|ip| {
            let mut links = self
                .own
                .networks
                .subnets()
                .filter(|subnet| !EVERYWHERE.contains(subnet));
            Some((*ip, *links.find(|subnet| subnet.contains(ip))?))
        })?;
        let is_only_routed = pool.layer2_for(&service.labels).next().is_none()
            && self.announcer.routers(state, self.nodes).is_some();
        (is_only_routed && self.election().is_reporter(address))
            .then_some(Reason::new(reason::RoutedInNetwork { address, network }))
    }

    /// The problems that layer 2 has detected on this node and its network.
    fn detected(self) -> impl Iterator<Item = Problem> + 'a {
        let is_alone = self.election().is_alone();
        let is_problem = move |found: &&Found| match found {
            Found::Unavailable { .. } => self.has_layer2_outage(),
            // In a single-node cluster, Services may use the node's own address.
            Found::AddressOnHost { .. } => !is_alone,
            Found::AddressConflict { mac, .. } => self.conflicts.late.is_conflict_of_services(
                *mac,
                &self.announcer.params.node_name,
                self.nodes,
            ),
            // Only the subnets of pools matter to clients.
            Found::NoCarrier { networks, .. } => {
                let config = self.announcer.config();
                config.is_some_and(|config| {
                    networks
                        .iter()
                        .any(|subnet| config.has_layer2_pool_in(subnet))
                })
            }
            _ => true,
        };
        self.own
            .layer2_problems
            .iter()
            .filter(is_problem)
            .flat_map(move |found| {
                let mut reason =
                    Reason::of_layer2(found.clone(), self.announcer.params.node_name.clone());
                reason.modify::<reason::AddressConflict>(|conflict| {
                    let node = self.nodes.node_of(conflict.mac);
                    conflict.node = node.map(|(name, _)| name.clone());
                });
                let address = found.address().into_iter();
                let services = address.flat_map(|ip| self.announced_for(ip));
                let problem = |about| Problem {
                    about,
                    reason: reason.clone(),
                };
                let mut problems: Vec<Problem> = services.take(MAX_EVENTS).map(problem).collect();
                // An IP that no Service has is free for other devices, so a conflict about it is no problem. Other faults concern the Node.
                if problems.is_empty() && !matches!(found, Found::AddressConflict { .. }) {
                    problems.push(self.of_this_node(reason.clone()));
                }
                // Users look at the Service first, and every node reports this, so only the announcing one adds the Service.
                if let Found::StrictArpOff { addresses, .. } = found {
                    let affected = self.announcer.load_balancers().filter(|(_, service)| {
                        service.is_local
                            && service.owner.as_ref() == Some(&self.announcer.params.node_name)
                            && service.addresses.iter().any(|ip| addresses.contains(ip))
                    });
                    problems.extend(
                        affected
                            .take(MAX_EVENTS)
                            .map(|(key, service)| problem(service.reference(key))),
                    );
                }
                problems
            })
    }

    /// The Services for which this node announces an address, or another node by layer 2.
    fn announced_for(self, ip: IpAddr) -> impl Iterator<Item = ObjectReference> + 'a {
        self.announcer
            .load_balancers()
            .filter_map(move |(key, service)| {
                let mut announced = service.announced.iter().flatten();
                let has_ip = announced.any(|announced| announced.addresses.contains(&ip))
                    || service.owner.is_some() && service.addresses.contains(&ip);
                has_ip.then(|| service.reference(key))
            })
    }

    fn of_this_node(self, reason: Reason) -> Problem {
        Problem {
            about: ObjectReference::node(&self.announcer.params.node_name),
            reason,
        }
    }

    fn election(self) -> Election<'a> {
        self.announcer.election(self.nodes)
    }

    fn has_layer2_outage(self) -> bool {
        self.own.layer2_outage(self.announcer.config()).is_some()
    }
}
