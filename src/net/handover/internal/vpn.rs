//! Recognises the clients of a VPN that ends on this node: the kernel sends its replies to them through a layer 3 tunnel.
//!
//! A route through a tunnel is not enough, because a mesh VPN can offer a route that the kernel never uses. A route lookup therefore
//! decides for each client that matches such a route. If the lookup cannot tell, the client counts as the VPN's, so that this node does
//! not end its connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_protocols::interface::Interface;
use ipnet::IpNet;

use super::indexes;
use super::routes::{Route, RoutingTable, Subnets, interface_towards, read_policy_tables};
use crate::net::netlink::NetlinkSocket;

/// A shorter prefix is part of a default route. OpenVPN splits that into 0.0.0.0/1 and 128.0.0.0/1, and into up to a /7 for IPv6.
const MIN_VPN_PREFIX: u8 = 8;

pub(super) struct VpnClients {
    tunnels: BTreeSet<u32>,
    /// The destinations of the tunnels' routes in all tables.
    behind_tunnels: Subnets,
    /// An announcement draws the clients in these subnets to this node, even if Tailscale has a route for the LAN.
    on_link: Subnets,
    policy_tables: Vec<PolicyTable>,
    socket: NetlinkSocket,
    /// For each client that has been looked up, whether it is behind a tunnel.
    lookups: BTreeMap<IpAddr, bool>,
}

impl VpnClients {
    pub(super) fn read(interfaces: &[Interface], routes: &[Route]) -> Self {
        let tunnels = indexes(interfaces, is_tunnel);
        let on_link = interfaces
            .iter()
            .filter(|interface| !interface.no_arp)
            .flat_map(Interface::networks)
            .collect();
        Self {
            behind_tunnels: behind_tunnels(routes.iter(), &tunnels),
            on_link,
            policy_tables: policy_tables(interfaces, routes, &tunnels),
            tunnels,
            socket: NetlinkSocket::new(),
            lookups: BTreeMap::new(),
        }
    }

    pub(super) fn contains(&mut self, client: IpAddr) -> bool {
        let host = IpNet::from(client);
        if !self.behind_tunnels.contains(host) || self.on_link.contains(host) {
            return false;
        }
        if self
            .policy_tables
            .iter()
            .any(|table| table.uses_tunnel_for(host))
        {
            return true;
        }
        *self.lookups.entry(client).or_insert_with(|| {
            interface_towards(&mut self.socket, client)
                .is_none_or(|index| self.tunnels.contains(&index))
        })
    }
}

/// A routing table that the replies of pods can use although a lookup by destination does not.
struct PolicyTable {
    behind_tunnels: Subnets,
    /// The more specific routes through other interfaces.
    exceptions: Subnets,
}

impl PolicyTable {
    fn new(table: RoutingTable, routes: &[Route], tunnels: &BTreeSet<u32>) -> Self {
        let own_routes = || routes.iter().filter(|route| route.table == table);
        let behind_tunnels = behind_tunnels(own_routes(), tunnels);
        let exceptions = own_routes()
            .filter(|route| route.is_unicast && !route.uses(tunnels))
            .filter_map(|route| route.destination)
            .filter(|subnet| behind_tunnels.contains(*subnet))
            .collect();
        Self {
            behind_tunnels,
            exceptions,
        }
    }

    fn uses_tunnel_for(&self, host: IpNet) -> bool {
        self.behind_tunnels.contains(host) && !self.exceptions.contains(host)
    }
}

/// Those tables with a route through a tunnel that a policy rule or a VRF selects.
fn policy_tables(
    interfaces: &[Interface],
    routes: &[Route],
    tunnels: &BTreeSet<u32>,
) -> Vec<PolicyTable> {
    let mut tables = tables_using(routes, tunnels);
    // If the rules cannot be read, they may select any table.
    if !tables.is_empty()
        && let Ok(of_rules) = read_policy_tables()
    {
        // All VRFs share one rule, which names no table.
        let in_vrf = indexes(interfaces, |interface| interface.vrf.is_some());
        let of_vrfs = tables_using(routes, &in_vrf);
        tables.retain(|table| of_rules.contains(table) || of_vrfs.contains(table));
    }
    tables
        .into_iter()
        .map(|table| PolicyTable::new(table, routes, tunnels))
        .collect()
}

fn tables_using(routes: &[Route], interfaces: &BTreeSet<u32>) -> BTreeSet<RoutingTable> {
    routes
        .iter()
        .filter(|route| route.uses(interfaces))
        .map(|route| route.table)
        .collect()
}

fn behind_tunnels<'a>(routes: impl Iterator<Item = &'a Route>, tunnels: &BTreeSet<u32>) -> Subnets {
    routes
        .filter(|route| route.is_unicast && route.uses(tunnels))
        .filter_map(|route| route.destination)
        .filter(|subnet| subnet.prefix_len() >= MIN_VPN_PREFIX)
        .collect()
}

/// VRF and dummy devices have no ARP either, but a MAC address.
fn is_tunnel(interface: &Interface) -> bool {
    interface.no_arp && interface.mac.is_none()
}
