//! The nftables rules that pass unknown TCP packets on to the next node. IPv6 has the same table.
//!
//! ```text
//! table ip ferrolb-handover {
//!     set moved { type ipv4_addr . iface_index; flags timeout; }
//!     set withdrawn { type ipv4_addr . iface_index; flags timeout; }
//!     map next { type ipv4_addr . iface_index : ipv4_addr; flags timeout; }
//!     set passed { type ipv4_addr; flags dynamic, timeout; timeout 5s; }
//!     set received { type ipv4_addr; flags dynamic, timeout; timeout 30s; }
//!     chain prerouting {
//!         type filter hook prerouting priority mangle;
//!         ip daddr . iif != @moved accept
//!         ip ttl < 22 update @received { ip daddr }
//!         ct state new tcp flags & (syn | ack) != syn goto pass
//!         ct state invalid tcp flags & (fin | rst) != 0 goto pass
//!         ct state invalid icmp type destination-unreachable goto pass
//!     }
//!     chain pass {
//!         ip ttl > 22 ip ttl set 22
//!         ip ttl < 17 ip daddr . iif != @withdrawn accept
//!         ip ttl > 10 update @passed { ip daddr } counter dup to ip daddr . iif map @next device iif drop
//!     }
//! }
//! ```
//!
//! The first chain runs after conntrack, and before kube-proxy's DNAT. `drop` also discards the conntrack entry that the packet has begun.
//!
//! `invalid` also matches out-of-window packets of this node's own connections, which must stay here. But conntrack begins no entry for a
//! FIN, a RST or an ICMP error, so those of other nodes' connections are `invalid` too.
//!
//! The TTL is the budget of a packet: it only ever falls, so no disagreement between the nodes can cause a loop.

use std::ffi::{CStr, CString};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_core::handover::{
    ENOUGH_PASSES, Inactive, Ingress, MAX_PASSES, NextHops, RULE_RENEWAL, RULE_TIMEOUT, Traffic,
};
use netlink_bindings::nftables::{Chained, Nfgenmsg, Request, SetFlags};
use netlink_bindings::traits::Pusher as _;
use ring::digest::{SHA256, digest};

use super::why_inactive;
use crate::net::netfilter::expressions::{self as nft, ConntrackState, Expressions, octets};
use crate::net::netfilter::{self, address_type, transaction};
use crate::net::netlink::NetlinkSocket;

const TABLE_NAME: &str = "ferrolb-handover";

const MOVED: &CStr = c"moved";
const WITHDRAWN: &CStr = c"withdrawn";
const NEXT: &CStr = c"next";
const PASSED: &CStr = c"passed";
const RECEIVED: &CStr = c"received";

const PREROUTING: &CStr = c"prerouting";
const PASS: &CStr = c"pass";

/// The first node lowers the TTL to this value, which is less than what a client's packet has left.
const FIRST_TTL: u8 = 22;
/// A packet with this TTL is not passed on. It is enough for the way from a node to any pod.
const LAST_TTL: u8 = FIRST_TTL - MAX_PASSES;

/// Bridges the pauses between a client's first retransmissions.
const PASSED_TIMEOUT: Duration = Duration::from_secs(5);
/// Each change of the set `received` is gossiped, so it should change rarely.
///
/// The other speakers detect no dropped packets while an IP is in this set. If drops start within this time after a successful handover,
/// the clients' retransmissions are already far apart when the detection starts, and connections can hang for minutes.
const RECEIVED_TIMEOUT: Duration = Duration::from_secs(30);

/// The elements of one transaction. A netlink attribute holds 64 KiB, and the socket's buffer 208 KiB.
const CHUNK: usize = 400;

/// linux/netfilter/nf_tables.h: `NFTA_SET_TIMEOUT`.
const SET_TIMEOUT: u16 = 11;
/// The number by which `nft` knows the type iface_index, and the bits of each type in a concatenation.
const INTERFACE_TYPE: u32 = 20;
const TYPE_BITS: u32 = 6;

const FIN: u8 = 0x01;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// The table of one installation. Each class has its own, because a speaker that starts replaces all elements.
struct Table {
    name: CString,
    priority: i32,
}

