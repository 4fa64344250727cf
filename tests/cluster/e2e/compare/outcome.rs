//! What the clients of one load balancer IP have experienced during an event.

use std::collections::BTreeMap;
use std::time::Duration;

use super::clients::Kind;

/// The circumstances of a hang or a loss, from the hardest to excuse to the easiest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    Other,
    /// The connection's first reply was late, or never came.
    Handshake,
    /// The connection's own pod had exited.
    PodExit,
}

/// What one client has experienced.
#[derive(Debug, Clone)]
pub(super) struct Record {
    pub(super) kind: Kind,
    pub(super) hang: Option<Cause>,
    pub(super) losses: Vec<Cause>,
    /// The longest wait for data or for an acknowledgement that has ended, including the time to reconnect.
    pub(super) longest_pause: Duration,
    pub(super) incidents: Vec<String>,
}

/// The totals of all clients of one kind.
#[derive(Debug, Clone, Default)]
pub(crate) struct Experience {
    pub(crate) clients: usize,
    pub(crate) hung: usize,
    pub(crate) lost: usize,
    /// Those of the lost connections whose pod had exited.
    pub(crate) lost_with_pod: usize,
    pub(crate) longest_pause: Duration,
    /// The time and source port of each hang and loss, to compare with logs and conntrack entries.
    pub(crate) incidents: Vec<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Outcome {
    pub(super) records: Vec<Record>,
    pub(crate) by_kind: BTreeMap<Kind, Experience>,
    /// The longest time in which no new connection was served.
    pub(crate) outage: Duration,
}

impl Outcome {
    pub(super) fn new(records: Vec<Record>, outage: Duration) -> Self {
        let mut by_kind = BTreeMap::<Kind, Experience>::new();
        for record in &records {
            let total = by_kind.entry(record.kind).or_default();
            total.clients += 1;
            total.hung += usize::from(record.hang.is_some());
            total.lost += record.losses.len();
            total.lost_with_pod += record
                .losses
                .iter()
                .filter(|cause| **cause == Cause::PodExit)
                .count();
            total.longest_pause = total.longest_pause.max(record.longest_pause);
            total.incidents.extend_from_slice(&record.incidents);
        }
        Self {
            records,
            by_kind,
            outage,
        }
    }

    /// The clients of some kinds in several runs.
    pub(super) fn of_kinds<'a>(
        runs: impl Iterator<Item = &'a Self> + Clone,
        is_wanted: impl Fn(Kind) -> bool,
    ) -> Self {
        let records = runs.clone().flat_map(|run| &run.records);
        let records = records.filter(|record| is_wanted(record.kind)).cloned();
        // Only clients that send open new connections all the time.
        let outages = runs
            .map(|run| run.outage)
            .filter(|_| is_wanted(Kind::Short));
        Self::new(records.collect(), outages.max().unwrap_or_default())
    }

    pub(super) fn records_of(&self, kind: Kind) -> Vec<&Record> {
        self.records
            .iter()
            .filter(|record| record.kind == kind)
            .collect()
    }
}
