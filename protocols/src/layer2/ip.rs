//! Ethernet frames, and the IP packets in them that carry a TCP segment or an ICMP message.

use std::net::IpAddr;

use pnet_base::MacAddr;
use pnet_packet::ethernet::{EtherType, EtherTypes, EthernetPacket, MutableEthernetPacket};
use pnet_packet::ip::{IpNextHeaderProtocol, IpNextHeaderProtocols};
use pnet_packet::ipv4::{self, Ipv4Flags, Ipv4Packet, MutableIpv4Packet};
use pnet_packet::ipv6::{Ipv6Packet, MutableIpv6Packet};
use pnet_packet::util;

const ETHERNET_HEADER: usize = EthernetPacket::minimum_packet_size();
const IPV4_HEADER: usize = Ipv4Packet::minimum_packet_size();
const IPV6_HEADER: usize = Ipv6Packet::minimum_packet_size();

/// The source or the destination of a packet.
pub(super) type End = (MacAddr, IpAddr);

/// Splits a frame into its header and its payload, which may end with padding.
pub(super) fn split_frame(frame: &[u8]) -> Option<(EthernetPacket<'_>, &[u8])> {
    Some((EthernetPacket::new(frame)?, frame.get(ETHERNET_HEADER..)?))
}

pub(super) fn frame(
    source: MacAddr,
    destination: MacAddr,
    kind: EtherType,
    payload: &[u8],
) -> Vec<u8> {
    let mut bytes = vec![0; ETHERNET_HEADER + payload.len()];
    let mut frame =
        MutableEthernetPacket::new(&mut bytes).expect("the buffer has room for the header");
    frame.set_source(source);
    frame.set_destination(destination);
    frame.set_ethertype(kind);
    frame.set_payload(payload);
    bytes
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Packet<'a> {
    pub(super) source: End,
    pub(super) destination: End,
    /// For a packet with extension headers, this is the type of the first one, which no caller accepts.
    pub(super) protocol: IpNextHeaderProtocol,
    pub(super) hop_limit: u8,
    pub(super) payload: &'a [u8],
}

impl<'a> Packet<'a> {
    /// `None`: the packet is malformed or a fragment, or has a VLAN tag or IPv4 options.
    pub(super) fn decode(frame: &'a [u8]) -> Option<Self> {
        let (ethernet, bytes) = split_frame(frame)?;
        let (source, destination) = (ethernet.get_source(), ethernet.get_destination());
        match ethernet.get_ethertype() {
            EtherTypes::Ipv4 => {
                let header = Ipv4Packet::new(bytes)?;
                let is_fragment = header.get_flags() & Ipv4Flags::MoreFragments != 0
                    || header.get_fragment_offset() != 0;
                let is_valid = header.get_version() == 4
                    && usize::from(header.get_header_length()) * 4 == IPV4_HEADER
                    && header.get_checksum() == ipv4::checksum(&header);
                (is_valid && !is_fragment).then_some(Self {
                    source: (source, header.get_source().into()),
                    destination: (destination, header.get_destination().into()),
                    protocol: header.get_next_level_protocol(),
                    hop_limit: header.get_ttl(),
                    payload: bytes.get(IPV4_HEADER..header.get_total_length().into())?,
                })
            }
            EtherTypes::Ipv6 => {
                let header = Ipv6Packet::new(bytes).filter(|header| header.get_version() == 6)?;
                Some(Self {
                    source: (source, header.get_source().into()),
                    destination: (destination, header.get_destination().into()),
                    protocol: header.get_next_header(),
                    hop_limit: header.get_hop_limit(),
                    payload: bytes
                        .get(IPV6_HEADER..IPV6_HEADER + usize::from(header.get_payload_length()))?,
                })
            }
            _ => None,
        }
    }

    /// The Internet checksum of the payload, with the pseudo-header if the protocol has one. It is the value for the payload's checksum
    /// field while that field is zero, and zero for a payload whose field is correct.
    pub(super) fn checksum(&self) -> u16 {
        // No word is left out of the sum.
        let skipped = self.payload.len();
        match (self.source.1, self.destination.1) {
            (IpAddr::V6(from), IpAddr::V6(to)) => {
                util::ipv6_checksum(self.payload, skipped, &[], &from, &to, self.protocol)
            }
            (IpAddr::V4(from), IpAddr::V4(to)) if self.protocol != IpNextHeaderProtocols::Icmp => {
                util::ipv4_checksum(self.payload, skipped, &[], &from, &to, self.protocol)
            }
            _ => util::checksum(self.payload, skipped),
        }
    }

    /// Returns the Ethernet frame, and fills in the payload's checksum field, which must be zero. `None`: the IPs are of different families,
    /// or the payload is too long or too short.
    pub(super) fn encode(&self) -> Option<Vec<u8>> {
        let field = if self.protocol == IpNextHeaderProtocols::Tcp {
            16
        } else {
            2
        };
        let mut payload = self.payload.to_vec();
        payload
            .get_mut(field..field + 2)?
            .copy_from_slice(&self.checksum().to_be_bytes());
        let (kind, header) = match (self.source.1, self.destination.1) {
            (IpAddr::V4(from), IpAddr::V4(to)) => {
                let mut bytes = vec![0; IPV4_HEADER];
                let mut header = MutableIpv4Packet::new(&mut bytes)?;
                header.set_version(4);
                header.set_header_length(5);
                header.set_total_length((IPV4_HEADER + payload.len()).try_into().ok()?);
                // RFC 6864 §4.1: then the identification may be zero.
                header.set_flags(Ipv4Flags::DontFragment);
                header.set_ttl(self.hop_limit);
                header.set_next_level_protocol(self.protocol);
                header.set_source(from);
                header.set_destination(to);
                header.set_checksum(ipv4::checksum(&header.to_immutable()));
                (EtherTypes::Ipv4, bytes)
            }
            (IpAddr::V6(from), IpAddr::V6(to)) => {
                let mut bytes = vec![0; IPV6_HEADER];
                let mut header = MutableIpv6Packet::new(&mut bytes)?;
                header.set_version(6);
                header.set_payload_length(payload.len().try_into().ok()?);
                header.set_next_header(self.protocol);
                header.set_hop_limit(self.hop_limit);
                header.set_source(from);
                header.set_destination(to);
                (EtherTypes::Ipv6, bytes)
            }
            _ => return None,
        };
        Some(frame(
            self.source.0,
            self.destination.0,
            kind,
            &[header, payload].concat(),
        ))
    }
}
