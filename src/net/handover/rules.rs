//! Keeps the next hops in the [table](super::table) up to date.

use std::collections::BTreeSet;
use std::ffi::CStr;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_core::speaker::handover::{
    Inactive, Ingress, NextHops, RULE_RENEWAL, RULE_TIMEOUT, Traffic,
};
use netlink_bindings::nftables::{Chained, Nfgenmsg};

use super::table::{MOVED, NEXT, Table, WITHDRAWN, declare, families};
use super::why_inactive;
use crate::net::netfilter::expressions::octets;
use crate::net::netfilter::{self, transaction};
use crate::net::netlink::NetlinkSocket;

/// The elements of one transaction. A netlink attribute holds 64 KiB, and the socket's buffer 208 KiB.
const CHUNK: usize = 400;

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

impl Rules {
    pub fn of_class(class: Option<&str>) -> Self {
        Self {
            table: Table::of_class(class),
            socket: NetlinkSocket::new(),
            installed: None,
        }
    }

    /// Adds the tables, or replaces their rules. Returns the IPs of the existing next hops, which stay until [`Rules::set_next_hops`].
    ///
    /// # Errors
    /// The capability `NET_ADMIN` or a kernel module is missing.
    pub fn install(&mut self) -> Result<BTreeSet<IpAddr>, Inactive> {
        families()
            .try_for_each(|like| {
                transaction(&mut self.socket, like, |header, batch| {
                    declare(&self.table, header, batch, like)
                })
            })
            .map_err(why_inactive)?;
        self.table.remove_leftover_set(&mut self.socket);
        Ok(self.table.moved_ips(&mut self.socket))
    }

    /// Stops passing packets on, and deletes the tables.
    pub fn remove(&mut self) {
        self.installed = None;
        self.table.remove(&mut self.socket);
    }

    /// Replaces the next hops. Call this every second: it also renews their timeouts, and installs rules again that have vanished.
    ///
    /// # Errors
    /// The kernel rejects the change.
    pub fn set_next_hops(&mut self, wanted: &Arc<NextHops>) -> Result<(), Inactive> {
        let now = Instant::now();
        // A reload of the firewall can delete the rules. The other speakers would take the missing confirmations for dropped packets.
        let is_intact = families().all(|like| {
            let is_needed = wanted.keys().any(|key| key.ip.is_ipv4() == like.is_ipv4());
            !is_needed || self.table.has_rules(&mut self.socket, like)
        });
        if let Some((installed, since)) = self.installed.take().filter(|_| is_intact) {
            let is_due = now >= since + RULE_RENEWAL && !wanted.is_empty();
            // The change fails if elements have expired during a stall.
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
                    self.table.flush_set(set, header, batch);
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
                    delete_elements(&self.table, header, batch, chunk, installed);
                    add_elements(&self.table, header, batch, chunk, wanted);
                })?;
            }
        }
        Ok(())
    }

    /// The IPs for which the rules have lately passed on or received packets.
    pub fn traffic(&mut self) -> Traffic {
        self.table.traffic(&mut self.socket)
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
