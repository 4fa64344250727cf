//! Finds out by ARP or NDP whether something other than a Service uses an IP. Each speaker has one [`Prober`], which serves both the
//! controller's requests before an assignment and the speaker itself before a first announcement.
//!
//! [`Prober::start`] leads to exactly one result, within [`RESULT_TIMEOUT`]. If another device replies and a Service waits for the IP, the
//! prober repeats the probe every second, and reports when the device is gone. All packets share one rate limit.
//!
//! Call [`Prober::poll`] until it returns `None`: after each input, and at [`Prober::next_deadline`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::memberlist::Name;
use ferrolb_protocols::random::Random;
use ipnet::IpNet;

pub(crate) use self::rate_limit::PACKETS_PER_SECOND;
use self::rate_limit::RateLimit;
use self::survey::{Surveys, subnet_of};
use crate::ip_conflicts::{DEVICE_MEMORY, ProbeResult, Reply};

mod rate_limit;
mod samples;
mod survey;
#[cfg(test)]
mod tests;

/// A first probe ends after this time with what is known by then. The controller waits two seconds, which include two API requests.
const RESULT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The most IPs that wait for their first probe. The rate limit lets the prober finish this many in time, and further IPs get no probe.
const MAX_PENDING_PROBES: usize = 12;

/// How often the owner of an IP is probed while a Service waits for that IP.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// An unanswered probe of an ordinary device is repeated sooner, so that several packets must get lost before the device counts as gone.
const RETRY_INTERVAL: Duration = Duration::from_millis(350);

/// A device is gone if it has not replied for this time, and to at least [`MIN_UNANSWERED`] probes.
const DEVICE_TIMEOUT: Duration = Duration::from_secs(2);
const MIN_UNANSWERED: u32 = 2;

/// How long the last reply counts while this node cannot send probes. Another node takes over from a node without a link sooner.
const LINK_TIMEOUT: Duration = Duration::from_secs(10);

/// How many requests are sent for each IP, evenly spread over the time for which replies are awaited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    pub requests: u32,
    pub timeout: Duration,
}

impl Timing {
    /// The timeout delays each new Service.
    pub const SINGLE: Self = Self {
        requests: 1,
        timeout: Duration::from_millis(150),
    };

    /// A request or its reply can get lost.
    pub const REPEATED: Self = Self {
        requests: 2,
        ..Self::SINGLE
    };
}

/// The devices that have replied for one IP.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Replies {
    /// The MAC addresses that replied, except for this node's own.
    pub macs: BTreeSet<MacAddr>,
    /// The MAC address of the node on which `ferrolb vip` holds this IP, which can be this node.
    pub vip: Option<MacAddr>,
}

/// What the prober has to know from the speaker.
pub trait Surroundings {
    fn local_network(&self) -> &LocalNetwork;

    /// Whether a Service has an IP in its status.
    fn is_assigned(&self, ip: IpAddr) -> bool;

    /// Whether a Service waits for the owner of an IP to disappear.
    fn is_awaited(&self, ip: IpAddr) -> bool;

    fn is_in_pool(&self, ip: IpAddr) -> bool;

    fn is_bgp_peer(&self, ip: IpAddr) -> bool;

    fn is_node_mac(&self, mac: MacAddr) -> bool;

    fn knows_macs_of(&self, node: &str) -> bool;
}

/// IPs to probe at the same time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    pub ips: Vec<IpAddr>,
    pub timing: Timing,
    /// The subnet whose survey needs the replies. `None`: the IPs are for Services.
    survey: Option<IpNet>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send the requests, and pass the replies to [`Prober::finish_batch`].
    Send(Batch),
    /// Pass the IPs of all nodes to [`Prober::set_nodes`], with this subnet.
    ListNodes(IpNet),

    // The speaker has to apply these before the next call of `poll`.
    /// The results of [`Prober::start`], and later changes for the IPs that a Service waits for.
    Probed(Vec<(IpAddr, ProbeResult)>),
    /// The MAC addresses that have replied to probes for the IPs of nodes, each with its node.
    NodeMacs(Vec<(MacAddr, Name)>),
    /// A device replies for all IPs of a subnet. This is output once.
    ProxyArp(IpNet, MacAddr),
}

/// An IP that is being probed.
#[derive(Debug)]
struct Target {
    step: Step,
    state: State,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// The next probe is due at this time.
    Queued(Instant),
    /// The probe was sent at this time.
    Sent(Instant),
    /// The probe that was sent at this time has ended. `None`: this node has no link in the subnet of the IP.
    Ended(Instant, Option<Replies>),
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// There is no result yet.
    New { deadline: Instant },
    Owned {
        owner: Reply,
        last_reply: Instant,
        unanswered: u32,
    },
}

