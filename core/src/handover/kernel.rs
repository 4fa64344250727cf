//! What connection handover and this node's kernel tell each other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Inactive;

/// After so many passes, a packet ends on the announcing node. That node has a pod that can reset an unknown connection, whereas a former
/// node may drop the packet if the policy is `Local`.
pub const ENOUGH_PASSES: u8 = 6;

/// After so many passes, a packet ends wherever it is. In a ring of up to twelve, it has reached the announcing node by then.
pub const MAX_PASSES: u8 = 12;

/// How long the kernel keeps a next hop, and how often the speaker renews it. The rules outlast a restart, but not an uninstall.
pub const RULE_TIMEOUT: Duration = Duration::from_secs(115);
pub const RULE_RENEWAL: Duration = Duration::from_secs(15);

/// A load balancer IP, and the interface on which its packets arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ingress {
    pub ip: IpAddr,
    pub interface: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextHop {
    /// The IP of the node to which unknown packets go, on the link where they have arrived.
    pub address: IpAddr,
    /// Whether this node has stopped announcing the load balancer IP.
    pub is_withdrawn: bool,
}

pub type NextHops = BTreeMap<Ingress, NextHop>;

/// The number of open connections to each IP that has any.
pub type ConnectionCounts = BTreeMap<IpAddr, u32>;

/// The IPs for which the kernel has lately passed packets on, and received packets that another node passed on.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Traffic {
    pub passed: BTreeSet<IpAddr>,
    pub received: BTreeSet<IpAddr>,
}

/// The IPs whose connections to count. A count also deletes the conntrack entries that would keep a connection hanging.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Count {
    pub ips: BTreeSet<IpAddr>,
    /// The sorted IPs of all endpoints, also of terminating ones, for those load balancer IPs that this node does not announce.
    pub backends: BTreeMap<IpAddr, Arc<[IpAddr]>>,
}

impl Count {
    /// Whether the pod behind a handed-over connection is gone.
    pub fn is_gone(&self, ip: IpAddr, backend: IpAddr) -> bool {
        self.backends
            .get(&ip)
            .is_some_and(|all| all.binary_search(&backend).is_err())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Find out whether conntrack can tell this node's connections from others.
    Check,
    Install,
    Remove,
    /// Replace or renew the next hops before any later layer 2 command is sent.
    SetNextHops(Arc<NextHops>),
    ReadTraffic,
    /// The time identifies the request.
    Count(Instant, Count),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Checked,
    Installed,
    Traffic(Traffic),
    Counted(Instant, Result<ConnectionCounts, Inactive>),
    /// The check or a change of the rules has failed.
    Failed(Inactive),
}
