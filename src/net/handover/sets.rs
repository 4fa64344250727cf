//! The sets and maps of the [table](super::table), and their elements.
//!
//! ```text
//! set moved { type ipv4_addr . iface_index; flags timeout; }
//! set withdrawn { type ipv4_addr . iface_index; flags timeout; }
//! map next { type ipv4_addr . iface_index : ipv4_addr; flags timeout; }
//!
//! set other_interfaces { type iface_index; }
//! set default_moved { type ipv4_addr; flags timeout; }
//! set default_withdrawn { type ipv4_addr; flags timeout; }
//! map default_next { type ipv4_addr : ipv4_addr; flags timeout; }
//! map default_device { type ipv4_addr : iface_index; flags timeout; }
//!
//! set passed { type ipv4_addr; flags dynamic, timeout; timeout 10s; }
//! set received { type ipv4_addr; flags dynamic, timeout; timeout 10s; }
//! ```
//!
//! The first three serve the interfaces with an address in the IP's subnet. The second group serves all other interfaces, without an
//! element for each pair of IP and interface. `moved` and `default_moved` repeat the keys of a map, because older kernels cannot use a map
//! as a set.
//!
//! Keep the names and types: in an upgrade and in a rollback, the next speaker inherits its next hops from these sets.

use std::collections::BTreeSet;
use std::ffi::CStr;
use std::net::IpAddr;

use ferrolb_core::speaker::handover::{Ingress, NextHop, NextHops, RULE_TIMEOUT, TRAFFIC_TIMEOUT};
use netlink_bindings::nftables::{Chained, Nfgenmsg, SetFlags};
use netlink_bindings::traits::Pusher as _;

use crate::net::netfilter::expressions::{self as nft, octets};
use crate::net::netfilter::{self, address_type};

pub(super) const MOVED: &CStr = c"moved";
pub(super) const WITHDRAWN: &CStr = c"withdrawn";
pub(super) const NEXT: &CStr = c"next";
pub(super) const OTHER_INTERFACES: &CStr = c"other_interfaces";
pub(super) const DEFAULT_MOVED: &CStr = c"default_moved";
pub(super) const DEFAULT_WITHDRAWN: &CStr = c"default_withdrawn";
pub(super) const DEFAULT_NEXT: &CStr = c"default_next";
pub(super) const DEFAULT_DEVICE: &CStr = c"default_device";
pub(super) const PASSED: &CStr = c"passed";
pub(super) const RECEIVED: &CStr = c"received";

/// The most elements of one request, and next hops of one transaction. A netlink attribute holds 64 KiB, and the socket's buffer at least 320 KiB.
pub(super) const CHUNK: usize = 400;

/// linux/netfilter/nf_tables.h: `NFTA_SET_TIMEOUT`. netlink-bindings 0.3.5 encodes it in the wrong byte order.
const SET_TIMEOUT: u16 = 11;
/// linux/netfilter/nf_tables.h: `NFTA_SET_USERDATA`.
const SET_USERDATA: u16 = 13;
/// The number by which `nft` knows the type iface_index, and the bits of each type in a concatenation.
const INTERFACE_TYPE: u32 = 20;
const TYPE_BITS: u32 = 6;

/// What the key or the value of an element holds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Ip,
    Interface,
    IpAndInterface,
    NextHop,
}

impl Field {
    fn type_and_length(self, like: IpAddr) -> (u32, u32) {
        let (ip_type, ip_length) = address_type(like);
        match self {
            Self::Ip | Self::NextHop => (ip_type, ip_length),
            Self::Interface => (INTERFACE_TYPE, 4),
            Self::IpAndInterface => (ip_type << TYPE_BITS | INTERFACE_TYPE, ip_length + 4),
        }
    }

    fn encode(self, ingress: &Ingress, hop: &NextHop) -> Vec<u8> {
        let interface = ingress.interface.to_ne_bytes();
        match self {
            Self::Ip => octets(ingress.ip),
            Self::Interface => interface.into(),
            Self::IpAndInterface => [&octets(ingress.ip)[..], &interface].concat(),
            Self::NextHop => octets(hop.address),
        }
    }
}

/// A set or map with an element for each next hop that it includes.
struct NextHopSet {
    name: &'static CStr,
    key: Field,
    value: Option<Field>,
    includes: fn(&NextHop) -> bool,
}

const NEXT_HOP_SETS: [NextHopSet; 7] = [
    NextHopSet {
        name: MOVED,
        key: Field::IpAndInterface,
        value: None,
        includes: |_| true,
    },
    NextHopSet {
        name: NEXT,
        key: Field::IpAndInterface,
        value: Some(Field::NextHop),
        includes: |_| true,
    },
    NextHopSet {
        name: WITHDRAWN,
        key: Field::IpAndInterface,
        value: None,
        includes: |hop| hop.is_withdrawn,
    },
    NextHopSet {
        name: DEFAULT_MOVED,
        key: Field::Ip,
        value: None,
        includes: |hop| hop.is_default,
    },
    NextHopSet {
        name: DEFAULT_NEXT,
        key: Field::Ip,
        value: Some(Field::NextHop),
        includes: |hop| hop.is_default,
    },
    NextHopSet {
        name: DEFAULT_DEVICE,
        key: Field::Ip,
        value: Some(Field::Interface),
        includes: |hop| hop.is_default,
    },
    NextHopSet {
        name: DEFAULT_WITHDRAWN,
        key: Field::Ip,
        value: None,
        includes: |hop| hop.is_default && hop.is_withdrawn,
    },
];