impl State {
    const fn is_new(&self) -> bool {
        matches!(self, Self::New { .. })
    }

    fn is_overdue(&self, now: Instant) -> bool {
        matches!(self, Self::New { deadline } if *deadline <= now)
    }

    const fn owner(&self) -> Option<Reply> {
        match self {
            Self::New { .. } => None,
            Self::Owned { owner, .. } => Some(*owner),
        }
    }

    /// The state after the probe that was sent at `sent_at`. `None`: a Service may have the IP.
    fn after(self, result: ProbeResult, sent_at: Instant, now: Instant) -> Option<Self> {
        if let Some(owner) = result.exclusive_owner() {
            return Some(Self::Owned {
                owner,
                last_reply: sent_at,
                unanswered: 0,
            });
        }
        let Self::Owned {
            owner,
            last_reply,
            unanswered,
        } = self
        else {
            return None;
        };
        let unanswered = unanswered.saturating_add(1);
        let timeout = match result {
            _ if owner.is_protected() => DEVICE_MEMORY,
            ProbeResult::NotProbed => LINK_TIMEOUT,
            ProbeResult::NoReply | ProbeResult::Reply(_) => DEVICE_TIMEOUT,
        };
        (unanswered < MIN_UNANSWERED || now < last_reply + timeout).then_some(Self::Owned {
            owner,
            last_reply,
            unanswered,
        })
    }

    fn interval(&self) -> Duration {
        match self {
            Self::Owned {
                owner,
                unanswered: 1..,
                ..
            } if !owner.is_protected() => RETRY_INTERVAL,
            _ => WATCH_INTERVAL,
        }
    }
}

#[derive(Debug)]
pub struct Prober {
    targets: BTreeMap<IpAddr, Target>,
    surveys: Surveys,
    rate_limit: RateLimit,
    /// The results that the speaker has not received yet.
    results: Vec<(IpAddr, ProbeResult)>,
    outputs: VecDeque<Output>,
}

impl Prober {
    pub fn new(random: Random) -> Self {
        Self {
            targets: BTreeMap::new(),
            surveys: Surveys::new(random),
            rate_limit: RateLimit::default(),
            results: Vec::new(),
            outputs: VecDeque::new(),
        }
    }

    /// Starts to probe an IP. The result comes at once if the owner of the IP is known, or if too many IPs wait for a probe already.
    pub fn start(&mut self, now: Instant, ip: IpAddr) {
        if let Some(target) = self.targets.get(&ip) {
            let known = target.state.owner().map(ProbeResult::Reply);
            self.results.extend(known.map(|result| (ip, result)));
            return;
        }
        let pending = self.targets.values().filter(|target| target.state.is_new());
        if pending.count() >= MAX_PENDING_PROBES {
            self.results.push((ip, ProbeResult::NotProbed));
            return;
        }
        let target = Target {
            step: Step::Queued(now),
            state: State::New {
                deadline: now + RESULT_TIMEOUT,
            },
        };
        self.targets.insert(ip, target);
    }

    /// Takes the replies to a batch. `replies` lacks the IPs that could not be probed.
    pub fn finish_batch(&mut self, batch: Batch, mut replies: BTreeMap<IpAddr, Replies>) {
        if let Some(subnet) = batch.survey {
            return self.surveys.finish_batch(subnet, &batch.ips, &replies);
        }
        for ip in batch.ips {
            if let Some(target) = self.targets.get_mut(&ip)
                && let Step::Sent(sent_at) = target.step
            {
                target.step = Step::Ended(sent_at, replies.remove(&ip));
            }
        }
    }

    /// Takes the answer to an [`Output::ListNodes`]: the name of the node for each IP.
    pub fn set_nodes(&mut self, subnet: IpNet, nodes: BTreeMap<IpAddr, Arc<str>>) {
        self.surveys.set_nodes(subnet, nodes);
    }

    pub fn poll(&mut self, now: Instant, speaker: &impl Surroundings) -> Option<Output> {
        if let Some(output) = self.outputs.pop_front() {
            return Some(output);
        }
        // The speaker must know the nodes that a survey has found before the replies are judged.
        if let Some(result) = self.surveys.poll_result(speaker) {
            return Some(result);
        }
        self.judge_replies(now, speaker);
        self.drop_targets(now, speaker);
        if !self.results.is_empty() {
            let results = std::mem::take(&mut self.results);
            return Some(Output::Probed(results));
        }
        self.outputs
            .pop_front()
            .or_else(|| self.next_batch(now).map(Output::Send))
    }

