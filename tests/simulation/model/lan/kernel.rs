//! The nodes' kernels: conntrack, and the rules that pass packets on.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_core::speaker::handover::{
    ConnectionCounts, Count, ENOUGH_PASSES, Inactive, Ingress, MAX_PASSES, NextHops, RULE_TIMEOUT,
    TICKLE_PAUSES, TRAFFIC_TIMEOUT, Traffic,
};
use ferrolb_core::speaker::nodes::LinkProbe;
use ferrolb_protocols::layer2::MacAddr;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::clients::{Connection, Progress};
use super::connection::Plug;
use super::{Event, INTERFACE_INDEX, Lan, ROUTER, State, mac_of, node_at, now};
use ferrolb::net::handover::WorkDone;
use ferrolb::run::speaker::netfilter::Netfilter;

/// As in `net::liveness`.
const LINK_TIMEOUT: Duration = Duration::from_millis(300);

/// Linux's `nf_conntrack_tcp_timeout_time_wait`.
const TIME_WAIT: Duration = Duration::from_secs(120);

/// What a node's kernel keeps when its speaker exits.
#[derive(Debug, Default)]
pub(super) struct Tables {
    /// The next hops, and when they were last set.
    rules: Option<(Arc<NextHops>, Instant)>,
    passed: BTreeMap<IpAddr, Instant>,
    received: BTreeMap<IpAddr, Instant>,
    /// When the last connection to each IP has closed, unless its entry was deleted.
    closed: BTreeMap<IpAddr, Instant>,
    /// When the running count began.
    counting_since: Option<Instant>,
    counts: usize,
    transactions: usize,
}

impl Tables {
    /// The next hops, unless they have expired.
    fn next_hops(&self) -> Option<&NextHops> {
        let (next_hops, set_at) = self.rules.as_ref()?;
        (now() < *set_at + RULE_TIMEOUT).then_some(next_hops)
    }

    fn has_closed_entries(&self, ip: IpAddr) -> bool {
        self.closed
            .get(&ip)
            .is_some_and(|at| now() < *at + TIME_WAIT)
    }
}

/// What happens to a packet of a client.
pub(super) enum Fate {
    Delivered,
    /// With the nodes that the packet has visited, or at which it was lost. The client repeats the packet.
    Dropped(Vec<usize>),
    /// With the nodes that the packet has visited.
    Reset(Vec<usize>),
}

impl State {
    /// Leaves the entry of a closed connection on a node, and returns the other nodes that have such entries, with the time of their newest.
    pub(super) fn close_short_connection(
        &mut self,
        ip: IpAddr,
        node: usize,
    ) -> BTreeMap<usize, Instant> {
        let tables = self.tables.entry(node).or_default();
        tables.closed.insert(ip, now());
        self.tables
            .iter()
            .filter(|(other, tables)| **other != node && tables.has_closed_entries(ip))
            .map(|(other, tables)| (*other, tables.closed[&ip]))
            .collect()
    }

    /// Follows a packet from the node to which the client sends it.
    pub(super) fn send_packet(
        &mut self,
        mut node: usize,
        connection: &Connection,
        progress: &Progress,
    ) -> Fate {
        let (now, ip) = (now(), connection.ip);
        let mut path = Vec::new();
        while self.is_reachable(node) {
            let is_served = self.serves(node, ip);
            let tables = self.tables.entry(node).or_default();
            let interface = INTERFACE_INDEX;
            let next = tables
                .next_hops()
                .and_then(|next_hops| next_hops.get(&Ingress { ip, interface }))
                .copied();
            if next.is_some() && !path.is_empty() {
                tables.received.insert(ip, now);
            }
            if connection.node == Some(node) {
                return Fate::Delivered;
            }
            // A node without a rule behaves as with MetalLB, whatever its closed entries do.
            if next.is_some()
                && progress.captured_by.contains_key(&node)
                && tables.has_closed_entries(ip)
            {
                break;
            }
            path.push(node);
            let limit = |is_withdrawn| {
                usize::from(if is_withdrawn {
                    MAX_PASSES
                } else {
                    ENOUGH_PASSES
                })
            };
            let Some(next) = next.filter(|next| path.len() <= limit(next.is_withdrawn)) else {
                return if is_served {
                    Fate::Reset(path)
                } else {
                    Fate::Dropped(path)
                };
            };
            tables.passed.insert(ip, now);
            node = node_at(SocketAddr::new(next.address, 0));
            if self.site.has_source_guard {
                break;
            }
        }
        path.push(node);
        Fate::Dropped(path)
    }