impl Table {
    fn of_class(class: Option<&str>) -> Self {
        let mut name = TABLE_NAME.to_owned();
        if let Some(class) = class {
            // A class can be longer than the name of a table may be.
            let hash = digest(&SHA256, class.as_bytes());
            let start = hash.as_ref().first_chunk().copied().unwrap_or_default();
            name = format!("{name}-{:08x}", u32::from_be_bytes(start));
        }
        Self {
            name: CString::new(name).expect("the name has no null byte"),
            // `82ed3fb8` used the table without a class for all classes. Its elements stay until they expire, and the new ones come first.
            priority: libc::NF_IP_PRI_MANGLE - i32::from(class.is_some()),
        }
    }
}

/// The tables of this node. Dropping the value leaves them in place. All methods block until the kernel has made the change.
pub struct Rules {
    table: Table,
    socket: NetlinkSocket,
    /// What the kernel has, and when its timeouts began. `None`: unknown, such as the next hops of the previous speaker.
    installed: Option<(Arc<NextHops>, Instant)>,
}

impl Default for Rules {
    fn default() -> Self {
        Self::of_class(None)
    }
}

/// An address of each IP family that the kernel has.
fn families() -> impl Iterator<Item = IpAddr> {
    let has_ipv6 = Path::new("/proc/net/if_inet6").exists();
    let ipv6 = has_ipv6.then_some(Ipv6Addr::UNSPECIFIED.into());
    [Ipv4Addr::UNSPECIFIED.into()].into_iter().chain(ipv6)
}

impl Rules {
    pub fn of_class(class: Option<&str>) -> Self {
        Self {
            table: Table::of_class(class),
            socket: NetlinkSocket::new(),
            installed: None,
        }
    }

    /// Adds the tables, or replaces their rules. Existing next hops stay until [`Rules::set_next_hops`].
    ///
    /// # Errors
    /// The capability `NET_ADMIN` or a kernel module is missing.
    pub fn install(&mut self) -> Result<(), Inactive> {
        families()
            .try_for_each(|like| {
                transaction(&mut self.socket, like, |header, batch| {
                    declare(&self.table, header, batch, like)
                })
            })
            .map_err(why_inactive)
    }

    /// Deletes the tables, if they exist and this process may.
    pub fn remove(&mut self) {
        self.installed = None;
        for like in families() {
            let _ = netfilter::delete_table(&mut self.socket, like, &self.table.name);
        }
    }

    /// Replaces the next hops. Call this at least every few seconds: it also renews their timeouts.
    ///
    /// # Errors
    /// The kernel rejects the change.
    pub fn set_next_hops(&mut self, wanted: &Arc<NextHops>) -> Result<(), Inactive> {
        let now = Instant::now();
        if let Some((installed, since)) = self.installed.take() {
            let is_due = now >= since + RULE_RENEWAL && !wanted.is_empty();
            // The change fails if elements have expired during a stall, or if someone has flushed the ruleset.
            if self.change(&installed, wanted, is_due).is_ok() {
                self.installed = Some((wanted.clone(), if is_due { now } else { since }));
                return Ok(());
            }
        }
        self.replace_all(wanted).map_err(why_inactive)?;
        self.installed = Some((wanted.clone(), now));
        Ok(())
    }

    fn replace_all(&mut self, wanted: &NextHops) -> io::Result<()> {
        for like in families() {
            let keys: Vec<&Ingress> = wanted
                .keys()
                .filter(|key| key.ip.is_ipv4() == like.is_ipv4())
                .collect();
            let mut chunks = keys.chunks(CHUNK);
            transaction(&mut self.socket, like, |header, batch| {
                declare(&self.table, header, batch, like);
                for set in [MOVED, NEXT, WITHDRAWN] {
                    // A delete request without elements flushes the set.
                    let mut flush = batch.request().op_delsetelem_do(header);
                    flush.encode().push_table(&self.table.name).push_set(set);
                }
                add_elements(
                    &self.table,
                    header,
                    batch,
                    chunks.next().unwrap_or_default(),
                    wanted,
                );
            })?;
            for chunk in chunks {
                transaction(&mut self.socket, like, |header, batch| {
                    add_elements(&self.table, header, batch, chunk, wanted)
                })?;
            }
        }
        Ok(())
    }

