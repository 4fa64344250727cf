//! Connection handover: decides to which node the kernel passes TCP packets that belong to none of this node's connections.
//!
//! A node is a *holder* of an IP while it announces the IP, and afterwards while it has connections to it. The speakers gossip their
//! holdings. The holders of an IP form a ring in the order of their names, and each passes unknown packets to its successor, at most
//! [`MAX_PASSES`] times in all. The ring does not depend on which node announces, so it is right before the holders have heard of a move.
//!
//! For the same reason a holder keeps its place while its speaker restarts, or while it may be dead: the nodes never learn of a change at
//! the same instant, and a node that changed places would be skipped in between. Only a holder that has no rule of its own, so that packets
//! end there, comes last as seen from the announcing node.
//!
//! The speaker's event loop calls [`Handover::follow`] for each layer 2 command, and installs [`Handover::next_hops`] before it sends the
//! command on.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::Command;
use ferrolb_protocols::layer2::interfaces::Link;
use ferrolb_protocols::memberlist::{HandoverReport, Metadata, Name};
use ipnet::IpNet;

use self::holdings::{ANNOUNCED, Holdings, RECEIVED};
pub use self::inactive::Inactive;
use self::peers::{Peer, Peers};
use crate::config::Config;

mod holdings;
mod inactive;
mod peers;
#[cfg(test)]
mod tests;

/// How often a packet is passed on at most. In a ring of two, three or six, an unknown packet then ends where the client sent it.
pub const MAX_PASSES: u8 = 6;

/// How long the kernel keeps a next hop, and how often the speaker renews it. The rules outlast a restart, but not an uninstall.
pub const RULE_TIMEOUT: Duration = Duration::from_secs(115);
pub const RULE_RENEWAL: Duration = Duration::from_secs(15);

/// In how many seconds this node may pass packets on before its live successor reports any. That is longer than memberlist's timeout,
/// because a paused speaker reports nothing. The seconds need not follow each other, because a client's retransmissions grow apart.
const MAX_UNCONFIRMED: u32 = 10;

/// A load balancer IP, and the interface on which its packets arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ingress {
    pub ip: IpAddr,
    pub interface: u32,
}

/// The IP of the node to which unknown packets go, on the link where they have arrived.
pub type NextHops = BTreeMap<Ingress, IpAddr>;

/// The number of open connections to each IP that has any.
pub type ConnectionCounts = BTreeMap<IpAddr, u32>;

/// The IPs for which the kernel has lately passed packets on, and received packets that another node passed on.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Traffic {
    pub passed: BTreeSet<IpAddr>,
    pub received: BTreeSet<IpAddr>,
}

/// An IP whose connections are spread over several nodes, or that this node no longer announces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedIp {
    pub ip: IpAddr,
    /// The node to which this one passes unknown packets.
    pub next: Option<Name>,
    /// The connections that still go through this node. `None`: it announces the IP, or has not counted them yet.
    pub connections: Option<u32>,
}

#[derive(Debug)]
pub struct Handover {
    this_node: Name,
    /// See [`Layer2Settings::handover_timeout`](crate::config::settings::Layer2Settings::handover_timeout).
    timeout: Option<Duration>,
    /// The addresses of the pools that layer 2 announces.
    pools: Vec<IpNet>,
    /// Whether the kernel has the rules.
    is_active: bool,
    is_node_deleted: bool,
    links: BTreeMap<IpNet, Link>,
    own: Holdings,
    peers: Peers,
    /// Shared with the rules, which remember what the kernel has. With 10,000 IPs, a copy would take a megabyte.
    next_hops: Arc<NextHops>,
    successors: BTreeMap<IpAddr, Name>,
    /// Whether the next hops have to be calculated again.
    is_outdated: bool,
    /// For each IP, the successor that reports no passed packets, and in how many seconds this node has passed some on.
    unconfirmed: BTreeMap<IpAddr, (Name, u32)>,
}

impl Handover {
    pub fn new(this_node: Name) -> Self {
        Self {
            this_node,
            timeout: None,
            pools: Vec::new(),
            is_active: false,
            is_node_deleted: false,
            links: BTreeMap::new(),
            own: Holdings::default(),
            peers: Peers::default(),
            next_hops: Arc::default(),
            successors: BTreeMap::new(),
            is_outdated: false,
            unconfirmed: BTreeMap::new(),
        }
    }