    /// As `net::handover::tickler`. Returns the time until the last round, which is zero without any connection.
    fn tickle(&mut self, node: usize, is_selected: impl Fn(&Connection) -> bool) -> Duration {
        let mut rounds = vec![now()];
        for pause in TICKLE_PAUSES {
            rounds.push(rounds[rounds.len() - 1] + pause);
        }
        let life = self.hosts[node].life;
        let mut has_any = false;
        for (connection, progress) in &mut self.clients.open {
            if is_selected(connection) {
                progress
                    .tickles
                    .extend(rounds.iter().map(|at| (*at, node, life)));
                has_any = true;
            }
        }
        if !has_any {
            return Duration::ZERO;
        }
        self.log(node, || "tickles".to_owned());
        for at in rounds {
            self.schedule(at, node, Event::Tickle);
        }
        TICKLE_PAUSES.iter().sum()
    }

    /// The MAC addresses that reply to a node's ARP request for another node. `None`: it has no carrier.
    fn probe_link(&mut self, node: usize, ip: IpAddr) -> Option<BTreeSet<MacAddr>> {
        let other = node_at(SocketAddr::new(ip, 0));
        // Of two requests and two replies, one of each has to arrive.
        let mut is_lost = || self.random.index(1000) < 2 * self.loss;
        let are_both_lost = is_lost() && is_lost();
        let replies = [
            (self.is_reachable(other) || self.site.has_arp_suppression).then_some(ip),
            self.site.has_proxy_arp.then_some(ROUTER),
        ];
        let macs = replies.into_iter().flatten().map(mac_of);
        let arrive = self.is_reachable(node) && !are_both_lost;
        (self.unplugged != Some(node)).then(|| macs.filter(|_| arrive).collect())
    }

    /// As `net::handover::count_connections`.
    fn count_connections(&mut self, node: usize, count: &Count) -> ConnectionCounts {
        let ips = &count.ips;
        let is_given_up = |one: &Connection| {
            one.node == Some(node) && ips.contains(&one.ip) && count.gives_up(one.ip, one.pod)
        };
        self.tickle(node, is_given_up);
        let mut counts = ConnectionCounts::new();
        for connection in self.clients.through(node).into_iter().filter(is_given_up) {
            if count.timed_out.contains(&connection.ip) {
                *counts.entry(connection.ip).or_default() += 1;
            }
            let exception = self.why_ended(node, &connection);
            self.clients.forget(connection, exception);
        }
        let tables = self.tables.entry(node).or_default();
        tables.counting_since = None;
        tables.counts += 1;
        let stays = |ip: &IpAddr, closed_at: Instant| {
            count
                .closed_before
                .get(ip)
                .is_none_or(|time| closed_at > *time)
        };
        tables.closed.retain(|ip, at| stays(ip, *at));
        for (connection, progress) in &mut self.clients.open {
            if ips.contains(&connection.ip) {
                progress
                    .captured_by
                    .retain(|other, at| *other != node || stays(&connection.ip, *at));
                if connection.node == Some(node) {
                    *counts.entry(connection.ip).or_default() += 1;
                }
            }
        }
        counts
    }
}

impl Lan {
    /// Sets how much longer than usual a node needs to read its conntrack table.
    pub(crate) fn slow_down_counts(&self, node: usize, delay: Duration) {
        self.lock().hosts[node].faults.count_delay = delay;
    }

    /// How often a node has read its conntrack table.
    pub(crate) fn counts(&self, node: usize) -> usize {
        self.lock().tables[&node].counts
    }

    /// How often a node has changed its next hops.
    pub(crate) fn transactions(&self, node: usize) -> usize {
        self.lock().tables[&node].transactions
    }

