//! Schedules what the table needs besides gossip: probes of other nodes' kernels, and reads of their Nodes.
//!
//! A few speakers monitor each node. They ping it while it is a member, so that a timeout means something when its speaker fails or
//! exits. Any speaker checks a node without a speaker while a protected IP depends on that node, and the links of the nodes to which it
//! passes packets.
//!
//! A partitioned speaker detects the other nodes as dead one after the other, and the first of them looks like a single node failure. A
//! speaker therefore reports a single dead node only after another node, a *witness*, has replied to a probe.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::memberlist::Name;
use ferrolb_protocols::random::Random;

use super::{NodeTable, Row};
use crate::monitors::Monitors;

/// A live node is pinged after this time, and a random part of the same length.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// The first pings of all speakers are spread over this time.
const FIRST_PING: Duration = Duration::from_secs(1);

/// How often a node without a speaker is probed, and a link whose reply is overdue.
pub(super) const REPEAT: Duration = Duration::from_millis(500);

/// How often a link is probed while it replies.
const LINK_INTERVAL: Duration = Duration::from_secs(1);

/// With many links, the intervals grow to this time for each link. Any probe can need an ARP request, and Cisco's ARP inspection disables a
/// port at more than 15 packets per second.
const TIME_PER_LINK: Duration = Duration::from_millis(250);

/// How many nodes are probed when a report needs a witness. One reply is enough.
const WITNESSES: usize = 3;

/// How often the Node of a departed speaker is read. Most restarts are over before the first read.
const READ_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct KernelProbe {
    pub ip: IpAddr,
    /// Several pings and a connection to the kubelet, instead of one ping.
    pub is_full_set: bool,
}

/// A ping to another node's IP on a link of this node. Without a reply, an ARP or NDP request follows, which firewalls let through.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkProbe {
    pub ip: IpAddr,
    /// The node's MAC addresses, or none if they are unknown. A router with proxy ARP also replies for a dead node.
    macs: BTreeSet<MacAddr>,
    /// Whether the last probe has failed, or the node's speaker has departed since.
    is_overdue: bool,
}

impl LinkProbe {
    fn new(row: &Row, ip: IpAddr, is_overdue: bool) -> Self {
        // A speaker gossips the MAC addresses on the links of the pools. Its gossip IP may be on another interface.
        let macs = if row.links().any(|link| link.addr() == ip) {
            row.macs().clone()
        } else {
            BTreeSet::new()
        };
        Self {
            ip,
            macs,
            is_overdue,
        }
    }

    /// Whether one of the MAC addresses that have replied to the ARP or NDP request is the node's.
    pub fn is_answered_by(&self, macs: &BTreeSet<MacAddr>) -> bool {
        macs.iter()
            .any(|mac| self.macs.is_empty() || self.macs.contains(mac))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    Kernel(KernelProbe),
    Link(LinkProbe),
    /// A connection to the kubelet's port of a live node, which shows that no firewall drops such connections.
    Kubelet(IpAddr),
    /// Whether the Node still exists. With the ConfigMap, a speaker watches only its own.
    Node(Name),
}

/// What depends on the checks.
pub(crate) trait Interest {
    /// Whether the pods of dead nodes are marked NotReady.
    fn reports_dead_nodes(&self) -> bool;

    /// Whether this node passes packets on to an IP of another node, or would do so if that IP replied.
    fn depends_on_link(&self, ip: IpAddr) -> bool;

    /// Whether an IP is in a subnet of this node, so that ARP or NDP can reach it.
    fn is_on_link(&self, ip: IpAddr) -> bool;

    /// Whether a Service can have an IP.
    fn is_in_pool(&self, ip: IpAddr) -> bool;
}

#[derive(Debug)]
pub(crate) struct Checks {
    random: Random,
    /// The nodes from which `monitored` was calculated, which takes a hash of each.
    ring_members: BTreeSet<Name>,
    monitored: BTreeSet<Name>,
    due_at: BTreeMap<Check, Instant>,
}

impl Checks {
    pub(crate) fn new(random: Random) -> Self {
        Self {
            random,
            ring_members: BTreeSet::new(),
            monitored: BTreeSet::new(),
            due_at: BTreeMap::new(),
        }
    }

