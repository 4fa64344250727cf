//! The clients whose connections do not depend on which node announces an IP: this node's own processes, pods, and the clients of a VPN
//! that ends on this node.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ferrolb_protocols::interface::Interface;
use ipnet::IpNet;

use self::routes::{Route, Subnets, read_routes};
use self::vpn::VpnClients;
use crate::net::interfaces;

mod routes;
mod vpn;

/// Valid for one count, because routes change.
pub(super) struct InternalClients {
    node_and_pods: Subnets,
    vpn: VpnClients,
}

impl InternalClients {
    /// Reads the routes once, so that most clients need no route lookup.
    pub(super) fn read(load_balancer_ips: &BTreeSet<IpAddr>) -> io::Result<Self> {
        let (interfaces, routes) = (interfaces::list()?, read_routes()?);
        Ok(Self {
            node_and_pods: node_and_pods(&interfaces, &routes, load_balancer_ips),
            vpn: VpnClients::read(&interfaces, &routes),
        })
    }

    pub(super) fn contains(&mut self, client: IpAddr) -> bool {
        self.node_and_pods.contains(client.into()) || self.vpn.contains(client)
    }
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
