//! Reads and deletes the conntrack entries of connections to the VIP.

use std::io;
use std::net::{IpAddr, SocketAddr};

use ferrolb_core::vip::connections::Connection;
use netlink_bindings::conntrack::{IterableTupleAttrs, NfCtTcpState, Nfgenmsg, Request};
use netlink_bindings::nftables;
use netlink_bindings::traits::Pusher as _;
use netlink_socket2::NetlinkSocket;

use super::expressions::push;
use crate::net::family;

/// linux/netfilter/nfnetlink_conntrack.h: `CTA_TUPLE_ORIG`.
const TUPLE_ORIG: u16 = 1;
/// linux/netfilter/nfnetlink.h: `NFNL_SUBSYS_CTNETLINK`, and `IPCTNL_MSG_CT_DELETE`.
const DELETE: u16 = 1 << 8 | 2;
/// net/netfilter/nf_internals.h: `CTA_FILTER_F_CTA_IP_DST`.
const FILTER_DESTINATION: u32 = 1 << 1;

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
    for_each(socket, vip, |tuple, state| {
        if which == Entries::All || state == Some(NfCtTcpState::Close as u8) {
            tuples.push(tuple.get_buf().to_vec());
        }
    })?;
    // The netlink crate has no conntrack delete request, but its nftables request has the same format.
    let mut header = nftables::Nfgenmsg::new();
    header.nfgen_family = family(vip);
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
    for_each(&mut NetlinkSocket::new(), vip, |tuple, state| {
        if state == Some(NfCtTcpState::Established as u8) {
            connections.extend(connection(tuple));
        }
    })?;
    Ok(connections)
}

/// Visits the original tuple and the TCP state of each entry whose destination is the VIP.
fn for_each(
    socket: &mut NetlinkSocket,
    vip: IpAddr,
    mut visit: impl FnMut(&IterableTupleAttrs<'_>, Option<u8>),
) -> io::Result<()> {
    let mut header = Nfgenmsg::new();
    header.nfgen_family = family(vip);
    let mut request = Request::new().op_get_dump(&header);
    // Kernels before 5.8 ignore the filter, and many later ones invert it for IPv6 addresses.
    if let IpAddr::V4(vip) = vip {
        request
            .encode()
            .nested_tuple_orig()
            .nested_tuple_ip()
            .push_ip_v4_dst(vip);
        request
            .encode()
            .nested_filter()
            .push_orig_flags(FILTER_DESTINATION);
    }
    let mut entries = socket.request(&request)?;
    while let Some(entry) = entries.recv() {
        let (_, entry) = entry?;
        let state = || entry.get_protoinfo()?.get_protoinfo_tcp()?.get_tcp_state();
        if let Ok(tuple) = entry.get_tuple_orig()
            && destination(&tuple) == Some(vip)
        {
            visit(&tuple, state().ok());
        }
    }
    Ok(())
}

fn destination(tuple: &IterableTupleAttrs<'_>) -> Option<IpAddr> {
    let ips = tuple.get_tuple_ip().ok()?;
    let v4 = ips.get_ip_v4_dst().map(IpAddr::from);
    v4.or_else(|_| ips.get_ip_v6_dst().map(IpAddr::from)).ok()
}

fn connection(tuple: &IterableTupleAttrs<'_>) -> Option<Connection> {
    let (ips, ports) = (tuple.get_tuple_ip().ok()?, tuple.get_tuple_proto().ok()?);
    let v4 = ips.get_ip_v4_src().map(IpAddr::from);
    let client = v4.or_else(|_| ips.get_ip_v6_src().map(IpAddr::from)).ok()?;
    Some(Connection {
        client: SocketAddr::new(client, ports.get_proto_src_port().ok()?),
        vip_port: ports.get_proto_dst_port().ok()?,
    })
}
