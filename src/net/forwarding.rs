//! Finds out whether this node has just booted, and whether it can forward to the pods of Services yet.

use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::try_join_all;
use netlink_bindings::rt_addr::{self, Ifaddrmsg};
use netlink_socket2::NetlinkSocket;
use nix::time::{ClockId, clock_gettime};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{filter, sys};

/// A speaker that starts later than this after the boot has only been restarted. The kubelet starts its pods within a minute or two.
const BOOT_WINDOW: Duration = Duration::from_secs(300);

/// The number of connections per check. kube-proxy picks an endpoint for each, so with this many, some almost certainly go to another node.
const CONNECTIONS: usize = 8;

/// The timeout of one check. A failed check always takes this long, which limits the rate of checks.
const CHECK_TIME: Duration = Duration::from_millis(500);

const LOOPBACK_INDEX: u32 = 1;

pub fn has_just_booted() -> bool {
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

/// Whether this node translates several TCP connections to a cluster IP, and all of them succeed.
///
/// Until kube-proxy has written its rules, packets for a cluster IP follow the default route. If the router has a route to the cluster IPs,
/// another node serves such a connection, which says nothing about this node. A packet that leaves with the cluster IP as its destination
/// therefore fails the check. Without CAP_NET_RAW, only the connections count.
pub async fn check(cluster_ip: SocketAddr) -> bool {
    let end = Instant::now() + CHECK_TIME;
    let capture = sys::packet_socket(0, libc::ETH_P_ALL, &filter::sent_to(cluster_ip.ip()));
    let connections = (0..CONNECTIONS).map(|_| TcpStream::connect(cluster_ip));
    let are_connected = matches!(timeout_at(end, try_join_all(connections)).await, Ok(Ok(_)));
    let is_untranslated = capture.is_ok_and(|capture| (&capture).read(&mut [0]).is_ok());
    let works = are_connected && !is_untranslated;
    if !works {
        sleep_until(end).await;
    }
    works
}
