//! Runs the speaker's probes in batches, and finds out what sent each reply: a node, `ferrolb vip`, a proxy, or an external device.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::ip_conflicts::Reply;
use ferrolb_core::speaker::{Event, ProbeResult};
use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use futures::future::BoxFuture;
use ipnet::IpNet;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::net::layer2::probe::Replies;
use crate::process::system;

/// See [`crate::net::layer2::probe::probe`].
pub type ProbeFn = Arc<
    dyn Fn(Vec<IpAddr>, Duration) -> BoxFuture<'static, BTreeMap<IpAddr, Replies>> + Send + Sync,
>;

/// How long a probe waits for replies. This delays the IP assignment of each new Service by the same time.
pub const PROBE_TIME: Duration = Duration::from_millis(150);

/// Linux delays the replies of proxy ARP by up to 800 ms (`proxy_delay`).
const PROXY_PROBE_TIME: Duration = Duration::from_millis(900);

/// A MAC address that replies for this many random unassigned IPs of a subnet is an ARP or NDP proxy.
const PROXY_SAMPLES: usize = 3;

/// How long the proxies of a subnet are cached. A pool can begin with dozens of devices, which are found one after the other.
const PROXY_CHECK_LIFETIME: Duration = Duration::from_secs(60);

/// How long a device that keeps replying for an IP is not examined again. It is probed every ten seconds.
const DEVICE_LIFETIME: Duration = Duration::from_secs(600);

/// IPs that are probed at the same time.
const BATCH: usize = 1024;

/// A second batch lets the probe for a new Service overtake a slow batch.
const CONCURRENT_BATCHES: usize = 2;

/// What the speaker knows when a batch starts.
pub(super) struct Surroundings<'a> {
    pub(super) local: LocalNetwork,
    /// The MAC addresses that speakers have gossiped.
    pub(super) node_macs: BTreeSet<MacAddr>,
    /// The IPs of the other speakers.
    pub(super) members: Vec<IpAddr>,
    pub(super) is_assigned: &'a dyn Fn(IpAddr) -> bool,
}

/// The cached results of earlier batches, each with its expiry time.
#[derive(Debug, Clone, Default)]
struct Findings {
    proxies: BTreeMap<IpNet, (BTreeSet<MacAddr>, Instant)>,
    devices: BTreeMap<(IpAddr, MacAddr), Instant>,
}

pub(super) struct Probes {
    probe: ProbeFn,
    pub(super) waiting: BTreeSet<IpAddr>,
    batches: JoinSet<(Vec<(IpAddr, ProbeResult)>, Findings)>,
    findings: Findings,
    /// The subnets whose proxy has already been reported to the user.
    reported: BTreeSet<IpNet>,
}

impl Probes {
    pub(super) fn new(probe: ProbeFn) -> Self {
        Self {
            probe,
            waiting: BTreeSet::new(),
            batches: JoinSet::new(),
            findings: Findings::default(),
            reported: BTreeSet::new(),
        }
    }

    pub(super) fn can_start(&self) -> bool {
        !self.waiting.is_empty() && self.batches.len() < CONCURRENT_BATCHES
    }

    /// Starts a batch of the waiting IPs.
    pub(super) fn start<C: Cluster>(&mut self, cluster: C, surroundings: Surroundings<'_>) {
        let now = Instant::now();
        self.findings.proxies.retain(|_, (_, end)| *end > now);
        self.findings.devices.retain(|_, end| *end > now);
        let ips: BTreeSet<IpAddr> = (0..BATCH).map_while(|_| self.waiting.pop_first()).collect();
        let local = &surroundings.local;
        let is_unused = |ip: IpAddr| {
            let is_own = local.addresses.keys().any(|own| own.addr() == ip);
            let is_known = ips.contains(&ip) || local.gateways.contains(&ip);
            !(is_own || is_known || (surroundings.is_assigned)(ip))
        };
        let subnets: BTreeSet<IpNet> = ips.iter().filter_map(|ip| subnet_of(local, *ip)).collect();
        let samples = subnets
            .into_iter()
            .map(|subnet| (subnet, random_ips(subnet, is_unused)))
            .collect();
        let batch = Batch {
            probe: self.probe.clone(),
            ips,
            samples,
            local: surroundings.local,
            node_macs: surroundings.node_macs,
            members: surroundings.members,
            findings: self.findings.clone(),
        };
        self.batches.spawn(batch.run(cluster));
    }

