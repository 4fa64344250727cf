//! Reads and deletes the kernel's entries of tracked connections.

use std::io;
use std::net::{IpAddr, SocketAddr};

use netlink_bindings::conntrack::{
    IterableConntrackAttrs, IterableTupleAttrs, NfCtTcpFlags, Nfgenmsg, Request,
};
use netlink_bindings::nftables;
use netlink_bindings::traits::Pusher as _;

use super::expressions::push;
use super::header;
use crate::net::family;
use crate::net::netlink::NetlinkSocket;
use crate::net::tickle::Connection;

/// net/netfilter/nf_internals.h: `CTA_FILTER_F_CTA_IP_DST`.
const FILTER_DESTINATION: u32 = 1 << 1;

/// linux/netfilter/nf_conntrack_common.h: `IPS_SEEN_REPLY` and `IPS_OFFLOAD`.
const SEEN_REPLY: u32 = 1 << 1;
const OFFLOAD: u32 = 1 << 14;

const TCP: u8 = 6;

/// linux/netfilter/nfnetlink_conntrack.h: `CTA_TUPLE_ORIG` and `CTA_ID`.
const TUPLE_ORIG: u16 = 1;
const ID: u16 = 12;
/// linux/netfilter/nfnetlink.h: `NFNL_SUBSYS_CTNETLINK`, and `IPCTNL_MSG_CT_DELETE`.
const DELETE: u16 = 1 << 8 | 2;

pub(crate) struct Entry<'a> {
    attributes: IterableConntrackAttrs<'a>,
    /// The addresses and ports of the first packet, before NAT.
    original: IterableTupleAttrs<'a>,
    pub(crate) source: IpAddr,
    pub(crate) destination: IpAddr,
}

impl<'a> Entry<'a> {
    fn read(attributes: IterableConntrackAttrs<'a>) -> Option<Self> {
        let original = attributes.get_tuple_orig().ok()?;
        let ips = original.get_tuple_ip().ok()?;
        let v4 = ips.get_ip_v4_dst().map(IpAddr::from);
        Some(Self {
            source: source(&original)?,
            destination: v4.or_else(|_| ips.get_ip_v6_dst().map(IpAddr::from)).ok()?,
            original,
            attributes,
        })
    }