    /// How many rules for passing packets on all nodes have.
    pub(crate) fn next_hops(&self) -> usize {
        let state = self.lock();
        let rules = state.tables.values().flat_map(|tables| &tables.rules);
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
        self.plug.act(|state| {
            let installed = &mut state.tables.entry(node).or_default().rules;
            let before = std::mem::replace(installed, rules.clone());
            let [before, after] =
                [before, rules].map(|rules| rules.map(|(next_hops, _)| next_hops));
            if before != after {
                state.tables.entry(node).or_default().transactions += 1;
                state.log(node, || format!("next hops {after:?}"));
            }
        });
    }
}

impl Netfilter for Kernel {
    fn check(&self) -> BoxFuture<'static, Result<(), Inactive>> {
        let state = self.plug.lan.lock();
        let result = if !self.has_capability {
            Err(Inactive::NoCapability)
        } else if state.hosts[self.plug.node].faults.hides_translation {
            Err(Inactive::NoTranslation)
        } else {
            Ok(())
        };
        std::future::ready(result).boxed()
    }

    fn count_connections(
        &self,
        count: Count,
    ) -> BoxFuture<'static, Result<ConnectionCounts, Inactive>> {
        let (lan, node) = (self.plug.lan.clone(), self.plug.node);
        let time = Duration::from_millis(5) + lan.lock().hosts[node].faults.count_delay;
        lan.lock().tables.entry(node).or_default().counting_since = Some(now());
        tokio::time::sleep(time)
            .map(move |()| Ok(lan.act(|state| state.count_connections(node, &count))))
            .boxed()
    }

    /// A count takes a step each second.
    fn work_done(&self) -> WorkDone {
        let state = self.plug.lan.lock();
        let since = state
            .tables
            .get(&self.plug.node)
            .and_then(|tables| tables.counting_since);
        WorkDone {
            steps: since.map_or(0, |since| (now() - since).as_secs()),
            ..WorkDone::default()
        }
    }

    fn install(&mut self) -> Result<BTreeSet<IpAddr>, Inactive> {
        let state = self.plug.lan.lock();
        let tables = state.tables.get(&self.plug.node);
        let next_hops = tables.and_then(Tables::next_hops).into_iter().flatten();
        Ok(next_hops.map(|(ingress, _)| ingress.ip).collect())
    }

    fn remove(&mut self) {
        self.set_rules(None);
    }

    fn set_other_interfaces(&mut self, indexes: BTreeSet<u32>) {
        assert!(indexes.is_empty(), "a simulated node has one interface");
    }

    fn set_ipv6_only_interfaces(&mut self, indexes: BTreeSet<u32>) {
        assert!(indexes.is_empty(), "a simulated node has one interface");
    }

    fn set_next_hops(&mut self, next_hops: &Arc<NextHops>) -> Result<(), Inactive> {
        self.set_rules(Some((next_hops.clone(), now())));
        Ok(())
    }

    fn traffic(&mut self) -> Traffic {
        let mut state = self.plug.lan.lock();
        let tables = state.tables.entry(self.plug.node).or_default();
        let recent = |times: &BTreeMap<IpAddr, Instant>| {
            let recent = times
                .iter()
                .filter(|(_, at)| now() < **at + TRAFFIC_TIMEOUT);
            recent.map(|(ip, _)| *ip).collect()
        };
        Traffic {
            passed: recent(&tables.passed),
            received: recent(&tables.received),
        }
    }

    fn tickle_own(&self, ips: BTreeSet<IpAddr>) -> BoxFuture<'static, ()> {
        let node = self.plug.node;
        let is_own = |one: &Connection| one.node == Some(node) && ips.contains(&one.ip);
        let time = self.plug.lan.act(|state| state.tickle(node, is_own));
        tokio::time::sleep(time).boxed()
    }

    fn probe_link(&self, probe: LinkProbe) -> BoxFuture<'static, Option<bool>> {
        let macs = self.plug.lan.lock().probe_link(self.plug.node, probe.ip);
        let reply = macs.map(|macs| probe.is_answered_by(&macs));
        let time = match reply {
            Some(true) => Duration::from_millis(1),
            _ => LINK_TIMEOUT,
        };
        tokio::time::sleep(time).map(move |()| reply).boxed()
    }
}
