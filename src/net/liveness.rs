//! Probes whether another node is alive. Its kernel replies, even if no process runs there.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::nodes::KernelProbe;
use ferrolb_protocols::layer2::echo;
use futures::FutureExt as _;
use futures::future::{BoxFuture, select_all};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};

/// The kubelet's port.
const KUBELET: u16 = 10250;

/// The probes for a node whose speaker is silent, with their delays. The kubelet is probed only if the first ping gets no reply, because it
/// logs each connection.
const PROBES: [(Duration, Probe); 4] = [
    (Duration::ZERO, Probe::Ping),
    (Duration::from_millis(50), Probe::Ping),
    (Duration::from_millis(50), Probe::Connect),
    (Duration::from_millis(100), Probe::Ping),
];

/// Shorter than the indirect pings of a heartbeat check take, so that the probes do not delay its verdict.
const TIMEOUT: Duration = Duration::from_millis(150);

/// How long a single ping waits. Nodes that need longer are never declared dead.
const PING_TIMEOUT: Duration = Duration::from_millis(50);

/// See [`reply`].
pub type LivenessFn = Arc<dyn Fn(IpAddr, Probe) -> BoxFuture<'static, ()> + Send + Sync>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// An ICMP echo request.
    Ping,
    /// A TCP connection to the kubelet, which logs it. A refused connection counts as a reply.
    Connect,
}

/// Probes by this node's sockets.
pub fn by_sockets() -> LivenessFn {
    Arc::new(|address, probe| reply(address, probe).boxed())
}

/// Whether the kernel of a node replies to a probe that the speaker has requested.
pub async fn run(send: LivenessFn, probe: KernelProbe) -> bool {
    if probe.is_full_set {
        kernel_replies(send, probe.ip).await
    } else {
        timeout(PING_TIMEOUT, send(probe.ip, Probe::Ping))
            .await
            .is_ok()
    }
}

/// Whether the kernel of a node replies to any of the probes in time.
pub async fn kernel_replies(probe: LivenessFn, address: IpAddr) -> bool {
    let probes = PROBES.map(|(delay, kind)| {
        let probe = probe.clone();
        async move {
            sleep(delay).await;
            probe(address, kind).await;
        }
        .boxed()
    });
    timeout(TIMEOUT, select_all(probes)).await.is_ok()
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
