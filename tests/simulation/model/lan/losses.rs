//! The first and third [invariant](crate::model::invariants): which connections may be reset.

use std::time::Duration;

use super::clients::{Connection, Progress};
use super::past::is_recent;
use super::{State, now};
use crate::model::invariants::{
    DRAIN_RESET, Exception, HOLDER_CRASHES, LONG_PARTITION, NO_HANDOVER, POD_UNLISTED,
    SOURCE_GUARD, STUCK_POD,
};

/// How long a pod has to be unready before its connections may be ended.
const STUCK_AFTER: Duration = Duration::from_secs(30);

impl State {
    /// Why a speaker may delete the conntrack entry of an open connection whose pod has not exited.
    pub(super) fn why_ended(&self, node: usize, connection: &Connection) -> Option<Exception> {
        let stuck_since = self.pods.stuck_since(connection);
        if self.hosts[node].past.may_reset() {
            Some(DRAIN_RESET)
        } else if stuck_since.is_some_and(|since| now() >= since + STUCK_AFTER) {
            Some(STUCK_POD)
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
        if !self.has_handover() {
            return Some(NO_HANDOVER);
        }
        let past = |node: usize| &self.hosts[node].past;
        // A node that returns has taken the others for dead, and has dropped them from its rings.
        let has_just_returned = path
            .iter()
            .any(|node| is_recent(past(*node).long_outage_at));
        // The others do not know yet that it has taken an IP.
        let began_on_return = past(holder)
            .long_outage_at
            .is_some_and(|at| is_recent(Some(at)) && progress.opened_at >= Some(at));
        past(holder)
            .why_outside_rings()
            .or((has_just_returned || began_on_return).then_some(LONG_PARTITION))
            .or(self.site.has_source_guard.then_some(SOURCE_GUARD))
    }

    fn has_lost_its_node(&self, connection: &Connection, progress: &Progress) -> bool {
        match connection.node {
            Some(holder) => self.hosts[holder].past.has_just_failed(),
            None => progress.ended_by == Some(HOLDER_CRASHES),
        }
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
        if !progress.has_moved && !self.has_lost_its_node(connection, progress) {
            self.violate(format!("{}, although its IP has not moved", reset()));
        }
        self.tally.totals.lost += u64::from(self.clients.sample.includes(connection));
        if !self.conditions.judges_singly() {
            self.api.log(|| format!("LOSS {}: {exception:?}", reset()));
            return;
        }
        let experience = self.clients.experience.entry(connection.ip).or_default();
        match exception.filter(|exception| self.conditions.allows(*exception)) {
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
