//! The kernel's side of connection handover. [`ferrolb_core::speaker::handover`] decides where packets go.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use ferrolb_core::kernel::KernelVersion;
use ferrolb_core::speaker::handover::Inactive;
use socket2::{Domain, Socket, Type};

use super::netfilter::conntrack;
use super::netlink::NetlinkSocket;

mod count;
mod internal;
mod meter;
mod rules;
mod sets;
mod table;
mod tickler;

pub use count::count_connections;
pub use meter::{WorkDone, WorkMeter};
pub use rules::Rules;
pub use tickler::{Job, Tickler};

/// The first packet is enough for a conntrack entry, so the connection need not succeed.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// A refused connection leaves no entry, and one of several API servers may be down.
const CONNECT_ATTEMPTS: usize = 8;

/// The cluster IP and port of the Service `default/kubernetes`, as the kubelet passes them to each pod.
pub fn api_service() -> Option<SocketAddr> {
    let variable = |name| std::env::var(name).ok();
    let ip = variable("KUBERNETES_SERVICE_HOST")?.parse().ok()?;
    let port = variable("KUBERNETES_SERVICE_PORT")?.parse().ok()?;
    Some(SocketAddr::new(ip, port))
}

/// Finds out whether conntrack can tell the connections of this node from others. Blocks.
///
/// The sign is that netfilter translates a new connection to `service`, a cluster IP. An older entry may be left from before another data
/// plane started. An eBPF data plane translates without netfilter. Every packet of an open
/// connection would look unknown there, and be passed on.
///
/// # Errors
/// Why handover cannot work on this node.
pub fn check(service: Option<SocketAddr>) -> Result<(), Inactive> {
    // RHEL 7 has backported parts of nftables, so an old kernel that accepts the rules may still not apply them correctly.
    if let Some(version) = super::sys::kernel_before(KernelVersion::HANDOVER) {
        return Err(Inactive::OldKernel(version));
    }
    let service = service.ok_or(Inactive::NoTranslation)?;
    if !is_translated(service).map_err(why_inactive)? {
        return Err(Inactive::NoTranslation);
    }
    check_loose_tracking()
}

/// # Errors
/// Conntrack does not pick up open connections, so the rules would see none of their packets as unknown.
pub fn check_loose_tracking() -> Result<(), Inactive> {
    match netfilter_setting("nf_conntrack_tcp_loose") {
        Some(0) => Err(Inactive::StrictConntrack),
        _ => Ok(()),
    }
}

fn is_translated(service: SocketAddr) -> io::Result<bool> {
    let mut netlink = NetlinkSocket::new();
    // Without `NET_ADMIN`, this fails before the API server gets a connection, which it would log.
    conntrack::is_translated(&mut netlink, service, service)?;
    for _ in 0..CONNECT_ATTEMPTS {
        let socket = Socket::new(Domain::for_address(service), Type::STREAM, None)?;
        let result = socket.connect_timeout(&service.into(), CONNECT_TIMEOUT);
        let is_refused =
            result.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
        if !is_refused && let Some(source) = socket.local_addr()?.as_socket() {
            return conntrack::is_translated(&mut netlink, source, service);
        }
    }
    Ok(false)
}

fn netfilter_setting(name: &str) -> Option<u32> {
    let value = fs::read_to_string(format!("/proc/sys/net/netfilter/{name}")).ok()?;
    value.trim().parse().ok()
}

fn why_inactive(error: io::Error) -> Inactive {
    match error.kind() {
        io::ErrorKind::PermissionDenied => Inactive::NoCapability,
        _ => Inactive::Kernel(error.to_string()),
    }
}
