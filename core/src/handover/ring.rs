//! The order in which the holders of an IP pass packets on.
//!
//! The holders form a ring in the order of their names. The ring does not depend on which node announces, so it is right before the holders
//! have heard of a move.
//!
//! For the same reason a holder keeps its place while its speaker restarts, or while it may be dead: the nodes never learn of a change at
//! the same instant, and a node that changed places would be skipped in between. Only a holder that has no rule of its own, so that packets
//! end there, comes last as seen from the announcing node.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_protocols::memberlist::Name;

use super::holdings::{ANNOUNCED, HAS_RULE};
use super::{RULE_RENEWAL, RULE_TIMEOUT};
use crate::nodes::{NodeTable, Row, SpeakerState};

/// The state of a node's rules after its speaker has departed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rules {
    Valid,
    /// The node has both its old place in the ring and the last one, so that the other nodes need not change at the same instant.
    Expiring,
    Expired,
}

impl Rules {
    fn of(row: &Row, now: Instant) -> Self {
        const STEP: Duration = Duration::from_secs(5);

        match (RULE_TIMEOUT - RULE_RENEWAL).saturating_sub(row.age(now)) {
            left if row.is_member() || left > 4 * STEP => Self::Valid,
            left if left > 3 * STEP => Self::Expiring,
            // A killed speaker has stopped renewing its rules up to three steps before memberlist reports it.
            _ => Self::Expired,
        }
    }
}

fn flags(row: &Row, ip: IpAddr) -> Option<u32> {
    row.holdings()?.get(&ip).copied()
}

pub(super) fn has_flag(row: &Row, ip: IpAddr, flag: u32) -> bool {
    flags(row, ip).is_some_and(|flags| flags & flag != 0)
}

/// The rings of all IPs at one instant.
pub(super) struct Rings<'a> {
    nodes: &'a NodeTable,
    now: Instant,
    /// If this node is the one that is partitioned, the others have taken over its IPs, and could not tell it.
    may_be_partitioned: bool,
}

impl<'a> Rings<'a> {
    pub(super) fn new(nodes: &'a NodeTable, now: Instant) -> Self {
        Self {
            nodes,
            now,
            may_be_partitioned: nodes.has_just_become_alone(now),
        }
    }

    /// Whether time alone has changed a ring.
    pub(super) fn have_changed_since(&self, then: Instant) -> bool {
        let mut rows = self.nodes.rows();
        self.may_be_partitioned != self.nodes.has_just_become_alone(then)
            || rows.any(|(_, row)| Rules::of(row, then) != Rules::of(row, self.now))
    }

    /// The other nodes that may have connections to an IP and can get its packets, in the order of their names.
    pub(super) fn holders(
        &self,
        ip: IpAddr,
    ) -> impl Iterator<Item = (&'a Name, &'a Row)> + use<'a> {
        let may_be_partitioned = self.may_be_partitioned;
        self.nodes.rows().filter(move |(_, row)| {
            let may_have_taken_over = may_be_partitioned && row.speaker() == SpeakerState::Failed;
            (may_have_taken_over || flags(row, ip).is_some()) && row.may_forward(ip)
        })
    }

    /// The holder that follows this node in the ring of an IP.
    pub(super) fn successor(
        &self,
        this_node: &Name,
        ip: IpAddr,
        is_announced_here: bool,
    ) -> Option<(&'a Name, &'a Row)> {
        let rules = |row: &Row| match has_flag(row, ip, HAS_RULE) {
            true => Rules::of(row, self.now),
            false => Rules::Expired,
        };
        let ring: Vec<_> = self
            .holders(ip)
            .filter(|(_, row)| rules(row) != Rules::Expired)
            .collect();
        let after = ring.iter().find(|(name, _)| *name > this_node);
        let next = after.or(ring.first()).copied();
        // A dead end stands just before the announcing node. If no other node announces, the first name takes its place.
        let is_announcer =
            |(_, row): &(&Name, &Row)| row.is_present_for(ip) && has_flag(row, ip, ANNOUNCED);
        let is_last = match next {
            None => true,
            Some(_) if is_announced_here => false,
            Some(next) if ring.iter().any(is_announcer) => is_announcer(&next),
            Some(_) => after.is_none(),
        };
        // Of several dead ends, only one can be reached. A live speaker comes first, because it is about to add its rule.
        let dead_end = self
            .holders(ip)
            .filter(|(_, row)| is_last && rules(row) != Rules::Valid)
            .max_by_key(|(_, row)| (flags(row, ip).is_some(), row.is_member(), row.departed_at()));
        dead_end.or(next)
    }
}
