//! What all speakers together announce, for a [`Replay`](crate::speaker::Replay).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::bgp::{Attributes, PeerKey};

use super::Announcer;
use super::bgp::peers;
use crate::reason::NodeReason;
use crate::speaker::nodes::NodeTable;
use crate::view::{Node, ObjectKey};

/// How the IPs of the Services are announced. An IP that no node announces is absent.
pub type Forecast = BTreeMap<(ObjectKey, IpAddr), Announcements>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Announcements {
    pub by_layer2: bool,
    pub routes: Arc<BTreeSet<Route>>,
}

/// A route to an IP that a peer has from at least one node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub peer: PeerKey,
    pub prefix_length: u8,
    pub attributes: Arc<Attributes>,
}

impl Announcer {
    pub(in crate::speaker) fn forecast(&self, nodes: &NodeTable) -> Forecast {
        let mut forecast = Forecast::new();
        // Thousands of Services can have the same routes, apart from the IP.
        let mut known_routes = BTreeMap::new();
        for (key, entry) in &self.services {
            let Ok(state) = self.pools.state_of(entry) else {
                continue;
            };
            let service = state.service;
            for &ip in service.addresses.iter() {
                let by_layer2 =
                    service.freedom.is_some() && service.announcer_of(ip, &self.winners).is_some();
                let routes = match self.routers(state, nodes) {
                    Some(routers) => known_routes
                        .entry(routers.conditions(ip))
                        .or_insert_with(|| Arc::new(routers.routes(ip)))
                        .clone(),
                    None => Arc::default(),
                };
                if by_layer2 || !routes.is_empty() {
                    forecast.insert((key.clone(), ip), Announcements { by_layer2, routes });
                }
            }
        }
        forecast
    }

    /// Whether a node can be elected for a layer 2 IP, or has a BGP peer to advertise to. Otherwise returns why not.
    pub(in crate::speaker) fn may_announce(
        &self,
        nodes: &NodeTable,
        node: &Node,
    ) -> Result<(), NodeReason> {
        if let Some(reason) = self.election(nodes).exclusion(&node.name) {
            return Err(reason);
        }
        let config = self.config().ok_or(NodeReason::NotSelected)?;
        let peers = config.peers.iter().map(|peer| (peer, config));
        let is_needed = config.has_layer2_pool()
            || !config.bgp_advertisements.is_empty()
                && !peers::desired(peers, &node.labels, &node.name).is_empty();
        is_needed.then_some(()).ok_or(NodeReason::NotSelected)
    }
}
