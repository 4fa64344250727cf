//! BGP (RFC 4271) for a speaker that connects to its peers and only advertises routes.
//!
//! | module | contents |
//! | --- | --- |
//! | `wire` | messages, capabilities, path attributes |
//! | `rib_out` | Adj-RIB-Out: routes that were sent to a peer, and pending changes |
//! | `session` | the state machine and timers of one peer |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use self::wire::Family;

mod error;
mod key;
pub mod rib_out;
pub mod session;
pub mod wire;

pub use error::{Cause, SessionError};
pub use key::{Endpoint, PeerKey};

/// Identifies a peer for as long as the configuration contains it. Two peers may have the same address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerId(pub u32);

/// All commands except for the first are idempotent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Adds a peer, or closes its session and opens one with these parameters.
    SetPeer(PeerId, Arc<Params>),
    RemovePeer(PeerId),
    /// Advertises the prefix to all peers, or withdraws it.
    SetRoute(IpNet, Option<Arc<Attributes>>),
    /// Advertises the prefix only to these peers. They may not exist yet.
    SetRouteByPeer(IpNet, Arc<BTreeMap<PeerId, Arc<Attributes>>>),
    /// Closes the session without a NOTIFICATION (RFC 5882 §4.3).
    BfdDown(PeerId),
    /// Connects at once if there is no session: the peer is reachable again.
    BfdUp(PeerId),
    /// Closes all sessions because the process exits. Peers with graceful restart keep the routes only if it is a restart.
    Shutdown {
        is_restart: bool,
    },
}

/// The validated configuration of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Params {
    pub my_asn: u32,
    /// 0 accepts any AS other than `my_asn`: RFC 7607 reserves it.
    pub peer_asn: u32,
    /// Unspecified for the router on `interface`, whose address is learned from its router advertisements.
    pub peer_address: IpAddr,
    pub peer_port: u16,
    pub source_address: Option<IpAddr>,
    /// Only for link-local peers and peers without an address.
    pub interface: Option<Arc<str>>,
    /// The VRF device that the session is bound to.
    pub vrf: Option<Arc<str>>,
    /// Whole seconds: 0 or at least 3.
    pub hold_time: Duration,
    /// At most a third of the negotiated hold time is used.
    pub keepalive_time: Duration,
    /// The delay between connection attempts, instead of an increasing one.
    pub connect_time: Option<Duration>,
    /// Whether IPv4 and IPv6 routes are advertised, not only those of the session's own family.
    pub is_dual_stack: bool,
    /// Defaults to the session's local IPv4 address, the first one of its interface, or `fallback_router_id`.
    pub router_id: Option<Ipv4Addr>,
    /// In MetalLB: the CRC-32 of the node's name.
    pub fallback_router_id: Ipv4Addr,
    /// For TCP MD5 (RFC 2385), if not empty.
    pub password: Password,
    pub ebgp_multihop: bool,
    /// GTSM (RFC 5082): the maximum number of hops to the peer.
    pub ttl_security: Option<u8>,
    /// RFC 4724: how long the peer should keep our routes during a restart, at most 4095 s.
    pub graceful_restart: Option<Duration>,
    /// RFC 8326: how long to advertise GRACEFUL_SHUTDOWN before closing the session, at most 1 s. Not used if the peer
    /// keeps the routes.
    pub graceful_shutdown: Option<Duration>,
}

impl Params {
    pub const fn is_internal(&self) -> bool {
        self.my_asn == self.peer_asn
    }

    /// The address families that are advertised.
    pub(crate) const fn families(&self) -> &'static [Family] {
        match (self.is_dual_stack, self.peer_address) {
            (true, _) => &[Family::IPV4_UNICAST, Family::IPV6_UNICAST],
            (false, IpAddr::V4(_)) => &[Family::IPV4_UNICAST],
            (false, IpAddr::V6(_)) => &[Family::IPV6_UNICAST],
        }
    }

    /// Whether the session offers the peer routes of this IP's family.
    pub fn advertises(&self, ip: IpAddr) -> bool {
        self.families().contains(&match ip {
            IpAddr::V4(_) => Family::IPV4_UNICAST,
            IpAddr::V6(_) => Family::IPV6_UNICAST,
        })
    }

    /// The interface of a peer without an address.
    pub fn unnumbered(&self) -> Option<&Arc<str>> {
        let interface = self.interface.as_ref();
        interface.filter(|_| self.peer_address.is_unspecified())
    }

    pub fn key(&self) -> PeerKey {
        let address = SocketAddr::new(self.peer_address, self.peer_port);
        PeerKey::new(address, self.unnumbered(), self.vrf.as_ref())
    }
}

/// Not shown in debug output.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Password(pub Arc<str>);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "none" } else { "***" })
    }
}

/// The path attributes of a route, without AS_PATH and NEXT_HOP, which depend on the session.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Attributes {
    /// In MetalLB: INCOMPLETE in native mode, IGP in FRR mode.
    pub origin: Origin,
    /// Only sent to internal peers.
    pub local_pref: u32,
    /// RFC 1997. Sorted, without duplicates.
    pub communities: Box<[u32]>,
    /// RFC 8092. Sorted, without duplicates.
    pub large_communities: Box<[[u32; 3]]>,
    /// How many more times AS_PATH has our AS number. Only for external peers: internal ones get an empty path.
    pub prepend: u8,
    /// The link bandwidth in Mbit/s, by which routers distribute connections (RFC 10005). 0: not sent.
    pub bandwidth: u16,
}

impl Attributes {
    /// Makes routers prefer the routes of other nodes, because this node's routes are about to be withdrawn (RFC 8326 §4.1).
    pub fn prefer_others(&mut self) {
        const GRACEFUL_SHUTDOWN: u32 = 0xffff_0000;
        let communities = self.communities.iter().copied();
        let all: BTreeSet<u32> = communities.chain([GRACEFUL_SHUTDOWN]).collect();
        self.communities = all.into_iter().collect();
        self.local_pref = 0;
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Origin {
    Igp = 0,
    Egp = 1,
    Incomplete = 2,
}

/// The address families whose routes a session carries: the peer accepts them, and this node has a next hop for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Families {
    pub ipv4: bool,
    pub ipv6: bool,
}

impl Families {
    pub const ALL: Self = Self {
        ipv4: true,
        ipv6: true,
    };

    pub const fn contains(self, ip: IpAddr) -> bool {
        match ip {
            IpAddr::V4(_) => self.ipv4,
            IpAddr::V6(_) => self.ipv6,
        }
    }

    pub const fn union(self, other: Self) -> Self {
        Self {
            ipv4: self.ipv4 || other.ipv4,
            ipv6: self.ipv6 || other.ipv6,
        }
    }
}

/// The sessions of a node. A session that is down carries no address family.
pub type Sessions = BTreeMap<PeerKey, Families>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Report {
    /// A session is established, or carries other address families than before.
    Up(PeerId, Families),
    /// A session was closed or could not be established, with the reason.
    Down(PeerId, SessionError),
    /// The connection of a removed or changed peer is closed, and the peer has received the NOTIFICATION. Never dropped.
    Closed(PeerId),
}
