//! Finds the router on an interface without a configured address, as FRR does: both ends send router advertisements.
//!
//! FRR accepts a connection only from the sender of the last advertisement. Ours have a router lifetime of zero, so no device uses this
//! node as a router.

use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::ndp::router::{advertisement, sender, solicitation};
use nix::net::if_::if_nametoindex;
use socket2::Socket;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::net::{filter, interfaces, sys};

/// The interval of FRR's advertisements to such neighbours.
const INTERVAL: Duration = Duration::from_secs(10);

/// RFC 4861 §10: `MIN_DELAY_BETWEEN_RAS`.
const MIN_DELAY: Duration = Duration::from_secs(3);

/// The delay before an interface that cannot be used is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// How long a connection attempt waits for the first advertisement.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Router discovery on one interface. It runs until this value is dropped.
pub(super) struct Discovery {
    pub(super) interface: Arc<str>,
    /// Changes when the router is found, or has another address.
    pub(super) found: watch::Receiver<Option<Ipv6Addr>>,
    _stop: DropGuard,
}

impl Discovery {
    /// Must be called on a tokio runtime.
    pub(super) fn start(interface: Arc<str>) -> Self {
        let (sender, found) = watch::channel(None);
        let stop = CancellationToken::new();
        let task = run(interface.clone(), sender);
        tokio::spawn(stop.clone().run_until_cancelled_owned(task));
        Self {
            interface,
            found,
            _stop: stop.drop_guard(),
        }
    }

    /// Waits for the address of the router.
    pub(super) fn router(&self) -> impl Future<Output = anyhow::Result<Ipv6Addr>> + use<> {
        let (interface, mut found) = (self.interface.clone(), self.found.clone());
        async move {
            let found = tokio::time::timeout(TIMEOUT, found.wait_for(Option::is_some)).await;
            let found = found.ok().and_then(|found| *found.ok()?);
            found.ok_or_else(|| {
                anyhow::anyhow!("no router advertisement received on interface {interface}")
            })
        }
    }
}

async fn run(interface: Arc<str>, found: watch::Sender<Option<Ipv6Addr>>) {
    let mut last = String::new();
    loop {
        let Err(error) = exchange(&interface, &found).await;
        let error = error.to_string();
        if error != last {
            tracing::warn!(
                op = "routerAdvertisement",
                interface = &*interface,
                error,
                "cannot find the router on the interface, retrying"
            );
            last = error;
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Exchanges advertisements until the interface fails.
async fn exchange(
    name: &str,
    found: &watch::Sender<Option<Ipv6Addr>>,
) -> io::Result<std::convert::Infallible> {
    let index = if_nametoindex(name)?;
    let socket = open(index)?;
    let mut timer = tokio::time::interval(INTERVAL);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut advertised_at: Option<Instant> = None;
    loop {
        tokio::select! {
            _ = timer.tick() => {
                if if_nametoindex(name)? != index {
                    return Err(io::Error::other("the interface was replaced"));
                }
                let (source, mac) = own_address(name)?;
                socket.get_ref().send(&advertisement(source, mac))?;
                advertised_at = Some(Instant::now());
                if found.borrow().is_none() {
                    socket.get_ref().send(&solicitation(source, mac))?;
                }
            }
            ready = socket.readable() => {
                let mut frame = [0; 1500];
                let Ok(length) = ready?.try_io(|socket| socket.get_ref().read(&mut frame)) else {
                    continue;
                };
                let Some(from) = frame.get(..length?).and_then(sender) else {
                    continue;
                };
                // A session that is established stays until it fails.
                found.send_if_modified(|found| found.replace(from) != Some(from));
                // The router may have restarted, and forgotten this node.
                if advertised_at.is_none_or(|at| at.elapsed() >= MIN_DELAY) {
                    timer.reset_immediately();
                }
            }
        }
    }
}

/// A packet socket for router advertisements.
#[expect(unsafe_code, reason = "tokio has no type for packet sockets")]
fn open(interface: u32) -> io::Result<AsyncFd<Socket>> {
    let filter = filter::router_advertisements(interface);
    let socket = sys::packet_socket(interface, libc::ETH_P_IPV6, &filter)?;
    // SAFETY: a Socket has the same file descriptor until it is dropped, and closes it then.
    Ok(unsafe { AsyncFd::register(socket) }?)
}

/// The link-local address and the MAC address of an interface.
fn own_address(interface: &str) -> io::Result<(Ipv6Addr, MacAddr)> {
    // The kernel lists the oldest address last.
    let found = interfaces::list()?
        .into_iter()
        .find(|candidate| candidate.name == interface);
    let link_local = found.and_then(|found| {
        let mut addresses = found.addresses.iter().rev();
        addresses.find_map(|address| match address.net.addr() {
            IpAddr::V6(ip) if ip.is_unicast_link_local() => Some((ip, found.mac?)),
            _ => None,
        })
    });
    link_local.ok_or_else(|| io::Error::other("the interface has no link-local address"))
}
