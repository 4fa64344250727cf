//! Received packets, and the replies to them.

use std::net::IpAddr;

use pnet_base::MacAddr;

use super::arp::{self, Arp};
use super::is_host;
use super::ndp::{self, Message};

#[cfg(test)]
mod tests;

/// Distinguishes the reply of `ferrolb vip` to a speaker's probe from that of the node's kernel, which has the same MAC address. The mark
/// is in the padding of an ARP reply, and in the Nonce option of a neighbour advertisement. Other devices ignore both.
const VIP_MARK: [u8; 6] = *b"FLBVIP";

/// Whether a reply to a probe is from `ferrolb vip`.
pub fn is_from_vip(frame: &[u8]) -> bool {
    frame.windows(VIP_MARK.len()).any(|bytes| bytes == VIP_MARK)
}

/// A valid ARP or neighbour discovery packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Packet {
    Arp(Arp),
    Ndp(Message),
}

impl Packet {
    /// `None` if the frame is malformed or contains another protocol.
    pub fn decode(frame: &[u8]) -> Option<Self> {
        let arp = || Arp::decode(frame).map(Self::Arp);
        arp().or_else(|| Message::decode(frame).map(Self::Ndp))
    }

    /// The MAC address of the packet's sender.
    pub fn sender(&self) -> MacAddr {
        match self {
            Self::Arp(arp) => arp.sender.0,
            Self::Ndp(message) => message.source_mac,
        }
    }

    /// Whether a speaker sent the packet to probe an address.
    pub fn is_test(&self) -> bool {
        match self {
            Self::Arp(arp) => arp.is_test(),
            Self::Ndp(message) => message.is_test,
        }
    }

    /// If the packet is a request, returns the requested address and a reply that resolves it to `mac`. The caller passes no frames for
    /// other devices.
    pub fn answer(&self, mac: MacAddr) -> Option<(IpAddr, Vec<u8>)> {
        match self {
            Self::Arp(request) => {
                // Includes gratuitous requests and RFC 5227 probes: their senders need to detect the conflict.
                let is_request = request.operation == arp::REQUEST
                    && request.sender.0 != mac
                    && is_host(request.sender.0);
                let ip = request.target.1.into();
                is_request.then(|| (ip, request.reply(mac).encode()))
            }
            Self::Ndp(message) => {
                let is_request = message.is_solicitation && message.source_mac != mac;
                let reply = is_request.then(|| ndp::reply(message, mac)).flatten();
                reply.map(|reply| (message.target.into(), reply))
            }
        }
    }

    /// Like [`Packet::answer`], for `ferrolb vip`: the reply to a speaker's probe is marked.
    pub fn answer_as_vip(&self, mac: MacAddr) -> Option<(IpAddr, Vec<u8>)> {
        let (ip, mut reply) = self.answer(mac)?;
        match self {
            _ if !self.is_test() => {}
            Self::Arp(_) => reply.extend(VIP_MARK),
            Self::Ndp(message) => reply = ndp::reply_with_nonce(message, mac, VIP_MARK),
        }
        Some((ip, reply))
    }

    /// The IP address that the sender claims, and its MAC address.
    pub fn claim(&self) -> Option<(IpAddr, MacAddr)> {
        let (ip, mac) = match self {
            // RFC 5227 §2.4: any ARP packet, request or reply, whose sender IP address is the host's own.
            Self::Arp(arp) => (IpAddr::from(arp.sender.1), arp.sender.0),
            Self::Ndp(message) if message.is_solicitation => return None,
            Self::Ndp(message) => {
                let mac = message.link_layer.unwrap_or(message.source_mac);
                (message.target.into(), mac)
            }
        };
        (!ip.is_unspecified() && is_host(mac)).then_some((ip, mac))
    }
}
