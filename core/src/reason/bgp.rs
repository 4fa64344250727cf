//! Why a BGP session is down, or no router has a route.

use std::fmt::{self, Display};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_compat::go::quote::quote;
use ferrolb_protocols::bgp::{Cause, PeerKey, SessionError};
use ferrolb_protocols::layer2::Protocol;
use ipnet::IpNet;

use super::advice::CHANGES_SHARED_IP;
use super::{
    ANNOUNCE_FAILED, APPLY_TIME, Classification, Code, Describe, MANUAL, ROLLOUT_TIME, Reason,
    Remedy,
};
use crate::ip::IpFamily;
use crate::text::{list, reasons_of_each};

/// How long a new session may take to come up. Operators often configure the router after the cluster.
const SETUP_TIME: Duration = Duration::from_secs(60);

/// This pool uses BGP, but the configuration has no peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoBgpPeer(pub String);

/// # Manual: `no-bgp-peer` (announcement)
/// Cause: the pool is only announced by BGP, and there is no peer
///
/// Fix: add a peer. Without speakers, [set `controller-only`](install.md#without-speakers)
impl Describe for NoBgpPeer {
    fn classification(&self) -> Classification {
        Classification::error(Code::NoBgpPeer, ANNOUNCE_FAILED)
            .event_after(APPLY_TIME)
            .remedy(Remedy::AddToConfig)
    }

    fn message(&self) -> String {
        format!(
            "the address from pool {} is not announced: it uses BGP, but no BGP peer is configured",
            quote(&self.0)
        )
    }

    fn advice(&self) -> String {
        "add a peer".to_owned()
    }
}

/// No BGP peer has the route to an IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoRoute {
    pub address: IpAddr,
    /// Whether a node announces the IP by layer 2.
    pub has_layer2: bool,
    /// By name or address.
    pub peers: Vec<(String, PeerReason)>,
}

/// # Manual: `no-route` (announcement)
/// Cause: the Service uses BGP, and no router has its route; the Event has the reason for each peer
///
/// Fix: check that the [session is up](bgp.md#the-session-does-not-come-up) and [carries the IP
/// family](bgp.md#the-session-is-up-but-the-router-has-no-route), that the peer is valid and enabled, and that its `nodeSelectors`
/// match. `spec.peers` of a BGPAdvertisement takes names, not IPs
impl Describe for NoRoute {
    fn classification(&self) -> Classification {
        Classification::error(Code::NoRoute, ANNOUNCE_FAILED)
            .event_after(ROLLOUT_TIME)
            .remedy(Remedy::EditConfig)
    }

    fn message(&self) -> String {
        let how = if self.has_layer2 {
            "announced by layer 2, but not by BGP"
        } else {
            "not announced"
        };
        let peers: Vec<_> = self
            .peers
            .iter()
            .map(|(peer, why)| (format!("peer {peer}"), why))
            .collect();
        format!(
            "{} is {how}: no router has its route{}",
            self.address,
            reasons_of_each(&peers)
        )
    }

    fn advice(&self) -> String {
        let Some((peer, why)) = self.peers.first() else {
            return String::new();
        };
        match why {
            PeerReason::Down(error) => session_advice(error),
            PeerReason::NoFamily(family) => format!(
                "activate {} for the nodes on the router, and set dualStackAddressFamily: true in a BGPPeer",
                family_name(*family)
            ),
            PeerReason::Refused(_) => format!("see the Events of BGPPeer {peer}"),
            PeerReason::NoNode(_) => "correct the node selectors of the peer".to_owned(),
            PeerReason::Disabled => "enable it in the key ferrolb".to_owned(),
            PeerReason::NotNamed => {
                let names: Vec<&String> = self.peers.iter().map(|(name, _)| name).collect();
                format!("spec.peers has names of BGPPeers: {}", list(&names))
            }
        }
    }

    /// The error of a session can change every few seconds.
    fn without_details(&self) -> Option<Reason> {
        let mut copy = self.clone();
        for (_, why) in &mut copy.peers {
            if let PeerReason::Down(error) = why {
                *error = SessionError::default();
            }
        }
        Some(Reason::new(copy))
    }
}

/// Why a BGP peer does not have a route. What is closest to a route comes first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerReason {
    /// The sessions are down, with the reason if it is known.
    Down(SessionError),
    /// The sessions do not carry this family.
    NoFamily(IpFamily),
    /// The peer has an error.
    Refused(String),
    /// None of the nodes that advertise the address connects to it. It selects nodes with these labels.
    NoNode(String),
    /// By `data.ferrolb`.
    Disabled,
    /// No advertisement for the address names it.
    NotNamed,
}

