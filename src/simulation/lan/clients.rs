//! The clients' open connections, and the nodes' kernels that pass their packets on.
//!
//! The clients are as unlucky as possible: after every change of the network, they open a connection to each IP and send a packet on every
//! open one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_core::handover::{
    ConnectionCounts, Inactive, Ingress, MAX_PASSES, NextHops, RULE_TIMEOUT, Traffic,
};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::connection::Plug;
use super::{INTERFACE_INDEX, Lan, State, node_at, now};
use ferrolb::run::speaker::handover::Netfilter;

/// As in `net::handover::rules`.
const PASSED_TIMEOUT: Duration = Duration::from_secs(5);
const RECEIVED_TIMEOUT: Duration = Duration::from_secs(30);

/// A node that clients cannot reach for longer counts as dead: that is memberlist's shortest timeout.
const LONGEST_OUTAGE: Duration = Duration::from_secs(4);

/// A node that was partitioned for longer has declared the others dead, and tells them so when it returns. Until they have refuted that,
/// every node may take every IP, and lost connections do not count.
const HEALING: Duration = Duration::from_secs(5);

/// As in `layer2::gratuitous`.
const REPETITIONS: Duration = Duration::from_millis(4400);

/// Clients begin to use a new IP after this time. With the first pool, speakers announce before they have activated handover.
const FIRST_USE: Duration = Duration::from_secs(2);

/// What a node's kernel keeps when its speaker exits.
#[derive(Debug, Default)]
struct Tables {
    /// The next hops, and when they were last set.
    rules: Option<(Arc<NextHops>, Instant)>,
    passed: BTreeMap<IpAddr, Instant>,
    received: BTreeMap<IpAddr, Instant>,
    unreachable_since: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Clients {
    /// The node whose gratuitous ARP came last. Entries never expire, so that a missing announcement shows.
    neighbours: BTreeMap<IpAddr, usize>,
    first_announced: BTreeMap<IpAddr, Instant>,
    /// When each node last began to send gratuitous ARP for an IP.
    gratuitous: BTreeMap<(IpAddr, usize), Instant>,
    /// The IP and the node of each connection. More of the same kind would fare alike.
    open: BTreeSet<(IpAddr, usize)>,
    lost: Vec<(IpAddr, String)>,
    healed_at: Option<Instant>,
    tables: BTreeMap<usize, Tables>,
}

impl State {
    fn is_reachable(&self, node: usize) -> bool {
        !self.hosts[node].faults.is_cut && self.unplugged != Some(node)
    }

    /// After a node has withdrawn an IP, the last word is that of an owner whose gratuitous ARP is still being repeated.
    pub(super) fn repeat_gratuitous(&mut self, ip: IpAddr) {
        for owner in self.owners(ip) {
            let sent_at = self.clients.gratuitous.get(&(ip, owner));
            if sent_at.is_some_and(|at| now() < *at + REPETITIONS) {
                self.clients.neighbours.insert(ip, owner);
            }
        }
    }

    pub(super) fn send_gratuitous(&mut self, node: usize, ip: IpAddr) {
        if self.is_reachable(node) {
            self.clients.neighbours.insert(ip, node);
            self.clients.gratuitous.insert((ip, node), now());
            self.clients.first_announced.entry(ip).or_insert_with(now);
        }
    }

    pub(super) fn exchange_packets(&mut self) {
        let now = now();
        for node in 0..self.hosts.len() {
            let is_reachable = self.is_reachable(node);
            let since = &mut self
                .clients
                .tables
                .entry(node)
                .or_default()
                .unreachable_since;
            if since.is_some_and(|since| now > since + LONGEST_OUTAGE) {
                self.clients.open.retain(|(_, through)| *through != node);
                if is_reachable {
                    self.clients.healed_at = Some(now + HEALING);
                }
            }
            *since = (!is_reachable).then(|| since.unwrap_or(now));
        }
        for (ip, node) in self.clients.neighbours.clone() {
            if self.is_reachable(node) && now >= self.clients.first_announced[&ip] + FIRST_USE {
                self.clients.open.insert((ip, node));
            }
        }
        for (ip, node) in self.clients.open.clone() {
            if let Err(path) = self.send_packet(ip, node) {
                self.clients.open.remove(&(ip, node));
                let loss =
                    format!("a connection to {ip} through node {node} was reset after {path:?}");
                if self.clients.healed_at.is_none_or(|at| now >= at) {
                    self.clients.lost.push((ip, loss));
                }
            }
        }
    }

