//! What controller and speakers exchange so that no Service gets an IP that something else on the network uses.
//!
//! The order is that of a DHCP server, because kube-proxy acts on an IP as soon as it is in a Service's status:
//!
//! 1. For each subnet, one speaker registers as its [`Prober`] (`speaker::prober`).
//! 2. The controller reserves an IP in memory, and publishes a [`ProbeRequest`] (`controller::probes`).
//! 3. The prober sends ARP requests or neighbour solicitations, and publishes each [`Reply`].
//! 4. The controller writes the status, or reserves another IP (`controller::ip_conflicts`).
//!
//! All of this is stored in one ConfigMap. Each component receives its content as [`Records`], and returns the [`Update`] that the
//! ConfigMap still lacks. Where the controller cannot take part, as with MetalLB's RBAC, the announcing speaker probes an IP after its
//! assignment (`speaker::ip_conflicts`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::layer2::MacAddr;
use ipnet::IpNet;

/// The kind of device that has replied to a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    /// A device that is not a node.
    Device(MacAddr),
    /// A node, which may have the IP from keepalived, kube-vip or a hosting provider.
    Node(MacAddr),
    /// `ferrolb vip`.
    Vip(MacAddr),
}

impl Reply {
    /// The MAC address of an owner that must never lose its IP to a Service.
    pub(crate) fn exclusive_owner(self) -> Option<MacAddr> {
        match self {
            Self::Device(mac) | Self::Vip(mac) => Some(mac),
            Self::Node(_) => None,
        }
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
    /// An owner that has replied to a probe.
    Probed(Reply),
}

impl IpOwner {
    /// Whether the cluster depends on the IP. A Service gets such an IP on request, or if its pool has no other IPs.
    pub(crate) fn is_infrastructure(&self) -> bool {
        !matches!(self, Self::Probed(_))
    }
}

impl fmt::Display for IpOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(name) => write!(f, "node {name}"),
            Self::ApiServer => f.write_str("an API server"),
            Self::ControlPlaneEndpoint => f.write_str("the control plane endpoint"),
            Self::BgpPeer => f.write_str("a BGP peer"),
            Self::Probed(Reply::Device(mac)) => write!(f, "the host with MAC address {mac}"),
            Self::Probed(Reply::Node(mac)) => write!(f, "the node with MAC address {mac}"),
            Self::Probed(Reply::Vip(_)) => f.write_str("the control plane VIP (ferrolb vip)"),
        }
    }
}

/// The IPs that the leader wants to assign.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProbeRequest {
    /// Random, so that a new leader does not mistake a report for its predecessor for its own.
    pub id: u32,
    pub ips: BTreeSet<IpAddr>,
}

/// The speaker that probes a subnet, and its last report.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Prober {
    pub node: Arc<str>,
    /// The [`ProbeRequest::id`] that the report is for.
    pub request: Option<u32>,
    /// The replies by IP. The other IPs of that request are free.
    pub replies: BTreeMap<IpAddr, Reply>,
}

/// The content of the ConfigMap `ferrolb-taken-addresses`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Records {
    /// The IPs that are not newly assigned, not even on request.
    pub taken: BTreeMap<IpAddr, MacAddr>,
    pub request: ProbeRequest,
    pub probers: BTreeMap<IpNet, Prober>,
    /// One of the nodes whose kube-proxy is in IPVS mode.
    pub ipvs_node: Option<Arc<str>>,
}

impl Records {
    /// The smallest subnet with a prober that contains an IP.
    pub(crate) fn prober_of(&self, ip: IpAddr) -> Option<(IpNet, &Prober)> {
        self.probers
            .iter()
            .filter(|(subnet, _)| subnet.contains(&ip))
            .max_by_key(|(subnet, _)| subnet.prefix_len())
            .map(|(subnet, prober)| (*subnet, prober))
    }
}

/// Changes of the [`Records`]. In a map, `None` removes an entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Update {
    pub taken: BTreeMap<IpAddr, Option<MacAddr>>,
    pub request: Option<ProbeRequest>,
    pub probers: BTreeMap<IpNet, Option<Prober>>,
    /// `Some(None)` removes the node.
    pub ipvs_node: Option<Option<Arc<str>>>,
}

impl Update {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