    /// # Errors
    /// Why this configuration needs no handover.
    pub fn configure(&mut self, config: &Config) -> Result<(), Inactive> {
        self.timeout = config.settings.layer2.handover_timeout;
        self.pools = config
            .pools
            .iter()
            .filter(|pool| config.l2_advertisements_of(pool).next().is_some())
            .flat_map(|pool| pool.addresses.iter().copied())
            .collect();
        if self.pools.is_empty() {
            return Err(Inactive::NoLayer2);
        }
        self.timeout.map(drop).ok_or(Inactive::TurnedOff)
    }

    /// Reports that the rules are installed. `counts` are the connections that the node already has, such as those from before a restart.
    pub fn activate(&mut self, now: Instant, counts: &ConnectionCounts) {
        self.is_active = true;
        self.is_outdated = true;
        self.own.adopt(now, counts);
    }

    pub fn deactivate(&mut self) {
        self.is_active = false;
        self.is_outdated = true;
        self.unconfirmed.clear();
        self.own.forget_former();
    }

    pub fn set_links(&mut self, links: BTreeMap<IpNet, Link>) {
        self.links = links;
        self.is_outdated = true;
    }

    /// `None`: no other speaker has responded.
    pub fn set_members(&mut self, now: Instant, members: Option<&BTreeMap<Name, Metadata>>) {
        let members = members.into_iter().flatten();
        let others = members.filter(|(name, _)| **name != self.this_node);
        self.peers.update(
            now,
            others
                .map(|(name, metadata)| (name, metadata.handover.as_ref()))
                .collect(),
        );
        self.is_outdated = true;
    }

    /// A node that leaves the cluster may stop forwarding at any time, although its kernel still replies.
    pub fn set_node_deleted(&mut self, node: &Name, is_deleted: bool) {
        if *node == self.this_node {
            self.is_node_deleted = is_deleted;
        } else if is_deleted {
            self.peers.stop_probing(node);
        }
    }

    /// Follows which IPs this node announces.
    pub fn follow(&mut self, now: Instant, command: &Command) {
        let ip = match *command {
            Command::Announce(ip) | Command::AnnounceOn(ip, _) => {
                self.own.announce(ip);
                ip
            }
            Command::Withdraw(ip) => {
                self.own.withdraw(now, ip);
                if !self.is_active {
                    self.own.forget(ip);
                }
                ip
            }
            _ => return,
        };
        // Most IPs are new and have no other holder. Thousands of those must not cause a calculation each.
        self.is_outdated = self.is_outdated || self.peers.holders(ip).next().is_some();
    }

    /// Lets holdings and unreachable nodes expire. Call this every second.
    pub fn tick(&mut self, now: Instant) {
        let timeout = self.timeout.unwrap_or_default();
        self.is_outdated |= self.own.expire(now, timeout);
        self.is_outdated |= self.peers.expire(now, timeout);
    }

    /// The addresses of holders without a speaker. Such a node stays in the rings while [`Handover::kernel_replied`] confirms it.
    pub fn addresses_to_probe(&self) -> impl Iterator<Item = IpAddr> {
        self.peers
            .addresses_to_probe()
            .filter(|ip| self.is_active && self.links.keys().any(|own| own.contains(ip)))
    }

    pub fn kernel_replied(&mut self, now: Instant, address: IpAddr) {
        self.peers.confirm(now, address);
    }

    /// The IPs whose connections to count now, if a count is due. A count also deletes the conntrack entries of closed connections, which
    /// would keep the packets of another holder's connection from the same port on this node.
    pub fn take_ips_to_count(&mut self, now: Instant) -> Option<BTreeSet<IpAddr>> {
        self.own.take_ips_to_count(now)
    }

    /// Takes the result of a count that began at `started`.
    pub fn counted(&mut self, now: Instant, started: Instant, counts: &ConnectionCounts) {
        self.own.counted(now, started, counts);
    }

    /// Compares what this node has passed on with what its successors report. Call this every second.
    ///
    /// # Errors
    /// The packets do not arrive. Connections would hang, which is worse than a reset.
    pub fn observe(&mut self, traffic: Traffic) -> Result<(), Inactive> {
        self.own.set_received(traffic.received);
        let silent_successor = |ip: &IpAddr| {
            let name = self.successors.get(ip)?;
            let peer = self.peers.get(name)?;
            (peer.is_present_for(*ip) && !peer.has_flag(*ip, RECEIVED)).then_some(name)
        };
        self.unconfirmed
            .retain(|ip, (name, _)| silent_successor(ip) == Some(name));
        for ip in traffic.passed {
            let Some(name) = silent_successor(&ip) else {
                continue;
            };
            let (_, seconds) = self.unconfirmed.entry(ip).or_insert((name.clone(), 0));
            *seconds += 1;
            if *seconds > MAX_UNCONFIRMED {
                return Err(Inactive::Dropped(name.clone()));
            }
        }
        Ok(())
    }

