//! Finds the route on which this node replies to a client. If routing is asymmetric, the kernel or a firewall may drop the request or the
//! reply.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ferrolb_protocols::interface::Interface;
use netlink_bindings::rt_route::{self, Rtmsg};
use netlink_bindings::rt_rule::{self, FibRuleAttrs, FibRuleHdr, IterableFibRuleAttrs};
use nix::net::if_::if_indextoname;

use super::interfaces;
use super::netlink::NetlinkSocket;
use super::sys::family;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReturnPath {
    /// The interface on which requests arrive: the one in the subnet of the load balancer IP, or else the one towards the BGP peer.
    pub requests: Option<String>,
    /// The VRF of that interface.
    pub vrf: Option<String>,
    pub answers: String,
    /// A gateway on the interface where requests arrive, if the node has a route through it, or the client itself if it is in that subnet.
    pub gateway: Option<IpAddr>,
    /// Whether strict reverse path filtering drops requests that arrive on a different interface than the replies leave on.
    pub is_strict: bool,
    /// The policy rules besides the kernel's own, as `ip rule` shows them. They can route replies differently: the kernel chooses the route
    /// of a pod's reply by the pod's address, its interface and marks, which are not known here.
    pub rules: Vec<String>,
}

impl ReturnPath {
    /// `peers` get the route to the address by BGP. Each comes with its VRF.
    ///
    /// # Errors
    /// There is no route to the client.
    pub fn find(
        address: IpAddr,
        peers: &[(IpAddr, Option<&str>)],
        client: IpAddr,
    ) -> io::Result<Self> {
        let mut netlink = NetlinkSocket::new();
        let interfaces = interfaces::list()?;
        let near = |ip: IpAddr| {
            interfaces
                .iter()
                .find(|interface| interface.address_near(ip).is_some())
        };
        let answers = route_to(client)?.interface;
        let rules = policy_rules(&mut netlink, client)?;
        let vrf_of = |interface: &Interface| {
            let device = interfaces
                .iter()
                .find(|device| Some(device.index) == interface.vrf)?;
            Some(device.name.as_str())
        };
        let routers = peers
            .iter()
            .filter(|(ip, _)| !ip.is_loopback())
            .filter_map(|(ip, vrf)| {
                let leads_to_peer = |interface: &&Interface| {
                    vrf_of(interface) == *vrf && interface.address_near(*ip).is_some()
                };
                Some((interfaces.iter().find(leads_to_peer)?, *ip))
            });
        // Requests can come from any of the BGP peers.
        let router = routers.min_by_key(|(interface, _)| interface.name != answers);
        let (requests, gateway) = match (near(address), router) {
            (Some(it), _) => (Some(it), gateway(&mut netlink, it.index, client)?),
            (None, Some((it, ip))) => (Some(it), (ip.is_ipv4() == client.is_ipv4()).then_some(ip)),
            (None, None) => (None, None),
        };
        let is_on_link = requests.is_some_and(|interface| interface.address_near(client).is_some());
        let gateway = if is_on_link { Some(client) } else { gateway };
        let vrf = requests.and_then(vrf_of).map(str::to_owned);
        let requests = requests.map(|interface| interface.name.clone());
        let filter = requests.as_deref().map(reverse_path_filter);
        Ok(Self {
            requests,
            vrf,
            answers,
            gateway,
            is_strict: client.is_ipv4() && filter == Some(1),
            rules,
        })
    }

    pub fn is_symmetric(&self) -> bool {
        self.requests
            .as_ref()
            .is_none_or(|interface| *interface == self.answers)
    }
}

/// Like [`read_reverse_path_filter`]. A filter that cannot be read counts as off.
pub(super) fn reverse_path_filter(interface: &str) -> u8 {
    read_reverse_path_filter(interface).unwrap_or(0)
}

/// `rp_filter` of an interface: 0 is off, 1 strict, and 2 loose.
pub(super) fn read_reverse_path_filter(interface: &str) -> io::Result<u8> {
    let read = |interface: &str| {
        let path = format!("/proc/sys/net/ipv4/conf/{interface}/rp_filter");
        fs::read_to_string(path).map(|text| text.trim().parse().unwrap_or(0))
    };
    // The kernel uses the higher value.
    Ok(read(interface)?.max(read("all")?))
}

/// Whether the replies of pods can take a different route than [`route_to`] finds.
pub(super) fn has_policy_rules(client: IpAddr) -> bool {
    !policy_rules(&mut NetlinkSocket::new(), client).is_ok_and(|rules| rules.is_empty())
}

