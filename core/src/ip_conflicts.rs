//! IP conflict detection: the decisions that keep a Service from getting an IP that something else on the network uses.
//!
//! The order is that of a DHCP server, because kube-proxy acts on an IP as soon as it is in a Service's status:
//!
//! 1. For each subnet, one speaker writes a [`Registration`].
//! 2. The controller reserves an IP in memory, and publishes a [`ProbeRequest`].
//! 3. That speaker's prober sends ARP requests or neighbour solicitations, and the speaker publishes each [`ProbeResult`].
//! 4. The controller writes the status, or reserves another IP if this one has an owner.
//!
//! All of this is stored in one ConfigMap. Each component receives its content as [`Records`], and returns the [`Update`] that the
//! ConfigMap still lacks. Where the controller cannot take part, as with MetalLB's RBAC, the announcing speaker uses the same prober after
//! the assignment. A device that appears after the first announcement is only reported.
//!
//! Whatever keeps a Service waiting needs fresh evidence. Without that, the Service gets its IP, as with MetalLB.
//!
//! This module has the data that both components use. Their decisions are in `controller/conflicts` and `speaker/conflicts`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::MacAddr;
use ipnet::IpNet;

/// How long a device is remembered after its last reply. A router that reboots is away for minutes.
pub(crate) const DEVICE_MEMORY: Duration = Duration::from_secs(300);

/// How long an IP needs no probe after a probe has found it free, or after a Service has released it. For a while, the previous announcer
/// may still reply, and so may a switch that suppresses ARP.
const CLEARANCE: Duration = Duration::from_secs(60);

/// The kind of device that has replied to a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    /// A device that is none of the others.
    Device(MacAddr),
    /// A default gateway of the probing node, or a BGP peer.
    Router(MacAddr),
    /// A node, which may have the IP from keepalived, kube-vip or a hosting provider.
    Node(MacAddr),
    /// `ferrolb vip`.
    Vip(MacAddr),
}

impl Reply {
    pub const fn mac(self) -> MacAddr {
        match self {
            Self::Device(mac) | Self::Router(mac) | Self::Node(mac) | Self::Vip(mac) => mac,
        }
    }

    /// Whether no Service gets the IP while this owner replies, not even on request.
    pub(crate) const fn is_exclusive(self) -> bool {
        !matches!(self, Self::Node(_))
    }

    /// Whether the cluster depends on the owner, which therefore keeps its IP during an outage of up to [`DEVICE_MEMORY`].
    pub const fn is_protected(self) -> bool {
        matches!(self, Self::Router(_) | Self::Vip(_))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeResult {
    Reply(Reply),
    NoReply,
    /// The node has no link in the subnet of the IP, or its rate limit has left no time for the probe.
    NotProbed,
}

impl ProbeResult {
    pub(crate) const fn exclusive_owner(self) -> Option<Reply> {
        match self {
            Self::Reply(reply) if reply.is_exclusive() => Some(reply),
            _ => None,
        }
    }
}

/// The IPs that need no probe for a [`CLEARANCE`], each with a value. Changes of objects carry no time, so it starts at the next tick.
#[derive(Debug, Default)]
pub(crate) struct Clearances<T>(BTreeMap<IpAddr, (T, Option<Instant>)>);

impl<T: Copy> Clearances<T> {
    pub(crate) fn insert(&mut self, ip: IpAddr, value: T) {
        self.0.insert(ip, (value, None));
    }

    pub(crate) fn get(&self, ip: IpAddr) -> Option<T> {
        self.0.get(&ip).map(|(value, _)| *value)
    }

    pub(crate) fn remove(&mut self, ip: IpAddr) -> Option<T> {
        self.0.remove(&ip).map(|(value, _)| value)
    }

    pub(crate) fn pass_time(&mut self, now: Instant) {
        self.0
            .retain(|_, (_, since)| now < *since.get_or_insert(now) + CLEARANCE);
    }
}

/// The owner of an IP that is in use outside of Services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IpOwner {
    Node(Arc<str>),
    /// An endpoint of the Service `default/kubernetes`.
    ApiServer,
    ControlPlaneEndpoint,
    BgpPeer,
    /// A default gateway that a speaker has reported. A Service gets its IP only on request, and only if the gateway does not reply.
    Gateway,
    /// An owner that has replied to a probe.
    Probed(Reply),
    /// A device that replied a few minutes ago, but not lately. It may only be rebooting.
    Silent(MacAddr),
}

impl IpOwner {
    /// Whether the cluster depends on the IP. A Service gets such an IP on request, or if its pool has no other IPs.
    pub(crate) fn is_infrastructure(&self) -> bool {
        !matches!(self, Self::Gateway | Self::Probed(_) | Self::Silent(_))
    }

