//! The nftables rules that pass unknown TCP packets on to the next node. IPv6 has the same table. [`sets`] has the sets and maps.
//!
//! ```text
//! table ip ferrolb-handover {
//!     chain prerouting {
//!         type filter hook prerouting priority mangle;
//!         ip daddr . iif @moved goto check
//!         ip daddr @default_moved iif @other_interfaces goto default_check
//!     }
//!     chain check {
//!         ip ttl < 22 update @received { ip daddr timeout 10s }
//!         ct state new tcp flags & (syn | ack) != syn goto pass
//!         ct state invalid tcp flags & (fin | rst) != 0 goto pass
//!         ct state invalid icmp type destination-unreachable goto pass
//!     }
//!     chain pass {
//!         ip ttl > 22 ip ttl set 22
//!         ip ttl < 17 ip daddr . iif != @withdrawn accept
//!         ip ttl > 10 update @passed { ip daddr timeout 10s } counter dup to ip daddr . iif map @next device iif drop
//!     }
//! }
//! ```
//!
//! The chains `default_check` and `default_pass` are like `check` and `pass`, but look up only the IP, and send the packet through the
//! interface in `default_device`.
//!
//! `prerouting` is empty while its IP family has no next hop, because every packet of the node runs through that chain. The other chains
//! always have their rules, so that a speaker learns at its start whether the kernel accepts them.
//!
//! The first chain runs after conntrack, and before kube-proxy's DNAT. `drop` also discards the conntrack entry that the packet has begun.
//!
//! `invalid` also matches out-of-window packets of this node's own connections, which must stay here. But conntrack begins no entry for a
//! FIN, a RST or an ICMP error, so those of other nodes' connections are `invalid` too.
//!
//! The rules repeat the timeout of their sets, because the table outlives the speaker, and before Linux 6.2, declaring a set again
//! does not change its timeout.
//!
//! The TTL is the budget of a packet: it only ever falls, so no disagreement between the nodes can cause a loop.
//!
//! A second table exists while tickle ACKs are sent. It recognises them by their numbers, because real packets can also leave with the
//! source IP of a Service, and because CNI plugins use most bits of the packet mark.
//!
//! ```text
//! table ip ferrolb-handover-tickles {
//!     chain output {
//!         type filter hook output priority raw;
//!         tcp flags == ack tcp sequence & 0x7fffffff == 0 tcp ackseq & 0x7fffffff == 0 notrack
//!     }
//! }
//! ```

use std::collections::BTreeSet;
use std::ffi::{CStr, CString};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use ferrolb_core::speaker::handover::{ENOUGH_PASSES, MAX_PASSES, TRAFFIC_TIMEOUT, Traffic};
use netlink_bindings::nftables::{Chained, Nfgenmsg, Request};
use netlink_bindings::traits::Pusher as _;
use ring::digest::{SHA256, digest};

use super::sets::{
    self, DEFAULT_DEVICE, DEFAULT_MOVED, DEFAULT_NEXT, DEFAULT_WITHDRAWN, MOVED, NEXT,
    OTHER_INTERFACES, PASSED, RECEIVED, WITHDRAWN,
};
use crate::net::netfilter::expressions::{self as nft, ConntrackState, Expressions};
use crate::net::netfilter::{self, transaction};
use crate::net::netlink::NetlinkSocket;
use crate::net::tickle::NUMBER_BIT;

const TABLE_NAME: &str = "ferrolb-handover";

const PREROUTING: &CStr = c"prerouting";
const CHECK: &CStr = c"check";
const PASS: &CStr = c"pass";
const DEFAULT_CHECK: &CStr = c"default_check";
const DEFAULT_PASS: &CStr = c"default_pass";
const OUTPUT: &CStr = c"output";

/// The first node lowers the TTL to this value, which is less than what a client's packet has left.
const FIRST_TTL: u8 = 22;
/// A packet with this TTL is not passed on. It is enough for the way from a node to any pod.
const LAST_TTL: u8 = FIRST_TTL - MAX_PASSES;

