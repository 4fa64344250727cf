//! The identity of a peer in metrics, gossip, log lines and problems.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Linux does not allow this character in the name of an interface, and so of a VRF.
const VRF_SEPARATOR: char = '%';

/// Identifies a peer on every node. Two peers in different VRFs may have the same endpoint.
///
/// Its text is `192.0.2.1:179` or `eth0`, followed by `%red` for a peer in the VRF `red`.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(from = "String", into = "String")]
pub struct PeerKey {
    pub endpoint: Endpoint,
    pub vrf: Option<Arc<str>>,
}

/// Its text is the label `peer` of MetalLB's metrics.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Endpoint {
    Address(SocketAddr),
    /// The interface that leads to an unnumbered peer.
    Interface(Arc<str>),
}

impl PeerKey {
    pub fn new(address: SocketAddr, unnumbered: Option<&Arc<str>>, vrf: Option<&Arc<str>>) -> Self {
        Self {
            endpoint: unnumbered
                .cloned()
                .map_or(Endpoint::Address(address), Endpoint::Interface),
            vrf: vrf.cloned(),
        }
    }

    /// The address of a peer that can be several hops away. `None` for an unnumbered or an IPv6 link-local peer.
    ///
    /// Despite RFC 3927 §2.7, some hosting companies have multihop peers in 169.254.0.0/16.
    pub fn routable_address(&self) -> Option<IpAddr> {
        let Endpoint::Address(address) = &self.endpoint else {
            return None;
        };
        let is_link_local = matches!(address.ip(), IpAddr::V6(ip) if ip.is_unicast_link_local());
        (!is_link_local).then_some(address.ip())
    }

    /// Whether the peer is another BGP daemon on the same node.
    pub fn is_local(&self) -> bool {
        matches!(self.endpoint, Endpoint::Address(address) if address.ip().is_loopback())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Interface(name) => name.fmt(f),
        }
    }
}

impl fmt::Display for PeerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.endpoint.fmt(f)?;
        match &self.vrf {
            Some(vrf) => write!(f, "{VRF_SEPARATOR}{vrf}"),
            None => Ok(()),
        }
    }
}

impl From<&str> for Endpoint {
    fn from(text: &str) -> Self {
        text.parse()
            .map_or_else(|_| Self::Interface(text.into()), Self::Address)
    }
}

impl From<PeerKey> for String {
    fn from(key: PeerKey) -> Self {
        key.to_string()
    }
}

impl From<String> for PeerKey {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<&str> for PeerKey {
    fn from(text: &str) -> Self {
        let (endpoint, vrf) = match text.split_once(VRF_SEPARATOR) {
            Some((endpoint, vrf)) => (endpoint, Some(vrf.into())),
            None => (text, None),
        };
        Self {
            endpoint: endpoint.into(),
            vrf,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_read_back() {
        let (red, eth0): (Arc<str>, Arc<str>) = ("red".into(), "eth0".into());
        for (address, unnumbered, vrf, text) in [
            ("192.0.2.1:179", None, None, "192.0.2.1:179"),
            ("[fd00::1]:179", None, Some(&red), "[fd00::1]:179%red"),
            ("[::]:179", Some(&eth0), None, "eth0"),
            ("[::]:179", Some(&eth0), Some(&red), "eth0%red"),
        ] {
            let key = PeerKey::new(address.parse().unwrap(), unnumbered, vrf);
            assert_eq!(key.to_string(), text);
            assert_eq!(PeerKey::from(text), key);
        }
    }
}