impl Display for PeerReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Down(error) if error.text.is_empty() => f.write_str("session down"),
            Self::Down(error) => write!(f, "session down, {error}"),
            Self::NoFamily(family) => {
                write!(f, "no {} routes in this session", family_name(*family))
            }
            Self::Refused(error) => write!(f, "refused, {error}"),
            Self::NoNode(selected) => {
                f.write_str("no node that advertises the address connects to it")?;
                match selected.as_str() {
                    "" => Ok(()),
                    labels => write!(f, ", it selects nodes with {labels}"),
                }
            }
            Self::Disabled => f.write_str("disabled"),
            Self::NotNamed => f.write_str("not named by an advertisement"),
        }
    }
}

fn family_name(family: IpFamily) -> &'static str {
    match family {
        IpFamily::V4 => "IPv4",
        IpFamily::V6 => "IPv6",
        IpFamily::Dual => "IPv4 and IPv6",
    }
}

/// The most specific route to the IP of a Service with externalTrafficPolicy Local also comes from nodes without its pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AggregateRoute {
    pub address: IpAddr,
    pub aggregate: IpNet,
    /// The first of the nodes that advertise the aggregate for other Services, and have no endpoint of this one.
    pub nodes: Vec<Arc<str>>,
}

/// # Manual: `aggregate-route` (reachability)
/// Cause: the Service has `externalTrafficPolicy: Local`, and the most specific route to its IP is an aggregate. Nodes without its
/// pods advertise that aggregate for other Services, and drop the connections that they attract
///
/// Fix: add a BGP advertisement with `aggregationLength: 32` (`aggregationLengthV6: 128`) to the pool; the community `no-advertise`
/// keeps these routes in the peer. Or set `externalTrafficPolicy: Cluster`, which
/// [can change a shared IP](services.md#edit-services-that-share-an-ip)
impl Describe for AggregateRoute {
    fn classification(&self) -> Classification {
        Classification::error(Code::AggregateRoute, ANNOUNCE_FAILED)
            .event_after(ROLLOUT_TIME)
            .remedy(Remedy::EditConfig)
    }

    fn message(&self) -> String {
        let Self {
            address, aggregate, ..
        } = self;
        format!(
            "connections to {address} fail on {}: other Services advertise the aggregate {aggregate} from there, but this Service has externalTrafficPolicy Local and no ready pod there",
            list(&self.nodes)
        )
    }

    fn advice(&self) -> String {
        let length = match self.address {
            IpAddr::V4(_) => "aggregationLength (aggregation-length) 32",
            IpAddr::V6(_) => "aggregationLengthV6 (aggregation-length-v6) 128",
        };
        format!(
            "add a BGP advertisement with {length} to the pool, or set externalTrafficPolicy: Cluster, {CHANGES_SHARED_IP}"
        )
    }

    /// The nodes change whenever a pod of any Service in the aggregate moves.
    fn without_details(&self) -> Option<Reason> {
        Some(Reason::new(Self {
            nodes: Vec::new(),
            ..self.clone()
        }))
    }
}

/// Only BGP announces an IP in a subnet of the nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutedInNetwork {
    pub address: IpAddr,
    pub network: IpNet,
}

/// # Manual: `routed-in-network` (reachability)
/// Cause: the address is in a subnet of the nodes, but is announced only by BGP. Hosts in that subnet look for it by ARP or NDP
/// instead of using the router
///
/// Fix: add an L2Advertisement, or move the pool to another subnet, which [changes the IPs of its
/// Services](configuration.md#change-or-remove-a-pool)
impl Describe for RoutedInNetwork {
    fn classification(&self) -> Classification {
        // Tools create one advertisement after the other.
        Classification::warning(Code::RoutedInNetwork, ANNOUNCE_FAILED)
            .confirmed_after(ROLLOUT_TIME)
    }

    fn message(&self) -> String {
        let Self { address, network } = self;
        format!(
            "{address} is only announced by BGP, but hosts in {network}, a network of the nodes, ask for it by {} and get no reply",
            Protocol::of(*address).as_str()
        )
    }

    fn advice(&self) -> String {
        "announce the pool by layer 2, or move it to another subnet, which changes the IPs of its Services".to_owned()
    }
}

/// A BGP session of this node is not established.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BgpSessionDown {
    pub peer: PeerKey,
    pub was_up: bool,
    pub why: SessionError,
}

/// # Manual: `bgp-session-down` (reachability)
/// Cause: a session was lost, or has not come up within a minute
///
/// Fix: follow the advice in the Event, which depends on the error, or see [BGP](bgp.md#the-session-does-not-come-up)
impl Describe for BgpSessionDown {
    fn classification(&self) -> Classification {
        let delay = if self.was_up {
            Duration::ZERO
        } else {
            SETUP_TIME
        };
        Classification::error(Code::BgpSessionDown, "BGPSessionDown")
            .confirmed_after(delay)
            .may_flap()
    }

