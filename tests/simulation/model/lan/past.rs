//! What has happened to each node lately. The invariants read it to decide which exception applies, and when a time limit starts anew.

use std::time::{Duration, Instant};

use super::{Lan, State, now};
use crate::model::invariants::{
    Exception, HOLDER_CRASHES, JOINT_RESTART, LONG_ABSENCE, MEMBERS_AFTER_JOINT_START,
    SLOW_FAILOVER,
};

/// MetalLB's speakers can declare a node dead after this time, so its worst case loses the connections of a node that is away for longer.
const LONGEST_OUTAGE: Duration = Duration::from_millis(4900);

/// The watches are sampled every second, and the speaker needs a moment for the changes that it has missed.
const CATCHING_UP: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Default)]
pub(super) struct Past {
    /// When a fault last began or ended, or a speaker started or exited.
    pub(super) changed_at: Option<Instant>,
    unreachable_since: Option<Instant>,
    /// The last time at which the node was partitioned while its speaker ran.
    pub(super) partitioned_at: Option<Instant>,
    /// The last time at which the node had been partitioned or blocked for over [`LONGEST_OUTAGE`] while its speaker ran.
    pub(super) long_outage_at: Option<Instant>,
    /// The last time at which the node was frozen, was shutting down, or had been unreachable for over [`LONGEST_OUTAGE`].
    failed_at: Option<Instant>,
    /// Why else the other nodes may have stopped passing packets to this one, and the last time at which that was so.
    left_rings: Option<(Exception, Instant)>,
    /// Until when a speaker has to join again if the node is to keep its connections.
    pub(super) awaited_until: Option<Instant>,
    /// Whether the last speaker could not tell its exit from a shutdown.
    pub(super) has_assumed_shutdown: bool,
    pub(super) members_changed_at: Option<Instant>,
    /// When the speaker began to join memberlist.
    joined_at: Option<Instant>,
    /// The running speaker that this one has taken an IP from after a joint start, until it is a member.
    pub(super) overlooked: Option<usize>,
    /// Whether all speakers were killed together, and this node's has not joined again yet.
    awaits_joint_restart: bool,
    /// The last time at which the speaker lacked a watch of Services, endpoints or Nodes.
    unwatched_at: Option<Instant>,
    /// Whether the Node has the annotation of `ferrolb drain --reset`, and the last time at which its speaker may have seen it.
    is_reset_requested: bool,
    reset_seen_at: Option<Instant>,
}

/// Whether something has happened so recently that the speakers may not agree again yet.
pub(super) fn is_recent(at: Option<Instant>) -> bool {
    at.is_some_and(|at| now() <= at + SLOW_FAILOVER.time)
}

impl Past {
    fn leave_rings(&mut self, exception: Exception) {
        self.left_rings = Some((exception, now()));
    }

    pub(super) fn has_just_failed(&self) -> bool {
        is_recent(self.failed_at)
    }

    pub(super) fn why_outside_rings(&self) -> Option<Exception> {
        if self.has_just_failed() {
            return Some(HOLDER_CRASHES);
        }
        let (exception, at) = self.left_rings?;
        is_recent(Some(at)).then_some(exception)
    }

    /// A node that is off has no connections that its past could explain.
    pub(super) fn power_off(&mut self) {
        *self = Self::default();
    }

    pub(super) fn has_outdated_view(&self) -> bool {
        self.unwatched_at
            .is_some_and(|at| now() <= at + CATCHING_UP)
    }

    pub(super) fn may_reset(&self) -> bool {
        self.reset_seen_at
            .is_some_and(|at| now() <= at + CATCHING_UP)
    }
}

impl State {
    pub(super) fn node_changed(&mut self, node: usize) {
        self.hosts[node].past.changed_at = Some(now());
    }

    /// The last change of any of these nodes.
    pub(super) fn last_change(&self, nodes: impl IntoIterator<Item = usize>) -> Option<Instant> {
        let changed_at = |node: usize| self.hosts[node].past.changed_at;
        nodes.into_iter().filter_map(changed_at).max()
    }

    /// The nodes that belong to the cluster.
    pub(super) fn nodes(&self) -> impl Iterator<Item = usize> + Clone {
        (0..self.hosts.len()).filter(|node| !self.hosts[*node].faults.is_removed)
    }

    pub(super) fn has_speaker(&self, node: usize) -> bool {
        self.has_joined(node) && !self.hosts[node].is_leaving
    }

