//! Router solicitations and advertisements, RFC 4861 §4.1 and §4.2: how both ends of a BGP session find each other without configured
//! addresses ("BGP unnumbered").

use std::net::Ipv6Addr;

use pnet_base::MacAddr;
use pnet_packet::icmpv6::Icmpv6Types;

use super::{ALL_NODES, SOURCE_LINK_LAYER, encode, icmp, link_layer_option, multicast_mac};
use crate::layer2::ip;

#[cfg(test)]
mod tests;

/// The timers in an advertisement before its options.
const TIMERS: usize = 8;

const ALL_ROUTERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 2);

/// The link-local address of the router that sent this advertisement. Applies the validation rules of RFC 4861 §6.1.2.
pub fn sender(frame: &[u8]) -> Option<Ipv6Addr> {
    let icmp = icmp(&ip::Packet::decode(frame)?)?;
    link_layer_option(icmp.content.get(TIMERS..)?, SOURCE_LINK_LAYER)?;
    let is_advertisement = icmp.kind == Icmpv6Types::RouterAdvert;
    (is_advertisement && icmp.source.is_unicast_link_local()).then_some(icmp.source)
}

/// An advertisement to all nodes without a lifetime: no host uses this node as its default router.
pub fn advertisement(source: Ipv6Addr, mac: MacAddr) -> Vec<u8> {
    let kind = (Icmpv6Types::RouterAdvert, 0);
    let to = (multicast_mac(ALL_NODES), ALL_NODES);
    encode((mac, source), to, kind, &[0; TIMERS], &[SOURCE_LINK_LAYER])
}

/// Asks routers for an advertisement.
pub fn solicitation(source: Ipv6Addr, mac: MacAddr) -> Vec<u8> {
    let to = (multicast_mac(ALL_ROUTERS), ALL_ROUTERS);
    let kind = (Icmpv6Types::RouterSolicit, 0);
    encode((mac, source), to, kind, &[], &[SOURCE_LINK_LAYER])
}
