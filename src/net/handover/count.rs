//! Counts this node's open connections in conntrack, and deletes the entries that would keep connections hanging.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_core::speaker::handover::{ConnectionCounts, Count, Inactive};
use netlink_bindings::conntrack::NfCtTcpState;

use super::internal::InternalClients;
use super::{WorkMeter, netfilter_setting, why_inactive};
use crate::net::netfilter::conntrack;
use crate::net::netlink::NetlinkSocket;
use crate::net::tickle::Connection;

const SYN_SENT: u8 = NfCtTcpState::SynSent as u8;
const SYN_RECEIVED: u8 = NfCtTcpState::SynRecv as u8;
const ESTABLISHED: u8 = NfCtTcpState::Established as u8;
/// One side has closed the connection, and the other one can still send.
const FIN_WAIT: u8 = NfCtTcpState::FinWait as u8;
const CLOSE_WAIT: u8 = NfCtTcpState::CloseWait as u8;
/// The entry has outlived its connection, by up to two minutes.
const TIME_WAIT: u8 = NfCtTcpState::TimeWait as u8;
const CLOSE: u8 = NfCtTcpState::Close as u8;

/// The longest tick of the kernel's clock, with `CONFIG_HZ=100`.
const JIFFY: Duration = Duration::from_millis(10);

enum Verdict {
    Open,
    /// See [`Count::closed_before`].
    Closed,
    /// No connection has come of the entry, which would keep a later one from the same port hanging.
    Stale,
    /// The connection is opening or closing, or does not use TCP.
    Other,
}

/// The full timeouts of the entries of handshakes, in seconds. An entry has no age, but its remaining time shows it.
struct HandshakeTimeouts {
    syn_sent: u32,
    syn_received: u32,
}

impl HandshakeTimeouts {
    /// Falls back to Linux's defaults.
    fn read() -> Self {
        Self {
            syn_sent: netfilter_setting("nf_conntrack_tcp_timeout_syn_sent").unwrap_or(120),
            syn_received: netfilter_setting("nf_conntrack_tcp_timeout_syn_recv").unwrap_or(60),
        }
    }
}

/// Tells when the connection of a closed entry has ended.
struct ClosedTimeouts {
    time_wait: u32,
    close: u32,
    /// Whether conntrack accepts out-of-window packets of all connections.
    is_liberal: bool,
}

impl ClosedTimeouts {
    /// Falls back to Linux's defaults.
    fn read() -> Self {
        Self {
            time_wait: netfilter_setting("nf_conntrack_tcp_timeout_time_wait").unwrap_or(120),
            close: netfilter_setting("nf_conntrack_tcp_timeout_close").unwrap_or(10),
            is_liberal: netfilter_setting("nf_conntrack_tcp_be_liberal") == Some(1),
        }
    }

    /// The kernel gives whole seconds. In doubt an entry counts as old enough, because a hang is worse than the small risk of a reset.
    fn may_be_closed_for(&self, entry: &conntrack::Entry<'_>, time: Duration) -> bool {
        let full = match entry.tcp_state() {
            Some(TIME_WAIT) => self.time_wait,
            Some(CLOSE) => self.close,
            _ => return false,
        };
        // The very packets that a liberal entry captures renew its timeout.
        if self.is_liberal || entry.is_liberal() {
            return true;
        }
        full.checked_sub(entry.timeout())
            .is_none_or(|age| Duration::from_secs(age.into()) + JIFFY >= time)
    }
}