    /// Deletes the entry if it still meets a condition. `socket` is not the one that lists the entries.
    ///
    /// A listed entry is milliseconds old: its handshake may have completed, or a new connection from the same port may have replaced it.
    /// The kernel has no deletion by TCP state, but reading the entry again narrows that race to the time between two system calls.
    pub(crate) fn delete_if_still(
        &self,
        socket: &mut NetlinkSocket,
        condition: impl FnOnce(&Entry<'_>) -> bool,
    ) -> io::Result<()> {
        if self.is_still(socket, condition)? {
            self.delete(socket)?;
        }
        Ok(())
    }

    /// Reads the entry with these addresses and ports again, and tests it.
    fn is_still(
        &self,
        socket: &mut NetlinkSocket,
        condition: impl FnOnce(&Entry<'_>) -> bool,
    ) -> io::Result<bool> {
        let mut header = Nfgenmsg::new();
        header.nfgen_family = family(self.destination);
        let mut request = Request::new().op_get_do(&header);
        push(
            request.encode().as_vec_mut(),
            TUPLE_ORIG,
            self.original.get_buf(),
        );
        match socket.request(&request)?.recv_one() {
            Ok((_, attributes)) => {
                Ok(Entry::read(attributes).is_some_and(|entry| condition(&entry)))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Deletes the entry. `socket` is not the one that lists the entries.
    ///
    /// The ID does not always spare a newer entry with the same addresses and ports: it is a hash of those and of the entry's place in
    /// memory, which the kernel often reuses at once.
    pub(crate) fn delete(&self, socket: &mut NetlinkSocket) -> io::Result<()> {
        // The netlink crate has no conntrack delete request, but its nftables request has the same format.
        let mut request = nftables::Request::new().op_do(DELETE, &header(self.destination));
        push(
            request.encode().as_vec_mut(),
            TUPLE_ORIG,
            self.original.get_buf(),
        );
        if let Ok(id) = self.attributes.get_id() {
            push(request.encode().as_vec_mut(), ID, &id.to_be_bytes());
        }
        // The entry may have expired.
        let _ = socket.request(&request)?.recv_ack();
        Ok(())
    }

    /// The connection as its client sees it, or `None` for a protocol without ports.
    pub(crate) fn connection(&self) -> Option<Connection> {
        let ports = self.original.get_tuple_proto().ok()?;
        Some(Connection {
            server: (self.destination, ports.get_proto_dst_port().ok()?),
            client: (self.source, ports.get_proto_src_port().ok()?),
        })
    }

    /// An `NfCtTcpState`, or `None` for other protocols.
    pub(crate) fn tcp_state(&self) -> Option<u8> {
        let tcp = self.attributes.get_protoinfo().ok()?.get_protoinfo_tcp();
        tcp.ok()?.get_tcp_state().ok()
    }

    /// Whether conntrack accepts out-of-window packets of this client, as after it has picked up an open connection.
    pub(crate) fn is_liberal(&self) -> bool {
        self.attributes
            .get_protoinfo()
            .and_then(|info| info.get_protoinfo_tcp())
            .and_then(|tcp| tcp.get_tcp_flags_original())
            .is_ok_and(|original| original.flags & NfCtTcpFlags::BeLiberal as u8 != 0)
    }

    /// The whole seconds until the entry expires.
    pub(crate) fn timeout(&self) -> u32 {
        self.attributes.get_timeout().unwrap_or_default()
    }

    pub(crate) fn has_reply(&self) -> bool {
        let status = self.attributes.get_status();
        status.is_ok_and(|status| status & SEEN_REPLY != 0)
    }

    pub(crate) fn is_offloaded_tcp(&self) -> bool {
        let protocol = self
            .original
            .get_tuple_proto()
            .and_then(|tuple| tuple.get_proto_num());
        protocol.is_ok_and(|protocol| protocol == TCP)
            && self
                .attributes
                .get_status()
                .is_ok_and(|status| status & OFFLOAD != 0)
    }

    /// The destination to which netfilter or IPVS has changed the original one.
    pub(crate) fn backend(&self) -> Option<IpAddr> {
        let responder = source(&self.attributes.get_tuple_reply().ok()?)?;
        (responder != self.destination).then_some(responder)
    }
}

/// Whether a TCP connection has an entry with another destination. Only the default zone counts: Open vSwitch translates in others.
pub(crate) fn is_translated(
    socket: &mut NetlinkSocket,
    from: SocketAddr,
    to: SocketAddr,
) -> io::Result<bool> {
    let mut header = Nfgenmsg::new();
    header.nfgen_family = family(to.ip());
    let mut request = Request::new().op_get_do(&header);
    let ips = request.encode().nested_tuple_orig().nested_tuple_ip();
    let ips = match (from.ip(), to.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => ips.push_ip_v4_src(from).push_ip_v4_dst(to),
        (IpAddr::V6(from), IpAddr::V6(to)) => ips.push_ip_v6_src(from).push_ip_v6_dst(to),
        _ => return Ok(false),
    };
    ips.end_nested()
        .nested_tuple_proto()
        .push_proto_num(TCP)
        .push_proto_src_port(from.port())
        .push_proto_dst_port(to.port());
    match socket.request(&request)?.recv_one() {
        Ok((_, attributes)) => {
            Ok(Entry::read(attributes).is_some_and(|entry| entry.backend().is_some()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn source(tuple: &IterableTupleAttrs<'_>) -> Option<IpAddr> {
    let ips = tuple.get_tuple_ip().ok()?;
    let v4 = ips.get_ip_v4_src().map(IpAddr::from);
    v4.or_else(|_| ips.get_ip_v6_src().map(IpAddr::from)).ok()
}

/// Visits the entries of all IP families.
pub(crate) fn for_each(
    socket: &mut NetlinkSocket,
    visit: impl FnMut(&Entry<'_>),
) -> io::Result<()> {
    dump(socket, None, visit)
}

/// Visits the entries with this original destination.
pub(crate) fn for_each_to(
    socket: &mut NetlinkSocket,
    destination: IpAddr,
    visit: impl FnMut(&Entry<'_>),
) -> io::Result<()> {
    dump(socket, Some(destination), visit)
}

fn dump(
    socket: &mut NetlinkSocket,
    destination: Option<IpAddr>,
    mut visit: impl FnMut(&Entry<'_>),
) -> io::Result<()> {
    let mut header = Nfgenmsg::new();
    header.nfgen_family = destination.map_or(0, family);
    let mut request = Request::new().op_get_dump(&header);
    // Kernels before 5.8 ignore the filter, and many later ones invert it for IPv6 addresses.
    if let Some(IpAddr::V4(destination)) = destination {
        request
            .encode()
            .nested_tuple_orig()
            .nested_tuple_ip()
            .push_ip_v4_dst(destination);
        request
            .encode()
            .nested_filter()
            .push_orig_flags(FILTER_DESTINATION);
    }
    let mut entries = socket.request(&request)?;
    while let Some(entry) = entries.recv() {
        let (_, attributes) = entry?;
        if let Some(entry) = Entry::read(attributes)
            && destination.is_none_or(|wanted| wanted == entry.destination)
        {
            visit(&entry);
        }
    }
    Ok(())
}
