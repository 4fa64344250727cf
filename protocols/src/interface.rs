//! The network interfaces of this node, as all protocols see them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use pnet_base::MacAddr;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    pub index: u32,
    pub name: String,
    /// `None` if it is not an Ethernet interface.
    pub mac: Option<MacAddr>,
    pub is_up: bool,
    /// How many times the carrier came up, or `None` without a carrier. Reveals that the link was briefly down.
    pub carrier: Option<u32>,
    pub is_loopback: bool,
    /// ARP needs broadcast.
    pub has_broadcast: bool,
    pub no_arp: bool,
    /// Whether the interface belongs to a bridge or bond, which receives its packets. Members of a VRF receive their own.
    pub is_port: bool,
    pub is_bridge: bool,
    /// The index of the bridge that this port connects to a LAN. The ports of containers, VMs and overlays have none.
    pub uplink_of: Option<u32>,
    /// Whether the interface is a port of a bond.
    pub is_bond_port: bool,
    /// The index of the VRF device that the interface belongs to, or that it is.
    pub vrf: Option<u32>,
    /// Whether the interface is a virtual link, such as a veth, to another network namespace.
    pub leads_to_namespace: bool,
    /// In Linux' order: the newest IPv6 address first.
    pub addresses: Vec<InterfaceAddress>,
    /// Whether an IPv6 link-local address has passed duplicate address detection.
    pub has_link_local: bool,
    /// Whether the kernel replies to ARP requests for all addresses of the node on this interface (`arp_ignore` is 0).
    pub answers_for_host: bool,
    /// Whether the kernel is known to drop every IPv4 packet that arrives here. Only layer 2 finds that out, for its
    /// [spare ports](crate::layer2::spare_ports).
    pub drops_ipv4: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InterfaceAddress {
    pub net: IpNet,
    /// Neither deprecated (RFC 4862) nor temporary (RFC 8981).
    pub is_stable: bool,
}

impl Interface {
    /// The subnets of the interface's addresses, without link-local ones.
    pub fn networks(&self) -> BTreeSet<IpNet> {
        let is_link_local = |ip| match ip {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        let networks = self.shared().filter(|net| !is_link_local(net.addr()));
        networks.map(|net| net.trunc()).collect()
    }

    /// The interface's own IP in the smallest of its subnets that contains `ip`. A primary IP comes before one that keepalived or a hosting
    /// provider has added, and that may move to another node.
    pub fn address_near(&self, ip: IpAddr) -> Option<IpNet> {
        self.addresses
            .iter()
            .filter(|own| own.net.contains(&ip) && own.net.prefix_len() < own.net.max_prefix_len())
            .max_by_key(|own| (own.net.prefix_len(), own.is_stable))
            .map(|own| own.net)
    }

    /// The addresses in subnets that can contain other devices.
    fn shared(&self) -> impl Iterator<Item = IpNet> {
        let nets = self.addresses.iter().map(|address| address.net);
        nets.filter(|net| net.prefix_len() < net.max_prefix_len())
    }
}