fn judge(entry: &conntrack::Entry<'_>, timeouts: &HandshakeTimeouts) -> Verdict {
    // A handshake can complete between the reading of its entry and the deletion, and the established connection would then be reset. It
    // therefore counts as failed only after a second, when the client repeats its SYN (RFC 6298 §2.1). The kernel rounds the time down.
    let is_overdue = |full: u32| entry.timeout() < full.saturating_sub(1);
    match entry.tcp_state() {
        // The kernel omits the state of a connection in a flowtable.
        None if entry.is_offloaded_tcp() => Verdict::Open,
        None => Verdict::Other,
        Some(TIME_WAIT | CLOSE) => Verdict::Closed,
        // The client may have completed the handshake through another node. This entry would make those packets look like out-of-window
        // packets of this node, which are dropped instead of passed on.
        Some(SYN_SENT) if is_overdue(timeouts.syn_sent) => Verdict::Stale,
        Some(SYN_RECEIVED) if is_overdue(timeouts.syn_received) => Verdict::Stale,
        Some(SYN_SENT | SYN_RECEIVED) => Verdict::Other,
        // The entry of a stray ACK.
        Some(_) if !entry.has_reply() => Verdict::Stale,
        Some(ESTABLISHED | FIN_WAIT | CLOSE_WAIT) => Verdict::Open,
        Some(_) => Verdict::Other,
    }
}

/// Visits the entries of connections to these IPs, except for the open ones of internal clients, which do not depend on an announcement.
fn for_each_entry(
    ips: &BTreeSet<IpAddr>,
    meter: &WorkMeter,
    mut visit: impl FnMut(&conntrack::Entry<'_>, Verdict),
) -> io::Result<()> {
    let mut internal = InternalClients::read(ips)?;
    let timeouts = HandshakeTimeouts::read();
    conntrack::for_each(&mut NetlinkSocket::new(), |entry| {
        meter.add_step();
        if !ips.contains(&entry.destination) {
            return;
        }
        match judge(entry, &timeouts) {
            Verdict::Open if internal.contains(entry.source) => {}
            verdict => visit(entry, verdict),
        }
    })
}

/// Counts the open TCP connections of external clients, and deletes the entries that would keep connections hanging. Blocks.
///
/// `on_ended` gets the open connections among those, whose clients need a tickle ACK even if the count fails later.
///
/// # Errors
/// The kernel does not list its connections.
pub fn count_connections(
    count: &Count,
    meter: &WorkMeter,
    mut on_ended: impl FnMut(Connection),
) -> Result<ConnectionCounts, Inactive> {
    let mut counts = ConnectionCounts::new();
    let mut socket = NetlinkSocket::new();
    let (closed, handshakes) = (ClosedTimeouts::read(), HandshakeTimeouts::read());
    let is_stale =
        |entry: &conntrack::Entry<'_>| matches!(judge(entry, &handshakes), Verdict::Stale);
    for_each_entry(&count.ips, meter, |entry, verdict| {
        let ip = entry.destination;
        match verdict {
            // A pod that is gone or stuck sends no reset. Its FIN may wait behind unsent data, and a client that only writes does not see it.
            Verdict::Open if count.gives_up(ip, entry.backend()) => {
                let is_deleted = entry.delete(&mut socket).is_ok();
                if is_deleted && let Some(connection) = entry.connection() {
                    on_ended(connection);
                }
                if count.timed_out.contains(&ip) || !is_deleted {
                    *counts.entry(ip).or_default() += 1;
                }
            }
            Verdict::Open => *counts.entry(ip).or_default() += 1,
            // An entry that cannot be deleted expires by itself.
            Verdict::Stale => drop(entry.delete_if_still(&mut socket, is_stale)),
            Verdict::Closed => {
                if let Some(time) = count.closed_before.get(&ip) {
                    let elapsed = time.elapsed();
                    let _ = entry.delete_if_still(&mut socket, |current| {
                        closed.may_be_closed_for(current, elapsed)
                    });
                }
            }
            Verdict::Other => {}
        }
    })
    .map_err(why_inactive)?;
    Ok(counts)
}

/// The open TCP connections of external clients to these IPs. Blocks.
pub(super) fn open_connections(
    ips: &BTreeSet<IpAddr>,
    meter: &WorkMeter,
) -> io::Result<Vec<Connection>> {
    let mut connections = Vec::new();
    for_each_entry(ips, meter, |entry, verdict| {
        if let Verdict::Open = verdict {
            connections.extend(entry.connection());
        }
    })?;
    Ok(connections)
}
