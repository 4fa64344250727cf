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

/// How long the kernel keeps a next hop, and how often the speaker renews it. The rules outlast the time for which a node without a speaker
/// stays in the ring, but not an uninstall.
pub const RULE_TIMEOUT: Duration = Duration::from_secs(115);
pub const RULE_RENEWAL: Duration = Duration::from_secs(15);

/// How long an IP stays in [`Traffic`] after its last packet. That bridges the pauses between a client's first seven retransmissions, and one
/// lost packet is too little for the verdict that the network drops passed packets.
pub const TRAFFIC_TIMEOUT: Duration = Duration::from_secs(10);

/// The pauses between the rounds of tickle ACKs for one connection. A tickle or its reply can get lost, and other nodes may change their rules
/// a moment later. Linux replies at most once in 500 ms (`tcp_invalid_ratelimit`).
pub const TICKLE_PAUSES: [Duration; 4] = [
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
];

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
    /// Whether the packets from the [other interfaces](Request::SetOtherInterfaces) take this next hop too. At most one of an IP does.
    pub is_default: bool,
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

/// The IPs whose connections to count. A count also deletes the conntrack entries that would keep a connection hanging, and tickles the
/// clients of those that were open. Its result comes only after the first round of those tickle ACKs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Count {
    pub ips: BTreeSet<IpAddr>,
    /// The sorted IPs of the endpoints whose connections this node keeps. Only for those load balancer IPs that another node announces and
    /// BGP does not, because MetalLB would have reset their connections through this node.
    pub backends: BTreeMap<IpAddr, Arc<[IpAddr]>>,
    /// The entries of connections that have closed before this time are deleted. Those to other IPs stay.
    pub closed_before: BTreeMap<IpAddr, Instant>,
    /// The IPs whose handover has just timed out. Their result includes the connections that this count gives up.
    pub timed_out: BTreeSet<IpAddr>,
}

impl Count {
    /// Whether this node gives a handed-over connection up. `backend` is `None` if conntrack does not know the connection's pod.
    pub fn gives_up(&self, ip: IpAddr, backend: Option<IpAddr>) -> bool {
        self.backends.get(&ip).is_some_and(|kept| match backend {
            Some(backend) => kept.binary_search(&backend).is_err(),
            None => kept.is_empty(),
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Find out whether conntrack can tell this node's connections from others.
    Check,
    Install,
    /// Stop passing packets on, and delete the tables.
    Remove,
    /// The indexes of the interfaces whose packets take an IP's default next hop, unless the interface has its own for that IP. They take
    /// effect with the next [`Request::SetNextHops`].
    SetOtherInterfaces(BTreeSet<u32>),
    /// The indexes of the interfaces that never count as other interfaces for IPv4. They too take effect with the next hops.
    SetIpv6OnlyInterfaces(BTreeSet<u32>),
    /// Replace or renew the next hops before any later layer 2 command is sent.
    SetNextHops(Arc<NextHops>),
    ReadTraffic,
    /// The time identifies the request.
    Count(Instant, Count),
    /// Tickle the external clients of this node's open connections to these IPs.
    TickleOwn(BTreeSet<IpAddr>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Checked,
    /// With the IPs for which the kernel still has next hops of the previous process.
    Installed(BTreeSet<IpAddr>),
    Traffic(Traffic),
    Counted(Instant, Result<ConnectionCounts, Inactive>),
    /// No further tickle is due after [`Request::TickleOwn`].
    Tickled,
    /// The check or a change of the rules has failed.
    Failed(Inactive),
}
