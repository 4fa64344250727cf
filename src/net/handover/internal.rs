//! The clients whose connections do not depend on which node announces an IP: this node's own processes, and pods.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ferrolb_protocols::interface::Interface;
use ipnet::IpNet;
use netlink_bindings::rt_route::{Request, Rtmsg};

use crate::net::interfaces;
use crate::net::netlink::NetlinkSocket;

/// Sorted subnets that do not overlap.
pub(super) struct InternalClients(Vec<IpNet>);

impl InternalClients {
    /// Reads the routes once, because a lookup for each client would take seconds on a busy node.
    pub(super) fn read(load_balancer_ips: &BTreeSet<IpAddr>) -> io::Result<Self> {
        let interfaces = interfaces::list()?;
        let of_cni_plugin: BTreeSet<u32> = interfaces
            .iter()
            .filter(|interface| interface.is_of_cni_plugin())
            .map(|interface| interface.index)
            .collect();
        let (mut subnets, mut uplinks) = (Vec::new(), BTreeSet::new());
        let mut socket = NetlinkSocket::new();
        let request = Request::new().op_getroute_dump(&Rtmsg::new());
        let mut routes = socket.request(&request)?;
        while let Some(route) = routes.recv() {
            let (header, route) = route?;
            let Ok(interface) = route.get_oif() else {
                continue;
            };
            if route.get_gateway().is_ok() {
                uplinks.insert(interface);
            }
            // A default route has no destination.
            if of_cni_plugin.contains(&interface)
                && let Ok(destination) = route.get_dst()
            {
                subnets.extend(IpNet::new(destination, header.rtm_dst_len).ok());
            }
        }
        // Other CNI plugins, such as Weave, have names of their own for their bridge.
        let has_only_pods = |interface: &Interface| {
            let has_load_balancer_ip = |subnet: &IpNet| {
                let mut ips = load_balancer_ips.range(subnet.network()..=subnet.broadcast());
                ips.next().is_some()
            };
            (interface.is_bridge || interface.leads_to_namespace)
                && !uplinks.contains(&interface.index)
                && !interface.networks().iter().any(has_load_balancer_ip)
        };
        for interface in &interfaces {
            subnets.extend(
                interface
                    .addresses
                    .iter()
                    .map(|own| IpNet::from(own.net.addr())),
            );
            if has_only_pods(interface) {
                subnets.extend(interface.networks());
            }
        }
        let mut subnets = IpNet::aggregate(&subnets);
        subnets.sort_by_key(IpNet::network);
        Ok(Self(subnets))
    }

    pub(super) fn contains(&self, client: IpAddr) -> bool {
        let index = self.0.partition_point(|subnet| subnet.broadcast() < client);
        self.0
            .get(index)
            .is_some_and(|subnet| subnet.contains(&client))
    }
}