    /// When to poll again, after a poll at `now`.
    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let of_target = |target: &Target| {
            let due = match target.step {
                Step::Queued(due) => Some(due),
                Step::Sent(_) | Step::Ended(..) => None,
            };
            let deadline = match target.state {
                State::New { deadline } => Some(deadline),
                State::Owned { .. } => None,
            };
            [due, deadline]
        };
        // Whatever is overdue waits for the rate limit, or for a batch.
        self.targets
            .values()
            .flat_map(of_target)
            .flatten()
            .chain(self.rate_limit.expiries())
            .filter(|at| *at > now)
            .min()
    }

    /// Turns the replies into results, unless a survey must first tell whether they are from a proxy or a node.
    fn judge_replies(&mut self, now: Instant, speaker: &impl Surroundings) {
        let probed: BTreeSet<IpAddr> = self.targets.keys().copied().collect();
        self.targets.retain(|ip, target| {
            let Step::Ended(sent_at, replies) = &target.step else {
                return true;
            };
            let (sent_at, before) = (*sent_at, target.state);
            let result = self.surveys.identify(*ip, replies.as_ref(), speaker);
            if let ProbeResult::Reply(Reply::Device(mac) | Reply::Router(mac)) = result
                && let Some(subnet) = subnet_of(speaker.local_network(), *ip)
            {
                if self
                    .surveys
                    .start_if_due(now, (subnet, mac), &probed, speaker)
                {
                    self.outputs.push_back(Output::ListNodes(subnet));
                }
                if self.surveys.is_running(subnet) && before.is_new() && !before.is_overdue(now) {
                    return true;
                }
            }
            let Some(state) = before.after(result, sent_at, now) else {
                // An owner that is gone must not be mistaken for a probe that was skipped.
                let is_gone = !before.is_new() && result == ProbeResult::NotProbed;
                self.results.push((
                    *ip,
                    if is_gone {
                        ProbeResult::NoReply
                    } else {
                        result
                    },
                ));
                return false;
            };
            if state.owner() != before.owner() {
                self.results.push((*ip, result));
            }
            let step = Step::Queued(now.max(sent_at + state.interval()));
            *target = Target { step, state };
            true
        });
    }

    /// Ends the first probes that the rate limit has delayed for too long, and the watches that no Service needs any more.
    fn drop_targets(&mut self, now: Instant, speaker: &impl Surroundings) {
        self.targets.retain(|ip, target| match target.step {
            Step::Queued(_) if target.state.is_overdue(now) => {
                self.results.push((*ip, ProbeResult::NotProbed));
                false
            }
            Step::Queued(due) if due <= now && !target.state.is_new() => {
                // The speaker cannot wait for an owner that it has not heard of yet.
                speaker.is_awaited(*ip) || self.results.iter().any(|(probed, _)| probed == ip)
            }
            _ => true,
        });
    }

    /// The probes that are due and that the rate limit permits.
    fn next_batch(&mut self, now: Instant) -> Option<Batch> {
        let budget = self.rate_limit.available(now);
        // The results for Services wait for the samples, so nothing else may use up the budget.
        let batch = if self.surveys.has_queued_samples() {
            self.surveys.next_samples(budget)
        } else {
            self.next_targets(now, budget)
                .or_else(|| self.surveys.next_nodes(budget))
        }?;
        self.rate_limit.count(now, batch.ips.len(), batch.timing);
        Some(batch)
    }

    /// The targets that have been due the longest.
    fn next_targets(&mut self, now: Instant, budget: usize) -> Option<Batch> {
        let mut due: Vec<(Instant, IpAddr, &mut Target)> = self
            .targets
            .iter_mut()
            .filter_map(|(ip, target)| match target.step {
                Step::Queued(due) if due <= now => Some((due, *ip, target)),
                _ => None,
            })
            .collect();
        due.sort_by_key(|(due, ..)| *due);
        // A watch repeats its probes anyway. In a burst, one request for each IP is better than none for half of them.
        let are_new = due.iter().all(|(.., target)| target.state.is_new());
        let timing = if are_new && due.len() * Timing::REPEATED.requests as usize <= budget / 2 {
            Timing::REPEATED
        } else {
            Timing::SINGLE
        };
        let mut ips = Vec::new();
        for (_, ip, target) in due.into_iter().take(budget) {
            target.step = Step::Sent(now);
            ips.push(ip);
        }
        (!ips.is_empty()).then_some(Batch {
            ips,
            timing,
            survey: None,
        })
    }
}
