//! Finds out whether this node has just booted, and whether it can forward to the pods of Services yet.
//!
//! The check never completes a TCP handshake: servers such as OpenSSH block clients that connect and then send nothing.

use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::time::Duration;

use ferrolb_core::kernel::KernelVersion;
use futures::future::try_join_all;
use netlink_bindings::rt_addr::{self, Ifaddrmsg};
use nix::time::{ClockId, clock_gettime};
use socket2::{Domain, Socket, Type};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::netlink::NetlinkSocket;
use super::{filter, sys};

/// A speaker that starts later than this after the boot has only been restarted. The kubelet starts its pods within a minute or two.
const BOOT_WINDOW: Duration = Duration::from_secs(300);

/// The number of SYNs per check. kube-proxy picks an endpoint for each, so with this many, some almost certainly go to another node.
const SYNS: usize = 8;

/// The timeout of one check, which is over before the kernel retransmits a SYN. A failed check always takes this long, which limits the
/// rate of checks.
const CHECK_TIME: Duration = Duration::from_millis(500);

/// How often to look for a reply. The kernel does not wake a socket for a packet that it drops.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The highest TTL. Linux sends packets with 64, and each router on the way lowers it.
const MAX_TTL: libc::c_int = 255;

const LOOPBACK_INDEX: u32 = 1;

/// Whether the node should rank last until [`check`] succeeds. It does not on a kernel where the check could only fail.
pub fn has_just_booted() -> bool {
    let required = KernelVersion::FORWARDING_CHECK;
    if let Some(version) = sys::kernel_before(required) {
        tracing::info!(
            event = "forwardingCheckInactive",
            kernel = %version,
            "the forwarding check needs {required}, taking IPs back at once after a reboot"
        );
        return false;
    }
    network_age().is_ok_and(|age| age < BOOT_WINDOW)
}

/// How long ago the loopback interface got its address. Unlike the uptime, this is also right for a node that is a container.
fn network_age() -> io::Result<Duration> {
    let mut netlink = NetlinkSocket::new();
    let request = rt_addr::Request::new().op_getaddr_dump(&Ifaddrmsg::new());
    let mut addresses = netlink.request(&request)?;
    while let Some(message) = addresses.recv() {
        let (header, attributes) = message?;
        // The first address is 127.0.0.1.
        if header.ifa_index == LOOPBACK_INDEX
            && let Ok(times) = attributes.get_cacheinfo()
        {
            let now = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?);
            // Hundredths of a second since the boot, which wrap after 497 days.
            let now = u32::try_from((now.as_millis() / 10) % (1 << 32)).unwrap_or_default();
            let age = now.wrapping_sub(times.cstamp).cast_signed().unsigned_abs();
            return Ok(Duration::from_millis(10) * age);
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

/// Whether this node translates several TCP SYNs to a cluster IP, and all of them get a reply.
///
/// Until kube-proxy has written its rules, packets for a cluster IP follow the default route. If the router has a route to the cluster IPs,
/// another node forwards the SYN, which says nothing about this node. A packet that leaves with the cluster IP as its destination therefore
/// fails the check. Without CAP_NET_RAW, only the replies count.
pub async fn check(cluster_ip: SocketAddr) -> bool {
    let end = Instant::now() + CHECK_TIME;
    let capture = sys::packet_socket(0, libc::ETH_P_ALL, &filter::sent_to(cluster_ip.ip()));
    let probes = (0..SYNS).map(|_| probe(cluster_ip));
    let have_replies = matches!(timeout_at(end, try_join_all(probes)).await, Ok(Ok(_)));
    let is_untranslated = capture.is_ok_and(|capture| (&capture).read(&mut [0]).is_ok());
    let works = have_replies && !is_untranslated;
    if !works {
        sleep_until(end).await;
    }
    works
}

/// Sends a SYN and waits for the reply. A RST counts like a SYN-ACK, because it has taken the same path.
///
/// The pod's kernel keeps a half-open connection for a second, until its repeated SYN-ACK gets a RST. The application sees nothing.
async fn probe(target: SocketAddr) -> io::Result<()> {
    let socket = socket_without_handshake(target)?;
    match socket.connect(&target.into()) {
        Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => return Err(error),
        _ => {}
    }
    while sys::dropped_packets(&socket)? == 0 && socket.peer_addr().is_err() {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// A TCP socket for which the kernel drops and counts all replies, because their TTL is too low (RFC 5082).
///
/// A raw socket would miss the translation by Cilium's replacement for kube-proxy, which happens in `connect`. A socket filter that drops
/// the reply needs CAP_NET_ADMIN on recent kernels.
fn socket_without_handshake(target: SocketAddr) -> io::Result<Socket> {
    let kind = Type::STREAM.nonblocking();
    let socket = Socket::new(Domain::for_address(target), kind, None)?;
    let (level, name) = match target {
        SocketAddr::V4(_) => (libc::IPPROTO_IP, libc::IP_MINTTL),
        SocketAddr::V6(_) => (libc::IPPROTO_IPV6, libc::IPV6_MINHOPCOUNT),
    };
    sys::set_option(&socket, level, name, &MAX_TTL)?;
    // The SYN-ACK of a direct neighbour that sends with the highest TTL is not dropped. These options delay the ACK by 200 ms, and send a
    // RST in its place when the socket is closed.
    socket.set_tcp_quickack(false)?;
    socket.set_linger(Some(Duration::ZERO))?;
    Ok(socket)
}
