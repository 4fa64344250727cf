//! ICMP echo requests and replies, RFC 792 and RFC 4443 §4.
//!
//! Fragments and packets with options or extension headers get no reply: only unusual options of `ping` send them.

use std::net::{IpAddr, Ipv4Addr};

use pnet_base::MacAddr;
use pnet_packet::icmp::IcmpTypes;
use pnet_packet::icmp::echo_request::EchoRequestPacket;
use pnet_packet::icmpv6::Icmpv6Types;
use pnet_packet::ip::IpNextHeaderProtocols;
use pnet_packet::ipv4::Ipv4Packet;
use pnet_packet::util;

use super::{ip, is_host};

#[cfg(test)]
mod tests;

/// The reply to an echo request.
#[derive(Debug, PartialEq, Eq)]
pub struct Reply {
    /// The address that was pinged.
    pub target: IpAddr,
    pub client: IpAddr,
    pub frame: Vec<u8>,
}

/// Returns the reply if the frame is an echo request to `mac`.
pub fn answer(frame: &[u8], mac: MacAddr) -> Option<Reply> {
    let request = ip::Packet::decode(frame)?;
    let (client, target) = (request.source, request.destination);
    let is_unicast = |ip: IpAddr| {
        !(ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST)
    };
    let is_for_us = target.0 == mac
        && client.0 != mac
        && [mac, client.0].into_iter().all(is_host)
        && [client.1, target.1].into_iter().all(is_unicast);
    let (protocol, hop_limit) = match target.1 {
        IpAddr::V4(_) => (IpNextHeaderProtocols::Icmp, 64),
        IpAddr::V6(_) => (IpNextHeaderProtocols::Icmpv6, 255),
    };
    // Echo messages have the same layout in ICMP and ICMPv6.
    let echo = EchoRequestPacket::new(request.payload)?;
    let [request_type, reply_type] = types(target.1);
    let is_request = request.protocol == protocol
        && (echo.get_icmp_type().0, echo.get_icmp_code().0) == (request_type, 0);
    if !(is_for_us && is_request && request.checksum() == 0) {
        return None;
    }
    let reply = ip::Packet {
        source: target,
        destination: client,
        protocol,
        hop_limit,
        payload: &[&[reply_type, 0, 0, 0], request.payload.get(4..)?].concat(),
    };
    Some(Reply {
        target: target.1,
        client: client.1,
        frame: reply.encode()?,
    })
}

/// The ICMP types of an echo request and of its reply.
const fn types(ip: IpAddr) -> [u8; 2] {
    match ip {
        IpAddr::V4(_) => [IcmpTypes::EchoRequest.0, IcmpTypes::EchoReply.0],
        IpAddr::V6(_) => [Icmpv6Types::EchoRequest.0, Icmpv6Types::EchoReply.0],
    }
}

/// An echo request with this identifier and sequence number, for a raw socket.
pub fn request(address: IpAddr, id: [u8; 4]) -> Vec<u8> {
    let [request_type, _] = types(address);
    let mut message = [[request_type, 0, 0, 0], id].concat();
    // The kernel computes the checksum only for ICMPv6.
    if address.is_ipv4() {
        let checksum = util::checksum(&message, 1);
        message[2..4].copy_from_slice(&checksum.to_be_bytes());
    }
    message
}

/// Whether a packet from a raw socket is the reply to [`request`].
pub fn is_reply(address: IpAddr, id: [u8; 4], packet: &[u8]) -> bool {
    // A raw IPv4 socket receives the IP header, too.
    let header = Ipv4Packet::new(packet).filter(|_| address.is_ipv4());
    let start = header.map_or(0, |header| 4 * usize::from(header.get_header_length()));
    let [_, reply_type] = types(address);
    let message = packet.get(start..).unwrap_or_default();
    message.len() >= 8 && message[..2] == [reply_type, 0] && message[4..8] == id
}
