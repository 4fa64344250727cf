//! Neighbour solicitations and advertisements, RFC 4861 §4.3 and §4.4.
//!
//! Messages after an IPv6 extension header are ignored: hosts do not send them, and RFC 6980 forbids fragments.

use std::net::Ipv6Addr;

use etherparse::icmpv6::NeighborAdvertisementHeader;
use etherparse::{Icmpv6Slice, Icmpv6Type, NetSlice, TransportSlice};
use pnet_base::MacAddr;

use super::{ip, is_host};

pub mod router;
#[cfg(test)]
mod tests;

/// RFC 4861 §4.6.1.
const SOURCE_LINK_LAYER: u8 = 1;
const TARGET_LINK_LAYER: u8 = 2;
/// RFC 3971 §5.3.2. Hosts ignore it, and clients send it only in duplicate address detection (RFC 7527).
const NONCE: u8 = 14;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// RFC 4291 §2.7.1: the solicited-node multicast address.
pub fn solicited_node(ip: Ipv6Addr) -> Ipv6Addr {
    let [.., a, b, c] = ip.octets();
    Ipv6Addr::from([0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c])
}

/// RFC 2464 §7.
fn multicast_mac(group: Ipv6Addr) -> MacAddr {
    let [.., a, b, c, d] = group.octets();
    MacAddr(0x33, 0x33, a, b, c, d)
}

/// The source, the destination and the content of a valid ICMPv6 message from this link (RFC 4861 §6.1 and §7.1).
fn icmp<'a>(packet: &ip::Packet<'a>) -> Option<(Ipv6Addr, Ipv6Addr, Icmpv6Slice<'a>)> {
    let (NetSlice::Ipv6(ip), TransportSlice::Icmpv6(icmp)) = (&packet.net, &packet.transport)
    else {
        return None;
    };
    let header = ip.header();
    let (source, destination) = (header.source(), header.destination());
    let is_valid = header.hop_limit() == 255 && icmp.is_checksum_valid(source, destination);
    is_valid.then(|| (source.into(), destination.into(), icmp.clone()))
}

/// A valid neighbour solicitation or advertisement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message {
    /// Otherwise it is an advertisement.
    pub is_solicitation: bool,
    pub source_mac: MacAddr,
    pub destination_mac: MacAddr,
    /// Unspecified during duplicate address detection.
    pub source: Ipv6Addr,
    pub target: Ipv6Addr,
    /// The option with the link-layer address of the source (solicitation) or target (advertisement).
    pub link_layer: Option<MacAddr>,
    /// Whether it is a solicitation by [`test()`].
    pub is_test: bool,
}

impl Message {
    /// Applies the validation rules of RFC 4861 §7.1.1 and §7.1.2.
    pub fn decode(frame: &[u8]) -> Option<Self> {
        let packet = ip::Packet::decode(frame)?;
        let (source, destination, icmp) = icmp(&packet)?;
        let (is_solicitation, option, is_solicited) = match icmp.icmp_type() {
            Icmpv6Type::NeighborSolicitation => (true, SOURCE_LINK_LAYER, false),
            Icmpv6Type::NeighborAdvertisement(it) => (false, TARGET_LINK_LAYER, it.solicited),
            _ => return None,
        };
        let (target, options) = icmp.payload().split_first_chunk::<16>()?;
        let target = Ipv6Addr::from(*target);
        let link_layer = link_layer_option(options, option)?;
        let has_nonce = link_layer_option(options, NONCE)?.is_some();
        let is_valid = if is_solicitation {
            !source.is_unspecified()
                || (destination == solicited_node(target) && link_layer.is_none())
        } else {
            !(destination.is_multicast() && is_solicited)
        };
        (is_valid && !target.is_multicast()).then(|| Self {
            is_solicitation,
            source_mac: packet.source.0,
            destination_mac: packet.destination.0,
            source,
            target,
            link_layer,
            is_test: is_solicitation && has_nonce && !source.is_unspecified(),
        })
    }
}

/// Returns the first option of this kind that has the length of a MAC address, or an outer `None` if any option is malformed.
///
/// etherparse's own iterator over options stops at a link-layer address of another length.
fn link_layer_option(mut options: &[u8], wanted: u8) -> Option<Option<MacAddr>> {
    let mut found = None;
    while let [kind, length, ..] = *options {
        // RFC 4861 §4.6: the length is in units of 8 octets, and never zero.
        let (option, rest) = options.split_at_checked(usize::from(length) * 8)?;
        match *option {
            [] => return None,
            [_, _, a, b, c, d, e, f] if kind == wanted && found.is_none() => {
                found = Some(MacAddr(a, b, c, d, e, f));
            }
            _ => {}
        }
        options = rest;
    }
    options.is_empty().then_some(found)
}

