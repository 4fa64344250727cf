//! The fourth [invariant](crate::model::invariants): why an IP may move, and how soon it has to be served again.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use ring::digest::{SHA256, digest};

use super::past::is_recent;
use super::{Host, State, address, now};
use crate::model::conditions::Kind;
use crate::model::invariants::{
    Exception, FAILOVER_WITH_ARP_SUPPRESSION, FAILOVER_WITHOUT_GOSSIP, FAST_FAILOVER, JOINT_START,
    LONG_PARTITION, NO_API_SERVER, NO_CANDIDATE, SECOND_FAILOVER, SILENT_UPLINK, SLOW_FAILOVER,
    STALE_SUSPICION, TimeLimit,
};
use crate::model::node_name;

/// As in `announcer::networks`: IPs avoid a node for this long after its link has returned.
pub(crate) const SPANNING_TREE: Duration = Duration::from_secs(35);

/// A crash is isolated if nothing has happened to any node for this long. Heartbeats need a second to begin after a speaker has joined.
const ISOLATION: Duration = Duration::from_secs(3);

/// After a false alarm, detection is slow for a minute, which begins when the node has been found alive.
const SLOW_AFTER_FALSE_ALARM: Duration = Duration::from_secs(65);

/// memberlist counts a member that has left for 30 s, and forgets it at the end of the next round of probes.
const REMEMBER_DEPARTED: Duration = Duration::from_secs(35);

/// The time in which the clients of an IP are unserved.
#[derive(Debug)]
pub(super) struct Outage {
    since: Instant,
    /// The node to which the clients send their packets.
    node: usize,
    /// When the time limit last began.
    waits_since: Instant,
    /// The longest limit that has applied.
    limit: Option<TimeLimit>,
    /// The exceptions that have applied.
    excuses: Vec<Exception>,
}

/// MetalLB prefers the node with the lowest hash.
fn hash(node: usize, ip: IpAddr) -> Vec<u8> {
    let text = format!("{}#{ip}", node_name(node));
    digest(&SHA256, text.as_bytes()).as_ref().to_vec()
}

fn was_removed_within(host: &Host, time: Duration) -> bool {
    let removed_at = host.past.changed_at.filter(|_| host.faults.is_removed);
    removed_at.is_some_and(|at| now() < at + time)
}

impl State {
    /// Whether a node has a speaker that has joined the others, and forwards the packets of clients.
    fn can_announce(&self, node: usize) -> bool {
        let host = &self.hosts[node];
        self.has_joined(node)
            && !host.faults.is_cut
            && self.has_link_to_clients(node)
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
            let is_drained = host.metadata.is_drained || !host.faults.drained.is_empty();
            // The speakers do not learn at the same instant that all pools are deleted.
            if !self.can_announce(node)
                || self.has_no_pool(node)
                || host.is_leaving
                || is_drained && self.conditions.has_gossip()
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
        self.tally.moves += 1;
        if !self.conditions.judges_singly() || self.has_reason(ip, from, to) {
            return;
        }
        let exception = self.why_moved(ip, from, to);
        match exception.filter(|exception| self.conditions.allows(*exception)) {
            Some(exception) => {
                if exception == JOINT_START {
                    self.hosts[to].past.overlooked = Some(from);
                }
                self.tally.excuse_ip(exception);
            }
            None => self.violate(format!(
                "{ip} has moved from {from} to {to} without a reason"
            )),
        }
    }

    fn has_reason(&self, ip: IpAddr, from: usize, to: usize) -> bool {
        let faults = |node: usize| &self.hosts[node].faults;
        if self.only_candidate(ip) == Some(to) || is_recent(faults(to).cut_from_only_peer_at) {
            return true;
        }
        let is_rebooting =
            self.conditions.has_gossip() && faults(to).forwards_after_boot == Some(false);
        if (is_rebooting || self.must_be_drained(to)) && self.has_healthy_candidate(ip) {
            return false;
        }
        hash(to, ip) < hash(from, ip) || is_recent(faults(from).unfit_at)
    }

    fn why_moved(&self, ip: IpAddr, from: usize, to: usize) -> Option<Exception> {
        let past = &self.hosts[to].past;
        // The speaker that returns tells the others whom it has found dead.
        let has_partition_ended = self
            .hosts
            .iter()
            .any(|host| is_recent(host.past.partitioned_at));
        // A speaker follows its members within the same instant, but other speakers can act in between.
        let may_miss_owner = !self.has_member(to, from) || past.members_changed_at == Some(now());
        if is_recent(past.partitioned_at) && is_recent(past.long_outage_at) {
            Some(LONG_PARTITION)
        } else if has_partition_ended && may_miss_owner {
            Some(STALE_SUSPICION)
        } else if self.has_started_jointly_without(to, from) {
            Some(JOINT_START)
        } else {
            // Only the pods of a Service with the policy `Local` decide about its node.
            let is_local = self.pods.serving.contains_key(&ip);
            (is_local && past.has_outdated_view()).then_some(NO_API_SERVER)
        }
    }

    /// The only node that can announce an IP: the one with the ready pod, or the one that has the IP itself.
    pub(super) fn only_candidate(&self, ip: IpAddr) -> Option<usize> {
        let owner = self.nodes().find(|node| address(*node) == ip);
        self.pods.ready_nodes.get(&ip).copied().or(owner)
    }

