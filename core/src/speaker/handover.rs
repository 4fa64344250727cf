//! Connection handover: decides to which node the kernel passes TCP packets that belong to none of this node's connections.
//!
//! A node is a *holder* of an IP while it announces the IP, and afterwards while it has connections to it. The speakers gossip their
//! holdings. The holders of an IP form a [`ring`], and each passes unknown packets to its successor.
//!
//! The speaker calls [`Handover::follow`] for each layer 2 command, and carries out [`Handover::take_requests`] before it sends the command
//! on.
//!
//! A former node ends the connections that it should not keep, such as those to a pod that is gone: see [`backends`]. It deletes their
//! conntrack entries, and sends their clients *tickle ACKs*, because a client that only reads would hang. The replies are reset.
//!
//! No other connection may be tickled. A client's repeated replies look like retransmissions, for which conntrack cuts the timeout of an
//! idle connection to five minutes, and IPVS closes a connection if a NAT router resets a tickle. A node that only passes packets on cannot
//! know whether a connection is lost, and so sends no tickle ACKs for it.
//!
//! The kernel's entries outlast a restart of the speaker, but a node without a speaker cannot update them: if the IP moves twice meanwhile,
//! or another speaker restarts, some connections can be reset. An unreachable holder delays the connections of the holders behind it, until
//! it returns or leaves the ring.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::Command;
use ferrolb_protocols::layer2::interfaces::{LanInterface, Link, LocalNetwork};
use ferrolb_protocols::memberlist::{HandoverReport, Name};
use ipnet::IpNet;

use self::activation::{MIN_ACTIVATION_BACKOFF, Phase};
pub(crate) use self::backends::{Backends, Keep};
use self::counting::Counting;
use self::drops::Drops;
use self::holdings::Holdings;
pub use self::inactive::Inactive;
pub use self::kernel::{
    ConnectionCounts, Count, ENOUGH_PASSES, Ingress, MAX_PASSES, NextHop, NextHops, RULE_RENEWAL,
    RULE_TIMEOUT, Reply, Request, TICKLE_PAUSES, TRAFFIC_TIMEOUT, Traffic,
};
use self::ring::Rings;
use self::successors::Successors;
use crate::config::Config;
use crate::speaker::nodes::NodeTable;
use crate::view::ObjectReference;

mod activation;
mod backends;
mod closed;
mod counting;
mod drops;
mod flapping;
mod holdings;
mod inactive;
mod interfaces;
mod kernel;
mod ring;
mod schedule;
mod successors;
#[cfg(test)]
mod tests;

/// What handover has to know about the Services.
pub(crate) trait Services {
    /// The IPs of all Services in pools that use layer 2.
    fn layer2_ips(&self) -> BTreeSet<IpAddr>;

    fn is_assigned(&self, ip: IpAddr) -> bool;

    /// The wanted IPs, once with each Service that has them.
    fn references(&self, is_wanted: impl Fn(IpAddr) -> bool) -> Vec<(IpAddr, ObjectReference)>;

    /// The [kept](Backends::kept) endpoints of those wanted IPs that BGP does not announce, if they are known for all Services of the IP.
    fn backends(
        &self,
        is_wanted: impl Fn(IpAddr) -> bool,
        keep: Keep,
    ) -> BTreeMap<IpAddr, Arc<[IpAddr]>>;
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
pub(crate) struct Handover {
    this_node: Name,
    phase: Phase,
    backoff: Duration,
    /// Whether [`Handover::prepare_for_return`] has already cut the backoff short.
    has_retried_early: bool,
    /// See [`Layer2Settings::handover_timeout`](crate::config::settings::Layer2Settings::handover_timeout).
    timeout: Option<Duration>,
    /// The addresses of the pools that layer 2 announces.
    pools: Vec<IpNet>,
    /// Whether this node may stop forwarding at any time, because it shuts down or its Node is deleted.
    is_leaving: bool,
    links: BTreeMap<IpNet, Link>,
    /// See [`interfaces`].
    other_interfaces: BTreeSet<u32>,
    /// See [`interfaces::ipv6_only`].
    ipv6_only_interfaces: BTreeSet<u32>,
    own: Holdings,
    counting: Counting,
    successors: Successors,
    /// When the next hops were calculated. `None`: they are outdated.
    calculated_at: Option<Instant>,
    drops: Drops,
    /// Since when the EndpointSlices have been watched without a gap. `None`: they may be outdated.
    endpoints_current_since: Option<Instant>,
    /// Whether the Node has the annotation of `ferrolb drain --reset`.
    is_reset_requested: bool,
    requests: Vec<Request>,
}

impl Handover {
    pub(crate) fn new(now: Instant, this_node: Name) -> Self {
        Self {
            this_node,
            phase: Phase::Unwanted(Inactive::Starting),
            backoff: MIN_ACTIVATION_BACKOFF,
            has_retried_early: false,
            timeout: None,
            pools: Vec::new(),
            is_leaving: false,
            links: BTreeMap::new(),
            other_interfaces: BTreeSet::new(),
            ipv6_only_interfaces: BTreeSet::new(),
            own: Holdings::default(),
            counting: Counting::new(now),
            successors: Successors::default(),
            calculated_at: None,
            drops: Drops::default(),
            endpoints_current_since: Some(now),
            is_reset_requested: false,
            requests: Vec::new(),
        }
    }

