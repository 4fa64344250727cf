//! Neighbour solicitations and advertisements, RFC 4861 §4.3 and §4.4.
//!
//! Messages after an IPv6 extension header are ignored: hosts do not send them, and RFC 6980 forbids fragments.

use std::net::{IpAddr, Ipv6Addr};

use pnet_base::MacAddr;
use pnet_packet::icmpv6::ndp::NeighborAdvertFlags;
use pnet_packet::icmpv6::{Icmpv6Packet, Icmpv6Type, Icmpv6Types};
use pnet_packet::ip::IpNextHeaderProtocols;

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

/// An ICMPv6 message of neighbour discovery.
struct Icmp<'a> {
    source: Ipv6Addr,
    destination: Ipv6Addr,
    kind: Icmpv6Type,
    /// The first of the four octets after the checksum.
    flags: u8,
    /// What follows those octets.
    content: &'a [u8],
}

/// Checks that a message is intact, and comes from this link (RFC 4861 §6.1 and §7.1).
fn icmp<'a>(packet: &ip::Packet<'a>) -> Option<Icmp<'a>> {
    let (IpAddr::V6(source), IpAddr::V6(destination)) = (packet.source.1, packet.destination.1)
    else {
        return None;
    };
    let header = Icmpv6Packet::new(packet.payload)?;
    let (&[_, _, _, _, flags, ..], content) = packet.payload.split_first_chunk::<8>()?;
    let is_valid = packet.protocol == IpNextHeaderProtocols::Icmpv6
        && packet.hop_limit == 255
        && header.get_icmpv6_code().0 == 0
        && packet.checksum() == 0;
    is_valid.then(|| Icmp {
        source,
        destination,
        kind: header.get_icmpv6_type(),
        flags,
        content,
    })
}

/// A valid neighbour solicitation or advertisement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message {
    /// Whether the message is a solicitation. Otherwise it is an advertisement.
    pub is_solicitation: bool,
    pub source_mac: MacAddr,
    pub destination_mac: MacAddr,
    /// Unspecified during duplicate address detection.
    pub source: Ipv6Addr,
    pub target: Ipv6Addr,
    /// The option with the link-layer address of the source (solicitation) or target (advertisement).
    pub link_layer: Option<MacAddr>,
    /// Whether the message is a solicitation made by [`test()`].
    pub is_test: bool,
}

impl Message {
    /// Applies the validation rules of RFC 4861 §7.1.1 and §7.1.2.
    pub fn decode(frame: &[u8]) -> Option<Self> {
        let packet = ip::Packet::decode(frame)?;
        let Icmp {
            source,
            destination,
            kind,
            flags,
            content,
        } = icmp(&packet)?;
        let (is_solicitation, option, is_solicited) = match kind {
            Icmpv6Types::NeighborSolicit => (true, SOURCE_LINK_LAYER, false),
            Icmpv6Types::NeighborAdvert => (
                false,
                TARGET_LINK_LAYER,
                flags & NeighborAdvertFlags::Solicited != 0,
            ),
            _ => return None,
        };
        let (target, options) = content.split_first_chunk::<16>()?;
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
/// The iterator of pnet_packet does not report malformed options, which invalidate the whole message.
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
        // Duplicate address detection. RFC 4861 §7.2.4: reply to all nodes, without the Solicited flag.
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
    // §7.2.4: without Override, a client keeps the MAC address of the previous node. MetalLB does not set it.
    let mut flags = NeighborAdvertFlags::Override;
    // §4.4: never in advertisements to all nodes.
    if !to.1.is_multicast() {
        flags |= NeighborAdvertFlags::Solicited;
    }
    let content = [&target.octets(), more_options].concat();
    let kind = (Icmpv6Types::NeighborAdvert, flags);
    encode((mac, target), to, kind, &content, &[TARGET_LINK_LAYER])
}

/// A solicitation as in duplicate address detection (RFC 4862 §5.4.2), which does not claim the address.
pub fn probe(target: Ipv6Addr, mac: MacAddr) -> Vec<u8> {
    solicitation(target, (mac, Ipv6Addr::UNSPECIFIED), &[])
}

/// A solicitation for a speaker's probe, marked so that it is not counted as a client's request.
pub fn test(target: Ipv6Addr, sender: (MacAddr, Ipv6Addr)) -> Vec<u8> {
    solicitation(target, sender, &[SOURCE_LINK_LAYER, NONCE])
}

fn solicitation(target: Ipv6Addr, sender: (MacAddr, Ipv6Addr), options: &[u8]) -> Vec<u8> {
    let group = solicited_node(target);
    let to = (multicast_mac(group), group);
    let kind = (Icmpv6Types::NeighborSolicit, 0);
    encode(sender, to, kind, &target.octets(), options)
}

/// Each of the options contains the sender's MAC address.
fn encode(
    from: (MacAddr, Ipv6Addr),
    to: (MacAddr, Ipv6Addr),
    (kind, flags): (Icmpv6Type, u8),
    content: &[u8],
    options: &[u8],
) -> Vec<u8> {
    let mut payload = [&[kind.0, 0, 0, 0, flags, 0, 0, 0], content].concat();
    for option in options {
        payload.extend([*option, 1]);
        payload.extend(from.0.octets());
    }
    let packet = ip::Packet {
        source: (from.0, from.1.into()),
        destination: (to.0, to.1.into()),
        protocol: IpNextHeaderProtocols::Icmpv6,
        hop_limit: 255,
        payload: &payload,
    };
    packet
        .encode()
        .expect("the message is short, and both addresses are IPv6 addresses")
}