const FIN: u8 = 0x01;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// The table of one installation. Each class has its own, because a speaker that starts replaces all elements.
pub(super) struct Table {
    pub(super) name: CString,
    /// The name of the table that exempts tickle ACKs from conntrack.
    exemption: CString,
    priority: i32,
}

impl Table {
    pub(super) fn of_class(class: Option<&str>) -> Self {
        let mut name = TABLE_NAME.to_owned();
        if let Some(class) = class {
            // A class can be longer than the name of a table may be.
            let hash = digest(&SHA256, class.as_bytes());
            let start = hash.as_ref().first_chunk().copied().unwrap_or_default();
            name = format!("{name}-{:08x}", u32::from_be_bytes(start));
        }
        let [exemption, name] = [format!("{name}-tickles"), name]
            .map(|name| CString::new(name).expect("the name has no null byte"));
        Self {
            name,
            exemption,
            // When an installation gets a class, its next hops stay in the table without a class until they expire, so the new ones must
            // come first. Keep both priorities: the table outlives the speaker, and the kernel rejects an existing chain with another
            // priority. After an upgrade, the speaker would then delete the table with its next hops.
            priority: libc::NF_IP_PRI_MANGLE - i32::from(class.is_some()),
        }
    }

    /// Whether the rules of this IP family exist. `nft flush ruleset` deletes the table, and `nft flush table` only its rules.
    pub(super) fn has_rules(&self, socket: &mut NetlinkSocket, like: IpAddr) -> bool {
        has_rule_in(&self.name, PASS, socket, like)
    }

    /// Makes packets run through the rules.
    pub(super) fn enable(&self, header: &Nfgenmsg, batch: &mut Chained<'static>, like: IpAddr) {
        for rule in prerouting_rules(like) {
            add_rule(&self.name, PREROUTING, &rule, header, batch);
        }
    }

    /// Leaves the empty chain at its hook, because the kernel drops the packets in all NFQUEUEs when a hook is removed.
    pub(super) fn disable(&self, header: &Nfgenmsg, batch: &mut Chained<'static>) {
        let mut request = batch.request().op_delrule_do(header);
        request
            .encode()
            .push_table(&self.name)
            .push_chain(PREROUTING);
    }

    pub(super) fn is_enabled(&self, socket: &mut NetlinkSocket, like: IpAddr) -> bool {
        has_rule_in(&self.name, PREROUTING, socket, like)
    }

    /// Deletes the tables, if they exist and this process may.
    pub(super) fn remove(&self, socket: &mut NetlinkSocket) {
        for like in families() {
            let _ = netfilter::delete_table(socket, like, &self.name);
        }
    }

    /// The IPs for which the rules have lately passed on or received packets.
    pub(super) fn traffic(&self, socket: &mut NetlinkSocket) -> Traffic {
        let [passed, received] =
            [PASSED, RECEIVED].map(|set| self.list(socket, set).unwrap_or_default());
        Traffic { passed, received }
    }

    /// The IPs that have a next hop. Handover also works without this knowledge, so a set that cannot be read counts as empty.
    pub(super) fn moved_ips(&self, socket: &mut NetlinkSocket) -> BTreeSet<IpAddr> {
        self.list(socket, MOVED).unwrap_or_default()
    }

    /// The IPs of a set in all IP families. A set that is missing, as after a flush of the ruleset, counts as empty.
    fn list(&self, socket: &mut NetlinkSocket, set: &CStr) -> io::Result<BTreeSet<IpAddr>> {
        let mut keys = BTreeSet::new();
        for like in families() {
            let mut request = Request::new().op_getsetelem_dump(&netfilter::header(like));
            request.encode().push_table(&self.name).push_set(set);
            let mut replies = socket.request(&request)?;
            while let Some(reply) = replies.recv() {
                let list = match reply {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                    reply => reply?.1,
                };
                let Ok(elements) = list.get_elements() else {
                    continue;
                };
                keys.extend(elements.get_elem().filter_map(|element| {
                    decode_ip(element.get_key().ok()?.get_value().ok()?, like)
                }));
            }
        }
        Ok(keys)
    }

