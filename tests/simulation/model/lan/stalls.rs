//! The second [invariant](crate::model::invariants): how soon a connection that stalls has to work again or be reset.

use std::time::Instant;

use super::clients::{Connection, Progress};
use super::{Host, State, now};
use crate::model::invariants::{
    Exception, HANG, NO_API_SERVER, NO_HANDOVER, POD_FAILS_ON_OWNER, RESET_AFTER_CRASH,
    RESET_AFTER_FREEZE, RESET_AFTER_POD_EXIT, RESET_BEHIND_GUARD, RESET_WITH_STUCK_POD,
    RESET_WITHOUT_SPEAKER, RESET_WITHOUT_UPLINK, SILENT_READER, SOURCE_GUARD, TimeLimit,
};

#[derive(Debug)]
pub(super) struct Stall {
    pub(super) since: Instant,
    /// When the time limit last began.
    waits_since: Instant,
    /// The longest limit that has applied.
    limit: Option<TimeLimit>,
    /// Why the connection may hang at present.
    pub(super) exception: Option<Exception>,
    was_excused: bool,
    is_logged: bool,
}

impl Stall {
    pub(super) fn new() -> Self {
        Self {
            since: now(),
            waits_since: now(),
            limit: None,
            exception: None,
            was_excused: false,
            is_logged: false,
        }
    }
}

impl State {
    /// Checks a connection that makes no progress. Its last packet has visited the nodes of `path`.
    pub(super) fn check_stall(
        &mut self,
        connection: &Connection,
        progress: &mut Progress,
        path: &[usize],
    ) {
        let ip = connection.ip;
        let has_working_node = connection.node.is_some_and(|node| self.works(node));
        if !progress.has_moved && has_working_node && !self.pods.has_failed(connection) {
            self.violate(format!(
                "{connection:?} stalls, although its IP has not moved"
            ));
        }
        let neighbour = self.clients.neighbours[&ip];
        let involved = || {
            path.iter()
                .copied()
                .chain(connection.node)
                .chain([neighbour])
        };
        let limit = self.reset_limit(connection, involved());
        let excuse = self.why_may_hang(connection, progress, neighbour);
        let cause = match excuse {
            Some(Exception(name)) => name,
            None if !self.is_served_by(neighbour, ip) => "the IP is unserved",
            None => limit.name,
        };
        self.clients.sample.stall(connection, cause);
        let exception = excuse.filter(|exception| self.conditions.allows(*exception));
        let stall = progress.stall.get_or_insert_with(Stall::new);
        stall.exception = exception;
        if now() >= stall.since + HANG.time && !std::mem::replace(&mut stall.is_logged, true) {
            self.api
                .log(|| format!("HANG {connection:?} at {path:?}: {cause}"));
        }
        if !self.conditions.judges_singly() {
            return;
        }
        // A shorter stall needs no excuse.
        let needs_excuse = now() > stall.since + RESET_AFTER_CRASH.time && !stall.was_excused;
        if let Some(exception) = exception.filter(|_| needs_excuse) {
            stall.was_excused = true;
            self.tally.excuse_connection(exception);
        }
        // Only a node that serves the IP can reset a connection.
        if exception.is_some() || !self.is_served_by(neighbour, ip) {
            stall.waits_since = now();
            return;
        }
        let limit = stall.limit.map_or(limit, |before| before.max(limit));
        if stall.limit.replace(limit).is_none() {
            self.tally.judge_stall(limit);
        }
        let changed_at = self
            .last_change(involved())
            .max(self.clients.changed_at(ip));
        stall.waits_since = changed_at.map_or(stall.waits_since, |at| at.max(stall.waits_since));
        let waited = now() - stall.waits_since;
        if waited > limit.time {
            self.violate(format!(
                "{connection:?} hangs at {path:?} for {waited:?}: {limit:?}"
            ));
        }
    }

    fn why_may_hang(
        &self,
        connection: &Connection,
        progress: &Progress,
        neighbour: usize,
    ) -> Option<Exception> {
        // Without data, a client that only reads sends no ACK that could be reset.
        let is_silent = connection.client.only_reads() && !self.has_working_server(connection);
        let if_silent = |exception| is_silent.then_some(exception);
        let Some(holder) = connection.node else {
            return progress.why_untold.and_then(if_silent);
        };
        if !self.works(holder) {
            if_silent(SILENT_READER)
        } else if !self.pods.has_failed(connection) {
            None
        } else if holder == neighbour {
            Some(POD_FAILS_ON_OWNER)
        } else if !self.has_handover() {
            if_silent(NO_HANDOVER)
        } else if !self.has_speaker(holder) {
            if_silent(SILENT_READER)
        } else if self.hosts[holder].past.has_outdated_view() {
            Some(NO_API_SERVER)
        } else {
            if_silent(SOURCE_GUARD).filter(|_| self.site.has_source_guard)
        }
    }

    /// How soon a connection has to be reset with the present faults of the nodes on which it depends.
    fn reset_limit(
        &self,
        connection: &Connection,
        nodes: impl Iterator<Item = usize> + Clone,
    ) -> TimeLimit {
        let any =
            |has_fault: fn(&Host) -> bool| nodes.clone().any(|node| has_fault(&self.hosts[node]));
        let is_unplugged = nodes.clone().any(|node| self.unplugged == Some(node));
        let is_guarded = self.site.has_source_guard;
        // Only a speaker can notice these two, and its node stays in the rings for a minute after its exit.
        let needs_speaker = is_guarded || self.pods.has_failed(connection);
        let limits = [
            (self.pods.has_exited(connection), RESET_AFTER_POD_EXIT),
            (
                is_unplugged || any(|host| host.faults.is_blocked),
                RESET_WITHOUT_UPLINK,
            ),
            (any(|host| host.faults.is_frozen), RESET_AFTER_FREEZE),
            (is_guarded, RESET_BEHIND_GUARD),
            (
                self.pods.stuck_since(connection).is_some(),
                RESET_WITH_STUCK_POD,
            ),
            (
                needs_speaker && any(|host| host.list.is_none() && !host.faults.is_cut),
                RESET_WITHOUT_SPEAKER,
            ),
        ];
        let applicable = limits.into_iter().filter(|(applies, _)| *applies);
        applicable.fold(RESET_AFTER_CRASH, |longest, (_, limit)| longest.max(limit))
    }
}