    /// Whether a Service gets the IP on request, and otherwise only if no other IP is free.
    pub(crate) fn is_last_resort(&self) -> bool {
        matches!(self, Self::Probed(Reply::Node(_)) | Self::Silent(_))
    }

    /// The reply that keeps every Service from the IP.
    pub(crate) fn exclusive_reply(&self) -> Option<Reply> {
        match self {
            Self::Probed(reply) if reply.is_exclusive() => Some(*reply),
            _ => None,
        }
    }
}

impl fmt::Display for IpOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(name) => write!(f, "node {name}"),
            Self::ApiServer => f.write_str("an API server"),
            Self::ControlPlaneEndpoint => f.write_str("the control plane endpoint"),
            Self::BgpPeer => f.write_str("a BGP peer"),
            Self::Gateway => f.write_str("a default gateway"),
            Self::Probed(Reply::Device(mac) | Reply::Router(mac)) | Self::Silent(mac) => {
                write!(f, "the host with MAC address {mac}")
            }
            Self::Probed(Reply::Node(mac)) => write!(f, "the node with MAC address {mac}"),
            Self::Probed(Reply::Vip(_)) => f.write_str("the control plane VIP (ferrolb vip)"),
        }
    }
}

/// The IPs that the leader wants to have probed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProbeRequest {
    /// Random, so that a new leader does not mistake a report for its predecessor for its own.
    pub id: u32,
    pub ips: BTreeSet<IpAddr>,
    /// Those of `ips` that a Service waits for. The speaker keeps probing them, and updates its report when their owner is gone.
    pub watch: BTreeSet<IpAddr>,
}

/// The speaker that probes a subnet, and its last report.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Registration {
    pub node: Arc<str>,
    /// The default gateways of the nodes in the subnet.
    pub gateways: BTreeSet<IpAddr>,
    /// The [`ProbeRequest::id`] that the report is for.
    pub request: Option<u32>,
    /// The replies by IP.
    pub replies: BTreeMap<IpAddr, Reply>,
    /// The IPs that were [not probed](ProbeResult::NotProbed). The other IPs of that request are free.
    pub skipped: BTreeSet<IpAddr>,
}

/// The content of the ConfigMap `ferrolb-taken-addresses`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Records {
    /// The devices that the leader remembers, so that the next leader knows them too.
    pub taken: BTreeMap<IpAddr, Reply>,
    pub request: ProbeRequest,
    pub probers: BTreeMap<IpNet, Registration>,
    /// One of the nodes whose kube-proxy is in IPVS mode.
    pub ipvs_node: Option<Arc<str>>,
}

impl Records {
    /// The smallest subnet with a prober that contains an IP.
    pub(crate) fn prober_of(&self, ip: IpAddr) -> Option<(IpNet, &Registration)> {
        self.probers
            .iter()
            .filter(|(subnet, _)| subnet.contains(&ip))
            .max_by_key(|(subnet, _)| subnet.prefix_len())
            .map(|(subnet, prober)| (*subnet, prober))
    }

    /// The result for one IP of a request, once the responsible speaker has reported on that request.
    pub(crate) fn result(&self, request: u32, ip: IpAddr) -> Option<ProbeResult> {
        let (_, report) = self.prober_of(ip)?;
        (report.request == Some(request)).then(|| match report.replies.get(&ip) {
            Some(reply) => ProbeResult::Reply(*reply),
            None if report.skipped.contains(&ip) => ProbeResult::NotProbed,
            None => ProbeResult::NoReply,
        })
    }
}

/// Changes of the [`Records`]. In a map, `None` removes an entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Update {
    pub taken: BTreeMap<IpAddr, Option<Reply>>,
    pub request: Option<ProbeRequest>,
    pub probers: BTreeMap<IpNet, Option<Registration>>,
    /// `Some(None)` removes the node.
    pub ipvs_node: Option<Option<Arc<str>>>,
}

impl Update {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
