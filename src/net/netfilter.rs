//! nftables and conntrack by netlink, for `ferrolb vip` and for connection handover.

use std::ffi::CStr;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use netlink_bindings::nftables::{Chained, Nfgenmsg};
use netlink_bindings::traits::Pusher;

use super::family;
use super::netlink::NetlinkSocket;

pub(crate) mod conntrack;
pub(crate) mod expressions;
pub(crate) mod legacy;

/// More than the requests of any transaction. The largest installs the VIP's table with the highest number of ports.
const MAX_REQUESTS: u32 = 128;

/// linux/netfilter/nf_tables.h: `NFTA_SET_ELEM_TIMEOUT`.
const SET_ELEM_TIMEOUT: u16 = 4;

/// The header of nftables requests for the IP family of `like`.
pub(crate) fn header(like: IpAddr) -> Nfgenmsg {
    let mut header = Nfgenmsg::new();
    header.nfgen_family = family(like);
    header
}

/// Makes all changes to the tables of one IP family at once, or none. `change` gets the header of each request.
pub(crate) fn transaction(
    socket: &mut NetlinkSocket,
    like: IpAddr,
    change: impl FnOnce(&Nfgenmsg, &mut Chained<'static>),
) -> io::Result<()> {
    let mut batch_header = Nfgenmsg::new();
    batch_header.set_res_id(u16::try_from(libc::NFNL_SUBSYS_NFTABLES).unwrap_or_default());
    let mut batch = Chained::new(socket.reserve_seq(MAX_REQUESTS));
    batch.request().op_batch_begin_do(&batch_header);
    change(&header(like), &mut batch);
    batch.request().op_batch_end_do(&batch_header);
    socket.request_batch(&batch.finalize())
}

pub(crate) fn delete_table(
    socket: &mut NetlinkSocket,
    like: IpAddr,
    name: &CStr,
) -> io::Result<()> {
    transaction(socket, like, |header, batch| {
        let mut request = batch.request().op_deltable_do(header);
        request.encode().push_name(name);
    })
}

/// The number by which `nft` knows the type ipv4_addr or ipv6_addr, and the length of such a value.
pub(crate) fn address_type(like: IpAddr) -> (u32, u32) {
    match like {
        IpAddr::V4(_) => (7, 4),
        IpAddr::V6(_) => (8, 16),
    }
}

/// Adds the timeout to a set element. netlink-bindings 0.3.5 encodes it in the wrong byte order.
pub(crate) fn push_element_timeout(element: &mut impl Pusher, timeout: Duration) {
    expressions::push(
        element.as_vec_mut(),
        SET_ELEM_TIMEOUT,
        &milliseconds(timeout),
    );
}

/// Encodes a timeout as nftables expects it.
pub(crate) fn milliseconds(timeout: Duration) -> [u8; 8] {
    let milliseconds = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    milliseconds.to_be_bytes()
}