    /// Replaces each changed element without a gap. `renews` replaces all, because adding an existing one would not renew its timeout.
    fn change(&mut self, installed: &NextHops, wanted: &NextHops, renews: bool) -> io::Result<()> {
        for like in families() {
            let new = wanted.keys().filter(|key| !installed.contains_key(key));
            let keys: Vec<&Ingress> = installed
                .keys()
                .chain(new)
                .filter(|key| key.ip.is_ipv4() == like.is_ipv4())
                .filter(|key| renews || installed.get(key) != wanted.get(key))
                .collect();
            for chunk in keys.chunks(CHUNK) {
                transaction(&mut self.socket, like, |header, batch| {
                    if renews {
                        // `nft flush table` deletes the rules, but keeps the sets.
                        declare(&self.table, header, batch, like);
                    }
                    delete_elements(&self.table, header, batch, chunk, installed);
                    add_elements(&self.table, header, batch, chunk, wanted);
                })?;
            }
        }
        Ok(())
    }

    /// The IPs for which the rules have lately passed on or received packets.
    pub fn traffic(&mut self) -> Traffic {
        let mut traffic = Traffic::default();
        for like in families() {
            // The sets are missing after a flush of the ruleset, until the next renewal.
            traffic
                .passed
                .extend(self.list(PASSED, like).unwrap_or_default());
            traffic
                .received
                .extend(self.list(RECEIVED, like).unwrap_or_default());
        }
        traffic
    }

    fn list(&mut self, set: &CStr, like: IpAddr) -> io::Result<Vec<IpAddr>> {
        let mut request = Request::new().op_getsetelem_dump(&netfilter::header(like));
        request.encode().push_table(&self.table.name).push_set(set);
        let mut replies = self.socket.request(&request)?;
        let mut ips = Vec::new();
        while let Some(reply) = replies.recv() {
            let (_, list) = reply?;
            let Ok(elements) = list.get_elements() else {
                continue;
            };
            ips.extend(elements.get_elem().filter_map(|element| {
                let key = element.get_key().ok()?.get_value().ok()?;
                let v4 = key.as_array::<4>().copied().map(IpAddr::from);
                v4.or_else(|| key.as_array::<16>().copied().map(IpAddr::from))
            }));
        }
        Ok(ips)
    }
}

/// The encoded keys that belong into a set, each with its next hop.
fn elements(set: &CStr, keys: &[&Ingress], next_hops: &NextHops) -> Vec<(Vec<u8>, IpAddr)> {
    let encode = |key: &Ingress| [&octets(key.ip)[..], &key.interface.to_ne_bytes()].concat();
    keys.iter()
        .filter_map(|key| Some((key, next_hops.get(key)?)))
        .filter(|(_, hop)| set != WITHDRAWN || hop.is_withdrawn)
        .map(|(key, hop)| (encode(key), hop.address))
        .collect()
}

fn delete_elements(
    table: &Table,
    header: &Nfgenmsg,
    batch: &mut Chained<'static>,
    keys: &[&Ingress],
    installed: &NextHops,
) {
    for set in [MOVED, NEXT, WITHDRAWN] {
        let deleted = elements(set, keys, installed);
        if deleted.is_empty() {
            continue;
        }
        let mut request = batch.request().op_delsetelem_do(header);
        let mut list = request
            .encode()
            .push_table(&table.name)
            .push_set(set)
            .nested_elements();
        for (key, _) in &deleted {
            list = list
                .nested_elem()
                .nested_key()
                .push_value(key)
                .end_nested()
                .end_nested();
        }
    }
}

fn add_elements(
    table: &Table,
    header: &Nfgenmsg,
    batch: &mut Chained<'static>,
    keys: &[&Ingress],
    wanted: &NextHops,
) {
    for set in [MOVED, NEXT, WITHDRAWN] {
        let added = elements(set, keys, wanted);
        if added.is_empty() {
            continue;
        }
        let mut request = batch.request().set_create().op_newsetelem_do(header);
        let mut list = request
            .encode()
            .push_table(&table.name)
            .push_set(set)
            .nested_elements();
        for (key, next) in &added {
            let mut element = list.nested_elem();
            netfilter::push_element_timeout(&mut element, RULE_TIMEOUT);
            element = element.nested_key().push_value(key).end_nested();
            if set == NEXT {
                element = element
                    .nested_data()
                    .push_value(&octets(*next))
                    .end_nested();
            }
            list = element.end_nested();
        }
    }
}