/// Adds the sets unless they exist.
pub(super) fn declare(table: &CStr, header: &Nfgenmsg, batch: &mut Chained<'static>, like: IpAddr) {
    let (expiring, dynamic) = (SetFlags::Timeout as u32, SetFlags::Eval as u32);
    let of_next_hops = NEXT_HOP_SETS.map(|set| (set.name, set.key, set.value, expiring));
    // The dynamic sets only get moved IPs, and need no size. With a size, the kernel would allocate all buckets, and walk them every second.
    let others = [
        (OTHER_INTERFACES, Field::Interface, None, 0),
        (PASSED, Field::Ip, None, expiring | dynamic),
        (RECEIVED, Field::Ip, None, expiring | dynamic),
    ];
    for (id, (name, key, value, flags)) in (1..).zip(of_next_hops.into_iter().chain(others)) {
        let (key_type, key_length) = key.type_and_length(like);
        let mut request = batch.request().set_create().op_newset_do(header);
        let set = request
            .encode()
            .push_table(table)
            .push_name(name)
            .push_id(id)
            .push_key_type(key_type)
            .push_key_len(key_length);
        let mut set = match value.map(|value| value.type_and_length(like)) {
            Some((value_type, value_length)) => set
                .push_flags(flags | SetFlags::Map as u32)
                .push_data_type(value_type)
                .push_data_len(value_length),
            None => set.push_flags(flags),
        };
        if flags & dynamic != 0 {
            nft::push(
                set.as_vec_mut(),
                SET_TIMEOUT,
                &netfilter::milliseconds(TRAFFIC_TIMEOUT),
            );
        }
        if let Some(hint) = byte_order_hint(key, value) {
            nft::push(set.as_vec_mut(), SET_USERDATA, &hint);
        }
    }
}

/// Tells `nft list` that the index of an interface is in the host's byte order. libnftnl's udata.h has the format: type, length, value.
fn byte_order_hint(key: Field, value: Option<Field>) -> Option<Vec<u8>> {
    const KEY_BYTE_ORDER: u8 = 0;
    const DATA_BYTE_ORDER: u8 = 1;
    const HOST_ENDIAN: u32 = 1;

    let kind = match (key, value) {
        (Field::Interface, _) => KEY_BYTE_ORDER,
        (_, Some(Field::Interface)) => DATA_BYTE_ORDER,
        _ => return None,
    };
    Some([&[kind, 4][..], &HOST_ENDIAN.to_ne_bytes()].concat())
}

fn flush(table: &CStr, set: &CStr, header: &Nfgenmsg, batch: &mut Chained<'static>) {
    // A delete request without elements flushes the set.
    let mut request = batch.request().op_delsetelem_do(header);
    request.encode().push_table(table).push_set(set);
}

pub(super) fn flush_next_hops(table: &CStr, header: &Nfgenmsg, batch: &mut Chained<'static>) {
    for set in NEXT_HOP_SETS {
        flush(table, set.name, header, batch);
    }
}

fn look_up<'a>(keys: &[&Ingress], next_hops: &'a NextHops) -> Vec<(&'a Ingress, &'a NextHop)> {
    keys.iter()
        .filter_map(|key| next_hops.get_key_value(key))
        .collect()
}

/// Deletes the elements of those keys that are installed.
pub(super) fn delete_next_hops(
    table: &CStr,
    header: &Nfgenmsg,
    batch: &mut Chained<'static>,
    keys: &[&Ingress],
    installed: &NextHops,
) {
    let next_hops = look_up(keys, installed);
    for set in NEXT_HOP_SETS {
        let mut deleted = next_hops
            .iter()
            .filter(|(_, hop)| (set.includes)(hop))
            .peekable();
        if deleted.peek().is_none() {
            continue;
        }
        let mut request = batch.request().op_delsetelem_do(header);
        let mut list = request
            .encode()
            .push_table(table)
            .push_set(set.name)
            .nested_elements();
        for (ingress, hop) in deleted {
            list = list
                .nested_elem()
                .nested_key()
                .push_value(&set.key.encode(ingress, hop))
                .end_nested()
                .end_nested();
        }
    }
}

/// Adds the elements of those keys that are wanted.
pub(super) fn add_next_hops(
    table: &CStr,
    header: &Nfgenmsg,
    batch: &mut Chained<'static>,
    keys: &[&Ingress],
    wanted: &NextHops,
) {
    let next_hops = look_up(keys, wanted);
    for set in NEXT_HOP_SETS {
        let mut added = next_hops
            .iter()
            .filter(|(_, hop)| (set.includes)(hop))
            .peekable();
        if added.peek().is_none() {
            continue;
        }
        let mut request = batch.request().set_create().op_newsetelem_do(header);
        let mut list = request
            .encode()
            .push_table(table)
            .push_set(set.name)
            .nested_elements();
        for (ingress, hop) in added {
            let mut element = list.nested_elem();
            netfilter::push_element_timeout(&mut element, RULE_TIMEOUT);
            element = element
                .nested_key()
                .push_value(&set.key.encode(ingress, hop))
                .end_nested();
            if let Some(value) = set.value {
                element = element
                    .nested_data()
                    .push_value(&value.encode(ingress, hop))
                    .end_nested();
            }
            list = element.end_nested();
        }
    }
}

pub(super) fn replace_other_interfaces(
    table: &CStr,
    header: &Nfgenmsg,
    batch: &mut Chained<'static>,
    indexes: &BTreeSet<u32>,
) {
    flush(table, OTHER_INTERFACES, header, batch);
    for chunk in Vec::from_iter(indexes).chunks(CHUNK) {
        let mut request = batch.request().set_create().op_newsetelem_do(header);
        let mut list = request
            .encode()
            .push_table(table)
            .push_set(OTHER_INTERFACES)
            .nested_elements();
        for index in chunk {
            list = list
                .nested_elem()
                .nested_key()
                .push_value(&index.to_ne_bytes())
                .end_nested()
                .end_nested();
        }
    }
}
