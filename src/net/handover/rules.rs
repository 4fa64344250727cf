//! Keeps the next hops in the [table](super::table) up to date.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_core::speaker::handover::{Inactive, Ingress, NextHops, RULE_RENEWAL, Traffic};

use super::sets::{self, CHUNK};
use super::table::{Table, declare, families};
use super::why_inactive;
use crate::net::netfilter::transaction;
use crate::net::netlink::NetlinkSocket;

/// The tables of this node. Dropping the value leaves them in place. All methods block until the kernel has made the change.
pub struct Rules {
    table: Table,
    socket: NetlinkSocket,
    /// What the kernel has, and when its timeouts began. `None`: unknown, such as the next hops of the previous speaker.
    installed: Option<(Arc<NextHops>, Instant)>,
    other_interfaces: BTreeSet<u32>,
    ipv6_only_interfaces: BTreeSet<u32>,
    /// Whether the other interfaces have changed since the next hops were last set.
    has_new_interfaces: bool,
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
            other_interfaces: BTreeSet::new(),
            ipv6_only_interfaces: BTreeSet::new(),
            has_new_interfaces: false,
        }
    }

    /// Adds the tables, or replaces their rules. Returns the IPs of the existing next hops, which stay in effect until [`Rules::set_next_hops`].
    ///
    /// # Errors
    /// The capability `NET_ADMIN` or a kernel module is missing.
    pub fn install(&mut self) -> Result<BTreeSet<IpAddr>, Inactive> {
        families()
            .try_for_each(|like| {
                let was_enabled = self.table.is_enabled(&mut self.socket, like);
                transaction(&mut self.socket, like, |header, batch| {
                    declare(&self.table, header, batch, like);
                    if was_enabled {
                        self.table.enable(header, batch, like);
                    }
                })
            })
            .map_err(why_inactive)?;
        Ok(self.table.moved_ips(&mut self.socket))
    }

    /// Stops passing packets on, and deletes the tables.
    pub fn remove(&mut self) {
        self.installed = None;
        self.table.remove(&mut self.socket);
    }

    /// Sets the interfaces whose packets take the default next hops. [`Rules::set_next_hops`] gives them to the kernel.
    pub fn set_other_interfaces(&mut self, indexes: BTreeSet<u32>) {
        self.other_interfaces = indexes;
        self.has_new_interfaces = true;
    }

    /// Sets the interfaces that the IPv4 table leaves out of the other interfaces.
    pub fn set_ipv6_only_interfaces(&mut self, indexes: BTreeSet<u32>) {
        self.ipv6_only_interfaces = indexes;
        self.has_new_interfaces = true;
    }

    /// The other interfaces for the table of an IP family. A table without next hops names none, because `nft -f` rejects a whole saved
    /// ruleset if one of its interfaces does not exist yet at boot.
    fn interfaces_of(&self, like: IpAddr, next_hops: &NextHops) -> BTreeSet<u32> {
        if !has_family(next_hops, like) {
            BTreeSet::new()
        } else if like.is_ipv4() {
            &self.other_interfaces - &self.ipv6_only_interfaces
        } else {
            self.other_interfaces.clone()
        }
    }

    /// Replaces the next hops. Call this every second: it also renews their timeouts, and installs rules again that have vanished.
    ///
    /// # Errors
    /// The kernel rejects the change.
    pub fn set_next_hops(&mut self, wanted: &Arc<NextHops>) -> Result<(), Inactive> {
        let now = Instant::now();
        if let Some((installed, since)) = self.installed.take()
            && self.is_intact(&installed, wanted)
        {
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

    /// A reload of the firewall can delete the rules, or restore saved ones. Without rules, the other speakers would take the missing
    /// confirmations for dropped packets. Restored rules would cost CPU time for each packet although no IP has moved.
    fn is_intact(&mut self, installed: &NextHops, wanted: &NextHops) -> bool {
        families().all(|like| {
            self.table.is_enabled(&mut self.socket, like) == has_family(installed, like)
                && (!has_family(wanted, like) || self.table.has_rules(&mut self.socket, like))
        })
    }

    fn replace_all(&mut self, wanted: &NextHops) -> io::Result<()> {
        let name = &self.table.name;
        for like in families() {
            let keys: Vec<&Ingress> = wanted
                .keys()
                .filter(|key| key.ip.is_ipv4() == like.is_ipv4())
                .collect();
            let interfaces = self.interfaces_of(like, wanted);
            let mut chunks = keys.chunks(CHUNK);
            transaction(&mut self.socket, like, |header, batch| {
                declare(&self.table, header, batch, like);
                if !keys.is_empty() {
                    self.table.enable(header, batch, like);
                }
                sets::replace_other_interfaces(name, header, batch, &interfaces);
                sets::flush_next_hops(name, header, batch);
                let first = chunks.next().unwrap_or_default();
                sets::add_next_hops(name, header, batch, first, wanted);
            })?;
            for chunk in chunks {
                transaction(&mut self.socket, like, |header, batch| {
                    sets::add_next_hops(name, header, batch, chunk, wanted);
                })?;
            }
        }
        self.has_new_interfaces = false;
        Ok(())
    }

    /// Replaces each changed element without a gap. `renews` replaces all, because adding an existing one would not renew its timeout.
    fn change(&mut self, installed: &NextHops, wanted: &NextHops, renews: bool) -> io::Result<()> {
        let name = &self.table.name;
        for like in families() {
            let new = wanted.keys().filter(|key| !installed.contains_key(key));
            let keys: Vec<&Ingress> = installed
                .keys()
                .chain(new)
                .filter(|key| key.ip.is_ipv4() == like.is_ipv4())
                .filter(|key| renews || installed.get(key) != wanted.get(key))
                .collect();
            let (was_used, is_used) = (has_family(installed, like), has_family(wanted, like));
            // A table without next hops gets no transaction for a new interface, and catches up with its first next hop.
            let needs_interfaces = is_used != was_used || is_used && self.has_new_interfaces;
            if keys.is_empty() && !needs_interfaces {
                continue;
            }
            let interfaces = self.interfaces_of(like, wanted);
            let mut chunks = keys.chunks(CHUNK);
            transaction(&mut self.socket, like, |header, batch| {
                match (was_used, is_used) {
                    (false, true) => self.table.enable(header, batch, like),
                    (true, false) => self.table.disable(header, batch),
                    _ => {}
                }
                if needs_interfaces {
                    sets::replace_other_interfaces(name, header, batch, &interfaces);
                }
                let first = chunks.next().unwrap_or_default();
                sets::delete_next_hops(name, header, batch, first, installed);
                sets::add_next_hops(name, header, batch, first, wanted);
            })?;
            for chunk in chunks {
                transaction(&mut self.socket, like, |header, batch| {
                    sets::delete_next_hops(name, header, batch, chunk, installed);
                    sets::add_next_hops(name, header, batch, chunk, wanted);
                })?;
            }
        }
        self.has_new_interfaces = false;
        Ok(())
    }

    /// The IPs for which the rules have lately passed on or received packets.
    pub fn traffic(&mut self) -> Traffic {
        self.table.traffic(&mut self.socket)
    }
}

fn has_family(next_hops: &NextHops, like: IpAddr) -> bool {
    next_hops
        .keys()
        .any(|key| key.ip.is_ipv4() == like.is_ipv4())
}