    /// Has the next hops calculated again. Call this when the table of nodes has changed.
    pub(crate) fn invalidate(&mut self) {
        self.calculated_at = None;
    }

    pub(crate) fn set_links(&mut self, links: BTreeMap<IpNet, Link>) {
        self.links = links;
        self.invalidate();
    }

    pub(crate) fn select_interfaces(&mut self, candidates: &[LanInterface], config: &Config) {
        let selected = interfaces::select(candidates, config);
        if selected != self.other_interfaces {
            self.other_interfaces.clone_from(&selected);
            self.requests.push(Request::SetOtherInterfaces(selected));
            self.invalidate();
        }
    }

    /// Call this after [`Handover::configure`], because the result depends on the pools.
    pub(crate) fn follow_reverse_path_filters(&mut self, local: &LocalNetwork) {
        let ipv6_only = interfaces::ipv6_only(local, &self.pools);
        if ipv6_only != self.ipv6_only_interfaces {
            self.ipv6_only_interfaces.clone_from(&ipv6_only);
            self.requests
                .push(Request::SetIpv6OnlyInterfaces(ipv6_only));
            self.invalidate();
        }
    }

    /// A leaving node gossips no holdings, so that its clients are reset while it still forwards. It keeps its rules for the other holders.
    pub(crate) fn set_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving;
    }

    pub(crate) fn set_endpoints_current(&mut self, now: Instant, are_current: bool) {
        self.endpoints_current_since = are_current.then_some(now);
    }

    /// Follows whether the operator wants this node to end the connections of the IPs that it no longer announces.
    pub(crate) fn set_reset_requested(&mut self, now: Instant, is_requested: bool) {
        if is_requested && !self.is_reset_requested {
            tracing::info!(
                event = "drainReset",
                "the annotation of the node requests a reset, ending the connections to the IPs that other nodes announce"
            );
            self.counting.reset_requested_at = Some(now);
            self.own.request_count(now);
        }
        self.is_reset_requested = is_requested;
    }

    pub(crate) fn resets_connections(&self) -> bool {
        self.is_reset_requested && self.is_active()
    }

    /// Whether the node shuts down, and has to tell its clients.
    pub(crate) fn must_tickle(&self) -> bool {
        self.is_leaving && self.is_active()
    }

    /// Tickles the clients of this node once the other nodes have taken over. An IP that none of them can announce stays in the clients'
    /// neighbour caches, and its connections go on working if only the speaker stops.
    pub(crate) fn tickle_before_shutdown(&mut self, taken_over: &BTreeSet<IpAddr>) {
        let ips = self.own.ips().filter(|ip| taken_over.contains(ip));
        self.requests.push(Request::TickleOwn(ips.collect()));
    }

    /// Follows which IPs this node announces.
    pub(crate) fn follow(&mut self, now: Instant, command: &Command, nodes: &NodeTable) {
        let (ip, is_announced) = match *command {
            Command::Announce(ip) | Command::AnnounceOn(ip, _) => (ip, true),
            Command::Withdraw(ip) => (ip, false),
            // Other nodes have got connections although this one has never withdrawn the IPs, as in a false alarm.
            Command::AnnounceAgain => {
                self.own.announced_again(now);
                for ip in self.successors.names.keys() {
                    self.own.request_cleanup(now, *ip);
                }
                return;
            }
            _ => return,
        };
        let begins_suspension = self.own.set_announced(now, ip, is_announced);
        if !self.is_active() {
            self.own.forget(ip);
        } else if begins_suspension {
            tracing::warn!(
                event = "handoverSuspended",
                %ip,
                "the IP keeps moving between nodes, resetting its connections at each move until that stops"
            );
            self.invalidate();
        }
        if self.successors.names.contains_key(&ip) {
            self.own.request_cleanup(now, ip);
        }
        // Most IPs are new and have no other holder. Thousands of those must not cause a calculation each.
        if self.calculated_at.is_some() && Rings::new(nodes, now).holders(ip).next().is_some() {
            self.invalidate();
        }
    }

    /// Lets holdings expire, renews the rules, and starts a count if one is due. Call this every second once the speaker announces.
    pub(crate) fn tick(&mut self, now: Instant, nodes: &NodeTable, services: &impl Services) {
        for ip in self.own.flapping.expire(now) {
            if self.is_active() {
                tracing::info!(event = "handoverResumed", %ip, "the IP has stopped moving, handing its connections over again");
                self.invalidate();
            }
        }
        self.own.closed.expire(now);
        if !self.is_active() {
            return;
        }
        let rings = Rings::new(nodes, now);
        if self.own.expire(now, self.timeout.unwrap_or_default())
            || self
                .calculated_at
                .is_some_and(|at| rings.have_changed_since(at))
        {
            self.invalidate();
        }
        if !self.update_next_hops(now, nodes) {
            self.requests
                .push(Request::SetNextHops(self.successors.next_hops.clone()));
        }
        self.count_if_due(now, nodes, services);
        if self.successors.next_hops.is_empty() {
            self.own.set_received(BTreeSet::new());
            self.drops.clear();
        } else {
            self.requests.push(Request::ReadTraffic);
        }
    }

