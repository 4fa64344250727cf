//! The nftables rules that send connections to the VIP to this node's own API server.
//!
//! ```text
//! table ip ferrolb-vip {
//!     set own { type ipv4_addr; flags timeout; }
//!     chain prerouting {
//!         type nat hook prerouting priority dstnat - 10;
//!         iifname "eth0" ip daddr 192.0.2.10 tcp dport 6443 dnat to 192.0.2.1:6443
//!         ip daddr @own tcp dport 6443 dnat to 192.0.2.1:6443
//!     }
//!     chain output {
//!         type nat hook output priority -110;
//!         ip daddr @own tcp dport 6443 dnat to 192.0.2.1:6443
//!     }
//!     chain forward {
//!         type filter hook forward priority filter;
//!         iifname "eth0" ip daddr 192.0.2.10 reject
//!     }
//!     chain tickle {
//!         type filter hook output priority raw;
//!         ip saddr 192.0.2.10 notrack
//!     }
//! }
//! ```
//!
//! Every node translates what arrives from the network. Only the owner also translates the connections of its own pods and processes, as
//! long as it keeps the VIP in the set `own`. Connections from other nodes go to the owner, because their own API server may not work.

use std::ffi::CStr;
use std::io;
use std::iter;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context as _;
use ipnet::IpNet;
use netlink_bindings::nftables::{Request, SetFlags};
use netlink_bindings::traits::Pusher as _;

use super::conntrack::{self, Entries};
use super::firewalld;
use super::options::Port;
use crate::net::netfilter;
use crate::net::netfilter::expressions::{self as nft, Expressions, octets};
use crate::net::netlink::NetlinkSocket;
use crate::net::thread::{Commands, Thread};

const TABLE: &CStr = c"ferrolb-vip";
const OWN: &CStr = c"own";

const PREROUTING: &CStr = c"prerouting";
const OUTPUT: &CStr = c"output";
const FORWARD: &CStr = c"forward";
const TICKLE: &CStr = c"tickle";

/// The timeout of the VIP in the set `own`, and the interval at which it is renewed. The interval also limits how long deleted rules stay
/// missing.
const OWN_TIMEOUT: Duration = Duration::from_secs(2);
const REFRESH: Duration = Duration::from_millis(500);

/// The chains run before kube-proxy's chains at `NF_IP_PRI_NAT_DST`, so that a Service with the VIP cannot take the API server's port.
const DNAT_PRIORITY: i32 = libc::NF_IP_PRI_NAT_DST - 10;

/// The handle of the thread that maintains the rules. Its commands say whether this node is the owner. Dropping it deletes the rules.
pub(super) type Rules = Thread<bool>;

/// What the rules do.
pub(super) struct Translation {
    pub(super) vip: IpAddr,
    pub(super) interface: String,
    pub(super) node_ip: IpAddr,
    pub(super) ports: Vec<Port>,
    /// The subnets from which clients may connect. Empty allows all.
    pub(super) allowed_sources: Vec<IpNet>,
}

impl Translation {
    /// Each rule with its chain.
    fn rules(&self) -> Vec<(&'static CStr, Expressions)> {
        let from_network = [
            nft::arrives_on(&self.interface),
            nft::destination_is(self.vip),
        ]
        .concat();
        let to_owner = nft::destination_is_in(OWN, self.vip);
        let icmp = match self.vip {
            IpAddr::V4(_) => libc::IPPROTO_ICMP,
            IpAddr::V6(_) => libc::IPPROTO_ICMPV6,
        };
        // With this rule, the kernel replies to ping for the VIP.
        let ping = [nft::protocol_is(icmp), nft::dnat_to(self.node_ip, None)].concat();
        let translations: Vec<Expressions> = self
            .ports
            .iter()
            .map(|port| {
                [
                    nft::tcp_port_is(port.on_vip),
                    nft::dnat_to(self.node_ip, Some(port.on_node)),
                ]
                .concat()
            })
            .chain([ping])
            .collect();
        let is_foreign: Expressions = self
            .allowed_sources
            .iter()
            .flat_map(|range| nft::source_is_outside(*range))
            .collect();

        let mut rules = Vec::new();
        let mut add = |chain, parts: &[&[u8]]| rules.push((chain, parts.concat()));
        for (chain, packets) in [
            (PREROUTING, &from_network),
            (PREROUTING, &to_owner),
            (OUTPUT, &to_owner),
        ] {
            if chain == PREROUTING && !is_foreign.is_empty() {
                // Neighbour solicitations must still arrive, so this is only for TCP.
                let tcp = nft::protocol_is(libc::IPPROTO_TCP);
                add(chain, &[packets, &tcp, &is_foreign, &nft::drop_packet()]);
            }
            for translation in &translations {
                add(chain, &[packets, translation]);
            }
        }
        // Otherwise two nodes that both serve the VIP forward packets in a loop. The reset also closes a connection of the previous owner
        // where conntrack does not pick up open connections (`nf_conntrack_tcp_loose=0`).
        add(FORWARD, &[&from_network, &nft::reset()]);
        add(FORWARD, &[&from_network, &nft::reject(self.vip)]);
        // Only tickle ACKs leave with this source: replies of the API server get it later, by NAT. If conntrack knew the connection, it
        // would not translate the client's reply.
        add(TICKLE, &[&nft::source_is(self.vip), &nft::no_tracking()]);
        rules
    }
}

