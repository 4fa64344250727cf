//! Finds out whether the network drops the packets that this node passes on. Connections would then hang, which is worse than a reset.
//!
//! The evidence is the number of seconds in which this node has had an IP in [`Traffic::passed`](super::Traffic), while its successor has not
//! gossiped the IP as received. Both kernels keep an IP for [`TRAFFIC_TIMEOUT`], so with a working network the count
//! cannot exceed the time by which the successor's report is late. The seconds need not follow each other, because a client's retransmissions
//! grow apart.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_protocols::memberlist::Name;

use super::TRAFFIC_TIMEOUT;
use super::holdings::{HAS_RULE, RECEIVED};
use super::ring::has_flag;
use crate::speaker::nodes::NodeTable;

/// For how many of memberlist's timeouts this node may pass packets on before its live successor reports any: 18 s with 100 nodes, where
/// reports take longer too. A paused speaker reports nothing, so one timeout is not enough.
const UNCONFIRMED_TIMEOUTS: u32 = 2;

/// The least such time. A packet that went to an earlier successor, or came before this one had its rule, is never confirmed and counts for
/// [`TRAFFIC_TIMEOUT`]. The report of the next packet has to fit in after that.
const MIN_UNCONFIRMED: Duration = TRAFFIC_TIMEOUT.saturating_add(Duration::from_secs(4));

#[derive(Debug, Default)]
pub(super) struct Drops {
    /// For each IP, the successor that reports no passed packets, and in how many seconds this node has passed some on.
    unconfirmed: BTreeMap<IpAddr, (Name, u64)>,
}

impl Drops {
    pub(super) fn clear(&mut self) {
        self.unconfirmed.clear();
    }

    /// Takes the IPs whose packets this node has lately passed on, once a second. Returns the node at which they do not arrive.
    ///
    /// A successor that does not even reply to probes is no evidence of a filter, and leaves the ring instead.
    pub(super) fn observe<'a>(
        &mut self,
        passed: BTreeSet<IpAddr>,
        successor_of: impl Fn(IpAddr) -> Option<&'a Name>,
        nodes: &NodeTable,
    ) -> Option<Name> {
        let unconfirming_successor = |ip: IpAddr| {
            let name = successor_of(ip)?;
            let row = nodes.row(name)?;
            // A node records packets only while it has a rule, for which it needs this node's holdings. Those can be late.
            let would_report = row.is_present_for(ip) && has_flag(row, ip, HAS_RULE);
            (would_report && !has_flag(row, ip, RECEIVED)).then_some((name, row))
        };
        self.unconfirmed.retain(|ip, (before, _)| {
            unconfirming_successor(*ip).is_some_and(|(name, _)| name == before)
        });
        let max_seconds = MIN_UNCONFIRMED
            .max(UNCONFIRMED_TIMEOUTS * nodes.tolerated_outage())
            .as_secs();
        for ip in passed {
            let Some((name, _)) = unconfirming_successor(ip).filter(|(_, row)| row.replies_for(ip))
            else {
                continue;
            };
            let (_, seconds) = self.unconfirmed.entry(ip).or_insert((name.clone(), 0));
            *seconds += 1;
            if *seconds > max_seconds {
                return Some(name.clone());
            }
        }
        None
    }
}