    /// Compares what this node has passed on with what its successors report, and gives up if the packets do not arrive.
    pub(crate) fn compare_traffic(&mut self, now: Instant, traffic: Traffic, nodes: &NodeTable) {
        self.own.set_received(traffic.received);
        let successor_of = |ip: IpAddr| {
            let has_carrier = self
                .links
                .iter()
                .any(|(own, link)| own.contains(&ip) && link.has_carrier);
            self.successors.names.get(&ip).filter(|_| has_carrier)
        };
        if let Some(name) = self.drops.observe(traffic.passed, successor_of, nodes) {
            self.fail(now, Inactive::Dropped(name));
        }
    }

    /// Gives the kernel new next hops if they are outdated, and returns whether they were. Until the first call, the kernel keeps those of
    /// the previous process.
    pub(crate) fn update_next_hops(&mut self, now: Instant, nodes: &NodeTable) -> bool {
        if self.calculated_at.is_some() {
            return false;
        }
        self.calculated_at = Some(now);
        if !self.is_active() {
            self.successors = Successors::default();
            return true;
        }
        self.own.linger(now, &self.successors.inherited);
        let rings = Rings::new(nodes, now);
        let successors = Successors::calculate(
            &self.this_node,
            &self.own,
            &self.links,
            &self.other_interfaces,
            &rings,
        );
        let before = std::mem::replace(&mut self.successors, successors);
        let names = &self.successors.names;
        for (ip, name) in names {
            if before.names.get(ip) != Some(name) {
                self.own.request_cleanup(now, *ip);
            }
        }
        for ip in self.successors.with_other_announcers_than(&before) {
            self.own.announced_elsewhere(now, ip);
        }
        let is_joining = nodes.is_joining(&self.this_node);
        let former_nodes = names
            .keys()
            .filter(|ip| is_joining && self.own.has_just_taken(now, **ip))
            .map(|ip| (*ip, rings.former_nodes(*ip)))
            .collect();
        self.own.closed.follow_withdrawals(now, former_nodes);
        if before.next_hops != self.successors.next_hops {
            self.own.flapping.record_transaction(now);
        }
        self.requests
            .push(Request::SetNextHops(self.successors.next_hops.clone()));
        true
    }

    pub(crate) fn take_requests(&mut self) -> Vec<Request> {
        std::mem::take(&mut self.requests)
    }

    /// See [`Interest::depends_on_link`](crate::speaker::nodes::Interest::depends_on_link).
    pub(crate) fn depends_on_link(&self, ip: IpAddr) -> bool {
        self.successors.links.contains(&ip)
    }

    /// Whether connections may depend on this node's place in a ring.
    pub(crate) fn is_holder(&self) -> bool {
        self.is_active() && self.own.ips().next().is_some()
    }

    /// What this speaker gossips.
    pub(crate) fn report(&self) -> Option<HandoverReport> {
        let addresses = self
            .links
            .iter()
            .filter(|(own, link)| {
                link.has_carrier && self.pools.iter().any(|pool| overlaps(own, pool))
            })
            .map(|(own, _)| *own);
        self.is_active().then(|| HandoverReport {
            addresses: addresses.collect(),
            holdings: Some(match self.is_leaving {
                true => Arc::default(),
                false => Arc::new(self.own.flags(|ip| self.successors.has_rule(ip))),
            }),
        })
    }

    /// Why a false alarm would reset connections, if it would. The default of `fast-detection` depends on this.
    pub(crate) fn gap(&self, now: Instant, nodes: &NodeTable) -> Option<String> {
        if self.pools.is_empty() {
            return None;
        }
        // A speaker without handover still counts while it restarts.
        let inactive = nodes
            .rows()
            .find(|(_, row)| row.is_current(now) && row.holdings().is_none())
            .map(|(name, _)| name);
        if let Some(node) = Some(&self.this_node)
            .filter(|_| !self.is_active())
            .or(inactive)
        {
            return Some(format!("connection handover is not active on {node}"));
        }
        let outside = self.pools.iter().find(|pool| !self.covers(pool, nodes))?;
        Some(format!(
            "connection handover needs node IPs in the subnet of {}",
            outside.addr()
        ))
    }

    /// Whether a node has an IP in the subnet of these addresses. Packets are passed on only to such IPs.
    pub(crate) fn covers(&self, addresses: &IpNet, nodes: &NodeTable) -> bool {
        let others = nodes.rows().flat_map(|(_, row)| row.links());
        self.links
            .keys()
            .chain(others)
            .any(|subnet| overlaps(subnet, addresses))
    }

    pub(crate) fn moved_ips(&self) -> impl Iterator<Item = MovedIp> {
        self.own.ips().filter_map(|ip| {
            let next = self.successors.names.get(&ip).cloned();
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
