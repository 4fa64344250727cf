//! TCP segments without data, RFC 9293 §3.1.

use std::net::IpAddr;

use pnet_base::MacAddr;
use pnet_packet::ip::IpNextHeaderProtocols;
use pnet_packet::tcp::{MutableTcpPacket, TcpFlags, TcpPacket};

use super::ip;

pub const SYN: u8 = TcpFlags::SYN;
pub const RST: u8 = TcpFlags::RST;
pub const ACK: u8 = TcpFlags::ACK;

const HEADER: usize = TcpPacket::minimum_packet_size();

/// What Linux offers in a SYN.
const WINDOW: u16 = 0xfaf0;

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint {
    pub mac: MacAddr,
    pub ip: IpAddr,
    pub port: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    pub source: Endpoint,
    pub destination: Endpoint,
    pub sequence: u32,
    pub acknowledgment: u32,
    pub flags: u8,
}

impl Segment {
    /// Returns the Ethernet frame, or `None` if the ends have different address families.
    pub fn encode(&self) -> Option<Vec<u8>> {
        let (from, to) = (&self.source, &self.destination);
        let mut bytes = [0; HEADER];
        let mut tcp = MutableTcpPacket::new(&mut bytes)?;
        tcp.set_source(from.port);
        tcp.set_destination(to.port);
        tcp.set_sequence(self.sequence);
        tcp.set_acknowledgement(self.acknowledgment);
        tcp.set_data_offset(5);
        tcp.set_flags(self.flags);
        tcp.set_window(WINDOW);
        let packet = ip::Packet {
            source: (from.mac, from.ip),
            destination: (to.mac, to.ip),
            protocol: IpNextHeaderProtocols::Tcp,
            hop_limit: 64,
            payload: &bytes,
        };
        packet.encode()
    }

    /// Ignores the checksum: between virtual machines or containers, the sender leaves it to hardware that does not exist.
    pub fn decode(frame: &[u8]) -> Option<Self> {
        let packet = ip::Packet::decode(frame)?;
        let tcp = TcpPacket::new(packet.payload)?;
        let header = usize::from(tcp.get_data_offset()) * 4;
        if packet.protocol != IpNextHeaderProtocols::Tcp
            || !(HEADER..=packet.payload.len()).contains(&header)
        {
            return None;
        }
        let end = |(mac, ip), port| Endpoint { mac, ip, port };
        Some(Self {
            source: end(packet.source, tcp.get_source()),
            destination: end(packet.destination, tcp.get_destination()),
            sequence: tcp.get_sequence(),
            acknowledgment: tcp.get_acknowledgement(),
            flags: tcp.get_flags(),
        })
    }
}