    /// Waits for the end of a batch, and returns the events for the speaker.
    pub(super) async fn next(&mut self) -> Vec<Event> {
        // A join error cannot occur, because a panic in a task terminates the process.
        let Some(Ok((results, findings))) = self.batches.join_next().await else {
            return std::future::pending().await;
        };
        let mut events = vec![Event::Probed(results)];
        for (subnet, (proxies, _)) in &findings.proxies {
            if let Some(mac) = proxies.first()
                && self.reported.insert(*subnet)
            {
                events.push(Event::ProxyArp(*subnet, *mac));
            }
        }
        self.findings.proxies.extend(findings.proxies);
        self.findings.devices.extend(findings.devices);
        events
    }
}

fn subnet_of(local: &LocalNetwork, ip: IpAddr) -> Option<IpNet> {
    local
        .addresses
        .keys()
        .filter(|own| own.contains(&ip) && own.prefix_len() < own.max_prefix_len())
        .max_by_key(|own| own.prefix_len())
        .map(IpNet::trunc)
}

/// Up to [`PROXY_SAMPLES`] random IPs of a subnet, without its first and last one.
fn random_ips(subnet: IpNet, is_unused: impl Fn(IpAddr) -> bool) -> Vec<IpAddr> {
    // Enough to find the few unused IPs of a small subnet that is almost full.
    const ATTEMPTS: usize = 256;

    let random = || match subnet {
        IpNet::V4(subnet) => {
            let range = subnet.network().to_bits()..=subnet.broadcast().to_bits();
            IpAddr::from(Ipv4Addr::from_bits(system::random(range)))
        }
        IpNet::V6(subnet) => {
            let range = subnet.network().to_bits()..=subnet.broadcast().to_bits();
            IpAddr::from(Ipv6Addr::from_bits(system::random(range)))
        }
    };
    let mut seen = BTreeSet::from([subnet.network(), subnet.broadcast()]);
    std::iter::repeat_with(random)
        .take(ATTEMPTS)
        .filter(|ip| is_unused(*ip) && seen.insert(*ip))
        .take(PROXY_SAMPLES)
        .collect()
}

struct Batch {
    probe: ProbeFn,
    ips: BTreeSet<IpAddr>,
    /// The IPs with which to look for a proxy in each subnet.
    samples: BTreeMap<IpNet, Vec<IpAddr>>,
    local: LocalNetwork,
    node_macs: BTreeSet<MacAddr>,
    members: Vec<IpAddr>,
    findings: Findings,
}

impl Batch {
    async fn run<C: Cluster>(mut self, cluster: C) -> (Vec<(IpAddr, ProbeResult)>, Findings) {
        let replies = (self.probe)(self.ips.iter().copied().collect(), PROBE_TIME).await;
        let unexplained: Vec<(IpAddr, MacAddr)> = replies
            .iter()
            .filter(|(_, replies)| replies.vip.is_none())
            .flat_map(|(ip, replies)| replies.macs.iter().map(|mac| (*ip, *mac)))
            .filter(|reply| {
                !self.node_macs.contains(&reply.1) && !self.findings.devices.contains_key(reply)
            })
            .collect();
        if !unexplained.is_empty() {
            let (proxies, node_macs) =
                tokio::join!(self.find_proxies(&unexplained), self.find_nodes(cluster));
            self.findings.proxies.extend(proxies);
            self.node_macs.extend(node_macs);
        }
        let results: Vec<(IpAddr, ProbeResult)> = self
            .ips
            .iter()
            .map(|ip| (*ip, self.result(*ip, replies.get(ip))))
            .collect();
        for (ip, result) in &results {
            if let ProbeResult::Reply(Reply::Device(mac)) = result {
                let known = self.findings.devices.entry((*ip, *mac));
                known.or_insert(Instant::now() + DEVICE_LIFETIME);
            }
        }
        (results, self.findings)
    }

