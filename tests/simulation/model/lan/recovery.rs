//! The [totals](crate::model::tally::Totals) that no invariant judges, and the check at the end of all faults.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{Lan, State, now};

impl State {
    /// Whether a node replies to ARP for an IP, and the node to which the clients send their packets serves it.
    pub(super) fn is_in_service(&self, ip: IpAddr, neighbour: usize) -> bool {
        self.is_served_by(neighbour, ip) && !self.owners(ip).is_empty()
    }

    /// Adds up the time without service. Call this after each change of the network.
    pub(super) fn count_outage(&mut self, ip: IpAddr, neighbour: usize) {
        let before = if self.is_in_service(ip, neighbour) {
            self.clients.unserved_at.remove(&ip)
        } else {
            self.clients.unserved_at.insert(ip, now())
        };
        if let Some(before) = before {
            self.tally.totals.unserved += now() - before;
        }
    }

    /// The clients of an IP send a new ARP request, unless their entry names a node that announces the IP.
    fn expire_neighbour(&mut self, ip: IpAddr) {
        let owners = self.owners(ip);
        let neighbour = self.clients.neighbours.get(&ip);
        if let Some(owner) = owners.first()
            && neighbour.is_some_and(|node| !owners.contains(node))
        {
            self.follow_neighbour(ip, *owner);
        }
    }
}

impl Lan {
    /// Checks that these IPs are served, by one node if gossip works, and that no client that sends is stalled. Unless each announcement is
    /// judged, ARP entries expire first.
    pub(crate) fn check_service(&self, ips: &BTreeSet<IpAddr>) -> Result<(), String> {
        let mut state = self.lock();
        if !state.conditions.judges_singly() {
            for ip in ips {
                state.expire_neighbour(*ip);
            }
        }
        state.exchange_packets();
        state.use_connections(true);
        // With MetalLB's RBAC, a Service gets the gateway's IP if it requests that, and no node may announce it.
        // No client reaches a Service with the policy `Local` whose pod is on a distant node.
        let is_distant = |ip| {
            state
                .only_candidate(ip)
                .is_some_and(|node| state.conditions.is_distant(node))
        };
        let needs_owner = |ip: &&IpAddr| {
            state.routes(**ip).is_empty() && state.site.gateway != Some(**ip) && !is_distant(**ip)
        };
        for ip in ips.iter().filter(needs_owner) {
            let owners = state.owners(*ip);
            let neighbour = state.clients.neighbours.get(ip).or(owners.first());
            let is_served = neighbour.is_some_and(|node| state.is_in_service(*ip, *node));
            if !is_served || owners.len() > 1 && state.conditions.has_gossip() {
                return Err(format!(
                    "{ip} has the owners {owners:?}, and its clients use {neighbour:?}"
                ));
            }
        }
        let mut open = state
            .clients
            .open
            .iter()
            .filter(|(one, _)| !is_distant(one.ip));
        match open.find(|(one, progress)| progress.stall.is_some() && !one.client.only_reads()) {
            Some((connection, _)) => Err(format!("{connection:?} hangs")),
            None => Ok(()),
        }
    }

    /// Counts the connections that still stall at the end of a history as hangs.
    pub(crate) fn count_remaining_hangs(&self) {
        let state = &mut *self.lock();
        std::mem::take(&mut state.clients.sample).count_hangs(&mut state.tally);
    }
}