    /// Calculates the next hops again if something has changed, and returns whether it has.
    pub fn update_next_hops(&mut self) -> bool {
        if !std::mem::take(&mut self.is_outdated) {
            return false;
        }
        let (mut next_hops, mut successors) = (NextHops::new(), BTreeMap::new());
        for ip in self.own.ips().filter(|_| self.is_active) {
            let Some((name, successor)) = self.successor(ip) else {
                continue;
            };
            for (own, link) in self.links.iter().filter(|(own, _)| own.contains(&ip)) {
                if let Some(address) = successor.address_in(own) {
                    let interface = link.index;
                    next_hops.insert(Ingress { ip, interface }, address);
                    successors.insert(ip, name.clone());
                }
            }
        }
        for (ip, name) in &successors {
            // After a false alarm, another node has connections although this one has never withdrawn the IP.
            if self.successors.get(ip) != Some(name) {
                self.own.request_count(*ip);
            }
        }
        (self.next_hops, self.successors) = (Arc::new(next_hops), successors);
        true
    }

    pub fn next_hops(&self) -> &Arc<NextHops> {
        &self.next_hops
    }

    /// The holder that follows this node in the ring of an IP.
    fn successor(&self, ip: IpAddr) -> Option<(&Name, &Peer)> {
        let ring: Vec<_> = self
            .peers
            .holders(ip)
            .filter(|(_, peer)| peer.passes_on(ip))
            .collect();
        let after = ring.iter().find(|(name, _)| **name > self.this_node);
        let next = after.or(ring.first()).copied();
        // A dead end stands just before the announcing node. If no other node announces, the first name takes its place.
        let is_announcer =
            |(_, peer): &(&Name, &Peer)| peer.is_present_for(ip) && peer.has_flag(ip, ANNOUNCED);
        let is_last = match next {
            None => true,
            Some(_) if self.own.announces(ip) => false,
            Some(next) if ring.iter().any(is_announcer) => is_announcer(&next),
            Some(_) => after.is_none(),
        };
        // Of several dead ends, only one can be reached. A live speaker comes first, because it is about to add its rule.
        let dead_end = self
            .peers
            .holders(ip)
            .filter(|(_, peer)| is_last && peer.may_be_dead_end(ip))
            .max_by_key(|(_, peer)| (peer.holds(ip), peer.left_at().is_none(), peer.left_at()));
        dead_end.or(next)
    }

    /// What this speaker gossips.
    pub fn report(&self) -> Option<HandoverReport> {
        let addresses = self
            .links
            .iter()
            .filter(|(own, link)| {
                link.has_carrier
                    && !self.is_node_deleted
                    && self.pools.iter().any(|pool| overlaps(own, pool))
            })
            .map(|(own, _)| *own);
        self.is_active.then(|| HandoverReport {
            addresses: addresses.collect(),
            holdings: Some(Arc::new(
                self.own.flags(|ip| self.successors.contains_key(ip)),
            )),
        })
    }

    /// Why a false alarm would reset connections, if it would. The default of `fast-detection` depends on this.
    pub fn gap(&self) -> Option<String> {
        if self.pools.is_empty() {
            return None;
        }
        let inactive = Some(&self.this_node).filter(|_| !self.is_active);
        if let Some(node) = inactive.or_else(|| self.peers.first_inactive()) {
            return Some(format!("connection handover is not active on {node}"));
        }
        let subnets: BTreeSet<IpNet> = self
            .links
            .keys()
            .chain(self.peers.addresses())
            .map(IpNet::trunc)
            .collect();
        let is_outside = |pool: &&IpNet| !subnets.iter().any(|subnet| overlaps(subnet, pool));
        let outside = self.pools.iter().find(is_outside)?;
        Some(format!(
            "connection handover needs node IPs in the subnet of {}",
            outside.addr()
        ))
    }

    pub fn moved_ips(&self) -> impl Iterator<Item = MovedIp> {
        self.own.ips().filter_map(|ip| {
            let next = self.successors.get(&ip).cloned();
            (next.is_some() || !self.own.announces(ip)).then(|| MovedIp {
                ip,
                next,
                connections: self.own.connections(ip),
            })
        })
    }
}

fn overlaps(one: &IpNet, other: &IpNet) -> bool {
    one.contains(other) || other.contains(one)
}
