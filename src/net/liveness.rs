//! Probes whether another node is alive. Its kernel replies, even if no process runs there.

use std::io;
use std::net::{IpAddr, SocketAddr};

use ferrolb_protocols::layer2::echo;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpStream, UdpSocket};

/// The kubelet's port.
const KUBELET: u16 = 10250;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// An ICMP echo request.
    Ping,
    /// A TCP connection to the kubelet, which logs it. A refused connection counts as a reply.
    Connect,
}

/// Completes when the node replies, and otherwise never.
pub async fn reply(address: IpAddr, probe: Probe) {
    let replied = match probe {
        Probe::Ping => ping(address).await,
        Probe::Connect => match TcpStream::connect((address, KUBELET)).await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(()),
            connected => connected.map(drop),
        },
    };
    // A local error, such as a missing route, is no reply.
    if replied.is_err() {
        std::future::pending().await
    }
}

async fn ping(address: IpAddr) -> io::Result<()> {
    let (domain, protocol) = match address {
        IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4),
        IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6),
    };
    let socket = Socket::new(domain, Type::RAW, Some(protocol))?;
    socket.set_nonblocking(true)?;
    // After `connect`, the kernel delivers only packets from this address.
    socket.connect(&SocketAddr::new(address, 0).into())?;
    let socket = UdpSocket::from_std(socket.into())?;
    let id = crate::process::system::random(0..=u32::MAX).to_be_bytes();
    socket.send(&echo::request(address, id)).await?;
    let mut packet = [0; 128];
    loop {
        let length = socket.recv(&mut packet).await?;
        if echo::is_reply(address, id, &packet[..length]) {
            return Ok(());
        }
    }
}
