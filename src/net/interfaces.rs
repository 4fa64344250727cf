//! The interfaces of this node with their addresses, read by netlink in the calling thread's network namespace.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv6Addr};

use ferrolb_protocols::interface::{Interface, InterfaceAddress};
use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::interfaces::KUBE_IPVS;
use ipnet::IpNet;
use libc::{IFA_F_DADFAILED, IFA_F_DEPRECATED, IFA_F_OPTIMISTIC, IFA_F_SECONDARY, IFA_F_TENTATIVE};
use netlink_bindings::rt_addr::{self, Ifaddrmsg, IterableAddrAttrs};
use netlink_bindings::rt_link::{self, Ifinfomsg, IterableLinkAttrs};
use netlink_bindings::rt_route::{self, Rtmsg};
use nix::net::if_::if_nametoindex;

use super::family;
use super::netlink::NetlinkSocket;

/// All interfaces of this node, sorted by index.
pub(crate) fn list() -> io::Result<Vec<Interface>> {
    let mut netlink = NetlinkSocket::new();
    // Read the addresses before the links. Addresses are removed after a link goes down, and that must not look like a removal on a link
    // that is up.
    let mut addresses = Vec::new();
    let request = rt_addr::Request::new().op_getaddr_dump(&Ifaddrmsg::new());
    let mut reply = netlink.request(&request)?;
    while let Some(message) = reply.recv() {
        let (header, attributes) = message?;
        addresses.extend(address(&header, &attributes).map(|address| (header.ifa_index, address)));
    }
    let mut interfaces = BTreeMap::new();
    let request = rt_link::Request::new().op_getlink_dump(&Ifinfomsg::new());
    let mut reply = netlink.request(&request)?;
    while let Some(message) = reply.recv() {
        let (header, attributes) = message?;
        let interface = interface(&header, &attributes);
        interfaces.insert(interface.index, interface);
    }
    for (index, (address, is_usable)) in addresses {
        if let Some(interface) = interfaces.get_mut(&index) {
            interface.addresses.push(address);
            if let IpAddr::V6(ip) = address.net.addr() {
                interface.has_link_local |= ip.is_unicast_link_local() && is_usable;
            }
        }
    }
    for interface in interfaces.values_mut() {
        add_on_link_prefix(&mut netlink, interface);
    }
    // The kernel uses the greater of `conf/all/arp_ignore` and the interface's own `arp_ignore`. That sysctl matters only with kube-proxy
    // in IPVS mode, which puts the load balancer IPs on an interface.
    let has_ipvs = interfaces
        .values()
        .any(|interface| interface.name == KUBE_IPVS);
    if has_ipvs && answers_for_host("all") {
        for interface in interfaces.values_mut() {
            interface.answers_for_host = answers_for_host(&interface.name);
        }
    }
    Ok(interfaces.into_values().collect())
}

/// The interfaces in a VRF, or with `None` those outside all VRFs.
pub(crate) fn list_in(vrf: Option<&str>) -> io::Result<Vec<Interface>> {
    let index = vrf.map(if_nametoindex).transpose()?;
    let mut interfaces = list()?;
    interfaces.retain(|interface| interface.vrf == index);
    Ok(interfaces)
}

/// Whether a BGP or BFD peer is directly connected: it is in a subnet of one of these interfaces.
pub(crate) fn is_connected(interfaces: &[Interface], peer: IpAddr) -> bool {
    interfaces
        .iter()
        .flat_map(|interface| &interface.addresses)
        .any(|address| address.net.contains(&peer))
}

/// DHCPv6 assigns addresses as /128, and the subnet is only a route (RFC 5942). This gives such an address the prefix length of that route.
fn add_on_link_prefix(netlink: &mut NetlinkSocket, interface: &mut Interface) {
    /// linux/rtnetlink.h: the reply describes the matching route, and not the destination. Linux ignores the flag before 4.13.
    const RTM_F_FIB_MATCH: u32 = 0x2000;

    let has_subnet = interface.networks().iter().any(|net| net.addr().is_ipv6());
    if has_subnet || interface.no_arp || interface.is_loopback {
        return;
    }
    for address in &mut interface.addresses {
        let IpNet::V6(own) = address.net else {
            continue;
        };
        if own.prefix_len() < own.max_prefix_len() {
            continue;
        }
        // Do not look up the adjacent address, which may also belong to this node.
        let neighbour = IpAddr::from(Ipv6Addr::from_bits(own.addr().to_bits() ^ 0x80));
        let mut header = Rtmsg::new();
        header.rtm_family = family(neighbour);
        header.rtm_dst_len = own.max_prefix_len();
        header.rtm_flags = RTM_F_FIB_MATCH;
        let mut request = rt_route::Request::new().op_getroute_do(&header);
        request.encode().push_dst(neighbour);
        if let Ok(mut reply) = netlink.request(&request)
            && let Ok((header, route)) = reply.recv_one()
            && header.rtm_dst_len > 0
            && route.get_oif() == Ok(interface.index)
            && route.get_gateway().is_err()
            && let Ok(on_link) = IpNet::new(own.addr().into(), header.rtm_dst_len)
        {
            address.net = on_link;
        }
    }
}