    fn message(&self) -> String {
        format!("BGP session with {} is down: {}", self.peer, self.why)
    }

    fn advice(&self) -> String {
        let advice = session_advice(&self.why);
        // These are the ways in which a router fails that is not meant for this node.
        let may_be_for_other_nodes = matches!(
            self.why.cause,
            Cause::Unreachable
                | Cause::Refused
                | Cause::ConnectTimeout
                | Cause::UnknownNeighbor
                | Cause::NoOpen
        );
        if may_be_for_other_nodes && !self.was_up {
            format!(
                "{advice}. If the router is only for other nodes, such as those of another rack, limit the peer to them with nodeSelectors (node-selectors)"
            )
        } else {
            advice
        }
    }

    fn subject(&self) -> String {
        self.peer.to_string()
    }
}

/// Names the fields of a BGPPeer, and in brackets those of the ConfigMap.
fn session_advice(error: &SessionError) -> String {
    let node = error
        .source
        .map_or_else(|| "the node's IP".to_owned(), |ip| ip.to_string());
    match error.cause {
        Cause::NoVrf => "create the VRF on this node, or correct spec.vrf or spec.nodeSelectors of the BGPPeer".to_owned(),
        Cause::SourceAddress => "set sourceAddress (source-address) of the peer to an IP of this node, and select only this node with nodeSelectors (node-selectors)".to_owned(),
        Cause::NoTcpMd5 => "boot this node with a kernel that has TCP MD5 (CONFIG_TCP_MD5SIG, not in FIPS mode), or remove the password from the peer and from the router".to_owned(),
        Cause::NoRouter => "check spec.interface of the BGPPeer, and enable IPv6 router advertisements on the router's port".to_owned(),
        Cause::Unreachable => "check peerAddress (peer-address) of the peer, that the router is running, and the node's route to it".to_owned(),
        Cause::Refused => format!("enable BGP on the router with {node} as a neighbor, and check peerPort (peer-port) of the peer"),
        Cause::ConnectTimeout => format!("check that firewalls allow TCP port 179 from {node} to the router, and that both sides have the same password and TTL security"),
        Cause::UnknownNeighbor => format!("the router probably has no neighbor {node}, or has shut it down: add or enable that neighbor on the router. After a session error, BIRD also refuses the node for 60 s or more, unless it has `error wait time 1, 5;`"),
        Cause::OtherDaemon => format!("peer with that BGP daemon instead of the router: {MANUAL}/bgp.md#beside-another-bgp-program-on-the-node"),
        Cause::NoOpen => format!("the router's packets do not reach the node: if they pass another router, enable eBGP multihop for the neighbor {node} on the router"),
        Cause::NoKeepalive => format!("the node's packets do not reach the router: remove TTL security from the neighbor {node} on the router, or set bgp.ttl-security in FerroLB's settings"),
        Cause::PeerAs => "set peerASN (peer-asn) of the peer to the router's AS number".to_owned(),
        Cause::DynamicAs => "set dynamicASN of the BGPPeer to internal if the router has the AS number in myASN, and otherwise to external".to_owned(),
        Cause::OwnAs => format!("set myASN (my-asn) of the peer to the remote AS that the router has for the neighbor {node}"),
        Cause::Identifier => "remove routerID (router-id) from the peer, or set one that differs from the router's".to_owned(),
        Cause::Shutdown => format!("enable the neighbor {node} on the router again"),
        Cause::MaximumPrefixes => format!("raise the prefix limit of the neighbor {node} on the router, or aggregate the routes"),
        Cause::PathFailed => "check that the router is running, and the link and the firewalls between it and the node".to_owned(),
        Cause::Other => format!("read the router's log, and {MANUAL}/bgp.md#the-session-does-not-come-up"),
    }
}

/// BFD is down, although the BGP session with this peer is established.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BfdSessionDown(pub PeerKey);

/// # Manual: `bfd-session-down` (reachability)
/// Cause: the BGP session is established, but BFD has been down for a minute. Failures are detected only after the hold time
///
/// Fix: see [BFD](bgp.md#bfd)
impl Describe for BfdSessionDown {
    fn classification(&self) -> Classification {
        Classification::warning(Code::BfdSessionDown, "BFDSessionDown").confirmed_after(SETUP_TIME)
    }

    fn message(&self) -> String {
        format!(
            "the BGP session with {} is established, but BFD is down, so a failure is only detected after the hold time",
            self.0
        )
    }

    fn advice(&self) -> String {
        "enable BFD for this node on the router and open UDP ports 3784 and 4784, or remove the BFD profile from the peer".to_owned()
    }

    fn subject(&self) -> String {
        self.0.to_string()
    }
}