    /// Looks for proxies in the subnets of these replies, unless that was done a short time ago.
    async fn find_proxies(
        &self,
        replies: &[(IpAddr, MacAddr)],
    ) -> Vec<(IpNet, (BTreeSet<MacAddr>, Instant))> {
        let unchecked: Vec<(&IpNet, &Vec<IpAddr>)> = self
            .samples
            .iter()
            .filter(|(subnet, _)| !self.findings.proxies.contains_key(subnet))
            .filter(|(subnet, _)| replies.iter().any(|(ip, _)| subnet.contains(ip)))
            .filter(|(_, samples)| samples.len() == PROXY_SAMPLES)
            .collect();
        if unchecked.is_empty() {
            return Vec::new();
        }
        let all = unchecked.iter().flat_map(|(_, samples)| *samples);
        let sampled = (self.probe)(all.copied().collect(), PROXY_PROBE_TIME).await;
        let macs_of = |ip: &IpAddr| sampled.get(ip).cloned().unwrap_or_default().macs;
        unchecked
            .into_iter()
            .map(|(subnet, samples)| {
                let common = samples
                    .iter()
                    .map(macs_of)
                    .reduce(|one, other| &one & &other);
                let end = Instant::now() + PROXY_CHECK_LIFETIME;
                (*subnet, (common.unwrap_or_default(), end))
            })
            .collect()
    }

    /// The MAC addresses that reply for the IPs of nodes. Gossip does not provide the MAC addresses of nodes that run MetalLB, or no
    /// speaker at all.
    async fn find_nodes<C: Cluster>(&self, cluster: C) -> BTreeSet<MacAddr> {
        let mut ips = cluster.node_addresses().await;
        ips.extend(&self.members);
        let replies = (self.probe)(ips, PROBE_TIME).await;
        replies
            .into_values()
            .flat_map(|replies| replies.macs)
            .collect()
    }

    fn result(&self, ip: IpAddr, replies: Option<&Replies>) -> ProbeResult {
        let Some(replies) = replies else {
            return ProbeResult::NotProbed;
        };
        if let Some(mac) = replies.vip {
            return ProbeResult::Reply(Reply::Vip(mac));
        }
        // The gateway is often the proxy, and its own IP is in use regardless.
        if let Some(mac) = replies.macs.first()
            && self.local.gateways.contains(&ip)
            && self.is_proxy(ip, *mac)
        {
            return ProbeResult::Reply(Reply::Device(*mac));
        }
        let own = self
            .local
            .addresses
            .iter()
            .find(|(own, _)| own.addr() == ip);
        let (nodes, devices): (Vec<MacAddr>, Vec<MacAddr>) = replies
            .macs
            .iter()
            .filter(|mac| !self.is_proxy(ip, **mac))
            .partition(|mac| self.node_macs.contains(mac));
        match (devices.first(), nodes.first().or(own.map(|(_, mac)| mac))) {
            (Some(device), _) => ProbeResult::Reply(Reply::Device(*device)),
            (None, Some(node)) => ProbeResult::Reply(Reply::Node(*node)),
            (None, None) => ProbeResult::NoReply,
        }
    }

    fn is_proxy(&self, ip: IpAddr, mac: MacAddr) -> bool {
        subnet_of(&self.local, ip)
            .and_then(|subnet| self.findings.proxies.get(&subnet))
            .is_some_and(|(proxies, _)| proxies.contains(&mac))
    }
}

#[cfg(test)]
mod tests;
