//! Reads and deletes the conntrack entries of connections to the VIP.

use std::io;
use std::net::IpAddr;

use ferrolb_core::vip::connections::Connection;
use netlink_bindings::conntrack::NfCtTcpState;

use crate::net::netfilter::conntrack::{Entry, for_each_to};
use crate::net::netlink::NetlinkSocket;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entries {
    All,
    /// The entries of connections that were reset. For 10 s after a reset, the kernel sends a new connection from the same port to the
    /// previous destination, regardless of the rules.
    Reset,
}

/// Deletes entries. The next packet of each connection then goes where a new connection does, and gets a reset there.
pub(super) fn forget(socket: &mut NetlinkSocket, vip: IpAddr, which: Entries) -> io::Result<()> {
    let mut result = Ok(());
    for_each_to(&mut NetlinkSocket::new(), vip, |entry| {
        let deleted = match which {
            Entries::All => entry.delete(socket),
            Entries::Reset if is_reset(entry) => entry.delete_if_still(socket, is_reset),
            Entries::Reset => return,
        };
        if deleted.is_err() {
            result = deleted;
        }
    })?;
    result
}

fn is_reset(entry: &Entry<'_>) -> bool {
    entry.tcp_state() == Some(NfCtTcpState::Close as u8)
}

/// The open TCP connections to the VIP.
pub(super) fn established(vip: IpAddr) -> io::Result<Vec<Connection>> {
    let mut connections = Vec::new();
    for_each_to(&mut NetlinkSocket::new(), vip, |entry| {
        if entry.tcp_state() == Some(NfCtTcpState::Established as u8) {
            connections.extend(connection(entry));
        }
    })?;
    Ok(connections)
}

fn connection(entry: &Entry<'_>) -> Option<Connection> {
    let connection = entry.connection()?;
    Some(Connection {
        client: connection.client.into(),
        vip_port: connection.server.1,
    })
}
