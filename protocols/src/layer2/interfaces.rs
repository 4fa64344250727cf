//! Selects the interfaces to announce on, and detects settings that make the kernel reply for announced addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use pnet_base::MacAddr;

use super::{Problem, Protocol, ResponderId, is_host};
use crate::interface::Interface;

#[cfg(test)]
mod tests;

/// kube-proxy in IPVS mode configures the addresses of Services on this interface.
pub const KUBE_IPVS: &str = "kube-ipvs0";

/// The devices that CNI plugins create for their own pod network, by the beginning of their names.
const CNI_DEVICES: [&str; 7] = [
    "cni0",
    "flannel.",
    "flannel-v6.",
    "vxlan.calico",
    "vxlan-v6.calico",
    "cilium_",
    "kube-bridge",
];

/// What Calico, Cilium and the other plugins call the node's end of a pod's veth pair.
const POD_DEVICES: [&str; 3] = ["cali", "lxc", "veth"];

/// An interface on which clients' packets can arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    pub index: u32,
    pub has_carrier: bool,
}

/// An interface that may be on the LAN of a load balancer IP, whether or not it has an address in that IP's subnet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LanInterface {
    pub index: u32,
    pub name: String,
    /// A spare NIC has no subnet, and neither has a macvlan with a /32.
    pub has_subnet: bool,
}

/// What conflict detection and connection handover have to know about this node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LocalNetwork {
    /// The IPs on interfaces that use ARP, with their prefix length and the interface's MAC address.
    pub addresses: BTreeMap<IpNet, MacAddr>,
    /// Those of the addresses that will stay on this node, and that other nodes in their subnet can use as a next hop.
    pub links: BTreeMap<IpNet, Link>,
    pub lan_interfaces: Vec<LanInterface>,
    /// The subnets of each interface that uses ARP and has any, by the interface's name.
    pub subnets: BTreeMap<String, BTreeSet<IpNet>>,
    /// The indexes of those `links` that have strict reverse path filtering. Whoever reads the sysctls fills this in.
    pub strict_links: BTreeSet<u32>,
    pub bond_ports: BTreeSet<MacAddr>,
    pub gateways: BTreeSet<IpAddr>,
    /// Whether kube-proxy is in IPVS mode.
    pub has_ipvs: bool,
}

impl LocalNetwork {
    pub fn new(interfaces: &[Interface], gateways: BTreeSet<IpAddr>) -> Self {
        let addresses = interfaces
            .iter()
            .filter(|interface| interface.serves(Protocol::Arp))
            .flat_map(|interface| {
                let addresses = interface.addresses.iter();
                addresses.filter_map(|address| Some((address.net, interface.mac?)))
            });
        let links = interfaces
            .iter()
            .filter(|interface| interface.serves(Protocol::Arp) && !interface.is_of_cni_plugin())
            .flat_map(|interface| {
                let link = Link {
                    index: interface.index,
                    has_carrier: interface.carrier.is_some(),
                };
                let networks = interface.networks().into_iter();
                networks.filter_map(move |network| {
                    Some((interface.address_near(network.addr())?, link))
                })
            });
        let subnets = interfaces
            .iter()
            .filter(|interface| interface.serves(Protocol::Arp))
            .map(|interface| (interface.name.clone(), interface.networks()))
            .filter(|(_, subnets)| !subnets.is_empty());
        let bond_ports = interfaces
            .iter()
            .filter(|interface| interface.is_bond_port)
            .filter_map(|interface| interface.mac);
        Self {
            addresses: addresses.collect(),
            links: links.collect(),
            lan_interfaces: lan_interfaces(interfaces, &gateways),
            subnets: subnets.collect(),
            strict_links: BTreeSet::new(),
            bond_ports: bond_ports.collect(),
            gateways,
            has_ipvs: interfaces
                .iter()
                .any(|interface| interface.name == KUBE_IPVS),
        }
    }
}

/// Leaves out the interfaces of pods and containers, and those in a VRF, whose packets must not reach another one.
fn lan_interfaces(interfaces: &[Interface], gateways: &BTreeSet<IpAddr>) -> Vec<LanInterface> {
    let with_uplink: BTreeSet<u32> = interfaces
        .iter()
        .filter_map(|port| port.uplink_of)
        .collect();
    // This node is the router of such a subnet, as on `docker0`.
    let has_only_containers = |interface: &Interface| {
        let subnets = interface.networks();
        let has_gateway = |subnet: &IpNet| gateways.iter().any(|ip| subnet.contains(ip));
        (interface.is_bridge || interface.leads_to_namespace)
            && !with_uplink.contains(&interface.index)
            && !subnets.is_empty()
            && !subnets.iter().any(has_gateway)
    };
    interfaces
        .iter()
        .filter(|interface| interface.serves(Protocol::Arp) && interface.vrf.is_none())
        .filter(|interface| !interface.is_of_cni_plugin() && !has_only_containers(interface))
        .map(|interface| LanInterface {
            index: interface.index,
            name: interface.name.clone(),
            has_subnet: !interface.networks().is_empty(),
        })
        .collect()
}

