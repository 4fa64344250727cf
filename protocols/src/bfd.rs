//! BFD (RFC 5880) in asynchronous mode, over one hop (RFC 5881) or several (RFC 5883), without the echo function.
//!
//! `wire` contains the packet formats, `session` the state machine of a session.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use wire::Diagnostic;

pub mod session;
pub mod wire;

/// Identifies a session. All BGP sessions with the same peer address in one VRF share it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Peer {
    /// Unspecified for the router on `interface`: the session then waits for that router's first packet.
    pub address: IpAddr,
    pub source: Option<IpAddr>,
    /// Only for link-local peers and peers without an address.
    pub interface: Option<Arc<str>>,
    pub vrf: Option<Arc<str>>,
    /// Whether the peer is several hops away. `None`: multihop if the peer is outside the subnets of this node.
    pub multihop: Option<bool>,
}

impl Peer {
    /// The `peer` in metrics and log lines.
    pub fn name(&self) -> String {
        match &self.interface {
            Some(interface) if self.address.is_unspecified() => interface.to_string(),
            _ => self.address.to_string(),
        }
    }
}

/// All commands are idempotent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Adds a session, or changes its parameters while it stays up.
    SetSession(Peer, Params),
    /// Closes the session with AdminDown.
    RemoveSession(Peer),
}

/// A BFD profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Params {
    pub receive_interval: Duration,
    pub transmit_interval: Duration,
    pub detect_multiplier: u8,
    /// Wait for a packet from the peer before sending any.
    pub passive_mode: bool,
    /// For multihop sessions.
    pub minimum_ttl: u8,
}

/// The defaults of FRR's bfdd.
impl Default for Params {
    fn default() -> Self {
        Self {
            receive_interval: Duration::from_millis(300),
            transmit_interval: Duration::from_millis(300),
            detect_multiplier: 3,
            passive_mode: false,
            minimum_ttl: 254,
        }
    }
}

/// A report about a session. The latest report of each session is always delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Report {
    Up(Peer),
    Down(Peer, Reason),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Reason {
    DetectionTimeExpired,
    NeighborDown(Diagnostic),
    NeighborAdminDown,
}

impl Reason {
    /// RFC 5882 §4.2: AdminDown does not mean that the path has failed.
    pub const fn is_failure(self) -> bool {
        !matches!(self, Self::NeighborAdminDown)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DetectionTimeExpired => f.write_str("control detection time expired"),
            Self::NeighborDown(diagnostic) => write!(f, "neighbor signaled Down: {diagnostic}"),
            Self::NeighborAdminDown => f.write_str("neighbor signaled AdminDown"),
        }
    }
}