/// Answers a solicitation with an advertisement. `None` if the sender's address is invalid.
pub(super) fn reply(solicitation: &Message, mac: MacAddr) -> Option<Vec<u8>> {
    let target = solicitation.target;
    if solicitation.source.is_unspecified() {
        // Duplicate address detection. RFC 4861 §7.2.4: answer to all nodes, without the Solicited flag.
        return Some(gratuitous(target, mac));
    }
    // The option is optional in unicast solicitations (§7.2.2), which neighbour unreachability detection uses. MetalLB 0.12
    // does not answer them.
    let host = solicitation.link_layer.unwrap_or(solicitation.source_mac);
    let is_valid = is_host(host) && !solicitation.source.is_multicast();
    is_valid.then(|| advertisement(target, mac, (host, solicitation.source), &[]))
}

/// The [`reply`] to a valid solicitation by [`test()`], with a Nonce option.
pub(super) fn reply_with_nonce(solicitation: &Message, mac: MacAddr, nonce: [u8; 6]) -> Vec<u8> {
    let host = solicitation.link_layer.unwrap_or(solicitation.source_mac);
    let option = [&[NONCE, 1], &nonce[..]].concat();
    advertisement(
        solicitation.target,
        mac,
        (host, solicitation.source),
        &option,
    )
}

/// An unsolicited advertisement to all nodes, RFC 4861 §7.2.6.
pub fn gratuitous(target: Ipv6Addr, mac: MacAddr) -> Vec<u8> {
    advertisement(target, mac, (multicast_mac(ALL_NODES), ALL_NODES), &[])
}

/// Like Linux, uses the target as source address: ndisc6 and snooping switches expect that. MetalLB 0.12 uses the interface's
/// link-local address.
fn advertisement(
    target: Ipv6Addr,
    mac: MacAddr,
    to: (MacAddr, Ipv6Addr),
    more_options: &[u8],
) -> Vec<u8> {
    let kind = Icmpv6Type::NeighborAdvertisement(NeighborAdvertisementHeader {
        router: false,
        // §4.4: never in advertisements to all nodes.
        solicited: !to.1.is_multicast(),
        // §7.2.4: otherwise, a client keeps the MAC address of the previous node. MetalLB does not set it.
        r#override: true,
    });
    let content = [&target.octets(), more_options].concat();
    encode((mac, target), to, kind, &content, &[TARGET_LINK_LAYER])
}

/// A solicitation as in duplicate address detection (RFC 4862 §5.4.2), which does not claim the address.
pub fn probe(target: Ipv6Addr, mac: MacAddr) -> Vec<u8> {
    solicitation(target, (mac, Ipv6Addr::UNSPECIFIED), &[])
}

/// A solicitation of a test, which does not count as one of a client.
pub fn test(target: Ipv6Addr, sender: (MacAddr, Ipv6Addr)) -> Vec<u8> {
    solicitation(target, sender, &[SOURCE_LINK_LAYER, NONCE])
}

fn solicitation(target: Ipv6Addr, sender: (MacAddr, Ipv6Addr), options: &[u8]) -> Vec<u8> {
    let group = solicited_node(target);
    let to = (multicast_mac(group), group);
    let kind = Icmpv6Type::NeighborSolicitation;
    encode(sender, to, kind, &target.octets(), options)
}

/// Each of the options contains the sender's MAC address.
fn encode(
    from: (MacAddr, Ipv6Addr),
    to: (MacAddr, Ipv6Addr),
    kind: Icmpv6Type,
    content: &[u8],
    options: &[u8],
) -> Vec<u8> {
    let mut payload = content.to_vec();
    for option in options {
        payload.extend([*option, 1]);
        payload.extend(from.0.octets());
    }
    let frame = ip::build((from.0, from.1.into()), (to.0, to.1.into()), 255);
    let frame = frame.expect("both addresses are IPv6 addresses");
    let mut bytes = Vec::new();
    let written = frame.icmpv6(kind).write(&mut bytes, &payload);
    written.expect("the message is short");
    bytes
}
