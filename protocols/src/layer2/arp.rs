//! ARP for IPv4 over Ethernet, RFC 826.

use std::net::Ipv4Addr;

use pnet_base::MacAddr;
use pnet_packet::arp::{ArpHardwareTypes, ArpOperation, ArpPacket, MutableArpPacket};
use pnet_packet::ethernet::EtherTypes;

use super::ip;

#[cfg(test)]
mod tests;

pub const REQUEST: u16 = 1;
pub const REPLY: u16 = 2;

/// Hardware and protocol address.
type Host = (MacAddr, Ipv4Addr);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arp {
    /// Ethernet destination.
    pub destination: MacAddr,
    pub operation: u16,
    pub sender: Host,
    pub target: Host,
}

impl Arp {
    pub fn decode(frame: &[u8]) -> Option<Self> {
        let (ethernet, payload) = ip::split_frame(frame)?;
        let arp = ArpPacket::new(payload)?;
        let is_ipv4_over_ethernet = ethernet.get_ethertype() == EtherTypes::Arp
            && (arp.get_hardware_type(), arp.get_hw_addr_len()) == (ArpHardwareTypes::Ethernet, 6)
            && (arp.get_protocol_type(), arp.get_proto_addr_len()) == (EtherTypes::Ipv4, 4);
        is_ipv4_over_ethernet.then(|| Self {
            destination: ethernet.get_destination(),
            operation: arp.get_operation().0,
            sender: (arp.get_sender_hw_addr(), arp.get_sender_proto_addr()),
            target: (arp.get_target_hw_addr(), arp.get_target_proto_addr()),
        })
    }

    /// Returns the Ethernet frame. Its source is the sender's MAC address.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = [0; ArpPacket::minimum_packet_size()];
        let mut arp = MutableArpPacket::new(&mut bytes).expect("the buffer has the packet's size");
        arp.set_hardware_type(ArpHardwareTypes::Ethernet);
        arp.set_hw_addr_len(6);
        arp.set_protocol_type(EtherTypes::Ipv4);
        arp.set_proto_addr_len(4);
        arp.set_operation(ArpOperation(self.operation));
        arp.set_sender_hw_addr(self.sender.0);
        arp.set_sender_proto_addr(self.sender.1);
        arp.set_target_hw_addr(self.target.0);
        arp.set_target_proto_addr(self.target.1);
        ip::frame(self.sender.0, self.destination, EtherTypes::Arp, &bytes)
    }

    /// Replies that the target address is at `mac`.
    pub fn reply(&self, mac: MacAddr) -> Self {
        Self {
            destination: self.sender.0,
            operation: REPLY,
            sender: (mac, self.target.1),
            target: self.sender,
        }
    }

    /// An ARP probe (RFC 5227 §2.1.1): the sender IP address is zero, so it does not claim the address.
    pub fn probe(ip: Ipv4Addr, mac: MacAddr) -> Self {
        let sender = (mac, Ipv4Addr::UNSPECIFIED);
        Self::broadcast(REQUEST, sender, (MacAddr::zero(), ip))
    }

    /// A request for a speaker's probe, marked so that it is not counted as a client's request. The mark is in the target MAC address,
    /// which receivers ignore and which is usually zero.
    pub fn test(ip: Ipv4Addr, sender: Host) -> Self {
        Self::broadcast(REQUEST, sender, (sender.0, ip))
    }

    pub fn is_test(&self) -> bool {
        self.operation == REQUEST && self.target.0 == self.sender.0
    }

    /// A gratuitous ARP packet.
    pub fn gratuitous(operation: u16, ip: Ipv4Addr, mac: MacAddr) -> Self {
        let target = match operation {
            // RFC 5944 §4.6. Within a second of the last change, Linux ignores other replies.
            REPLY => mac,
            // Like MetalLB 0.12.
            _ => MacAddr::broadcast(),
        };
        Self::broadcast(operation, (mac, ip), (target, ip))
    }

    fn broadcast(operation: u16, sender: Host, target: Host) -> Self {
        Self {
            destination: MacAddr::broadcast(),
            operation,
            sender,
            target,
        }
    }
}