    /// Keeps conntrack from tracking tickle ACKs, until [`Table::remove_exemption`].
    pub(super) fn exempt_tickles(&self, socket: &mut NetlinkSocket) -> io::Result<()> {
        let name = &self.exemption;
        let rule = [
            nft::tcp_flags_are(ACK),
            nft::tcp_numbers_have_only(NUMBER_BIT),
            nft::no_tracking(),
        ];
        families().try_for_each(|like| {
            // Each transaction makes a running `iptables-restore` of kube-proxy start over.
            if has_rule_in(name, OUTPUT, socket, like) {
                return Ok(());
            }
            transaction(socket, like, |header, batch| {
                add_table(name, header, batch);
                let hook = (libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_RAW);
                add_chain(name, OUTPUT, Some(hook), header, batch);
                add_rule(name, OUTPUT, &rule, header, batch);
            })
        })
    }

    pub(super) fn remove_exemption(&self, socket: &mut NetlinkSocket) {
        for like in families() {
            // A table that stays does no harm, and neither does that of a killed speaker.
            let _ = netfilter::delete_table(socket, like, &self.exemption);
        }
    }
}

fn has_rule_in(table: &CStr, chain: &CStr, socket: &mut NetlinkSocket, like: IpAddr) -> bool {
    let mut request = Request::new().op_getrule_dump(&netfilter::header(like));
    request.encode().push_table(table).push_chain(chain);
    socket.request(&request).is_ok_and(|mut replies| {
        // The kernel starts no other dump on this socket before this one is read to its end.
        std::iter::from_fn(|| Some(replies.recv()?.is_ok())).last() == Some(true)
    })
}

/// The IP with which the key of an element begins. In some sets, an interface follows.
fn decode_ip(key: &[u8], like: IpAddr) -> Option<IpAddr> {
    match like {
        IpAddr::V4(_) => key.first_chunk::<4>().copied().map(IpAddr::from),
        IpAddr::V6(_) => key.first_chunk::<16>().copied().map(IpAddr::from),
    }
}

/// An address of each IP family that the kernel has.
pub(super) fn families() -> impl Iterator<Item = IpAddr> {
    let has_ipv6 = Path::new("/proc/net/if_inet6").exists();
    let ipv6 = has_ipv6.then_some(Ipv6Addr::UNSPECIFIED.into());
    [Ipv4Addr::UNSPECIFIED.into()].into_iter().chain(ipv6)
}

/// Adds the table, its sets and its chains unless they exist, and replaces the rules. They take effect with [`Table::enable`].
pub(super) fn declare(
    table: &Table,
    header: &Nfgenmsg,
    batch: &mut Chained<'static>,
    like: IpAddr,
) {
    let name = &table.name;
    add_table(name, header, batch);
    sets::declare(name, header, batch, like);
    for chain in [CHECK, PASS, DEFAULT_CHECK, DEFAULT_PASS] {
        add_chain(name, chain, None, header, batch);
    }
    let hook = (libc::NF_INET_PRE_ROUTING, table.priority);
    add_chain(name, PREROUTING, Some(hook), header, batch);
    delete_rules(name, header, batch);
    for (chain, rules) in chains(like) {
        for rule in rules {
            add_rule(name, chain, &rule, header, batch);
        }
    }
}

fn add_table(name: &CStr, header: &Nfgenmsg, batch: &mut Chained<'static>) {
    let mut request = batch.request().set_create().op_newtable_do(header);
    request.encode().push_name(name);
}

/// `hook` has the number of a netfilter hook, and the chain's priority there.
fn add_chain(
    table: &CStr,
    name: &CStr,
    hook: Option<(i32, i32)>,
    header: &Nfgenmsg,
    batch: &mut Chained<'static>,
) {
    let mut request = batch.request().set_create().op_newchain_do(header);
    let chain = request.encode().push_table(table).push_name(name);
    if let Some((number, priority)) = hook {
        chain
            .push_type(c"filter")
            .nested_hook()
            .push_num(number.cast_unsigned())
            .push_priority(priority);
    }
}

