//! Tickle ACKs, as in Samba's CTDB: a TCP segment with wrong numbers, which makes a silent client send an ACK. Whoever gets that ACK and does
//! not know the connection resets it. `ferrolb vip` and connection handover send them.
//!
//! The caller must keep conntrack from tracking these segments. Otherwise the client's reply belongs to an entry without NAT.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::tcp::{ACK, Endpoint, Segment};
use socket2::{Domain, Protocol, Socket, Type};

/// The number of segments in a burst, and the pause after it, so that switches do not drop them.
const BURST: usize = 64;
pub(crate) const BURST_PAUSE: Duration = Duration::from_millis(1);

/// The only bit that can be set in the sequence and acknowledgment number of a tickle ACK.
pub(crate) const NUMBER_BIT: u32 = 1 << 31;

/// A client's TCP replies to each of these pairs of numbers. A conntrack firewall in between drops numbers that lie ahead of the
/// connection's, and from Linux 6.1 on passes those that lie behind. One of these pairs lies behind.
const NUMBERS: [(u32, u32); 4] = [
    (0, 0),
    (0, NUMBER_BIT),
    (NUMBER_BIT, 0),
    (NUMBER_BIT, NUMBER_BIT),
];

const ETHERNET_HEADER: usize = 14;

/// A TCP connection as its client sees it. A `SocketAddr` would take almost twice the memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    pub server: (IpAddr, u16),
    pub client: (IpAddr, u16),
}

/// One segment each for some connections of one IP family.
pub(crate) struct Burst<'a> {
    connections: &'a [Connection],
    numbers: (u32, u32),
}

/// One round of tickle ACKs. All clients get their first segment before any gets its second.
pub(crate) fn bursts(connections: &[Connection]) -> Vec<Burst<'_>> {
    let with_numbers = |numbers| {
        connections
            .chunk_by(|one, next| one.server.0.is_ipv4() == next.server.0.is_ipv4())
            .flat_map(|family| family.chunks(BURST))
            .map(move |connections| Burst {
                connections,
                numbers,
            })
    };
    NUMBERS.into_iter().flat_map(with_numbers).collect()
}

impl Burst<'_> {
    /// The kernel routes the segments, also to a process or pod of this node. Never blocks.
    ///
    /// # Errors
    /// A raw socket cannot be opened, which needs the capability `NET_RAW`.
    pub(crate) fn send(&self) -> io::Result<()> {
        let Some(first) = self.connections.first() else {
            return Ok(());
        };
        // With IPPROTO_RAW, the packets include their IP header, and can have any source. Each burst has a socket of its own, because
        // packets that wait for the ARP reply of a vanished client would fill the send buffer of a common one for seconds.
        let socket = Socket::new(
            Domain::for_address(first.server.into()),
            Type::RAW.nonblocking(),
            Some(Protocol::from(libc::IPPROTO_RAW)),
        )?;
        let endpoint = |(ip, port)| Endpoint {
            mac: MacAddr::zero(),
            ip,
            port,
        };
        for connection in self.connections {
            let segment = Segment {
                source: endpoint(connection.server),
                destination: endpoint(connection.client),
                sequence: self.numbers.0,
                acknowledgment: self.numbers.1,
                flags: ACK,
            };
            if let Some(frame) = segment.encode() {
                let client = SocketAddr::new(connection.client.0, 0);
                // The client may be gone. Otherwise the next round reaches it.
                let _ = socket.send_to(&frame[ETHERNET_HEADER..], &client.into());
            }
        }
        Ok(())
    }
}
