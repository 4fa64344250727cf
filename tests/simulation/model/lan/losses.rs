//! The first and third [invariant](crate::model::invariants): which connections may be reset.

use std::net::IpAddr;
use std::time::Duration;

use super::clients::{Connection, Progress};
use super::past::is_recent;
use super::{State, now};
use crate::model::invariants::{
    DRAIN_RESET, EARLY_REPETITION, Exception, FALSE_ALARM_HANDSHAKE, HOLDER_CRASHES, HOLDING_LOST,
    LONG_PARTITION, NO_HANDOVER, NO_LINK, POD_UNLISTED, POD_UNSEEN, SECOND_MOVE, SOURCE_GUARD,
    STUCK_POD,
};

/// Three packets, each with the longest delay of the simulated network.
const HANDSHAKE: Duration = Duration::from_millis(3);

/// After a fault or its end, a node has exchanged its holdings with the others by their next heartbeats.
const FIRST_GOSSIP: Duration = Duration::from_millis(200);

/// As in `memberlist::held`, with the delay of the network: how soon a lost datagram with holdings is replaced.
const RETRANSMISSION: Duration = Duration::from_millis(202);

/// How long a pod has to be unready before its connections may be ended.
const STUCK_AFTER: Duration = Duration::from_secs(30);

impl State {
    /// Why a speaker may delete the conntrack entry of an open connection whose pod has not exited.
    pub(super) fn why_ended(&self, node: usize, connection: &Connection) -> Option<Exception> {
        let stuck_since = self.pods.stuck_since(connection);
        let started_at = self.pods.started_at(connection);
        let past = &self.hosts[node].past;
        if past.may_reset() {
            Some(DRAIN_RESET)
        } else if stuck_since.is_some_and(|since| now() >= since + STUCK_AFTER) {
            Some(STUCK_POD)
        } else if started_at.is_some_and(|at| past.has_missed(at)) {
            Some(POD_UNSEEN)
        } else {
            self.pods.is_unlisted(connection).then_some(POD_UNLISTED)
        }
    }

    /// Why a packet that has visited the nodes of `path` may be reset.
    fn why_reset(
        &self,
        connection: &Connection,
        progress: &Progress,
        path: &[usize],
    ) -> Option<Exception> {
        let Some(holder) = connection.node else {
            return progress.ended_by;
        };
        if self.is_manifest_of_metallb {
            return Some(NO_HANDOVER);
        }
        let past = |node: usize| &self.hosts[node].past;
        let is_handshake = progress.opened_at.is_some_and(|at| now() < at + HANDSHAKE);
        let is_false_alarm = is_handshake && !self.has_member(holder, path[0]);
        // A node that returns has taken the others for dead, and has dropped them from its rings.
        let has_just_returned = path
            .iter()
            .any(|node| is_recent(past(*node).long_outage_at));
        // The others do not know yet that it has taken an IP.
        let began_on_return = past(holder)
            .long_outage_at
            .is_some_and(|at| is_recent(Some(at)) && progress.opened_at >= Some(at));
        let is_early = past(path[0]).partitioned_at.is_some_and(|at| {
            now() < at + FIRST_GOSSIP && self.was_repeating_gratuitous(path[0], connection.ip, at)
        });
        // A new speaker learns the IP of a node's link from gossip, which lacks it without a carrier and in a partition.
        let is_link_unknown = (self.unplugged == Some(holder) || self.hosts[holder].faults.is_cut)
            && path
                .iter()
                .any(|node| past(*node).joined_at >= past(holder).unreachable_since);
        let lost_at = past(holder).holdings_lost_at.get(&path[0]).copied();
        let is_holding_lost = [lost_at, progress.opened_at]
            .iter()
            .all(|at| at.is_some_and(|at| now() < at + RETRANSMISSION));
        let unmet = |one: usize, other: usize| past(one).unmet.get(&other).copied();
        past(holder)
            .why_outside_rings()
            .or(is_false_alarm.then_some(FALSE_ALARM_HANDSHAKE))
            .or((has_just_returned || began_on_return).then_some(LONG_PARTITION))
            .or(is_early.then_some(EARLY_REPETITION))
            .or(is_holding_lost.then_some(HOLDING_LOST))
            .or(is_link_unknown.then_some(NO_LINK))
            .or_else(|| {
                path.iter()
                    .find_map(|node| unmet(*node, holder).or(unmet(holder, *node)))
            })
            .or(self
                .is_skipped_in_second_move(holder, connection.ip, path)
                .then_some(SECOND_MOVE))
            .or(self.site.has_source_guard.then_some(SOURCE_GUARD))
    }

    /// A holder without a rule comes last as seen from the announcing node, so it has no place in the ring while two nodes announce.
    fn is_skipped_in_second_move(&self, holder: usize, ip: IpAddr, path: &[usize]) -> bool {
        let cannot_add_rule = !self.has_speaker(holder) && !self.has_next_hop(holder, ip);
        let is_rule_unknown = self.hosts[holder]
            .past
            .changed_at
            .is_some_and(|at| now() < at + FIRST_GOSSIP);
        let announcers = self
            .owners(ip)
            .into_iter()
            .filter(|node| path.contains(node));
        (cannot_add_rule || is_rule_unknown) && announcers.count() > 1
    }

    pub(super) fn check_reset(
        &mut self,
        connection: &Connection,
        progress: &Progress,
        path: &[usize],
    ) {
        if self.pods.has_exited(connection) {
            return;
        }
        let exception = self.why_reset(connection, progress, path);
        let reset = || format!("{connection:?} was reset by {path:?}");
        if !progress.has_moved && exception != Some(HOLDER_CRASHES) {
            self.violate(format!("{}, although its IP has not moved", reset()));
        }
        let experience = self.clients.experience.entry(connection.ip).or_default();
        match exception {
            Some(exception) => {
                experience.excuses.push(exception);
                self.tally.excuse_connection(exception);
            }
            None => {
                experience.losses.push(reset());
                self.api.log(|| format!("LOSS {}", reset()));
            }
        }
    }

    /// A tickle has reached a connection that works. Only a shutdown ends such a connection a moment later.
    pub(super) fn check_needless_tickle(&mut self, connection: &Connection) {
        let shuts_down = connection.node.is_some_and(|node| {
            let host = &self.hosts[node];
            host.faults.is_shutting_down || host.past.has_assumed_shutdown
        });
        if !shuts_down {
            self.violate(format!("{connection:?} works, but was tickled"));
        }
    }
}
