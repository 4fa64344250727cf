//! Gives an IP one announcer although the Services that share it have different winners.
//!
//! Winners differ if the Services match different L2Advertisements, have their ready endpoints on different nodes, or share an IP that is
//! the second one of a dual-stack Service. One of the winners then announces the IP for all of these Services.
//!
//! The choice is for each IP, and only among the winners, because MetalLB's speakers announce exactly the Services that they win. The IP
//! therefore has an announcer whether MetalLB or FerroLB runs on the chosen node.

use std::net::IpAddr;
use std::sync::Arc;

use super::Announcer;
use super::claims::Claims;
use super::election::ElectionRules;
use super::service::{Freedom, LoadBalancer};
use super::service_state::ServiceState;
use crate::speaker::nodes::NodeTable;

/// The winners of the Services that need each IP announced. Only an IP with different winners has a result, which is its announcer.
pub(super) type Winners = Claims<IpAddr, (Arc<str>, Freedom), Arc<str>>;

impl Freedom {
    /// `None`: no node announces the Service by layer 2, so its winner does not count.
    pub(super) fn of(state: ServiceState<'_>) -> Option<Self> {
        let mut advertisements = state.pool.layer2_for(&state.service.labels).peekable();
        advertisements.peek().filter(|_| state.endpoints.any)?;
        let serving_nodes = u16::try_from(state.endpoints.nodes.len()).ok();
        Some(Self {
            serving_nodes: serving_nodes
                .filter(|_| state.service.is_local)
                .unwrap_or(u16::MAX),
            allows_all_nodes: advertisements
                .any(|advertisement| advertisement.node_selectors.is_empty()),
            is_single_stack: state.service.addresses.len() == 1,
        })
    }
}

impl LoadBalancer {
    /// Replaces the result of the Service's election. Set it to `None` before the addresses change.
    pub(super) fn set_winner(
        &mut self,
        winner: Option<Arc<str>>,
        freedom: Option<Freedom>,
        winners: &mut Winners,
    ) {
        if (&winner, freedom) == (&self.winner, self.freedom) {
            return;
        }
        let before = self.winner.take().zip(self.freedom);
        for (value, change) in [(winner.clone().zip(freedom), 1), (before, -1)] {
            if let Some(value) = value {
                for ip in self.addresses.iter() {
                    winners.count(*ip, &value, change);
                }
            }
        }
        (self.winner, self.freedom) = (winner, freedom);
    }

    /// The node that announces one of the Service's IPs by layer 2.
    pub(super) fn announcer_of<'a>(
        &'a self,
        ip: IpAddr,
        winners: &'a Winners,
    ) -> Option<&'a Arc<str>> {
        let winner = self.winner.as_ref()?;
        Some(winners.sent(ip).unwrap_or(winner))
    }

    /// Call this after [`Announcer::elect_for_shared_ips`].
    pub(super) fn update_owner(&mut self, winners: &Winners, election: &mut ElectionRules) {
        let first = self.addresses.first();
        let owner = first.and_then(|ip| self.announcer_of(*ip, winners));
        self.set_owner(owner.cloned(), election);
    }
}

impl Announcer {
    /// Chooses among the winners that have changed or were touched. Returns the IPs that may have another announcer now.
    pub(super) fn elect_for_shared_ips(&mut self, nodes: &NodeTable) -> Vec<IpAddr> {
        let election = self.election.among(nodes.shared());
        let changes = self.winners.take_changes(|ip, winners| {
            let winners = winners.iter().map(|(winner, _)| winner);
            let (first, _) = winners.clone().next()?;
            if winners.clone().all(|(node, _)| node == first) {
                return None;
            }
            let best = winners.min_by_key(|(node, freedom)| election.rank_by(node, ip, *freedom));
            best.map(|(node, _)| node.clone())
        });
        changes.into_iter().map(|(ip, _)| ip).collect()
    }

    /// Whether this node is the layer 2 announcer of one of a Service's IPs.
    pub(super) fn is_elected_for(&self, service: &LoadBalancer, ip: IpAddr) -> bool {
        service.announcer_of(ip, &self.winners) == Some(&self.params.node_name)
    }
}