impl Interface {
    /// Whether only pods are behind the interface. Pods send all traffic to their node, and need no announcements.
    pub fn is_of_cni_plugin(&self) -> bool {
        let has_prefix = |prefix: &&str| self.name.starts_with(prefix);
        CNI_DEVICES.iter().any(has_prefix) || self.is_of_pod() && POD_DEVICES.iter().any(has_prefix)
    }

    /// Whether a pod is at the other end. Nodes that are containers have such interfaces too, but with a subnet.
    pub fn is_of_pod(&self) -> bool {
        self.leads_to_namespace && self.networks().is_empty()
    }

    /// Whether the interface has an ARP responder whenever it is up.
    pub fn may_use_arp(&self) -> bool {
        self.is_suitable() && self.has_broadcast && self.mac.is_some_and(is_host)
    }

    fn is_suitable(&self) -> bool {
        !self.is_loopback && !self.no_arp && !self.is_port
    }

    fn serves(&self, protocol: Protocol) -> bool {
        self.is_up
            && self.is_suitable()
            && match protocol {
                Protocol::Arp => self.has_broadcast,
                Protocol::Ndp => self.has_link_local,
            }
    }
}

/// The responders that are needed, with their interfaces and MAC addresses.
pub fn responders<'a>(
    interfaces: impl Iterator<Item = &'a Interface>,
) -> BTreeMap<ResponderId, (&'a Interface, MacAddr)> {
    let mut responders = BTreeMap::new();
    for it in interfaces {
        let Some(mac) = it.mac.filter(|mac| is_host(*mac)) else {
            continue;
        };
        for protocol in [Protocol::Arp, Protocol::Ndp] {
            if it.serves(protocol) {
                let id = ResponderId {
                    interface: it.index,
                    protocol,
                };
                responders.insert(id, (it, mac));
            }
        }
    }
    responders
}

/// The subnets in which other devices reach this node, by interface index.
pub fn networks<'a>(
    interfaces: impl Iterator<Item = &'a Interface>,
) -> BTreeMap<u32, BTreeSet<IpNet>> {
    let connected = interfaces
        .filter(|interface| interface.carrier.is_some() && interface.mac.is_some_and(is_host));
    let networks = connected.map(|interface| {
        let networks = interface.networks().into_iter();
        let usable = networks.filter(|network| interface.serves(Protocol::of(network.addr())));
        (interface.index, usable.collect())
    });
    networks.collect()
}

/// The interfaces whose link is down. `networks`: the subnets that each interface has, or had last.
pub fn without_carrier<'a>(
    interfaces: impl Iterator<Item = &'a Interface>,
    networks: &BTreeMap<u32, BTreeSet<IpNet>>,
) -> impl Iterator<Item = Problem> {
    let is_unplugged = |interface: &&Interface| {
        interface.carrier.is_none()
            && interface.mac.is_some_and(is_host)
            && interface.serves(Protocol::Arp)
    };
    interfaces
        .filter(is_unplugged)
        .map(|interface| Problem::NoCarrier {
            interface: interface.name.clone(),
            networks: networks.get(&interface.index).cloned().unwrap_or_default(),
        })
}

/// The addresses that other nodes announce, but that are configured on an external interface of this node. kube-vip leaves such addresses
/// behind.
pub fn foreign_addresses(interfaces: &[Interface], elsewhere: &BTreeSet<IpAddr>) -> Vec<Problem> {
    let all = interfaces.iter().flat_map(|interface| {
        let addresses = interface.addresses.iter();
        addresses.map(move |address| (interface, address.net.addr()))
    });
    all.filter(|(interface, ip)| elsewhere.contains(ip) && interface.serves(Protocol::of(*ip)))
        .map(|(interface, address)| Problem::AddressOnHost {
            address,
            interface: interface.name.clone(),
        })
        .collect()
}

/// The announced addresses for which this node's kernel also replies.
pub fn host_problems(
    interfaces: &[Interface],
    is_announced: impl Fn(&IpAddr) -> bool,
    elsewhere: &BTreeSet<IpAddr>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut on_ipvs = Vec::new();
    for interface in interfaces {
        let all = interface.addresses.iter().map(|address| address.net.addr());
        if interface.name == KUBE_IPVS {
            // The kernel answers neighbour solicitations only for addresses of the same interface.
            // Without strict ARP, the harm is to the IPs that other nodes announce.
            on_ipvs.extend(
                all.filter(|ip| ip.is_ipv4() && (is_announced(ip) || elsewhere.contains(ip))),
            );
        } else {
            let interface = &interface.name;
            problems.extend(
                all.filter(&is_announced)
                    .map(|address| Problem::AddressOnHost {
                        address,
                        interface: interface.clone(),
                    }),
            );
        }
    }
    let open: Vec<String> = interfaces
        .iter()
        .filter(|interface| interface.answers_for_host && interface.serves(Protocol::Arp))
        .map(|interface| interface.name.clone())
        .collect();
    if !on_ipvs.is_empty() && !open.is_empty() {
        problems.push(Problem::StrictArpOff {
            addresses: on_ipvs,
            interfaces: open,
        });
    }
    problems
}
