//! What has happened to each node lately. The invariants read it to decide which exception applies, and when a time limit starts anew.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{Lan, State, now};
use crate::model::invariants::{
    API_SERVER_DOWN, Exception, HOLDER_CRASHES, JOINT_RESTART, LONG_ABSENCE, OVERLAPPING_RESTARTS,
    SLOW_FAILOVER,
};

/// MetalLB's speakers can declare a node dead after this time, so its worst case loses the connections of a node that is away for longer.
const LONGEST_OUTAGE: Duration = Duration::from_millis(4900);

/// How long two speakers need to learn of each other's connections once both have joined.
const INTRODUCTION: Duration = Duration::from_secs(3);

/// The watches are sampled every second, and the speaker needs a moment for the changes that it has missed.
const CATCHING_UP: Duration = Duration::from_secs(2);

/// How often a node that shuts down tells each other node that it leaves the rings, before its speaker leaves memberlist.
const RING_EXIT_DATAGRAMS: usize = 3;

#[derive(Debug, Clone, Default)]
pub(super) struct Past {
    /// When a fault last began or ended, or a speaker started or exited.
    pub(super) changed_at: Option<Instant>,
    pub(super) unreachable_since: Option<Instant>,
    /// The last time at which the node was partitioned while its speaker ran.
    pub(super) partitioned_at: Option<Instant>,
    /// The last time at which the node had been partitioned or blocked for over [`LONGEST_OUTAGE`] while its speaker ran.
    pub(super) long_outage_at: Option<Instant>,
    /// Why the other nodes may have stopped passing packets to this one, and the last time at which that was so.
    left_rings: Option<(Exception, Instant)>,
    /// Until when a speaker has to join again if the node is to keep its connections.
    pub(super) awaited_until: Option<Instant>,
    /// Whether the last speaker could not tell its exit from a shutdown.
    pub(super) has_assumed_shutdown: bool,
    /// How many datagrams with holdings were lost on the way to each other node since the shutdown began.
    lost_ring_exits: BTreeMap<usize, usize>,
    /// When such a datagram to each other node was last lost, in a shutdown or not.
    pub(super) holdings_lost_at: BTreeMap<usize, Instant>,
    pub(super) members_changed_at: Option<Instant>,
    pub(super) joined_at: Option<Instant>,
    /// The nodes that had no speaker when this one joined, until they have been introduced.
    pub(super) unmet: BTreeMap<usize, Exception>,
    /// The first and the last time of the latest period in which the speaker lacked a watch of Services, endpoints or Nodes.
    unwatched_since: Option<Instant>,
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
    pub(super) fn leave_rings(&mut self, exception: Exception) {
        self.left_rings = Some((exception, now()));
    }

    pub(super) fn why_outside_rings(&self) -> Option<Exception> {
        let (exception, at) = self.left_rings?;
        is_recent(Some(at)).then_some(exception)
    }

    pub(super) fn note_lost_ring_exit(&mut self, to: usize) {
        *self.lost_ring_exits.entry(to).or_default() += 1;
    }

    pub(super) fn is_ring_exit_lost(&self) -> bool {
        let mut counts = self.lost_ring_exits.values();
        counts.any(|lost| *lost >= RING_EXIT_DATAGRAMS)
    }

    /// A node that is off has no connections that its past could explain.
    pub(super) fn power_off(&mut self) {
        *self = Self::default();
    }

    pub(super) fn has_outdated_view(&self) -> bool {
        self.unwatched_at
            .is_some_and(|at| now() <= at + CATCHING_UP)
    }

    /// Whether the speaker has not got a change that happened at this time.
    pub(super) fn has_missed(&self, changed_at: Instant) -> bool {
        self.has_outdated_view() && self.unwatched_since <= Some(changed_at + CATCHING_UP)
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
        self.hosts[node].list.is_some() && !self.hosts[node].is_leaving
    }

    /// Call this when the speaker of a node joins memberlist.
    pub(super) fn note_join(&mut self, node: usize) {
        let others = self.nodes().filter(|other| *other != node);
        let absent: Vec<usize> = others
            .clone()
            .filter(|other| !self.has_speaker(*other))
            .collect();
        let exception = match absent.len() == others.count() {
            true => JOINT_RESTART,
            false => OVERLAPPING_RESTARTS,
        };
        let past = &mut self.hosts[node].past;
        past.unmet = absent.into_iter().map(|other| (other, exception)).collect();
        (past.joined_at, past.awaited_until) = (Some(now()), None);
        past.has_assumed_shutdown = false;
    }

    pub(super) fn follow_past(&mut self) {
        for node in 0..self.hosts.len() {
            self.follow_outage(node);
            self.follow_absence(node);
            let past = &mut self.hosts[node].past;
            if past.is_reset_requested || past.may_reset() && past.has_outdated_view() {
                past.reset_seen_at = Some(now());
            }
        }
    }

    fn follow_outage(&mut self, node: usize) {
        let (is_reachable, is_unplugged) = (self.is_reachable(node), self.unplugged == Some(node));
        let has_connections = || self.clients.open.keys().any(|one| one.node == Some(node));
        let host = &mut self.hosts[node];
        let since = host.past.unreachable_since.take();
        let is_long = since.is_some_and(|since| now() > since + LONGEST_OUTAGE);
        if (is_long || host.faults.is_shutting_down || host.faults.is_frozen) && has_connections() {
            host.past.leave_rings(HOLDER_CRASHES);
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
        let mut unmet = std::mem::take(&mut self.hosts[node].past.unmet);
        unmet.retain(|other, _| {
            let joined_at = self.hosts[*other].past.joined_at;
            !self.has_speaker(*other) || joined_at.is_none_or(|at| now() < at + INTRODUCTION)
        });
        let has_connections = || self.clients.open.keys().any(|one| one.node == Some(node));
        let past = &mut self.hosts[node].past;
        past.unmet = unmet;
        if past.has_assumed_shutdown {
            past.leave_rings(API_SERVER_DOWN);
        } else if past.awaited_until.is_some_and(|until| now() >= until)
            && past.why_outside_rings() != Some(HOLDER_CRASHES)
            && has_connections()
        {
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
        let past = &mut self.lock().hosts[node].past;
        if !past.has_outdated_view() {
            past.unwatched_since = Some(now());
        }
        past.unwatched_at = Some(now());
    }

    pub(crate) fn set_reset_requested(&self, node: usize, is_requested: bool) {
        let mut state = self.lock();
        let past = &mut state.hosts[node].past;
        (past.is_reset_requested, past.reset_seen_at) = (is_requested, Some(now()));
    }
}
