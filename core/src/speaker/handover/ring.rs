//! The order in which the holders of an IP pass packets on.
//!
//! The holders form a ring in the order of their names. The ring does not depend on which node announces, so it is right before the holders
//! have heard of a move.
//!
//! For the same reason a holder keeps its place while its speaker restarts, or while it may be dead: the nodes never learn of a change at
//! the same instant, and a node that changed places would be skipped in between. Only a holder that has no rule of its own, so that packets
//! end there, comes last as seen from the announcing node.

use std::net::IpAddr;
use std::time::Instant;

use ferrolb_protocols::memberlist::Name;

use super::holdings::{ANNOUNCED, HAS_RULE};
use crate::speaker::nodes::{NodeTable, Row};

fn flags(row: &Row, ip: IpAddr) -> Option<u32> {
    row.holdings()?.get(&ip).copied()
}

pub(super) fn has_flag(row: &Row, ip: IpAddr, flag: u32) -> bool {
    flags(row, ip).is_some_and(|flags| flags & flag != 0)
}

pub(super) fn announces(row: &Row, ip: IpAddr) -> bool {
    row.is_present_for(ip) && has_flag(row, ip, ANNOUNCED)
}

/// The rings of all IPs at one instant.
pub(super) struct Rings<'a> {
    nodes: &'a NodeTable,
    /// If this node is the one that is partitioned, the others have taken over its IPs, and could not tell it.
    may_be_partitioned: bool,
}

impl<'a> Rings<'a> {
    pub(super) fn new(nodes: &'a NodeTable, now: Instant) -> Self {
        Self {
            nodes,
            may_be_partitioned: nodes.has_just_become_alone(now),
        }
    }

    /// Whether time alone has changed a ring.
    pub(super) fn have_changed_since(&self, then: Instant) -> bool {
        self.may_be_partitioned != self.nodes.has_just_become_alone(then)
    }

    /// The other nodes that may have connections to an IP, in the order of their names. Those whose link is silent are not in the ring.
    pub(super) fn holders(
        &self,
        ip: IpAddr,
    ) -> impl Iterator<Item = (&'a Name, &'a Row)> + use<'a> {
        let may_be_partitioned = self.may_be_partitioned;
        self.nodes.rows().filter(move |(_, row)| {
            flags(row, ip).is_some() || may_be_partitioned && row.has_failed()
        })
    }

    /// How many of the [`Rings::holders`] have withdrawn an IP.
    pub(super) fn former_nodes(&self, ip: IpAddr) -> usize {
        self.holders(ip)
            .filter(|(_, row)| !has_flag(row, ip, ANNOUNCED))
            .count()
    }

    /// The holder that follows this node in the ring of an IP.
    pub(super) fn successor(
        &self,
        this_node: &Name,
        ip: IpAddr,
        is_announced_here: bool,
    ) -> Option<(&'a Name, &'a Row)> {
        let (ring, dead_ends): (Vec<_>, Vec<_>) = self
            .holders(ip)
            .filter(|(_, row)| row.may_forward(ip))
            .partition(|(_, row)| has_flag(row, ip, HAS_RULE));
        let after = ring.iter().find(|(name, _)| *name > this_node);
        let next = after.or(ring.first()).copied();
        // A dead end stands just before the announcing node. If no other node announces, the first name takes its place.
        let is_last = match next {
            None => true,
            Some(_) if is_announced_here => false,
            Some((_, next)) if ring.iter().any(|(_, row)| announces(row, ip)) => {
                announces(next, ip)
            }
            Some(_) => after.is_none(),
        };
        // Of several dead ends, only one can be reached. A live speaker comes first, because it is about to add its rule.
        let dead_end = dead_ends
            .into_iter()
            .filter(|_| is_last)
            .max_by_key(|(_, row)| (flags(row, ip).is_some(), row.is_member(), row.departed_at()));
        dead_end.or(next)
    }
}