    /// Returns the checks to start now. Call this after a change of the members, every second, and at [`Checks::next_deadline`].
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        table: &NodeTable,
        interest: &impl Interest,
    ) -> Vec<Check> {
        self.update_monitored(now, table, interest.reports_dead_nodes());
        let wanted = self.wanted(now, table, interest);
        self.due_at.retain(|check, _| wanted.contains(check));
        let links_like = |is_overdue: bool| {
            let is_like = |check: &&Check| matches!(check, Check::Link(probe) if probe.is_overdue == is_overdue);
            u32::try_from(wanted.iter().filter(is_like).count()).unwrap_or(u32::MAX)
        };
        let overdue_interval = REPEAT.max(TIME_PER_LINK * links_like(true));
        let link_interval = LINK_INTERVAL.max(TIME_PER_LINK * links_like(false));
        let mut due = Vec::new();
        for check in wanted {
            let (first, interval) = match &check {
                Check::Kernel(probe) if probe.is_full_set => (Duration::ZERO, REPEAT),
                Check::Kernel(_) | Check::Kubelet(_) => (
                    self.random.within(FIRST_PING),
                    PING_INTERVAL + self.random.within(PING_INTERVAL),
                ),
                Check::Link(probe) if probe.is_overdue => (
                    self.random.within(overdue_interval - REPEAT),
                    overdue_interval,
                ),
                Check::Link(_) => (self.random.within(link_interval), link_interval),
                Check::Node(_) => (READ_INTERVAL, READ_INTERVAL),
            };
            let due_at = self.due_at.entry(check.clone()).or_insert(now + first);
            if *due_at <= now {
                *due_at = now + interval;
                due.push(check);
            }
        }
        due
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.due_at.values().copied().min()
    }

    fn update_monitored(&mut self, now: Instant, table: &NodeTable, is_on: bool) {
        let members = table
            .rows()
            .filter(|(_, row)| is_on && row.is_current(now))
            .map(|(name, _)| name);
        if members.clone().eq(&self.ring_members) {
            return;
        }
        self.ring_members = members.clone().cloned().collect();
        let monitors: Monitors = members.chain([&table.this_node]).cloned().collect();
        self.monitored = monitors.monitored_by(&table.this_node).cloned().collect();
    }

    fn wanted(&self, now: Instant, table: &NodeTable, interest: &impl Interest) -> BTreeSet<Check> {
        let probe = |ip, is_full_set| Check::Kernel(KernelProbe { ip, is_full_set });
        let mut wanted: BTreeSet<Check> = self
            .monitored_rows(table)
            .filter_map(|(_, row)| Some(probe(row.gossip_ip()?, row.may_be_down(now))))
            .collect();
        if self.lacks_witness(now, table) {
            let members = self
                .monitored_rows(table)
                .filter(|(_, row)| row.is_member());
            let ips = members.filter_map(|(_, row)| row.gossip_ip());
            wanted.extend(ips.take(WITNESSES).map(|ip| probe(ip, true)));
        }
        for (name, row) in table.rows() {
            let is_monitored = self.monitored.contains(name);
            if is_monitored && row.is_kubelet_unknown() {
                let routed = row.gossip_ip().filter(|ip| !interest.is_on_link(*ip));
                wanted.extend(routed.map(Check::Kubelet));
            }
            let unresponsive = row
                .unresponsive_ip(now)
                .filter(|ip| is_monitored && interest.is_on_link(*ip));
            let links = row
                .links_to_probe()
                .filter(|(ip, _)| interest.depends_on_link(*ip) && Some(*ip) != unresponsive)
                .chain(unresponsive.map(|ip| (ip, true)));
            wanted.extend(
                links.map(|(ip, is_overdue)| Check::Link(LinkProbe::new(row, ip, is_overdue))),
            );
            if row.has_departed() && row.ips().iter().any(|ip| interest.is_in_pool(*ip)) {
                wanted.extend(row.gossip_ip().map(|ip| probe(ip, true)));
                if table.shared.objects.get(name).is_none() {
                    wanted.insert(Check::Node(name.clone()));
                }
            }
        }
        wanted
    }

    fn monitored_rows<'a>(
        &'a self,
        table: &'a NodeTable,
    ) -> impl Iterator<Item = (&'a Name, &'a Row)> {
        self.monitored
            .iter()
            .filter_map(|name| Some((name, table.row(name)?)))
    }

    /// Whether exactly one monitored node seems dead, and no other has replied to a probe since that node's last sign of life.
    ///
    /// A report of several nodes needs no witness, because the controller leaves such failures to Kubernetes.
    fn lacks_witness(&self, now: Instant, table: &NodeTable) -> bool {
        let rows = self.monitored_rows(table).map(|(_, row)| row);
        let (dead, others): (Vec<&Row>, Vec<&Row>) = rows.partition(|row| row.is_dead(now));
        let [dead] = dead[..] else {
            return false;
        };
        let since = dead.last_sign_of_life();
        !others.is_empty() && !others.iter().any(|row| row.has_replied_after(since))
    }

    /// The monitored nodes to report as dead.
    pub(crate) fn dead_nodes(&self, now: Instant, table: &NodeTable) -> BTreeSet<Name> {
        if self.lacks_witness(now, table) {
            return BTreeSet::new();
        }
        self.monitored_rows(table)
            .filter(|(_, row)| row.is_dead(now))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The monitored nodes that are alive, but do not reply to ping.
    pub(crate) fn nodes_without_ping(&self, now: Instant, table: &NodeTable) -> BTreeSet<Name> {
        self.monitored_rows(table)
            .filter(|(_, row)| row.ignores_pings(now))
            .map(|(name, _)| name.clone())
            .collect()
    }
}