fn answers_for_host(name: &str) -> bool {
    fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{name}/arp_ignore"))
        .is_ok_and(|value| value.trim() == "0")
}

fn interface(header: &Ifinfomsg, link: &IterableLinkAttrs<'_>) -> Interface {
    let has = |flag: i32| header.ifi_flags & flag.cast_unsigned() != 0;
    let name = link.get_ifname().unwrap_or_default();
    let mac = link.get_address().ok();
    let mac = mac.filter(|_| header.ifi_type == libc::ARPHRD_ETHER);
    let info = link.get_linkinfo().ok();
    let kind = info.as_ref().and_then(|info| info.get_kind().ok());
    let port_kind = info.as_ref().and_then(|info| info.get_slave_kind().ok());
    let is_cable = kind == Some(c"veth") || kind == Some(c"netkit");
    let is_uplink = port_kind == Some(c"bridge")
        && !is_cable
        && kind.is_none_or(|kind| ![c"tun", c"dummy", c"vxlan"].contains(&kind));
    Interface {
        index: header.ifi_index.cast_unsigned(),
        name: name.to_string_lossy().into_owned(),
        mac: mac.and_then(|mac| <[u8; 6]>::try_from(mac).ok().map(MacAddr::from)),
        is_up: has(libc::IFF_UP),
        carrier: has(libc::IFF_LOWER_UP).then(|| link.get_carrier_up_count().unwrap_or(0)),
        is_loopback: has(libc::IFF_LOOPBACK),
        has_broadcast: has(libc::IFF_BROADCAST),
        no_arp: has(libc::IFF_NOARP),
        is_port: link.get_master().unwrap_or(0) != 0 && port_kind != Some(c"vrf"),
        // Linux names the kind of a port only since 3.14.
        is_bond_port: port_kind.map_or(has(libc::IFF_SLAVE), |kind| kind == c"bond"),
        vrf: match (kind, port_kind) {
            (Some(kind), _) if kind == c"vrf" => Some(header.ifi_index.cast_unsigned()),
            (_, Some(kind)) if kind == c"vrf" => link.get_master().ok(),
            _ => None,
        },
        is_bridge: kind == Some(c"bridge"),
        uplink_of: link.get_master().ok().filter(|_| is_uplink),
        leads_to_namespace: link.get_link_netnsid().is_ok() && is_cable,
        addresses: Vec::new(),
        has_link_local: false,
        answers_for_host: false,
        drops_ipv4: false,
    }
}

/// An address, and whether it may be used.
fn address(
    header: &Ifaddrmsg,
    attributes: &IterableAddrAttrs<'_>,
) -> Option<(InterfaceAddress, bool)> {
    // On a point-to-point link, `IFA_ADDRESS` is the address of the other end.
    let ip = attributes.get_local().or_else(|_| attributes.get_address());
    let net = IpNet::new(ip.ok()?, header.ifa_prefixlen).ok()?;
    // The attribute has all 32 flag bits, and the header only 8.
    let flags = attributes.get_flags().unwrap_or(header.ifa_flags.into());
    // Linux has the same flag for temporary IPv6 addresses and for secondary IPv4 addresses.
    let unstable = IFA_F_SECONDARY | IFA_F_DEPRECATED | IFA_F_TENTATIVE | IFA_F_DADFAILED;
    let is_stable = flags & unstable == 0;
    // RFC 4429: an optimistic address may be used although it is tentative.
    let is_tentative = flags & (IFA_F_TENTATIVE | IFA_F_OPTIMISTIC) == IFA_F_TENTATIVE;
    let is_usable = flags & IFA_F_DADFAILED == 0 && !is_tentative;
    Some((InterfaceAddress { net, is_stable }, is_usable))
}
