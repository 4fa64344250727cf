//! The parameters, inputs and outputs of a [`Speaker`](super::Speaker).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::client::{Outcome, Test};
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::memberlist::{Hosts, Metadata, Name, Status};
use ferrolb_protocols::{bfd, bgp, layer2};
use ipnet::IpNet;

use crate::classes::Classes;
use crate::config::{BgpType, Protocol};
use crate::ip_conflicts::Update;
use crate::speaker::conflicts::prober::{Batch, Replies};
use crate::speaker::handover;
use crate::speaker::nodes::{Check, KernelProbe};
use crate::view::{ApiAccess, Change, Kind, KubernetesEvent, ObjectKey};

#[derive(Debug, Clone, Default)]
pub struct Params {
    /// This node, as in `spec.nodeName`. Empty for a [`Replay`](super::Replay).
    pub node_name: Name,
    pub bgp_type: BgpType,
    /// The Services to announce. Without a class in it, Services with a class are ignored only if the configuration says so.
    pub classes: Classes,
    /// Announce also from nodes with [`LABEL_EXCLUDED_NODE`](ferrolb_compat::names::LABEL_EXCLUDED_NODE).
    pub ignore_exclude_label: bool,
    /// The default of the setting `layer2.refresh-interval`.
    pub refresh_interval: Option<Duration>,
    /// Whether the node has just booted, so that it ranks last until it passes an [`Output::CheckForwarding`].
    pub has_just_booted: bool,
}

#[derive(Debug)]
pub enum Input {
    /// The deadline has passed. The time of day is in seconds since 1970.
    Tick {
        unix_time: u64,
    },
    Changes(Vec<Change>),
    Members(Status, Hosts),
    /// Other members had declared this node dead.
    Revived,
    /// The subnets in which clients reach this node.
    Networks(BTreeSet<IpNet>),
    LocalNetwork(LocalNetwork),
    /// The problems that layer 2 sees now.
    Layer2(Vec<layer2::Problem>),
    Bgp(bgp::Report),
    Bfd(bfd::Report),
    /// The process has to exit.
    Stop,

    // The results of outputs.
    Netfilter(handover::Reply),
    /// A command has read the speaker's state. It may be `ferrolb drain`, which waits for the number of open connections.
    StateRead,
    /// Whether the kernel has replied.
    KernelProbed(KernelProbe, bool),
    /// Whether the node with this IP has replied to a [`LinkProbe`](crate::speaker::nodes::LinkProbe).
    LinkProbed(IpAddr, bool),
    /// Whether the kubelet's port at this IP has replied.
    KubeletProbed(IpAddr, bool),
    NodeIsGone(Name),
    ForwardingChecked(bool),
    ReachabilityProbed(IpAddr, Outcome),
    ConflictsProbed(Batch, BTreeMap<IpAddr, Replies>),
    NodesListed(IpNet, BTreeMap<IpAddr, Name>),
    MissingInterfaces(BTreeSet<String>),
    Unrequested(BTreeSet<IpAddr>),
    /// This only affects the problems that the speaker reports.
    ApiAccess(ApiAccess),
    /// Whether this speaker's pod exists and is not being deleted, or the API server is down and cannot have deleted it.
    OwnPodStays(bool),
    KubeletHasStopped(bool),
    Left,
}

#[derive(Debug)]
pub enum Output {
    Layer2(layer2::Command),
    Bgp(bgp::Command),
    Bfd(bfd::Command),
    Record(KubernetesEvent),
    /// Join the speakers with these addresses. `None`: they are unknown.
    Join(Option<BTreeSet<IpAddr>>),
    /// What this speaker reports about itself.
    Gossip(Box<Metadata>),
    /// The nodes that this speaker finds dead.
    ReportDead(BTreeSet<Name>),
    /// What the ConfigMap of IP conflicts does not contain yet.
    UpdateConflicts(Update),
    /// The readiness of the process no longer depends on this kind.
    Known(Kind),
    /// Why the speaker cannot do its work, if it cannot.
    Fault(Option<String>),
    /// Update the metrics and status resources that follow from these announcements.
    Publish(Vec<Announcement>),
    /// Update the problems and the state of handover in the metrics.
    PublishProblems,
    /// When each probed IP of another node last replied.
    PublishProbeReplies(Vec<(IpAddr, Option<ProbeReply>)>),
    Exit,

    // These have a result.
    Netfilter(handover::Request),
    CheckNode(Check),
    /// Open some TCP connections to this cluster IP.
    CheckForwarding(SocketAddr),
    ProbeReachability(Test),
    ProbeConflicts(Batch),
    /// List the IPs of all nodes, for the survey of a subnet.
    ListNodes(IpNet),
    /// Which of these interfaces does this node lack?
    FindMissingInterfaces(BTreeSet<String>),
    /// For which of these IPs has no ARP request or neighbour solicitation arrived?
    FindUnrequested(BTreeSet<IpAddr>),
    ReadOwnPod,
    /// Find out whether the kubelet of this node has stopped listening.
    CheckKubelet,
    /// Leave memberlist.
    Leave,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Announcement {
    pub service: ObjectKey,
    pub ip: IpAddr,
    pub protocol: Protocol,
    /// False for BGP while no established session of this node carries the route.
    pub is_effective: bool,
}

/// When an IP has replied to a reachability probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeReply {
    pub at: Instant,
    /// In seconds, by this node's clock.
    pub unix_time: u64,
}
