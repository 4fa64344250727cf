//! Finds the IPs that keep moving, which get no handover.
//!
//! Each move of an IP with handover is an nftables transaction on both nodes, and each transaction makes a running `iptables-save` or
//! `iptables-restore` of kube-proxy start over. A tenant who edits a Service in a loop could otherwise keep kube-proxy from finishing a sync.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The limit is a leaky bucket. An IP may come to this node or leave it once in this time, and [`BURST`] times in quick succession.
///
/// An update, a drain or a false alarm does that twice on each node involved.
const MOVE_INTERVAL: Duration = Duration::from_secs(2);
const BURST: u32 = 20;

/// The longest time for which an IP stays without handover after its last move.
const LONGEST_SUSPENSION: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Flapping {
    /// When the bucket of each IP is empty again.
    calm_at: BTreeMap<IpAddr, Instant>,
    suspended: BTreeSet<IpAddr>,
}

impl Flapping {
    pub(super) fn is_suspended(&self, ip: IpAddr) -> bool {
        self.suspended.contains(&ip)
    }

    /// Records that this node has started or stopped announcing an IP. Returns whether that suspends the IP's handover.
    pub(super) fn record_move(&mut self, now: Instant, ip: IpAddr) -> bool {
        let calm_at = self.calm_at.entry(ip).or_insert(now);
        *calm_at = (now.max(*calm_at) + MOVE_INTERVAL).min(now + LONGEST_SUSPENSION);
        *calm_at > now + BURST * MOVE_INTERVAL && self.suspended.insert(ip)
    }

    /// Returns the IPs that get handover again.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<IpAddr> {
        self.calm_at.retain(|_, calm_at| now < *calm_at);
        self.suspended
            .extract_if(.., |ip| !self.calm_at.contains_key(ip))
            .collect()
    }
}