/// # Errors
/// The kernel rejects the rules, for example because a capability is missing.
pub(super) fn start(translation: &Translation) -> anyhow::Result<Rules> {
    let mut table = Table {
        socket: NetlinkSocket::new(),
        address: translation.vip,
        rules: translation.rules(),
    };
    table.install().context(
        "cannot add nftables rules, which need the capability NET_ADMIN and the kernel modules nf_tables, nft_nat and nft_ct",
    )?;
    // This node may have been the owner. Its open connections still work, so they stay.
    table.forget(Entries::Reset);
    let mut warns_of_firewalld = translation.allowed_sources.is_empty();
    let run = move |commands: Commands<bool>| {
        let mut is_owner = false;
        loop {
            if warns_of_firewalld && firewalld::is_in_nftables(&mut table.socket, table.address) {
                warns_of_firewalld = false;
                firewalld::warn_of_start(table.address);
            }
            commands.wait(iter::empty(), Some(REFRESH));
            let Some(changes) = commands.take() else {
                let _ = netfilter::delete_table(&mut table.socket, table.address, TABLE);
                return;
            };
            is_owner = changes.last().copied().unwrap_or(is_owner);
            table.refresh(is_owner);
            if !changes.is_empty() {
                // Otherwise the connections of this node's own pods and processes hang: they lead to the former owner.
                table.forget(Entries::All);
            }
        }
    };
    Ok(Thread::spawn("vip-rules", run)?)
}

struct Table {
    socket: NetlinkSocket,
    address: IpAddr,
    rules: Vec<(&'static CStr, Expressions)>,
}

impl Table {
    /// Replaces the table. The set `own` is empty afterwards.
    fn install(&mut self) -> io::Result<()> {
        netfilter::transaction(&mut self.socket, self.address, |header, batch| {
            // Create, delete and create again, because deleting a table that does not exist fails.
            for is_new in [true, false, true] {
                let request = batch.request();
                if is_new {
                    let mut request = request.set_create().op_newtable_do(header);
                    request.encode().push_name(TABLE);
                } else {
                    request.op_deltable_do(header).encode().push_name(TABLE);
                }
            }
            let (key_type, length) = netfilter::address_type(self.address);
            let mut set = batch.request().set_create().op_newset_do(header);
            set.encode()
                .push_table(TABLE)
                .push_name(OWN)
                .push_id(1)
                .push_flags(SetFlags::Timeout as u32)
                .push_key_type(key_type)
                .push_key_len(length);
            drop(set);
            for (chain, kind, hook, priority) in [
                (PREROUTING, c"nat", libc::NF_INET_PRE_ROUTING, DNAT_PRIORITY),
                (OUTPUT, c"nat", libc::NF_INET_LOCAL_OUT, DNAT_PRIORITY),
                (FORWARD, c"filter", libc::NF_INET_FORWARD, 0),
                (
                    TICKLE,
                    c"filter",
                    libc::NF_INET_LOCAL_OUT,
                    libc::NF_IP_PRI_RAW,
                ),
            ] {
                let mut request = batch.request().set_create().op_newchain_do(header);
                let chain = request.encode().push_table(TABLE).push_name(chain);
                let hook = chain
                    .push_type(kind)
                    .nested_hook()
                    .push_num(hook.cast_unsigned());
                hook.push_priority(priority);
            }
            for (chain, expressions) in &self.rules {
                let request = batch.request().set_create().set_append();
                let mut rule = request.op_newrule_do(header);
                let rule = rule.encode().push_table(TABLE).push_chain(chain);
                rule.nested_expressions().as_vec_mut().extend(expressions);
            }
        })
    }

    /// Counts the installed rules. `nft flush table` keeps the table and its set, so only the number of rules reveals a flush.
    fn count_rules(&mut self) -> io::Result<usize> {
        let header = netfilter::header(self.address);
        let mut request = Request::new().op_getrule_dump(&header);
        request.encode().push_table(TABLE);
        let mut rules = self.socket.request(&request)?;
        let mut count = 0;
        while let Some(rule) = rules.recv() {
            rule?;
            count += 1;
        }
        Ok(count)
    }

    fn refresh(&mut self, is_owner: bool) {
        let mut done = self.renew(is_owner);
        let is_missing = match &done {
            Ok(()) => self
                .count_rules()
                .is_ok_and(|count| count < self.rules.len()),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        if is_missing {
            tracing::warn!(
                event = "rulesMissing",
                "nftables rules were deleted, adding them again"
            );
            done = self.install().and_then(|()| self.renew(is_owner));
        }
        if let Err(error) = done {
            tracing::error!(op = "updateRules", %error, "cannot update nftables rules");
        }
    }

    /// Renews the VIP's timeout by flushing and refilling the set. Adding an existing element again would not renew it.
    fn renew(&mut self, is_owner: bool) -> io::Result<()> {
        netfilter::transaction(&mut self.socket, self.address, |header, batch| {
            // A delete request without elements flushes the set.
            let mut all = batch.request().op_delsetelem_do(header);
            all.encode().push_table(TABLE).push_set(OWN);
            drop(all);
            if is_owner {
                let mut request = batch.request().set_create().op_newsetelem_do(header);
                let list = request.encode().push_table(TABLE).push_set(OWN);
                let mut element = list.nested_elements().nested_elem();
                netfilter::push_element_timeout(&mut element, OWN_TIMEOUT);
                element.nested_key().push_value(&octets(self.address));
            }
        })
    }

    fn forget(&mut self, which: Entries) {
        if let Err(error) = conntrack::forget(&mut self.socket, self.address, which) {
            tracing::warn!(
                op = "deleteConnections",
                %error,
                "cannot delete tracked connections, those of this node's pods may hang"
            );
        }
    }
}
