//! Decides for which IPs a *spare port* stays silent: an interface on which the kernel drops all IPv4 packets, typically a second NIC
//! without an address.
//!
//! A client that learns the MAC address of such a port cannot connect. The kernel sends no ARP reply there for its own IPs, either.
//! The port stays silent only for IPs in a subnet of another interface, because nothing else shows that the clients have a better choice.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::interface::Interface;

/// The subnets of one of the other interfaces on which the speaker may announce.
#[derive(Debug, Clone, Copy)]
pub struct OtherInterface<'a> {
    /// The subnets that it has, or had before its link went down.
    pub subnets: &'a BTreeSet<IpNet>,
    /// Those of them in which it has a carrier and announces now.
    pub connected: &'a BTreeSet<IpNet>,
}

/// The IPs for which an interface sends no ARP. It is empty except on a spare port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Silence {
    /// No replies and no gratuitous packets, because another interface serves these subnets.
    served: BTreeSet<IpNet>,
    /// No gratuitous packets. These subnets include those of a failed interface: a client that keeps its MAC address is served again
    /// when the link returns, and gains nothing from that of the spare port.
    known: BTreeSet<IpNet>,
}

impl Silence {
    /// The silence of a spare port.
    pub fn beside<'a>(others: impl IntoIterator<Item = OtherInterface<'a>>) -> Self {
        let is_ipv4 = |subnet: &&IpNet| subnet.addr().is_ipv4();
        let mut silence = Self::default();
        for other in others {
            let (connected, subnets) = (other.connected.iter(), other.subnets.iter());
            silence.served.extend(connected.filter(is_ipv4));
            silence.known.extend(subnets.filter(is_ipv4));
        }
        silence
    }

    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    pub fn covers_replies(&self, ip: IpAddr) -> bool {
        self.served.iter().any(|subnet| subnet.contains(&ip))
    }

    pub fn covers_gratuitous(&self, ip: IpAddr) -> bool {
        self.known.iter().any(|subnet| subnet.contains(&ip))
    }

    /// The subnets in which the interface has stopped replying. Their clients may have learnt its MAC address.
    pub fn added_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = IpNet> {
        self.served.difference(&before.served).copied()
    }
}

impl Interface {
    /// Whether [`Interface::drops_ipv4`] is worth finding out: only the reverse path filter and the routes remain to be read.
    pub fn may_be_spare_port(&self) -> bool {
        let has_ipv4 = self.addresses.iter().any(|own| own.net.addr().is_ipv4());
        self.is_up
            && self.may_use_arp()
            && !has_ipv4
            && self.vrf.is_none()
            && !self.is_of_cni_plugin()
    }
}
