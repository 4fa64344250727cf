//! Probes whether another node is alive. Its kernel replies, even if no process runs there.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::speaker::conflicts::prober::Timing;
use ferrolb_core::speaker::nodes::{KernelProbe, LinkProbe};
use ferrolb_protocols::layer2::{MacAddr, echo};
use ferrolb_protocols::memberlist::{Input, Name};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};

use super::kubelet;

/// The probes for a node whose speaker is silent, in rounds. The kubelet is probed only if the first ping gets no reply, because it
/// logs each connection.
const ROUNDS: [&[Probe]; 3] = [
    &[Probe::Ping],
    &[Probe::Ping, Probe::Connect],
    &[Probe::Ping],
];

/// All rounds together are shorter than the indirect pings of a heartbeat check take, so that the probes do not delay its verdict.
const ROUND: Duration = Duration::from_millis(50);

/// How long a single ping waits. Nodes that need longer are never declared dead.
const PING_TIMEOUT: Duration = Duration::from_millis(50);

/// The ARP or NDP request of a link probe. It ends before the next probe is due.
const NEIGHBOUR_PROBE: Timing = Timing {
    requests: 1,
    timeout: Duration::from_millis(250),
};

/// The ARP or NDP request of a heartbeat check. It is sent with the second round, and ends with the last.
const HEARTBEAT_NEIGHBOUR_PROBE: Timing = Timing {
    requests: 1,
    timeout: ROUND.saturating_mul(2),
};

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

/// Whether the kubelet's port of a node replies within the two rounds that a full set of probes leaves it.
pub async fn kubelet_replies(send: LivenessFn, ip: IpAddr) -> bool {
    timeout(2 * ROUND, send(ip, Probe::Connect)).await.is_ok()
}

/// Carries out an [`Output::ProbeKernel`](ferrolb_protocols::memberlist::Output::ProbeKernel), and returns the result for memberlist.
pub async fn probe_silent_member(name: Name, ip: IpAddr, macs: BTreeSet<MacAddr>) -> Input {
    let neighbour = tokio::spawn(async move {
        // An overloaded speaker misses heartbeats several times a second, and switches limit the rate of ARP. Its kernel replies to the
        // first ping, which cancels this request.
        sleep(ROUND).await;
        !macs.is_empty()
            && replying_macs(ip, HEARTBEAT_NEIGHBOUR_PROBE)
                .await
                .is_some_and(|replying| !replying.is_disjoint(&macs))
    });
    if kernel_replies(by_sockets(), ip).await {
        neighbour.abort();
        Input::KernelReplied(name)
    } else if neighbour.await.unwrap_or_default() {
        Input::NeighbourReplied(name)
    } else {
        Input::KernelSilent(name)
    }
}

/// Whether the kernel of a node replies to any of the probes in time.
async fn kernel_replies(probe: LivenessFn, address: IpAddr) -> bool {
    let mut running = FuturesUnordered::new();
    // Each round has its own timeout. After a stall of this process, a common one could be over before any probe was sent.
    for round in ROUNDS {
        running.extend(round.iter().map(|kind| probe(address, *kind)));
        if timeout(ROUND, running.next()).await.is_ok() {
            return true;
        }
    }
    false
}

/// Whether a node replies on a link of this node. `None`: this node cannot tell, for example because it has no carrier there.
pub async fn link_replies(link: LinkProbe) -> Option<bool> {
    let ip = link.ip;
    // A ping needs no broadcast and no packet socket.
    if timeout(PING_TIMEOUT, reply(ip, Probe::Ping)).await.is_ok() {
        return Some(true);
    }
    Some(link.is_answered_by(&replying_macs(ip, NEIGHBOUR_PROBE).await?))
}

/// The MAC addresses that reply to an ARP or NDP request. `None`: this node cannot send the request.
async fn replying_macs(ip: IpAddr, timing: Timing) -> Option<BTreeSet<MacAddr>> {
    let probe = move || super::layer2::probe::probe(&[ip], timing);
    let mut replies = tokio::task::spawn_blocking(probe).await.ok()?.ok()?;
    Some(replies.remove(&ip)?.macs)
}

/// Completes when the node replies, and otherwise never.
pub async fn reply(address: IpAddr, probe: Probe) {
    let replied = match probe {
        Probe::Ping => ping(address).await,
        Probe::Connect => match TcpStream::connect((address, kubelet::PORT)).await {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stall_of_this_process_is_no_timeout() {
        // As with a socket, a reply is seen only after the task has run again.
        let probe: LivenessFn = Arc::new(|_, _| {
            async {
                for _ in 0..2 {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
            .boxed()
        });
        let (has_replied, ()) = tokio::join!(
            kernel_replies(probe, IpAddr::from([192, 0, 2, 1])),
            tokio::time::advance(Duration::from_secs(1)),
        );
        assert!(has_replied);
    }
}