    /// Returns the nodes that the packet has visited if the last one resets the connection. The client repeats a packet that is dropped.
    fn send_packet(&mut self, ip: IpAddr, through: usize) -> Result<(), Vec<usize>> {
        let now = now();
        let mut node = self.clients.neighbours[&ip];
        let mut path = Vec::new();
        while self.is_reachable(node) {
            let tables = self.clients.tables.entry(node).or_default();
            let rules = tables
                .rules
                .as_ref()
                .filter(|(_, set_at)| now < *set_at + RULE_TIMEOUT);
            let interface = INTERFACE_INDEX;
            let next = rules.and_then(|(next_hops, _)| next_hops.get(&Ingress { ip, interface }));
            if next.is_some() && !path.is_empty() {
                tables.received.insert(ip, now);
            }
            if node == through {
                break;
            }
            path.push(node);
            let Some(next) = next.filter(|_| path.len() <= MAX_PASSES.into()) else {
                return Err(path);
            };
            tables.passed.insert(ip, now);
            if self.site.has_source_guard {
                break;
            }
            node = node_at(SocketAddr::new(*next, 0));
        }
        Ok(())
    }
}

impl Lan {
    /// Where the clients send the packets for an IP.
    pub(crate) fn neighbour(&self, ip: IpAddr) -> Option<usize> {
        self.lock().clients.neighbours.get(&ip).copied()
    }

    /// The connections that were reset since the last call although their node was alive.
    pub(crate) fn take_lost_connections(&self) -> Vec<String> {
        let mut state = self.lock();
        state.exchange_packets();
        state.clients.lost.drain(..).map(|(_, loss)| loss).collect()
    }

    /// Speakers that start at the same time may announce before they have found all others, and then know nothing of their connections.
    pub(crate) fn excuse_losses_of_a_joint_start(&self) {
        self.lock().clients.healed_at = Some(now() + HEALING);
    }

    /// Closes all connections. The clients open new ones through the nodes that announce the IPs now.
    pub(crate) fn close_connections(&self) {
        self.lock().clients.open.clear();
    }

    /// Makes the clients forget the IPs that no Service has any more. Their connections end in any case.
    pub(crate) fn keep_clients_of(&self, ips: &BTreeSet<IpAddr>) {
        let clients = &mut self.lock().clients;
        clients.neighbours.retain(|ip, _| ips.contains(ip));
        clients.first_announced.retain(|ip, _| ips.contains(ip));
        clients.gratuitous.retain(|(ip, _), _| ips.contains(ip));
        clients.lost.retain(|(ip, _)| ips.contains(ip));
        clients.open.retain(|(ip, _)| ips.contains(ip));
    }

    /// How many rules for passing packets on all nodes have.
    pub(crate) fn next_hops(&self) -> usize {
        let state = self.lock();
        let rules = state
            .clients
            .tables
            .values()
            .flat_map(|tables| &tables.rules);
        rules.map(|(next_hops, _)| next_hops.len()).sum()
    }
}

pub(super) struct Kernel {
    pub(super) plug: Arc<Plug>,
    pub(super) has_capability: bool,
}

impl Kernel {
    fn set_rules(&self, rules: Option<(Arc<NextHops>, Instant)>) {
        let node = self.plug.node;
        self.plug
            .act(|state| state.clients.tables.entry(node).or_default().rules = rules);
    }
}

impl Netfilter for Kernel {
    fn check(&self) -> BoxFuture<'static, Result<(), Inactive>> {
        let result = self
            .has_capability
            .then_some(())
            .ok_or(Inactive::NoCapability);
        std::future::ready(result).boxed()
    }

    fn count_connections(
        &self,
        ips: BTreeSet<IpAddr>,
    ) -> BoxFuture<'static, Result<ConnectionCounts, Inactive>> {
        let open = &self.plug.lan.lock().clients.open;
        let counts = ips
            .into_iter()
            .filter(|ip| open.contains(&(*ip, self.plug.node)));
        let counts = counts.map(|ip| (ip, 1)).collect();
        tokio::time::sleep(Duration::from_millis(5))
            .map(|()| Ok(counts))
            .boxed()
    }

    fn install(&mut self) -> Result<(), Inactive> {
        Ok(())
    }

    fn remove(&mut self) {
        self.set_rules(None);
    }

    fn set_next_hops(&mut self, next_hops: &Arc<NextHops>) -> Result<(), Inactive> {
        self.set_rules(Some((next_hops.clone(), now())));
        Ok(())
    }

    fn traffic(&mut self) -> Traffic {
        let mut state = self.plug.lan.lock();
        let tables = state.clients.tables.entry(self.plug.node).or_default();
        let recent = |times: &BTreeMap<IpAddr, Instant>, timeout| {
            let recent = times.iter().filter(|(_, at)| now() < **at + timeout);
            recent.map(|(ip, _)| *ip).collect()
        };
        Traffic {
            passed: recent(&tables.passed, PASSED_TIMEOUT),
            received: recent(&tables.received, RECEIVED_TIMEOUT),
        }
    }
}
