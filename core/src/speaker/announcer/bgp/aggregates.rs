//! Finds aggregates that attract the traffic of a Service with externalTrafficPolicy Local to nodes without its pods.
//!
//! A node advertises an aggregate as soon as one Service in it needs that, so a Service cannot be judged alone. A router uses the most
//! specific route that it gets, from all nodes that send it. [`Diagnosis::problems`](crate::speaker::announcer::Diagnosis::problems) calls this; the routes themselves do not change.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::routers::Routers;
use super::routes::Advertisement;
use crate::config::Peer;
use crate::reason::{self, Reason};
use crate::speaker::announcer::Announcer;
use crate::speaker::announcer::service::Entry;
use crate::speaker::announcer::service_state::ServiceState;
use crate::speaker::nodes::NodeTable;
use crate::text::MAX_NAMES;
use crate::view::Labels;

/// The nodes on which some Service needs a route.
#[derive(Default)]
struct Origins<'a> {
    /// Whether a Service with externalTrafficPolicy Cluster needs the route, and so every node does.
    is_everywhere: bool,
    nodes: BTreeSet<&'a Arc<str>>,
}

type OriginsByRoute<'a> = BTreeMap<(*const Advertisement, IpNet), Origins<'a>>;

/// The aggregates of all Services. They are collected on first use, because most configurations have none.
pub(in crate::speaker::announcer) struct Aggregates<'a> {
    announcer: &'a Announcer,
    nodes: &'a NodeTable,
    origins: OnceCell<OriginsByRoute<'a>>,
}

fn is_aggregate(prefix: IpNet) -> bool {
    prefix.prefix_len() < prefix.max_prefix_len()
}

impl<'a> Aggregates<'a> {
    pub(in crate::speaker::announcer) fn new(
        announcer: &'a Announcer,
        nodes: &'a NodeTable,
    ) -> Self {
        Self {
            announcer,
            nodes,
            origins: OnceCell::new(),
        }
    }

    /// Why routers send connections of a Service to the wrong nodes, if this speaker is to report it.
    pub(in crate::speaker::announcer) fn misrouted(&self, entry: &'a Entry) -> Option<Reason> {
        let announcer = self.announcer;
        let state = announcer.pools.state_of(entry).ok()?;
        let addresses = &state.service.addresses;
        let has_aggregate = |ip: &&IpAddr| {
            let mut advertisements = state.pool.bgp.iter();
            advertisements.any(|advertisement| is_aggregate(advertisement.prefix(**ip)))
        };
        let mut aggregated = addresses.iter().filter(has_aggregate).peekable();
        if !state.service.is_local
            || aggregated.peek().is_none()
            || !announcer.election(self.nodes).is_reporter(addresses[0])
        {
            return None;
        }
        let (routers, peers) = (
            announcer.routers(state, self.nodes)?,
            &announcer.config()?.peers,
        );
        let mut routes = aggregated.flat_map(|ip| peers.iter().map(move |peer| (*ip, peer)));
        routes.find_map(|(address, peer)| {
            let (aggregate, next_hops) = self.best_route(&routers, state, address, peer)?;
            let nodes: Vec<Arc<str>> = next_hops
                .into_iter()
                .filter(|node| !state.endpoints.is_on(node))
                .take(MAX_NAMES + 1)
                .cloned()
                .collect();
            (!nodes.is_empty()).then(|| {
                Reason::new(reason::AggregateRoute {
                    address,
                    aggregate,
                    nodes,
                })
            })
        })
    }

    /// The most specific route to an IP of the Service that a peer gets, and the nodes that send it.
    fn best_route(
        &self,
        routers: &Routers<'a>,
        state: ServiceState<'a>,
        ip: IpAddr,
        peer: &Peer,
    ) -> Option<(IpNet, BTreeSet<&'a Arc<str>>)> {
        let (election, no_labels) = (self.announcer.election(self.nodes), Labels::new());
        let origins = self.origins.get_or_init(|| self.collect_origins());
        let mut routes: BTreeMap<IpNet, BTreeSet<&Arc<str>>> = BTreeMap::new();
        for advertisement in state.pool.bgp.iter() {
            let prefix = advertisement.prefix(ip);
            let origins = origins.get(&(Arc::as_ptr(advertisement), prefix));
            let Some(origins) = origins.filter(|_| advertisement.names(&peer.name)) else {
                continue;
            };
            // A drained node withdraws the routes that other nodes advertise, too.
            let is_withdrawn = |node: &Arc<str>| {
                election.health.drained.contains(node) && !state.endpoints.is_on(node)
            };
            let senders = election
                .nodes()
                .filter(|node| origins.is_everywhere || origins.nodes.contains(node))
                .filter(|node| election.exclusion(node).is_none() && !is_withdrawn(node))
                .filter(|node| {
                    advertisement.selects_node(routers.labels(node).unwrap_or(&no_labels))
                })
                .filter(|node| {
                    let session = routers.session(node, peer);
                    session.is_some_and(|families| families.contains(ip))
                });
            for node in senders {
                routes.entry(prefix).or_default().insert(node);
            }
        }
        routes
            .into_iter()
            .max_by_key(|(prefix, _)| prefix.prefix_len())
    }

    fn collect_origins(&self) -> OriginsByRoute<'a> {
        let announcer = self.announcer;
        let mut routes = OriginsByRoute::new();
        let services = announcer
            .services
            .values()
            .filter_map(|entry| announcer.pools.state_of(entry).ok())
            .filter(|state| state.endpoints.any_for_bgp);
        for ServiceState {
            service,
            pool,
            endpoints,
        } in services
        {
            let advertisements = pool
                .bgp
                .iter()
                .filter(|advertisement| advertisement.selects_service(&service.labels));
            for advertisement in advertisements {
                for ip in service.addresses.iter() {
                    let route = (Arc::as_ptr(advertisement), advertisement.prefix(*ip));
                    let origins = routes.entry(route).or_default();
                    if service.is_local {
                        origins.nodes.extend(&endpoints.nodes);
                    } else {
                        origins.is_everywhere = true;
                    }
                }
            }
        }
        routes
    }
}
