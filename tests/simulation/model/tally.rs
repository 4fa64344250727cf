//! How much a run of histories has judged, and how much each exception has excused.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;
use std::time::Duration;

use super::invariants::{Exception, TimeLimit};

/// What one client of each kind and layer 2 IP has suffered, whether an exception covers it or not.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals {
    /// The resets of connections whose pod had not exited.
    pub(crate) lost: u64,
    /// The stalls of at least [`HANG`](super::invariants::HANG) after which the connection has worked again or was reset.
    pub(crate) long_stalls: u64,
    /// The stalls that have never ended.
    pub(crate) hangs: u64,
    /// For all IPs together, the time in which new connections failed or no node replied to ARP.
    pub(crate) unserved: Duration,
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.lost += other.lost;
        self.long_stalls += other.long_stalls;
        self.hangs += other.hangs;
        self.unserved += other.unserved;
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.unserved.as_secs();
        write!(
            f,
            "{:7} lost {:6} long stalls {:6} hangs {seconds:6} s unserved",
            self.lost, self.long_stalls, self.hangs
        )
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Tally {
    pub(crate) totals: Totals,
    pub(crate) long_stalls_by_cause: BTreeMap<&'static str, u64>,
    pub(crate) hangs_by_cause: BTreeMap<&'static str, u64>,
    pub(crate) histories: u64,
    /// A connection stands for all those of one kind of client through one node.
    pub(crate) connections: u64,
    /// The connections whose IP has left their node.
    pub(crate) moved_connections: u64,
    pub(crate) moves: u64,
    /// The outages of an IP, and the stalls of a connection, by the limit that they had to keep.
    failovers: BTreeMap<&'static str, u64>,
    stalls: BTreeMap<&'static str, u64>,
    excused_connections: BTreeMap<&'static str, u64>,
    /// Moves, outages and conflicts.
    excused_ips: BTreeMap<&'static str, u64>,
}

impl Tally {
    pub(crate) fn count_long_stall(&mut self, cause: &'static str) {
        self.totals.long_stalls += 1;
        *self.long_stalls_by_cause.entry(cause).or_default() += 1;
    }

    pub(crate) fn count_hang(&mut self, cause: &'static str) {
        self.totals.hangs += 1;
        *self.hangs_by_cause.entry(cause).or_default() += 1;
    }

    pub(crate) fn judge_failover(&mut self, limit: TimeLimit) {
        *self.failovers.entry(limit.name).or_default() += 1;
    }

    pub(crate) fn judge_stall(&mut self, limit: TimeLimit) {
        *self.stalls.entry(limit.name).or_default() += 1;
    }

    pub(crate) fn excuse_connection(&mut self, Exception(name): Exception) {
        *self.excused_connections.entry(name).or_default() += 1;
    }

    pub(crate) fn excuse_ip(&mut self, Exception(name): Exception) {
        *self.excused_ips.entry(name).or_default() += 1;
    }

    pub(crate) fn has_applied(&self, Exception(name): Exception) -> bool {
        self.excused_connections.contains_key(name) || self.excused_ips.contains_key(name)
    }

    pub(crate) fn failovers_within(&self, limit: TimeLimit) -> u64 {
        self.failovers.get(limit.name).copied().unwrap_or_default()
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.totals += other.totals;
        self.histories += other.histories;
        self.connections += other.connections;
        self.moved_connections += other.moved_connections;
        self.moves += other.moves;
        for (sums, counts) in [
            (&mut self.long_stalls_by_cause, other.long_stalls_by_cause),
            (&mut self.hangs_by_cause, other.hangs_by_cause),
            (&mut self.failovers, other.failovers),
            (&mut self.stalls, other.stalls),
            (&mut self.excused_connections, other.excused_connections),
            (&mut self.excused_ips, other.excused_ips),
        ] {
            for (name, count) in counts {
                *sums.entry(name).or_default() += count;
            }
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:9} histories", self.histories)?;
        writeln!(f, "{:9} connections", self.connections)?;
        writeln!(
            f,
            "{:9} times that an IP left the node of a connection",
            self.moved_connections
        )?;
        writeln!(f, "{:9} moves", self.moves)?;
        for (title, counts) in [
            ("long stalls that have ended", &self.long_stalls_by_cause),
            ("hangs", &self.hangs_by_cause),
            ("failovers judged", &self.failovers),
            ("stalls of connections judged", &self.stalls),
            ("resets and hangs excused", &self.excused_connections),
            ("moves, outages and conflicts excused", &self.excused_ips),
        ] {
            writeln!(f, "{:9} {title}", counts.values().sum::<u64>())?;
            for (name, count) in counts {
                writeln!(f, "{count:13} {name}")?;
            }
        }
        Ok(())
    }
}