fn delete_rules(table: &CStr, header: &Nfgenmsg, batch: &mut Chained<'static>) {
    // A delete request that names only the table deletes all its rules.
    let mut request = batch.request().op_delrule_do(header);
    request.encode().push_table(table);
}

fn add_rule(
    table: &CStr,
    chain: &CStr,
    parts: &[Expressions],
    header: &Nfgenmsg,
    batch: &mut Chained<'static>,
) {
    let request = batch.request().set_create().set_append();
    let mut rule = request.op_newrule_do(header);
    let rule = rule.encode().push_table(table).push_chain(chain);
    rule.nested_expressions()
        .as_vec_mut()
        .extend(parts.concat());
}

type Rule = Vec<Expressions>;

fn prerouting_rules(like: IpAddr) -> [Rule; 2] {
    [
        vec![
            nft::destination_and_interface_are_in(MOVED, like),
            nft::go_to(CHECK),
        ],
        vec![
            nft::destination_is_in(DEFAULT_MOVED, like),
            nft::interface_is_in(OTHER_INTERFACES),
            nft::go_to(DEFAULT_CHECK),
        ],
    ]
}

/// The chains that only the packets of moved IPs reach.
fn chains(like: IpAddr) -> [(&'static CStr, Vec<Rule>); 4] {
    let pass = pass_rules(
        nft::destination_and_interface_are_not_in(WITHDRAWN, like),
        nft::duplicate_by(NEXT, like),
        like,
    );
    let default_pass = pass_rules(
        nft::destination_is_not_in(DEFAULT_WITHDRAWN, like),
        nft::duplicate_by_destination(DEFAULT_NEXT, DEFAULT_DEVICE, like),
        like,
    );
    [
        (CHECK, check_rules(PASS, like)),
        (PASS, pass),
        (DEFAULT_CHECK, check_rules(DEFAULT_PASS, like)),
        (DEFAULT_PASS, default_pass),
    ]
}

/// Records passed packets, and sends unknown ones to the chain `pass`.
fn check_rules(pass: &CStr, like: IpAddr) -> Vec<Rule> {
    // Destination unreachable, which includes "fragmentation needed". IPv6 has a type of its own for that.
    let icmp_errors: &[u8] = if like.is_ipv4() { &[3] } else { &[1, 2] };
    let pass_if = |state, condition| vec![nft::state_is(state), condition, nft::go_to(pass)];
    let mut rules = vec![
        vec![
            nft::ttl_is_below(FIRST_TTL, like),
            nft::record_destination_in(RECEIVED, TRAFFIC_TIMEOUT, like),
        ],
        pass_if(ConntrackState::New, nft::tcp_flags_are_not(SYN | ACK, SYN)),
        pass_if(
            ConntrackState::Invalid,
            nft::tcp_flags_are_not(FIN | RST, 0),
        ),
    ];
    rules.extend(
        icmp_errors
            .iter()
            .map(|number| pass_if(ConntrackState::Invalid, nft::icmp_type_is(*number, like))),
    );
    rules
}

fn pass_rules(is_announced: Expressions, duplicate: Expressions, like: IpAddr) -> Vec<Rule> {
    vec![
        vec![
            nft::ttl_is_above(FIRST_TTL, like),
            nft::set_ttl(FIRST_TTL, like),
        ],
        vec![
            nft::ttl_is_below(FIRST_TTL - ENOUGH_PASSES + 1, like),
            is_announced,
            nft::accept_packet(),
        ],
        vec![
            nft::ttl_is_above(LAST_TTL, like),
            nft::record_destination_in(PASSED, TRAFFIC_TIMEOUT, like),
            nft::counter(),
            duplicate,
            nft::drop_packet(),
        ],
    ]
}
