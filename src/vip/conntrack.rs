//! Reads and deletes the conntrack entries of connections to the VIP.

use std::io;
use std::net::{IpAddr, SocketAddr};

use ferrolb_core::vip::connections::Connection;
use netlink_bindings::conntrack::NfCtTcpState;
use netlink_bindings::nftables;
use netlink_bindings::traits::Pusher as _;
use netlink_socket2::NetlinkSocket;

use crate::net::netfilter::conntrack::{Entry, for_each_to};
use crate::net::netfilter::expressions::push;
use crate::net::netfilter::header;

/// linux/netfilter/nfnetlink_conntrack.h: `CTA_TUPLE_ORIG`.
const TUPLE_ORIG: u16 = 1;
/// linux/netfilter/nfnetlink.h: `NFNL_SUBSYS_CTNETLINK`, and `IPCTNL_MSG_CT_DELETE`.
const DELETE: u16 = 1 << 8 | 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entries {
    All,
    /// The entries of connections that were reset. For 10 s after a reset, the kernel sends a new connection from the same port to the
    /// previous destination, regardless of the rules.
    Reset,
}

/// Deletes entries. The next packet of each connection then goes where a new connection does, and gets a reset there.
pub(super) fn forget(socket: &mut NetlinkSocket, vip: IpAddr, which: Entries) -> io::Result<()> {
    let mut tuples = Vec::new();
    for_each_to(socket, vip, |entry| {
        if which == Entries::All || entry.tcp_state() == Some(NfCtTcpState::Close as u8) {
            tuples.push(entry.original.get_buf().to_vec());
        }
    })?;
    // The netlink crate has no conntrack delete request, but its nftables request has the same format.
    let header = header(vip);
    for tuple in tuples {
        let mut request = nftables::Request::new().op_do(DELETE, &header);
        push(request.encode().as_vec_mut(), TUPLE_ORIG, &tuple);
        // The entry may have expired.
        let _ = socket.request(&request)?.recv_ack();
    }
    Ok(())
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
    let ports = entry.original.get_tuple_proto().ok()?;
    Some(Connection {
        client: SocketAddr::new(entry.source, ports.get_proto_src_port().ok()?),
        vip_port: ports.get_proto_dst_port().ok()?,
    })
}
