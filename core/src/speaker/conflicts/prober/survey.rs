//! Tells who has replied to a probe: a node, `ferrolb vip`, a router, an ordinary device, or a proxy that replies for every IP.
//!
//! A reply from an unknown MAC address starts a survey of its subnet. The survey first probes a few sample IPs to find proxies. Then it
//! probes the nodes that do not gossip their MAC addresses, because they run MetalLB or no speaker at all.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::random::Random;
use ipnet::IpNet;

use super::rate_limit::PACKETS_PER_SECOND;
use super::samples::Samples;
use super::{Batch, Output, Replies, Surroundings, Timing};
use crate::ip_conflicts::{ProbeResult, Reply};

/// Linux delays the replies of proxy ARP by up to 800 ms (`proxy_delay`).
const SAMPLE_TIMING: Timing = Timing {
    requests: 1,
    timeout: Duration::from_millis(900),
};

/// How long a survey is valid for new IPs. A pool can begin with dozens of devices, which are found one after the other.
const LIFETIME: Duration = Duration::from_secs(60);

/// How long a survey is valid for the devices that were identified before. Each survey lists all Nodes.
const LIFETIME_FOR_KNOWN_DEVICES: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct Surveys {
    random: Random,
    subnets: BTreeMap<IpNet, Survey>,
}

/// The last survey of a subnet.
#[derive(Debug)]
struct Survey {
    started_at: Instant,
    step: Step,
    /// Whether there were enough unused IPs for the samples.
    is_conclusive: bool,
    /// The samples for which nothing has replied.
    unanswered: BTreeSet<IpAddr>,
    /// The nodes that have not been probed yet. `None`: the list has not arrived.
    nodes: Option<BTreeMap<IpAddr, Arc<str>>>,
    /// The proxies that this or an earlier survey has found. They are never forgotten, because ignoring a reply keeps no Service waiting.
    proxies: BTreeSet<MacAddr>,
    /// The MAC addresses that have replied for all samples of an inconclusive survey. They count as proxies until the next one.
    suspects: BTreeSet<MacAddr>,
    /// The devices that had replied before the samples were sent. One that appears later may be a proxy that was just turned on.
    devices: BTreeSet<MacAddr>,
    /// The devices that have replied since this survey began, which the samples of the next one will test.
    next_devices: BTreeSet<MacAddr>,
}

#[derive(Debug)]
enum Step {
    SamplesQueued(Vec<IpAddr>),
    SamplesSent,
    /// These MAC addresses have replied for all samples.
    SamplesEnded(BTreeSet<MacAddr>),
    /// The next nodes can be probed, if any are left.
    NodesQueued,
    NodesSent,
    /// These MAC addresses have replied for the IPs of these nodes.
    NodesEnded(Vec<(MacAddr, Arc<str>)>),
}

impl Survey {
    fn is_proxy(&self, mac: MacAddr) -> bool {
        self.proxies.contains(&mac) || self.suspects.contains(&mac)
    }

    fn is_running(&self) -> bool {
        let has_nodes = self.nodes.as_ref().is_none_or(|nodes| !nodes.is_empty());
        has_nodes || !matches!(self.step, Step::NodesQueued)
    }

    /// Draws the conclusions from the last batch, and returns what the speaker has to know about them.
    fn conclude(&mut self, subnet: IpNet, speaker: &impl Surroundings) -> Option<Output> {
        match std::mem::replace(&mut self.step, Step::NodesQueued) {
            Step::SamplesEnded(macs) if self.is_conclusive => {
                let is_first = self.proxies.is_empty();
                self.proxies.extend(macs);
                let proxy = self.proxies.first().filter(|_| is_first)?;
                Some(Output::ProxyArp(subnet, *proxy))
            }
            // The samples may include the IPs of Services, for which a node replies.
            Step::SamplesEnded(mut macs) => {
                macs.retain(|mac| !speaker.is_node_mac(*mac));
                self.suspects = macs;
                None
            }
            Step::NodesEnded(mut macs) => {
                macs.retain(|(mac, _)| !self.is_proxy(*mac));
                (!macs.is_empty()).then_some(Output::NodeMacs(macs))
            }
            step => {
                self.step = step;
                None
            }
        }
    }
}

impl Surveys {
    pub(super) const fn new(random: Random) -> Self {
        Self {
            random,
            subnets: BTreeMap::new(),
        }
    }

    /// Starts a survey of a subnet in which this MAC address has replied, unless a recent one is good enough. Returns whether it has.
    /// `probed` holds the IPs that are being probed for Services.
    pub(super) fn start_if_due(
        &mut self,
        now: Instant,
        (subnet, mac): (IpNet, MacAddr),
        probed: &BTreeSet<IpAddr>,
        speaker: &impl Surroundings,
    ) -> bool {
        if let Some(survey) = self.subnets.get_mut(&subnet) {
            let age = now.duration_since(survey.started_at);
            survey.next_devices.insert(mac);
            if matches!(survey.step, Step::SamplesQueued(_)) {
                survey.devices.insert(mac);
            }
            if survey.is_running() {
                return false;
            }
            let is_known = survey.devices.contains(&mac);
            if age < LIFETIME || is_known && age < LIFETIME_FOR_KNOWN_DEVICES {
                return false;
            }
        }
        let (proxies, unanswered, mut devices) = self
            .subnets
            .remove(&subnet)
            .map(|before| (before.proxies, before.unanswered, before.next_devices))
            .unwrap_or_default();
        devices.insert(mac);
        let samples = Samples::choose(subnet, &unanswered, probed, speaker, &mut self.random);
        let survey = Survey {
            started_at: now,
            is_conclusive: samples.is_conclusive,
            step: if samples.ips.is_empty() {
                Step::NodesQueued
            } else {
                Step::SamplesQueued(samples.ips)
            },
            unanswered,
            nodes: None,
            proxies,
            suspects: BTreeSet::new(),
            devices,
            next_devices: BTreeSet::new(),
        };
        self.subnets.insert(subnet, survey);
        true
    }

