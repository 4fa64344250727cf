//! The kernel's side of connection handover. [`ferrolb_core::handover`] decides where packets go.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use ferrolb_core::handover::{ConnectionCounts, Inactive};
use ferrolb_core::kernel::KernelVersion;
use netlink_bindings::conntrack::NfCtTcpState;

use super::netfilter::conntrack;
use super::netlink::NetlinkSocket;
use super::{interfaces, return_path};

mod rules;

pub use rules::Rules;

/// The first packet is enough for a conntrack entry, so the connection need not succeed.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// The states in which a client can still send data, or wait for it.
const OPEN: [u8; 3] = [
    NfCtTcpState::Established as u8,
    NfCtTcpState::FinWait as u8,
    NfCtTcpState::CloseWait as u8,
];

/// The states in which an entry has outlived its connection, by up to two minutes.
const CLOSED: [u8; 2] = [NfCtTcpState::TimeWait as u8, NfCtTcpState::Close as u8];

/// Linux's default of `nf_conntrack_tcp_timeout_syn_sent`, in seconds.
const DEFAULT_SYN_TIMEOUT: u32 = 120;

/// The cluster IP and port of the Service `default/kubernetes`, as the kubelet passes them to each pod.
pub fn api_service() -> Option<SocketAddr> {
    let variable = |name| std::env::var(name).ok();
    let ip = variable("KUBERNETES_SERVICE_HOST")?.parse().ok()?;
    let port = variable("KUBERNETES_SERVICE_PORT")?.parse().ok()?;
    Some(SocketAddr::new(ip, port))
}

/// Finds out whether conntrack can tell the connections of this node from others. Blocks.
///
/// The sign is a translated connection to `service`, a cluster IP. An eBPF data plane translates without netfilter. Every packet of an open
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
    let has_translation = || -> Result<bool, Inactive> {
        let mut is_found = false;
        let visit = |entry: &conntrack::Entry<'_>| is_found |= entry.is_translated();
        conntrack::for_each_to(&mut NetlinkSocket::new(), service.ip(), visit)
            .map_err(why_inactive)?;
        Ok(is_found)
    };
    if !has_translation()? {
        // After a reboot, the speaker may have connected through a router before kube-proxy had any rules.
        let _ = TcpStream::connect_timeout(&service, CONNECT_TIMEOUT);
        if !has_translation()? {
            return Err(Inactive::NoTranslation);
        }
    }
    match netfilter_setting("nf_conntrack_tcp_loose") {
        Some(0) => Err(Inactive::StrictConntrack),
        _ => Ok(()),
    }
}

fn netfilter_setting(name: &str) -> Option<u32> {
    let value = fs::read_to_string(format!("/proc/sys/net/netfilter/{name}")).ok()?;
    value.trim().parse().ok()
}

/// Whether an entry comes from a lost SYN or a stray ACK.
///
/// A handshake in progress has no reply either. It can complete between the listing of the entry and its deletion, and the established
/// connection would then be reset. A SYN therefore counts as lost only after a second, when the client repeats it (RFC 6298 §2.1).
fn has_failed(entry: &conntrack::Entry<'_>, state: u8, syn_timeout: u32) -> bool {
    const SYN_SENT: u8 = NfCtTcpState::SynSent as u8;
    const SYN_RECEIVED: u8 = NfCtTcpState::SynRecv as u8;

    match state {
        _ if entry.has_reply() => false,
        // The kernel rounds the remaining time down.
        SYN_SENT => entry.timeout() < syn_timeout.saturating_sub(1),
        // The reply has arrived while the kernel listed the entry.
        SYN_RECEIVED => false,
        _ => true,
    }
}

/// Counts the open TCP connections of clients to these IPs, and deletes the conntrack entries of closed and failed ones. Blocks.
///
/// A client can reuse the port of such a connection for one through another node. The old entry would make those packets look like
/// out-of-window packets of this node, which are dropped instead of passed on.
///
/// The connections of this node's own processes and pods do not count, because they do not depend on which node announces the IP.
///
/// # Errors
/// The kernel does not list its connections.
pub fn count_connections(ips: &BTreeSet<IpAddr>) -> Result<ConnectionCounts, Inactive> {
    let mut by_client: HashMap<IpAddr, Vec<IpAddr>> = HashMap::new();
    let mut socket = NetlinkSocket::new();
    let syn_timeout =
        netfilter_setting("nf_conntrack_tcp_timeout_syn_sent").unwrap_or(DEFAULT_SYN_TIMEOUT);
    conntrack::for_each(&mut NetlinkSocket::new(), |entry| {
        let is_wanted = ips.contains(&entry.destination);
        let Some(state) = is_wanted.then(|| entry.tcp_state()).flatten() else {
            return;
        };
        if CLOSED.contains(&state) || has_failed(entry, state, syn_timeout) {
            // An entry that stays expires by itself.
            let _ = entry.delete(&mut socket);
        } else if OPEN.contains(&state) {
            by_client
                .entry(entry.source)
                .or_default()
                .push(entry.destination);
        }
    })
    .map_err(why_inactive)?;
    let mut counts = ConnectionCounts::new();
    if by_client.is_empty() {
        return Ok(counts);
    }
    let internal: BTreeSet<String> = interfaces::list()
        .map_err(why_inactive)?
        .into_iter()
        .filter(|interface| interface.is_loopback || interface.is_of_cni_plugin())
        .map(|interface| interface.name)
        .collect();
    for (client, destinations) in by_client {
        let route = return_path::route_to(client);
        if !route.is_ok_and(|route| internal.contains(&route.interface)) {
            for ip in destinations {
                *counts.entry(ip).or_default() += 1;
            }
        }
    }
    Ok(counts)
}

fn why_inactive(error: io::Error) -> Inactive {
    match error.kind() {
        io::ErrorKind::PermissionDenied => Inactive::NoCapability,
        _ => Inactive::Kernel(error.to_string()),
    }
}
