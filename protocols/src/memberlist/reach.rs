//! How clients reach a speaker's node.
//!
//! Nodes may reach each other by another network than clients do. Then a live speaker is not enough to announce an address.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

/// All addresses.
pub const EVERYWHERE: [IpNet; 2] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 0)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::UNSPECIFIED, 0)),
];

/// How well clients reach a node, the best value first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    Yes,
    /// The interface has only just come back. A rebooted node that cannot forward yet is sent as this, too.
    Recently,
    No,
}

/// How clients reach a node in the subnets of its interfaces.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Networks(pub BTreeMap<IpNet, Reach>);

impl Networks {
    /// The same reachability for all addresses.
    pub fn everywhere(reach: Reach) -> Self {
        Self(EVERYWHERE.map(|network| (network, reach)).into())
    }

    pub fn reach(&self, ip: IpAddr) -> Reach {
        let networks = self.0.iter().filter(|(network, _)| network.contains(&ip));
        let reach = networks.map(|(_, reach)| *reach);
        reach.min().unwrap_or(Reach::No)
    }

    pub(super) fn encode(&self) -> String {
        let networks = self.0.iter().filter_map(|(network, reach)| match reach {
            Reach::Yes => Some(network.to_string()),
            Reach::Recently => Some(format!("~{network}")),
            Reach::No => None,
        });
        networks.collect::<Vec<_>>().join(",")
    }

    /// Skips entries that are not subnets in which clients reach the node.
    pub(super) fn decode(text: &str) -> Self {
        let network = |text: &str| {
            let (network, reach) = match text.as_bytes().first()? {
                b'~' => (&text[1..], Reach::Recently),
                _ => (text, Reach::Yes),
            };
            Some((network.parse().ok()?, reach))
        };
        Self(text.split(',').filter_map(network).collect())
    }
}
