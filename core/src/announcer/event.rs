//! The announcer's inputs (parameters and events) and outputs (effects).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_protocols::memberlist::{Hosts, Metadata};
use ferrolb_protocols::{bfd, bgp, layer2 as l2};
use ipnet::IpNet;

use super::MoveCause;
use crate::classes::Classes;
use crate::config::{BgpType, Protocol};
use crate::ip_conflicts::ProbeResult;
use crate::view::{Change, KubernetesEvent, ObjectKey};

#[derive(Debug, Clone, Default)]
pub struct Params {
    /// This node, as in `spec.nodeName`. Empty for an observer, which announces nothing and reports the problems of all nodes.
    pub node_name: Arc<str>,
    pub bgp_type: BgpType,
    /// The Services to announce. Without a class in it, Services with a class are ignored only if the configuration says so.
    pub classes: Classes,
    /// Announce also from nodes with [`LABEL_EXCLUDED_NODE`](ferrolb_compat::names::LABEL_EXCLUDED_NODE).
    pub ignore_exclude_label: bool,
    /// The default of the setting `layer2.refresh-interval`.
    pub refresh_interval: Option<Duration>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    Change(Change),
    /// Send this every second.
    Tick,
    /// The nodes whose speakers are memberlist members. `None` if no other speaker has responded.
    /// The hosts say how the other speakers have departed.
    Members(Option<BTreeMap<Arc<str>, Metadata>>, Hosts),
    /// Other members had declared this node dead, and have announced its IPs meanwhile.
    Revived,
    /// The subnets in which clients reach this node.
    Networks(BTreeSet<IpNet>),
    /// This node's IPs, MAC addresses and default gateways.
    LocalNetwork(l2::interfaces::LocalNetwork),
    /// The results of [`Effect::Probe`], and later changes for the IPs that a Service waits for.
    Probed(Vec<(IpAddr, ProbeResult)>),
    /// The MAC addresses that have replied to probes for the IPs of nodes, each with its node.
    NodeMacs(Vec<(l2::MacAddr, Arc<str>)>),
    /// A device replies for all IPs of a subnet (proxy ARP). Send this once.
    ProxyArp(IpNet, l2::MacAddr),
    /// Whether all connections of an [`Effect::CheckForwarding`] have succeeded.
    ForwardingChecked(bool),
    /// What an observer knows of the speakers: their addresses, networks and BGP sessions.
    Observed(BTreeMap<Arc<str>, Metadata>),
    /// The drain state of this node has changed.
    Drain(Drain),
    /// All objects were received, and the speaker can start to announce.
    Start,
    Bgp(bgp::Report),
    Bfd(bfd::Report),
    /// The problems that layer 2 sees now.
    Layer2(Vec<l2::Problem>),
    /// The interfaces of L2Advertisements that this node does not have.
    MissingInterfaces(BTreeSet<String>),
    /// Closes the BGP sessions before the process exits. Layer 2 announcements continue.
    CloseBgp {
        /// Whether the node goes on forwarding, so that peers with graceful restart may keep its routes.
        is_restart: bool,
    },
    /// Withdraws all announcements.
    Shutdown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Layer2(l2::Command),
    Bgp(bgp::Command),
    Bfd(bfd::Command),
    Record(KubernetesEvent),
    /// Pass an IP to [`Prober::start`](crate::ip_conflicts::prober::Prober::start).
    Probe(IpAddr),
    /// Open some TCP connections to this cluster IP.
    CheckForwarding(SocketAddr),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Announcement {
    pub service: ObjectKey,
    pub ip: IpAddr,
    pub protocol: Protocol,
    /// False for BGP while no established session of this node carries the route.
    pub is_effective: bool,
}

/// How far this node has handed over its addresses before maintenance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Drain {
    #[default]
    No,
    /// Routers prefer other nodes, and the other speakers start replying to ARP and NDP.
    Begun,
    /// This node no longer replies for addresses that other nodes have taken over.
    Layer2,
    /// This node has withdrawn all routes that other nodes announce.
    Done,
}

/// Values for the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stats {
    pub config_loaded: bool,
    /// The newest ConfigMap is invalid, deleted, or cannot be applied until addresses are released.
    pub config_stale: bool,
    pub updates: u64,
    pub update_errors: u64,
    pub is_drained: bool,
    /// The layer 2 IPs that this node has taken over, by [`MoveCause`].
    pub moves: [u64; MoveCause::ALL.len()],
}