    pub(super) fn is_running(&self, subnet: IpNet) -> bool {
        self.subnets.get(&subnet).is_some_and(Survey::is_running)
    }

    pub(super) fn set_nodes(&mut self, subnet: IpNet, mut nodes: BTreeMap<IpAddr, Arc<str>>) {
        nodes.retain(|ip, _| subnet.contains(ip));
        if let Some(survey) = self.subnets.get_mut(&subnet) {
            survey.nodes = Some(nodes);
        }
    }

    pub(super) fn has_queued_samples(&self) -> bool {
        let mut surveys = self.subnets.values();
        surveys.any(|survey| matches!(survey.step, Step::SamplesQueued(_)))
    }

    /// The samples of one survey, if the budget of packets is enough for all of them.
    pub(super) fn next_samples(&mut self, budget: usize) -> Option<Batch> {
        self.subnets.iter_mut().find_map(|(subnet, survey)| {
            let ips = match &survey.step {
                Step::SamplesQueued(ips) if ips.len() <= budget => ips.clone(),
                _ => return None,
            };
            survey.step = Step::SamplesSent;
            Some(Batch {
                ips,
                timing: SAMPLE_TIMING,
                survey: Some(*subnet),
            })
        })
    }

    /// The next nodes to probe. A large cluster needs many seconds for them, so half of the rate limit is left to the probes for Services.
    pub(super) fn next_nodes(&mut self, budget: usize) -> Option<Batch> {
        let budget = budget.saturating_sub(PACKETS_PER_SECOND / 2);
        self.subnets.iter_mut().find_map(|(subnet, survey)| {
            let ips: Vec<IpAddr> = survey
                .nodes
                .as_ref()?
                .keys()
                .take(budget)
                .copied()
                .collect();
            if ips.is_empty() || !matches!(survey.step, Step::NodesQueued) {
                return None;
            }
            survey.step = Step::NodesSent;
            Some(Batch {
                ips,
                timing: Timing::SINGLE,
                survey: Some(*subnet),
            })
        })
    }

    pub(super) fn finish_batch(
        &mut self,
        subnet: IpNet,
        ips: &[IpAddr],
        replies: &BTreeMap<IpAddr, Replies>,
    ) {
        let Some(survey) = self.subnets.get_mut(&subnet) else {
            return;
        };
        let macs_of = |ip: &IpAddr| replies.get(ip).cloned().unwrap_or_default().macs;
        if matches!(survey.step, Step::SamplesSent) {
            survey.unanswered = ips
                .iter()
                .copied()
                .filter(|ip| macs_of(ip).is_empty())
                .collect();
            let common = ips.iter().map(macs_of).reduce(|one, other| &one & &other);
            survey.step = Step::SamplesEnded(common.unwrap_or_default());
            return;
        }
        let mut found = Vec::new();
        for ip in ips {
            if let Some(node) = survey.nodes.as_mut().and_then(|nodes| nodes.remove(ip)) {
                found.extend(macs_of(ip).into_iter().map(|mac| (mac, node.clone())));
            }
        }
        survey.step = Step::NodesEnded(found);
    }

    /// Advances the surveys, and returns the next finding.
    pub(super) fn poll_result(&mut self, speaker: &impl Surroundings) -> Option<Output> {
        self.subnets.iter_mut().find_map(|(subnet, survey)| {
            if let Some(nodes) = &mut survey.nodes {
                nodes.retain(|_, node| !speaker.knows_macs_of(node));
            }
            survey.conclude(*subnet, speaker)
        })
    }

    /// What the replies for an IP mean, as far as the surveys know by now. `None`: the IP could not be probed.
    pub(super) fn identify(
        &self,
        ip: IpAddr,
        replies: Option<&Replies>,
        speaker: &impl Surroundings,
    ) -> ProbeResult {
        let Some(replies) = replies else {
            return ProbeResult::NotProbed;
        };
        if let Some(mac) = replies.vip {
            return ProbeResult::Reply(Reply::Vip(mac));
        }
        let local = speaker.local_network();
        let survey = subnet_of(local, ip).and_then(|subnet| self.subnets.get(&subnet));
        let is_router = local.gateways.contains(&ip) || speaker.is_bgp_peer(ip);
        // The proxy is usually a router, whose own IP is in use regardless.
        let (nodes, devices): (Vec<MacAddr>, Vec<MacAddr>) = replies
            .macs
            .iter()
            .filter(|mac| is_router || !survey.is_some_and(|survey| survey.is_proxy(**mac)))
            .partition(|mac| speaker.is_node_mac(**mac));
        let own = local.addresses.iter().find(|(own, _)| own.addr() == ip);
        match (devices.first(), nodes.first().or(own.map(|(_, mac)| mac))) {
            (Some(router), _) if is_router => ProbeResult::Reply(Reply::Router(*router)),
            (Some(device), _) => ProbeResult::Reply(Reply::Device(*device)),
            (None, Some(node)) => ProbeResult::Reply(Reply::Node(*node)),
            (None, None) => ProbeResult::NoReply,
        }
    }
}

/// The smallest subnet of this node that contains an IP.
pub(super) fn subnet_of(local: &LocalNetwork, ip: IpAddr) -> Option<IpNet> {
    local
        .addresses
        .keys()
        .filter(|own| own.contains(&ip) && own.prefix_len() < own.max_prefix_len())
        .max_by_key(|own| own.prefix_len())
        .map(IpNet::trunc)
}