    /// The node that should take an IP over, and those that it has to find unable first.
    fn successors(&self, ip: IpAddr) -> Vec<usize> {
        if let Some(only) = self.only_candidate(ip) {
            return vec![only];
        }
        let mut nodes: Vec<usize> = self.nodes().collect();
        nodes.sort_by_cached_key(|node| hash(*node, ip));
        let is_fit = |node: &usize| self.hosts[*node].faults.unfit_at != Some(now());
        let first_fit = nodes.iter().position(is_fit);
        nodes.truncate(first_fit.map_or(usize::MAX, |index| index + 1));
        nodes
    }

    /// Why no failover can help an IP whose clients send their packets to this node.
    fn why_unserved(&self, ip: IpAddr, node: usize, successors: &[usize]) -> Option<Exception> {
        let is_outdated = |node: &usize| self.hosts[*node].past.has_outdated_view();
        // Only gossip tells the other speakers that a link has no carrier.
        let is_blocked = |node: &usize| {
            self.hosts[*node].faults.is_blocked
                || !self.conditions.has_gossip() && self.unplugged == Some(*node)
        };
        if is_blocked(&node) || successors.last().is_some_and(is_blocked) {
            Some(SILENT_UPLINK)
        } else if !successors.iter().any(|other| self.can_announce(*other)) {
            Some(NO_CANDIDATE)
        } else if let Some(exception) = self.why_left_to_device(ip) {
            Some(exception)
        } else {
            // A failover needs no API server, but a speaker has to learn of a new pod.
            let is_local = self.pods.serving.contains_key(&ip);
            (is_local && successors.iter().any(is_outdated)).then_some(NO_API_SERVER)
        }
    }

    /// Call this before a node crashes, is partitioned or loses its link.
    pub(super) fn begin_fault(&mut self, node: usize) {
        let is_calm = |other: usize| {
            let host = &self.hosts[other];
            let is_before = |at: Option<Instant>, time| at.is_none_or(|at| at + time <= now());
            self.has_speaker(other)
                && self.can_announce(other)
                && self.works(other)
                && host.metadata.fast_detection
                && host.faults.closed.is_empty()
                && host.faults.delay.is_zero()
                && is_before(host.past.changed_at, ISOLATION)
                && is_before(host.past.partitioned_at, SLOW_AFTER_FALSE_ALARM)
        };
        let is_isolated = self.loss == 0 && self.nodes().all(is_calm);
        self.isolated_fault = is_isolated.then(|| (node, now()));
    }

    fn failover_limit(&self, outage: &Outage) -> TimeLimit {
        let others = self.nodes().filter(|other| *other != outage.node);
        let is_isolated = self.isolated_fault == Some((outage.node, outage.since))
            && self.last_change(others.clone()) < Some(outage.since);
        let is_missing = |other: usize| !self.has_speaker(other) || self.hosts[other].faults.is_cut;
        let is_remembered = |host| was_removed_within(host, REMEMBER_DEPARTED);
        if !self.conditions.has_gossip() {
            FAILOVER_WITHOUT_GOSSIP
        } else if is_isolated && self.site.has_arp_suppression {
            FAILOVER_WITH_ARP_SUPPRESSION
        } else if is_isolated {
            FAST_FAILOVER
        } else if others.clone().any(is_missing) || self.hosts.iter().any(is_remembered) {
            SECOND_FAILOVER
        } else {
            SLOW_FAILOVER
        }
    }

    /// Checks whether the node to which the clients send their packets serves an IP. Returns for how long they have been unserved.
    pub(super) fn follow_service(&mut self, ip: IpAddr, node: usize) -> Duration {
        // Scenarios also stop speakers for good, whose nodes keep serving the clients that know them.
        let is_served = match self.conditions.kind {
            Kind::Scenario => self.is_served_by(node, ip),
            _ => self.is_in_service(ip, node),
        };
        let mut outage = match self.clients.outages.remove(&ip) {
            Some(outage) => outage,
            None if is_served => return Duration::ZERO,
            None => Outage {
                since: now(),
                node,
                waits_since: now(),
                limit: None,
                excuses: Vec::new(),
            },
        };
        if !is_served && self.conditions.judges_singly() {
            outage.node = node;
            self.set_deadline(ip, &mut outage);
        }
        let waited = now() - outage.waits_since;
        if let Some(limit) = outage.limit {
            if waited > limit.time {
                let node = outage.node;
                self.violate(format!(
                    "{ip} is unserved on {node} for {waited:?}: {limit:?}"
                ));
            } else if is_served {
                self.tally.judge_failover(limit);
            }
        }
        let pause = now() - outage.since;
        if !is_served {
            self.clients.outages.insert(ip, outage);
        }
        pause
    }

    fn set_deadline(&mut self, ip: IpAddr, outage: &mut Outage) {
        let successors = self.successors(ip);
        let exception = self.why_unserved(ip, outage.node, &successors);
        if let Some(exception) = exception.filter(|exception| self.conditions.allows(*exception)) {
            if !outage.excuses.contains(&exception) {
                outage.excuses.push(exception);
                self.tally.excuse_ip(exception);
            }
            (outage.waits_since, outage.limit) = (now(), None);
            return;
        }
        outage.limit = outage.limit.max(Some(self.failover_limit(outage)));
        let changed_at = self
            .last_change(successors.into_iter().chain([outage.node]))
            .max(self.clients.changed_at(ip));
        outage.waits_since = changed_at.map_or(outage.waits_since, |at| at.max(outage.waits_since));
    }
}
