//! Layer 2 announcements: ARP (RFC 826, RFC 5227) and IPv6 neighbour discovery (RFC 4861, RFC 4862).
//!
//! | module | contents |
//! | --- | --- |
//! | [`packet`] | replies to received packets; the formats are in [`arp`] and [`ndp`] |
//! | [`echo`] | replies to ping |
//! | [`client`] | reachability probes; their TCP segments are in [`tcp`] |
//! | [`gratuitous`] | schedule of gratuitous packets |
//! | [`conflict`] | address conflict detection |
//! | [`interfaces`] | selection of interfaces, and checks of this node's settings |
//! | [`spare_ports`] | silence on interfaces that drop all IPv4 packets |

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
pub use pnet_base::MacAddr;

pub mod arp;
pub mod client;
pub mod conflict;
pub mod echo;
pub mod gratuitous;
pub mod interfaces;
mod ip;
pub mod ndp;
pub mod packet;
pub mod spare_ports;
pub mod tcp;

/// All commands are idempotent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Announce an address on all interfaces.
    Announce(IpAddr),
    /// Announce an address only on interfaces with these names.
    AnnounceOn(IpAddr, Arc<[String]>),
    Withdraw(IpAddr),
    /// Sends the gratuitous packets for all addresses again, because another node may have announced them meanwhile.
    AnnounceAgain,
    /// Announces only on interfaces with these names, or on all interfaces if the list is empty.
    UseInterfaces(Vec<String>),
    /// Announces on the [spare ports](spare_ports) with these names as on any other interface; `None`: on all of them. Until this command,
    /// the set is empty.
    UseSparePorts(Option<BTreeSet<String>>),
    /// Announces each address again at this interval; `None`: never.
    RefreshEvery(Option<Duration>),
    /// Whether to reply to ping for announced addresses. Disabled until this command enables it.
    AnswerPing(bool),
    /// Replies to ping for this address only to clients in these subnets; `None`: to all clients.
    RestrictPing(IpAddr, Option<Arc<[IpNet]>>),
    /// The addresses that are announced by BGP, for which only ping is answered.
    Routed(BTreeSet<IpAddr>),
    /// The addresses that other nodes announce, which this node must not have.
    Elsewhere(BTreeSet<IpAddr>),
    /// Other nodes start to announce our addresses, because the speaker exits. This node keeps replying to requests, but no longer sends
    /// gratuitous packets or reports conflicts.
    Leave,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Arp,
    Ndp,
}

impl Protocol {
    pub fn of(ip: IpAddr) -> Self {
        match ip {
            IpAddr::V4(_) => Self::Arp,
            IpAddr::V6(_) => Self::Ndp,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Arp => "ARP",
            Self::Ndp => "NDP",
        }
    }
}

/// There is one responder per interface and protocol. The index identifies the interface, because its name can change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResponderId {
    pub interface: u32,
    pub protocol: Protocol,
}

/// Counters for an address (`metallb_layer2_*`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    pub requests_received: u64,
    pub responses_sent: u64,
    pub gratuitous_sent: u64,
    pub conflicts: u64,
}

/// A problem that the operator has to solve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Problem {
    /// This process cannot open packet sockets or list the interfaces, and so replies on no interface at all.
    Unavailable { error: String },
    /// Another device uses an announced address.
    AddressConflict {
        address: IpAddr,
        mac: MacAddr,
        interface: String,
    },
    /// An announced address is configured on this node, so that its kernel replies as well.
    AddressOnHost { address: IpAddr, interface: String },
    /// kube-proxy uses IPVS without strict ARP, so that every node replies to ARP for these addresses.
    StrictArpOff {
        addresses: Vec<IpAddr>,
        interfaces: Vec<String>,
    },
    /// An interface that is up has no link, so that clients in its subnets cannot reach this node there.
    NoCarrier {
        interface: String,
        networks: BTreeSet<IpNet>,
    },
    /// A client sends requests for an address on an interface where the kernel's reverse path filter drops its packets.
    RequestsDropped {
        address: IpAddr,
        client: IpAddr,
        interface: String,
        /// Whether the interface has an IPv4 address.
        has_address: bool,
        /// The interface of the route to the client, if there is one.
        answers: Option<String>,
    },
}

impl Problem {
    /// The address that the problem is about, if there is exactly one.
    pub fn address(&self) -> Option<IpAddr> {
        match self {
            Self::AddressConflict { address, .. }
            | Self::AddressOnHost { address, .. }
            | Self::RequestsDropped { address, .. } => Some(*address),
            Self::Unavailable { .. } | Self::StrictArpOff { .. } | Self::NoCarrier { .. } => None,
        }
    }
}

/// Whether this is a valid unicast address. A forged request must not cause a reply to a multicast address.
fn is_host(mac: MacAddr) -> bool {
    !mac.is_zero() && mac.is_unicast()
}
