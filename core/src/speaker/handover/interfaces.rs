//! The *other interfaces*, whose packets are passed on although they have no address in the subnet of the load balancer IP.
//!
//! A speaker announces on all interfaces, so a client can learn the MAC address of a macvlan or a spare NIC on the same LAN.

use std::collections::BTreeSet;

use ferrolb_protocols::layer2::interfaces::{LanInterface, LocalNetwork};
use ipnet::IpNet;

use super::overlaps;
use crate::config::Config;

/// Returns the indexes of the other interfaces.
///
/// One without a subnet counts even if nothing is announced there. The kernel replies on it to ARP requests for the node's own IP, so
/// the packets that other nodes pass on can arrive there.
pub(super) fn select(interfaces: &[LanInterface], config: &Config) -> BTreeSet<u32> {
    let is_announced_on = |name: &String| {
        let permits = |names: &[String]| names.is_empty() || names.contains(name);
        permits(&config.settings.layer2.interfaces)
            && config
                .l2_advertisements
                .iter()
                .any(|advertisement| permits(&advertisement.interfaces))
    };
    interfaces
        .iter()
        .filter(|interface| !interface.has_subnet || is_announced_on(&interface.name))
        .map(|interface| interface.index)
        .collect()
}

/// Returns the indexes of the interfaces whose IPv4 packets must not take a default next hop.
///
/// A passed packet arrives on the next node's link in the subnet of the pool. With `rp_filter=1`, that link drops the packets of clients
/// in the node's other subnets, which would hang instead of being reset. This assumes that the nodes have the same sysctls. IPv6 has no
/// such filter.
pub(super) fn ipv6_only(local: &LocalNetwork, pools: &[IpNet]) -> BTreeSet<u32> {
    let ipv4_links = || local.links.iter().filter(|(own, _)| own.addr().is_ipv4());
    let arrives_on_strict_link = ipv4_links().any(|(own, link)| {
        local.strict_links.contains(&link.index) && pools.iter().any(|pool| overlaps(own, pool))
    });
    if !arrives_on_strict_link {
        return BTreeSet::new();
    }
    ipv4_links().map(|(_, link)| link.index).collect()
}
