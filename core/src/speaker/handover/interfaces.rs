//! The *other interfaces*, whose packets are passed on although they have no address in the subnet of the load balancer IP.
//!
//! A speaker announces on all interfaces, so a client can learn the MAC address of a macvlan or a spare NIC on the same LAN.

use std::collections::BTreeSet;

use ferrolb_protocols::layer2::interfaces::LanInterface;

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