    /// Whether the speaker of a node has begun to take part in the election.
    pub(super) fn has_joined(&self, node: usize) -> bool {
        self.hosts[node].list.is_some() || self.hosts[node].is_ready_alone
    }

    /// Call this when the speaker of a node joins memberlist.
    pub(super) fn note_join(&mut self, node: usize) {
        let past = &mut self.hosts[node].past;
        past.joined_at = Some(now());
        past.awaited_until = None;
        past.awaits_joint_restart = false;
        past.has_assumed_shutdown = false;
    }

    pub(super) fn follow_past(&mut self) {
        for node in 0..self.hosts.len() {
            self.follow_outage(node);
            self.follow_absence(node);
            self.follow_joint_start(node);
            let past = &mut self.hosts[node].past;
            if past.is_reset_requested || past.may_reset() && past.has_outdated_view() {
                past.reset_seen_at = Some(now());
            }
        }
    }

    fn has_just_joined(&self, node: usize) -> bool {
        let joined_at = self.hosts[node].past.joined_at;
        joined_at.is_some_and(|at| now() <= at + MEMBERS_AFTER_JOINT_START.time)
    }

    /// Whether a speaker has just started, and has found another one that has, but not yet the speaker of `missing`.
    pub(super) fn has_started_jointly_without(&self, node: usize, missing: usize) -> bool {
        let is_partner = |other: usize| {
            other != node && self.has_just_joined(other) && self.has_member(node, other)
        };
        self.has_just_joined(node)
            && !self.has_member(node, missing)
            && self.nodes().any(is_partner)
    }

    fn follow_joint_start(&mut self, node: usize) {
        let Some(missing) = self.hosts[node].past.overlooked.take() else {
            return;
        };
        if self.has_member(node, missing) {
            return;
        }
        if self.has_just_joined(node) {
            self.hosts[node].past.overlooked = Some(missing);
        } else {
            self.violate(format!(
                "{node} still lacks the member {missing}: {MEMBERS_AFTER_JOINT_START:?}"
            ));
        }
    }

    fn follow_outage(&mut self, node: usize) {
        let (is_reachable, is_unplugged) = (self.is_reachable(node), self.unplugged == Some(node));
        let has_connections = || self.clients.open.keys().any(|one| one.node == Some(node));
        let host = &mut self.hosts[node];
        let since = host.past.unreachable_since.take();
        let is_long = since.is_some_and(|since| now() > since + LONGEST_OUTAGE);
        if (is_long || host.faults.is_shutting_down || host.faults.is_frozen) && has_connections() {
            host.past.failed_at = Some(now());
        }
        if host.list.is_some() {
            if is_long && !is_unplugged {
                host.past.long_outage_at = Some(now());
            }
            if host.faults.is_cut {
                host.past.partitioned_at = Some(now());
            }
        }
        if !is_reachable {
            host.past.unreachable_since = since.or(Some(now()));
        }
    }

    fn follow_absence(&mut self, node: usize) {
        let has_connections = || self.clients.open.keys().any(|one| one.node == Some(node));
        let past = &mut self.hosts[node].past;
        if past.awaits_joint_restart {
            past.leave_rings(JOINT_RESTART);
        } else if past.awaited_until.is_some_and(|until| now() >= until) && has_connections() {
            past.leave_rings(LONG_ABSENCE);
        }
    }
}

impl Lan {
    /// Counts an exception that a check outside the network has applied.
    pub(crate) fn count_excuse(&self, exception: Exception) {
        self.lock().tally.excuse_ip(exception);
    }

    /// The speaker of a node is about to be stopped while the API server fails.
    pub(crate) fn assume_shutdown(&self, node: usize) {
        self.lock().hosts[node].past.has_assumed_shutdown = true;
    }

    /// The speaker of a node gets no changes of Services, endpoints or Nodes now, or has only just resumed its watch of the endpoints.
    pub(crate) fn note_missing_watch(&self, node: usize) {
        self.lock().hosts[node].past.unwatched_at = Some(now());
    }

    /// All speakers have just been killed.
    pub(crate) fn note_joint_restart(&self) {
        for host in &mut self.lock().hosts {
            host.past.awaits_joint_restart = true;
            host.past.leave_rings(JOINT_RESTART);
        }
    }

    pub(crate) fn set_reset_requested(&self, node: usize, is_requested: bool) {
        let mut state = self.lock();
        let past = &mut state.hosts[node].past;
        (past.is_reset_requested, past.reset_seen_at) = (is_requested, Some(now()));
    }
}
