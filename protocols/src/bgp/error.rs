//! Why a session is down. The text is for people, and the cause selects the advice.

use std::fmt;
use std::net::IpAddr;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct SessionError {
    pub cause: Cause,
    pub text: String,
    /// The node's IP that the router sees, if it is known.
    pub source: Option<IpAddr>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Cause {
    /// The node has no VRF with the configured name.
    NoVrf,
    /// The node does not have the configured source address.
    SourceAddress,
    /// The peer has a password, and the node's kernel rejects TCP MD5.
    NoTcpMd5,
    /// No router advertisement arrives on the interface of an unnumbered peer.
    NoRouter,
    /// The node has no route to the peer, or the peer does not reply to ARP or NDP.
    Unreachable,
    /// The peer resets the TCP SYN.
    Refused,
    /// The TCP SYN gets no reply.
    ConnectTimeout,
    /// The peer accepts the TCP connection, and closes it without an OPEN.
    UnknownNeighbor,
    /// Another BGP daemon on the node has a session with the peer.
    OtherDaemon,
    NoOpen,
    NoKeepalive,
    /// The peer has another AS number than the configured one.
    PeerAs,
    /// The same, if the configuration only says whether the peer is internal or external. A session reports this as `PeerAs`.
    DynamicAs,
    /// The peer expects another AS number of the node.
    OwnAs,
    /// Both ends have the same BGP identifier, or one of them has an invalid one.
    Identifier,
    /// The router's operator has shut the session down.
    Shutdown,
    /// The peer has received more routes than it allows.
    MaximumPrefixes,
    /// The hold timer or BFD has found that packets no longer arrive.
    PathFailed,
    #[default]
    Other,
}

impl SessionError {
    pub fn new(cause: Cause, text: impl Into<String>) -> Self {
        Self {
            cause,
            text: text.into(),
            source: None,
        }
    }
}

impl From<&str> for SessionError {
    fn from(text: &str) -> Self {
        Self::new(Cause::Other, text)
    }
}

impl From<&super::wire::Error> for SessionError {
    fn from(error: &super::wire::Error) -> Self {
        let cause = match error {
            super::wire::Error::PeerAs { .. } => Cause::PeerAs,
            super::wire::Error::Identifier(_) => Cause::Identifier,
            _ => Cause::Other,
        };
        Self::new(cause, error.to_string())
    }
}

impl fmt::Display for SessionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for SessionError {}