/// Adds the table, its sets and its chains unless they exist, and replaces the rules.
fn declare(table: &Table, header: &Nfgenmsg, batch: &mut Chained<'static>, like: IpAddr) {
    let mut request = batch.request().set_create().op_newtable_do(header);
    request.encode().push_name(&table.name);
    drop(request);

    let (ip_type, ip_length) = address_type(like);
    let expiring = SetFlags::Timeout as u32;
    for (id, name) in [(1, MOVED), (2, NEXT), (5, WITHDRAWN)] {
        let mut request = batch.request().set_create().op_newset_do(header);
        let set = request
            .encode()
            .push_table(&table.name)
            .push_name(name)
            .push_id(id)
            .push_key_type(ip_type << TYPE_BITS | INTERFACE_TYPE)
            .push_key_len(ip_length + 4);
        if name == NEXT {
            set.push_flags(expiring | SetFlags::Map as u32)
                .push_data_type(ip_type)
                .push_data_len(ip_length);
        } else {
            set.push_flags(expiring);
        }
    }
    // These sets only get IPs of `moved`, and need no size. With a size, the kernel would allocate all buckets, and walk them every second.
    for (id, name, timeout) in [(3, PASSED, PASSED_TIMEOUT), (4, RECEIVED, RECEIVED_TIMEOUT)] {
        let mut request = batch.request().set_create().op_newset_do(header);
        let mut set = request
            .encode()
            .push_table(&table.name)
            .push_name(name)
            .push_id(id)
            .push_flags(expiring | SetFlags::Eval as u32)
            .push_key_type(ip_type)
            .push_key_len(ip_length);
        nft::push(
            set.as_vec_mut(),
            SET_TIMEOUT,
            &netfilter::milliseconds(timeout),
        );
    }

    for name in [PASS, PREROUTING] {
        let mut request = batch.request().set_create().op_newchain_do(header);
        let chain = request.encode().push_table(&table.name).push_name(name);
        if name == PREROUTING {
            chain
                .push_type(c"filter")
                .nested_hook()
                .push_num(libc::NF_INET_PRE_ROUTING.cast_unsigned())
                .push_priority(table.priority);
        }
    }
    // A delete request that names only the table deletes all its rules.
    let mut flush = batch.request().op_delrule_do(header);
    flush.encode().push_table(&table.name);
    drop(flush);
    for (chain, parts) in rules(like) {
        let request = batch.request().set_create().set_append();
        let mut rule = request.op_newrule_do(header);
        let rule = rule.encode().push_table(&table.name).push_chain(chain);
        rule.nested_expressions()
            .as_vec_mut()
            .extend(parts.concat());
    }
}

/// Each rule with its chain.
fn rules(like: IpAddr) -> Vec<(&'static CStr, Vec<Expressions>)> {
    // Destination unreachable, which includes "fragmentation needed". IPv6 has a type of its own for that.
    let icmp_errors: &[u8] = if like.is_ipv4() { &[3] } else { &[1, 2] };
    let pass_if = |state, condition| {
        (
            PREROUTING,
            vec![nft::state_is(state), condition, nft::go_to(PASS)],
        )
    };
    let mut rules = vec![
        (
            PREROUTING,
            vec![
                nft::destination_and_interface_are_not_in(MOVED, like),
                nft::accept_packet(),
            ],
        ),
        (
            PREROUTING,
            vec![
                nft::ttl_is_below(FIRST_TTL, like),
                nft::record_destination_in(RECEIVED, like),
            ],
        ),
        pass_if(ConntrackState::New, nft::tcp_flags_are_not(SYN | ACK, SYN)),
        pass_if(
            ConntrackState::Invalid,
            nft::tcp_flags_are_not(FIN | RST, 0),
        ),
        (
            PASS,
            vec![
                nft::ttl_is_above(FIRST_TTL, like),
                nft::set_ttl(FIRST_TTL, like),
            ],
        ),
        (
            PASS,
            vec![
                nft::ttl_is_below(FIRST_TTL - ENOUGH_PASSES + 1, like),
                nft::destination_and_interface_are_not_in(WITHDRAWN, like),
                nft::accept_packet(),
            ],
        ),
        (
            PASS,
            vec![
                nft::ttl_is_above(LAST_TTL, like),
                nft::record_destination_in(PASSED, like),
                nft::counter(),
                nft::duplicate_by(NEXT, like),
                nft::drop_packet(),
            ],
        ),
    ];
    rules.extend(
        icmp_errors
            .iter()
            .map(|number| pass_if(ConntrackState::Invalid, nft::icmp_type_is(*number, like))),
    );
    rules
}