pub(super) struct Route {
    pub(super) interface: String,
    /// The preferred source IP, which may belong to another interface.
    pub(super) source: Option<IpAddr>,
    pub(super) gateway: Option<IpAddr>,
}

/// The default gateways for IPv4 and IPv6.
pub(super) fn default_gateways() -> BTreeSet<IpAddr> {
    // A lookup sends no packet, and is quicker than reading a large routing table. These are the addresses of the 6to4 relays, which RFC
    // 7526 has retired, so that no node has a more specific route to them.
    const REMOTE: [IpAddr; 2] = [
        IpAddr::V4(Ipv4Addr::new(192, 88, 99, 1)),
        IpAddr::V6(Ipv6Addr::new(0x2002, 0xc058, 0x6301, 0, 0, 0, 0, 0)),
    ];
    REMOTE
        .into_iter()
        .filter_map(|remote| route_to(remote).ok()?.gateway)
        .collect()
}

/// The kernel's route to an IP.
pub(super) fn route_to(client: IpAddr) -> io::Result<Route> {
    route_in(None, client)
}

/// The route to an IP in the table of the VRF with this index, or in the main table.
pub(super) fn route_in(vrf: Option<u32>, client: IpAddr) -> io::Result<Route> {
    let mut netlink = NetlinkSocket::new();
    let mut header = Rtmsg::new();
    header.rtm_family = family(client);
    header.rtm_dst_len = if client.is_ipv4() { 32 } else { 128 };
    let mut request = rt_route::Request::new().op_getroute_do(&header);
    request.encode().push_dst(client);
    if let Some(vrf) = vrf {
        request.encode().push_oif(vrf);
    }
    let mut reply = netlink.request(&request)?;
    let (_, route) = reply.recv_one()?;
    let index = route.get_oif();
    let name = if_indextoname(index.map_err(|_| io::ErrorKind::NetworkUnreachable)?)?;
    Ok(Route {
        interface: name.to_string_lossy().into_owned(),
        source: route.get_prefsrc().ok(),
        gateway: route.get_gateway().ok(),
    })
}

/// A gateway that one of this node's routes uses on an interface.
fn gateway(
    netlink: &mut NetlinkSocket,
    interface: u32,
    client: IpAddr,
) -> io::Result<Option<IpAddr>> {
    let mut header = Rtmsg::new();
    header.rtm_family = family(client);
    let request = rt_route::Request::new().op_getroute_dump(&header);
    let mut routes = netlink.request(&request)?;
    let mut gateway = None;
    while let Some(route) = routes.recv() {
        let (_, route) = route?;
        if route.get_oif() == Ok(interface) {
            gateway = gateway.or(route.get_gateway().ok());
        }
    }
    Ok(gateway)
}

fn policy_rules(netlink: &mut NetlinkSocket, client: IpAddr) -> io::Result<Vec<String>> {
    let mut header = FibRuleHdr::new();
    header.family = family(client);
    let request = rt_rule::Request::new().op_getrule_dump(&header);
    let mut rules = netlink.request(&request)?;
    let mut shown = Vec::new();
    while let Some(rule) = rules.recv() {
        let (header, attributes) = rule?;
        shown.extend(describe(&header, attributes));
    }
    Ok(shown)
}

/// Formats a policy rule. Returns `None` for the kernel's own rules, for the tables local, main and default, and for those of VRFs.
fn describe(header: &FibRuleHdr, attributes: IterableFibRuleAttrs<'_>) -> Option<String> {
    let (mut priority, mut table) = (0, u32::from(header.table));
    let mut text = String::new();
    for attribute in attributes.flatten() {
        match attribute {
            FibRuleAttrs::Priority(number) => priority = number,
            FibRuleAttrs::L3mdev(1) => return None,
            FibRuleAttrs::Table(number) => table = number,
            FibRuleAttrs::Src(ip) => text += &format!(" from {ip}/{}", header.src_len),
            FibRuleAttrs::Dst(ip) => text += &format!(" to {ip}/{}", header.dst_len),
            FibRuleAttrs::Iifname(name) => text += &format!(" iif {}", name.to_string_lossy()),
            FibRuleAttrs::Oifname(name) => text += &format!(" oif {}", name.to_string_lossy()),
            FibRuleAttrs::Fwmark(mark) => text += &format!(" fwmark {mark:#x}"),
            _ => {}
        }
    }
    let is_default = matches!((priority, table), (0, 255) | (32766, 254) | (32767, 253));
    (!is_default).then(|| format!("{priority}:{text} lookup {table}"))
}
