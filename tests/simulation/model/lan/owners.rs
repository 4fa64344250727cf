//! The fourth [invariant](crate::model::invariants): why an IP may move, and how soon it has to be served again.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use ring::digest::{SHA256, digest};

use super::{State, address, now};
use crate::model::invariants::{
    Exception, IP_IN_USE, NO_CANDIDATE, SECOND_FAILOVER, SILENT_UPLINK, SLOW_FAILOVER,
    UNSHARED_CONFLICT,
};
use crate::model::node_name;

/// As in `announcer::networks`: IPs avoid a node for this long after its link has returned.
const SPANNING_TREE: Duration = Duration::from_secs(35);

/// Whether MetalLB prefers one node to another for an IP.
fn ranks_before(one: usize, other: usize, ip: IpAddr) -> bool {
    let hash = |node| digest(&SHA256, format!("{}#{ip}", node_name(node)).as_bytes());
    hash(one).as_ref() < hash(other).as_ref()
}

impl State {
    /// Whether a node has a speaker that has joined the others, and forwards the packets of clients.
    fn can_announce(&self, node: usize) -> bool {
        let host = &self.hosts[node];
        host.list.is_some()
            && !host.faults.is_cut
            && self.unplugged != Some(node)
            && host.faults.forwards_after_boot != Some(false)
    }

    /// Records which nodes have a reason to give their IPs up.
    pub(super) fn follow_fitness(&mut self) {
        let speakers = self.hosts.iter().filter(|host| host.list.is_some()).count();
        for node in 0..self.hosts.len() {
            let host = &self.hosts[node];
            let is_avoided = host
                .faults
                .link_returned_at
                .is_some_and(|at| now() < at + SPANNING_TREE);
            // The speakers do not learn at the same instant that all pools are deleted.
            if !self.can_announce(node)
                || self.has_no_pool(node)
                || host.is_leaving
                || host.metadata.is_drained
                || is_avoided
            {
                self.hosts[node].faults.unfit_at = Some(now());
            }
            let host = &mut self.hosts[node];
            if speakers == 2 && host.faults.is_cut && host.list.is_some() {
                host.faults.cut_from_only_peer_at = Some(now());
            }
        }
    }

    /// Checks a change of the clients' neighbour entry.
    pub(super) fn check_move(&mut self, ip: IpAddr, from: usize, to: usize) {
        self.follow_fitness();
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| now() <= at + SLOW_FAILOVER.time);
        let has_reason = ranks_before(to, from, ip)
            || is_recent(self.hosts[from].faults.unfit_at)
            || is_recent(self.hosts[to].faults.cut_from_only_peer_at)
            // As with MetalLB, the speaker that returns has taken all IPs, and tells the others that they are dead.
            || is_recent(self.long_partition_at)
            || self.only_candidate(ip) == Some(to);
        if !has_reason {
            self.violate(format!(
                "{ip} has moved from {from} to {to} without a reason"
            ));
        }
    }

    /// The only node that can announce an IP: the one with the ready pod, or the one that has the IP itself.
    fn only_candidate(&self, ip: IpAddr) -> Option<usize> {
        let owner = (0..self.hosts.len()).find(|node| address(*node) == ip);
        self.clients.ready_nodes.get(&ip).copied().or(owner)
    }

    /// Why no failover can help an IP whose clients send their packets to this node.
    fn why_unserved(&self, ip: IpAddr, node: usize) -> Option<Exception> {
        let is_candidate = |other: &usize| {
            self.can_announce(*other) && self.only_candidate(ip).is_none_or(|only| only == *other)
        };
        if self.others.contains_key(&ip) || self.site.gateway == Some(ip) {
            Some(IP_IN_USE)
        } else if self.hosts[node].faults.is_blocked {
            Some(SILENT_UPLINK)
        } else {
            let mut candidates = (0..self.hosts.len()).filter(is_candidate);
            candidates.next().is_none().then_some(NO_CANDIDATE)
        }
    }

    /// Checks for how long the clients of an IP have been unserved.
    pub(super) fn check_outage(&mut self, ip: IpAddr, node: usize, since: Instant) {
        let waited = now() - since.max(self.clients.changed_at(ip));
        let mut hosts = self.hosts.iter().enumerate();
        let is_second_failure = hosts.any(|(other, host)| other != node && host.list.is_none());
        let limit = if is_second_failure {
            SECOND_FAILOVER
        } else {
            SLOW_FAILOVER
        };
        if waited > limit.time && self.why_unserved(ip, node).is_none() {
            self.violate(format!("{ip} is unserved on {node} for {waited:?}"));
        }
    }

    /// Checks a new announcement.
    pub(super) fn check_conflict(&mut self, node: usize, ip: IpAddr) {
        let Some(probers) = self.probes.answered.get(&ip) else {
            return;
        };
        let has_probed = probers.contains(&(node, self.hosts[node].life));
        let exception = (self.has_rbac_of_metallb && !has_probed).then_some(UNSHARED_CONFLICT);
        if exception.is_none() {
            self.violate(format!(
                "{node} has taken {ip} from a device that had replied"
            ));
        }
    }
}
