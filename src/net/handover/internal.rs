//! The clients whose connections do not depend on which node announces an IP: this node's own processes, pods, and the clients of a VPN
//! that ends on this node.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ferrolb_protocols::interface::Interface;
use ipnet::IpNet;
use netlink_bindings::rt_route::{Request, Rtmsg};

use crate::net::interfaces;
use crate::net::netlink::NetlinkSocket;

/// A shorter prefix is part of a default route. OpenVPN splits that into 0.0.0.0/1 and 128.0.0.0/1, and into up to a /7 for IPv6.
const MIN_VPN_PREFIX: u8 = 8;

pub(super) struct InternalClients {
    node_and_pods: Subnets,
    behind_tunnels: Subnets,
    /// The exceptions from `behind_tunnels`, which an announcement can have drawn to this node.
    beside_tunnels: Subnets,
}

impl InternalClients {
    /// Reads the routes once, because a lookup for each client would take seconds on a busy node.
    pub(super) fn read(load_balancer_ips: &BTreeSet<IpAddr>) -> io::Result<Self> {
        let (interfaces, routes) = (interfaces::list()?, read_routes()?);
        let tunnels = indexes(&interfaces, is_tunnel);
        let behind_tunnels: Subnets = routes
            .iter()
            .filter(|route| route.is_unicast && route.uses(&tunnels))
            .filter_map(|route| route.destination)
            .filter(|subnet| subnet.prefix_len() >= MIN_VPN_PREFIX)
            .collect();
        // Tailscale can have a route for the LAN, in a table of its own.
        let on_link = interfaces
            .iter()
            .filter(|interface| !interface.no_arp)
            .flat_map(Interface::networks);
        let more_specific = routes
            .iter()
            .filter(|route| route.is_unicast && !route.uses(&tunnels))
            .filter_map(|route| route.destination)
            .filter(|subnet| behind_tunnels.contains(*subnet));
        let beside_tunnels = on_link.chain(more_specific).collect();
        Ok(Self {
            node_and_pods: node_and_pods(&interfaces, &routes, load_balancer_ips),
            behind_tunnels,
            beside_tunnels,
        })
    }

    pub(super) fn contains(&self, client: IpAddr) -> bool {
        let client = IpNet::from(client);
        self.node_and_pods.contains(client)
            || self.behind_tunnels.contains(client) && !self.beside_tunnels.contains(client)
    }
}

/// VRF and dummy devices have no ARP either, but a MAC address.
fn is_tunnel(interface: &Interface) -> bool {
    interface.no_arp && interface.mac.is_none()
}

fn indexes(interfaces: &[Interface], is_wanted: fn(&Interface) -> bool) -> BTreeSet<u32> {
    interfaces
        .iter()
        .filter(|interface| is_wanted(interface))
        .map(|interface| interface.index)
        .collect()
}

fn node_and_pods(
    interfaces: &[Interface],
    routes: &[Route],
    load_balancer_ips: &BTreeSet<IpAddr>,
) -> Subnets {
    let own = interfaces
        .iter()
        .flat_map(|interface| &interface.addresses)
        .map(|own| IpNet::from(own.net.addr()));
    let of_cni_plugin = indexes(interfaces, Interface::is_of_cni_plugin);
    let routed_to_pods = routes
        .iter()
        .filter(|route| route.uses(&of_cni_plugin))
        .filter_map(|route| route.destination);
    let uplinks: BTreeSet<u32> = routes
        .iter()
        .filter(|route| route.has_gateway)
        .filter_map(|route| route.interface)
        .collect();
    // Other CNI plugins, such as Weave, have names of their own for their bridge.
    let has_only_pods = |interface: &&Interface| {
        let has_load_balancer_ip = |subnet: &IpNet| {
            let mut ips = load_balancer_ips.range(subnet.network()..=subnet.broadcast());
            ips.next().is_some()
        };
        (interface.is_bridge || interface.leads_to_namespace)
            && !uplinks.contains(&interface.index)
            && !interface.networks().iter().any(has_load_balancer_ip)
    };
    let of_bridges = interfaces
        .iter()
        .filter(has_only_pods)
        .flat_map(Interface::networks);
    own.chain(routed_to_pods).chain(of_bridges).collect()
}

struct Route {
    /// `None` for a default route.
    destination: Option<IpNet>,
    /// `None` for a route with several next hops.
    interface: Option<u32>,
    has_gateway: bool,
    is_unicast: bool,
}

impl Route {
    fn uses(&self, interfaces: &BTreeSet<u32>) -> bool {
        self.interface
            .is_some_and(|index| interfaces.contains(&index))
    }
}

/// The routes of all tables.
fn read_routes() -> io::Result<Vec<Route>> {
    let mut socket = NetlinkSocket::new();
    let request = Request::new().op_getroute_dump(&Rtmsg::new());
    let mut replies = socket.request(&request)?;
    let mut routes = Vec::new();
    while let Some(reply) = replies.recv() {
        let (header, route) = reply?;
        let destination = route.get_dst().ok();
        routes.push(Route {
            destination: destination.and_then(|ip| IpNet::new(ip, header.rtm_dst_len).ok()),
            interface: route.get_oif().ok(),
            has_gateway: route.get_gateway().is_ok(),
            is_unicast: header.rtm_type == libc::RTN_UNICAST,
        });
    }
    Ok(routes)
}

/// Sorted subnets that do not overlap.
struct Subnets(Vec<IpNet>);

impl FromIterator<IpNet> for Subnets {
    fn from_iter<I: IntoIterator<Item = IpNet>>(subnets: I) -> Self {
        let mut subnets = IpNet::aggregate(&Vec::from_iter(subnets));
        subnets.sort_by_key(IpNet::network);
        Self(subnets)
    }
}

impl Subnets {
    fn contains(&self, part: IpNet) -> bool {
        let index = self
            .0
            .partition_point(|subnet| subnet.broadcast() < part.network());
        self.0
            .get(index)
            .is_some_and(|subnet| subnet.contains(&part))
    }
}
