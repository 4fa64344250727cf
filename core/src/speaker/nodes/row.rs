//! What this speaker knows about one other node, and how each fact changes.
//!
//! A [`Row`] has three kinds of state. These are their main transitions:
//!
//! ```text
//! speaker  Member          -> Left          it announces its exit
//!          Member          -> Failed        memberlist declares it dead
//!          Left, Failed    -> Rejoined      it joins again
//!          Rejoined        -> Member        after REJOINED_FOR
//!
//! kernel   Replied         -> IgnoresPings  a ping times out
//!          either of these -> Silent        all probes time out after the speaker has departed
//!          any             -> Replied       a probe gets a reply
//!
//! link     Up              -> Suspect       a probe times out, or the speaker departs
//!          Suspect         -> Silent        no reply within memberlist's timeout
//!          Suspect, Silent -> Up            a probe gets a reply
//!          any             -> Down          the link loses its carrier
//!          Down            -> Up            the carrier returns
//!          Down            -> (removed)     after memberlist's timeout
//! ```
//!
//! A node is dead if its kernel is `Silent` within [`RECENT_DEPARTURE`] after `Failed` or `Left`. After `Left`, the probes must fail for
//! [`FIREWALL_RELOAD`], or for memberlist's timeout without fast detection, and [`Corroboration`] must confirm the silence.
//!
//! Handover passes packets to each link that is not `Silent`. A node without a speaker loses its links after [`AFTER_EXIT`] or
//! [`AFTER_FAILURE`], even if they reply. It keeps its own IPs until its Node is deleted, or it has been silent for [`IP_LIFETIME`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::conflict::CONFLICT_TIMEOUT;
use ferrolb_protocols::memberlist::{FIREWALL_RELOAD, HandoverReport, Held, Host, Metadata, State};
use ipnet::IpNet;

use super::checks::{KernelProbe, REPEAT};
use super::corroboration::Corroboration;

/// After a speaker has rejoined, the conflicts with its node need this long to end: the speakers elect again, and the last claims expire.
const REJOINED_FOR: Duration = CONFLICT_TIMEOUT.saturating_add(Duration::from_secs(5));

/// How long a new node counts as joining. Speakers that start together see different members for a while, and announce the same IPs.
pub(super) const JOINING: Duration = Duration::from_secs(30);

/// How long a departure counts as recent. By then a speaker has restarted, or Kubernetes has noticed that its node has failed.
const RECENT_DEPARTURE: Duration = Duration::from_secs(60);

/// How recently a kernel must have replied for a timeout to count. Otherwise a firewall may be dropping the probes.
const RECENT_REPLY: Duration = Duration::from_secs(60);

/// How long a node without a speaker keeps its IPs after its last sign of life.
const IP_LIFETIME: Duration = Duration::from_secs(30);

/// How long MAC addresses are remembered that no member gossips. They are needed most when a partitioned node returns.
const MAC_LIFETIME: Duration = Duration::from_secs(3600);

/// How long packets are passed to a node whose speaker has exited. That is enough for an update that has to pull its image.
const AFTER_EXIT: Duration = Duration::from_secs(60);

/// How long packets are passed to a node whose speaker was declared dead. That is enough for the kubelet to restart a crashed speaker. The
/// whole node may be frozen instead, and its kernel would then reply to every probe.
const AFTER_FAILURE: Duration = Duration::from_secs(10);

/// How long a failed probe of a link counts, if no further one is sent.
const SILENCE_LIFETIME: Duration = Duration::from_secs(10);

/// What memberlist says about the node's speaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpeakerState {
    /// The speaker has never been a member. An ARP or NDP probe has found the node.
    Unknown,
    Member,
    /// A member that was missing, or known only from a probe, a moment ago.
    Rejoined,
    /// The speaker has announced its exit.
    Left,
    /// The speaker has stopped replying. It may have crashed, alone or with its node, or be partitioned.
    Failed,
}

/// What the probes of the node's gossip IP say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kernel {
    Unknown,
    Replied(Instant),
    /// The pings since this time have had no reply, and the last reply before them.
    IgnoresPings(Instant, Option<Instant>),
    /// The kernel replied at this time, and has not replied to full sets of probes since its speaker departed.
    Silent(Instant),
}

impl Kernel {
    fn last_reply(self) -> Option<Instant> {
        match self {
            Self::Unknown => None,
            Self::IgnoresPings(_, last_reply) => last_reply,
            Self::Replied(at) | Self::Silent(at) => Some(at),
        }
    }

    fn forget_timeouts(&mut self) {
        *self = self.last_reply().map_or(Self::Unknown, Self::Replied);
    }
}

/// Whether packets can be passed to one IP of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Link {
    /// The node's speaker gossips the IP, or did so until it departed.
    Up,
    /// The last probe has failed, or the speaker has departed. The link is silent if no probe gets a reply until this time.
    Suspect(Instant),
    /// No packets are passed until a probe gets a reply. The time is that of the last probe.
    Silent(Instant),
    /// The speaker has stopped gossiping the IP, as it does without a carrier. Packets are passed until this time.
    Down(Instant),
}

#[derive(Debug)]
pub(crate) struct Row {
    speaker: SpeakerState,
    /// When `speaker` has changed.
    since: Instant,
    joining_until: Option<Instant>,
    kernel: Kernel,
    corroboration: Corroboration,
    /// Whether the speaker takes part in heartbeats, or did until it departed.
    has_fast_detection: bool,
    gossip_ip: Option<IpAddr>,
    /// The node's own IPs, as its speaker has gossiped them last.
    ips: BTreeSet<IpAddr>,
    macs: BTreeSet<MacAddr>,
    /// When `macs` expire. `None`: a member gossips them.
    macs_until: Option<Instant>,
    /// The load balancer IPs for which the node may have connections. `None`: its speaker has no connection handover.
    holdings: Option<Arc<Held>>,
    links: BTreeMap<IpNet, Link>,
}

/// The transitions.
impl Row {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            speaker: SpeakerState::Unknown,
            since: now,
            joining_until: Some(now + JOINING),
            kernel: Kernel::Unknown,
            corroboration: Corroboration::default(),
            has_fast_detection: false,
            gossip_ip: None,
            ips: BTreeSet::new(),
            macs: BTreeSet::new(),
            macs_until: None,
            holdings: None,
            links: BTreeMap::new(),
        }
    }

    /// Takes the gossip of a member. Packets are passed to a link without a carrier for the time of `outage`.
    pub(super) fn hear(&mut self, now: Instant, metadata: &Metadata, outage: Duration) {
        match &metadata.handover {
            Some(report) => self.hear_links(now, report, outage),
            None => (self.holdings, self.links) = Default::default(),
        }
        if !self.is_member() {
            self.since = now;
            self.speaker = match self.speaker {
                SpeakerState::Unknown if self.macs.is_empty() => SpeakerState::Member,
                _ => SpeakerState::Rejoined,
            };
            self.kernel.forget_timeouts();
            self.corroboration = Corroboration::default();
        }
        self.has_fast_detection = metadata.fast_detection;
        if self.gossip_ip != metadata.gossip_ip {
            (self.gossip_ip, self.kernel) = (metadata.gossip_ip, Kernel::Unknown);
            self.corroboration = Corroboration::default();
        }
        let node_ips = metadata.node_ips.iter().flatten().copied();
        self.ips = node_ips.chain(metadata.gossip_ip).collect();
        // A node without a link may gossip no MAC address, and still has those that it had before.
        if !metadata.macs.is_empty() {
            self.macs.clone_from(&metadata.macs);
            self.macs_until = None;
        }
    }

    fn hear_links(&mut self, now: Instant, report: &HandoverReport, outage: Duration) {
        let has_rejoined = !self.is_member();
        for (address, link) in &mut self.links {
            *link = match (*link, report.addresses.contains(address)) {
                (Link::Down(_), true) => Link::Up,
                (_, true) if has_rejoined => Link::Up,
                (Link::Up, false) => Link::Down(now + outage),
                (Link::Suspect(until) | Link::Silent(until), false) => Link::Down(until),
                (unchanged, _) => unchanged,
            };
        }
        for address in &report.addresses {
            self.links.entry(*address).or_insert(Link::Up);
        }
        let holdings = self.holdings.get_or_insert_default();
        // The holdings of a restarted speaker arrive a moment after the speaker itself.
        if let Some(reported) = &report.holdings {
            *holdings = reported.clone();
        }
    }

    /// The speaker is no longer a member. Its links are silent unless they reply within the time of `outage`.
    pub(super) fn depart(&mut self, now: Instant, host: Option<&Host>, outage: Duration) {
        self.since = now;
        self.speaker = match host.map(|host| host.state) {
            Some(State::Left) => SpeakerState::Left,
            _ => SpeakerState::Failed,
        };
        self.kernel.forget_timeouts();
        self.macs_until = Some(now + MAC_LIFETIME);
        if let Some(last) = host.and_then(|host| host.holdings.clone()) {
            self.holdings = Some(last);
        }
        // Memberlist's own timeout has used up that time. Two failed probes are then enough.
        let silence = host.map(|host| host.suspected_for).unwrap_or_default();
        let until = now + outage.saturating_sub(silence).max(REPEAT);
        for link in self.links.values_mut() {
            match link {
                Link::Up => *link = Link::Suspect(until),
                Link::Suspect(earlier) => *earlier = until.min(*earlier),
                Link::Silent(_) | Link::Down(_) => {}
            }
        }
    }

    /// The Node is deleted. The machine may stop forwarding at any time, although its kernel still replies. A member reports that itself.
    pub(super) fn remove_from_cluster(&mut self) {
        if !self.is_member() {
            self.links.clear();
            self.ips.clear();
        }
    }

    pub(super) fn add_probed_mac(&mut self, now: Instant, mac: MacAddr) {
        self.macs.insert(mac);
        self.macs_until = Some(now + MAC_LIFETIME);
    }

    /// `detects_fast` says whether this speaker takes part in heartbeats, and `outage` is memberlist's timeout.
    pub(super) fn kernel_probed(
        &mut self,
        now: Instant,
        probe: KernelProbe,
        has_replied: bool,
        detects_fast: bool,
        outage: Duration,
    ) {
        if self.gossip_ip != Some(probe.ip) {
            return;
        }
        if has_replied {
            self.corroboration.forget_timeouts();
        }
        let is_overdue = match (self.speaker, self.kernel) {
            // Memberlist has waited already.
            (SpeakerState::Failed, _) => true,
            // A node without a speaker may be silent for as long as one with a speaker.
            (SpeakerState::Left, Kernel::IgnoresPings(since, _)) => {
                let is_fast = detects_fast && self.has_fast_detection;
                let tolerated = if is_fast { FIREWALL_RELOAD } else { outage };
                now >= since + tolerated && self.corroboration.confirms_silence()
            }
            _ => false,
        };
        let last_reply = self.kernel.last_reply();
        self.kernel = match (self.kernel, last_reply) {
            _ if has_replied => Kernel::Replied(now),
            (_, Some(at)) if probe.is_full_set && is_overdue && now < at + RECENT_REPLY => {
                Kernel::Silent(at)
            }
            (Kernel::Unknown | Kernel::Replied(_), _) => Kernel::IgnoresPings(now, last_reply),
            (unchanged, _) => unchanged,
        };
    }

    pub(super) fn kubelet_probed(&mut self, ip: IpAddr, has_replied: bool) {
        if self.gossip_ip == Some(ip) {
            self.corroboration.kubelet_probed(has_replied);
        }
    }

    /// Returns whether a link has become silent, which takes the time of `outage`, or has stopped being silent.
    pub(super) fn link_probed(
        &mut self,
        now: Instant,
        ip: IpAddr,
        has_replied: bool,
        outage: Duration,
    ) -> bool {
        if self.unresponsive_ip(now) == Some(ip) {
            if has_replied {
                // The reply only restarts the timeout. It does not prove that the kernel runs, because a switch may have sent it.
                self.kernel = Kernel::IgnoresPings(now, self.kernel.last_reply());
                self.corroboration.forget_timeouts();
            } else {
                self.corroboration.link_timed_out();
            }
        }
        let Some((_, link)) = self.links.iter_mut().find(|(net, _)| net.addr() == ip) else {
            return false;
        };
        let was_silent = matches!(link, Link::Silent(_));
        *link = match *link {
            Link::Down(until) => Link::Down(until),
            _ if has_replied => Link::Up,
            Link::Up => Link::Suspect(now + outage),
            Link::Suspect(until) if now < until => Link::Suspect(until),
            Link::Suspect(_) | Link::Silent(_) => Link::Silent(now),
        };
        was_silent != matches!(link, Link::Silent(_))
    }

    /// Returns whether a link has changed.
    pub(super) fn expire(&mut self, now: Instant, longest_absence: Duration) -> bool {
        let age = self.age(now);
        self.joining_until.take_if(|until| *until <= now);
        if self.speaker == SpeakerState::Rejoined && age >= REJOINED_FOR {
            self.speaker = SpeakerState::Member;
        }
        if self.macs_until.take_if(|until| *until <= now).is_some() {
            self.macs.clear();
        }
        // The IPs stay released even if they reply again, because the node that announces them replies to ping.
        if self.has_departed() && now >= self.last_sign_of_life() + IP_LIFETIME {
            self.ips.clear();
        }
        let is_gone = match self.speaker {
            SpeakerState::Left => age >= AFTER_EXIT.min(longest_absence),
            SpeakerState::Failed => age >= AFTER_FAILURE.min(longest_absence),
            _ => false,
        };
        let mut has_changed = false;
        self.links.retain(|_, link| {
            let next = match *link {
                _ if is_gone => None,
                Link::Down(until) if until <= now => None,
                Link::Suspect(at) | Link::Silent(at) if at + SILENCE_LIFETIME <= now => {
                    Some(Link::Up)
                }
                unchanged => Some(unchanged),
            };
            has_changed |= next != Some(*link);
            *link = next.unwrap_or(*link);
            next.is_some()
        });
        if self.has_departed() && self.links.is_empty() {
            // Thousands of holdings need not stay in memory for as long as the MAC addresses.
            self.holdings = self.holdings.take().map(|_| Arc::default());
        }
        has_changed
    }

    pub(super) fn is_obsolete(&self, now: Instant) -> bool {
        !self.is_current(now)
            && self.macs.is_empty()
            && self.ips.is_empty()
            && self.links.is_empty()
    }
}

/// The queries.
impl Row {
    pub(crate) fn speaker(&self) -> SpeakerState {
        self.speaker
    }

    /// The time since the speaker has joined or departed.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.since)
    }

    pub(crate) fn is_member(&self) -> bool {
        matches!(self.speaker, SpeakerState::Member | SpeakerState::Rejoined)
    }

    pub(super) fn is_joining(&self) -> bool {
        self.joining_until.is_some()
    }

    pub(crate) fn has_departed(&self) -> bool {
        matches!(self.speaker, SpeakerState::Left | SpeakerState::Failed)
    }

    pub(crate) fn departed_at(&self) -> Option<Instant> {
        self.has_departed().then_some(self.since)
    }

    /// Whether the speaker is a member, or may be about to return.
    pub(crate) fn is_current(&self, now: Instant) -> bool {
        self.is_member() || self.has_departed() && self.age(now) < RECENT_DEPARTURE
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.speaker == SpeakerState::Failed
    }

    /// Whether the speaker has just failed or exited, so that only probes can show whether the node is up. In a reboot, the speaker exits
    /// seconds before the kernel stops. The silence of a kernel that has never replied would mean nothing.
    pub(super) fn may_be_down(&self, now: Instant) -> bool {
        self.has_departed() && self.is_current(now) && self.kernel.last_reply().is_some()
    }

    /// The gossip IP, if the speaker has just exited and the last pings have had no reply.
    pub(super) fn unresponsive_ip(&self, now: Instant) -> Option<IpAddr> {
        let is_unresponsive = self.speaker == SpeakerState::Left
            && self.may_be_down(now)
            && !matches!(self.kernel, Kernel::Replied(_));
        self.gossip_ip.filter(|_| is_unresponsive)
    }

    /// Whether the node is a member whose kubelet's port has yet to be probed.
    pub(super) fn is_kubelet_unknown(&self) -> bool {
        self.is_member() && self.corroboration.is_kubelet_unknown()
    }

    /// Whether the speaker has just failed or exited, and the kernel has stopped replying too.
    pub(super) fn is_dead(&self, now: Instant) -> bool {
        self.may_be_down(now) && matches!(self.kernel, Kernel::Silent(_))
    }

    /// When the node's speaker departed, or when its kernel last replied to a probe if that was later.
    pub(super) fn last_sign_of_life(&self) -> Instant {
        let last_reply = self.kernel.last_reply();
        last_reply.map_or(self.since, |at| at.max(self.since))
    }

    pub(super) fn has_replied_after(&self, time: Instant) -> bool {
        self.kernel.last_reply().is_some_and(|at| at > time)
    }

    /// Whether a failure of this live node would go unreported, because its kernel has not replied for too long.
    pub(super) fn ignores_pings(&self, now: Instant) -> bool {
        self.is_member()
            && matches!(self.kernel, Kernel::IgnoresPings(since, _) if now > since + RECENT_REPLY)
    }

    pub(crate) fn gossip_ip(&self) -> Option<IpAddr> {
        self.gossip_ip
    }

    pub(crate) fn ips(&self) -> &BTreeSet<IpAddr> {
        &self.ips
    }

    pub(super) fn macs(&self) -> &BTreeSet<MacAddr> {
        &self.macs
    }

    pub(crate) fn holdings(&self) -> Option<&Held> {
        self.holdings.as_deref()
    }

    /// The node's IPs on the links of the pools, with their prefix length.
    pub(crate) fn links(&self) -> impl Iterator<Item = &IpNet> {
        self.links.keys()
    }

    /// The node's IPs that its speaker gossips, or did until it departed. With each, whether a reply to a probe is overdue.
    pub(super) fn links_to_probe(&self) -> impl Iterator<Item = (IpAddr, bool)> {
        self.links
            .iter()
            .filter(|(_, link)| !matches!(link, Link::Down(_)))
            .map(|(net, link)| (net.addr(), *link != Link::Up))
    }

    fn links_to(&self, ip: IpAddr) -> impl Iterator<Item = Link> {
        self.links
            .iter()
            .filter(move |(net, _)| net.contains(&ip))
            .map(|(_, link)| *link)
    }

    /// Whether the node forwards in the subnet of an IP, or may do so again in a moment.
    pub(crate) fn may_forward(&self, ip: IpAddr) -> bool {
        self.links_to(ip)
            .any(|link| !matches!(link, Link::Silent(_)))
    }

    /// Whether the node has a live speaker, and a carrier in the subnet of an IP.
    pub(crate) fn is_present_for(&self, ip: IpAddr) -> bool {
        let has_carrier = |link| !matches!(link, Link::Down(_));
        self.is_member() && self.links_to(ip).any(has_carrier)
    }

    /// Whether the node has a live speaker, and has replied to the last probe in the subnet of an IP.
    pub(crate) fn replies_for(&self, ip: IpAddr) -> bool {
        self.is_member() && self.links_to(ip).any(|link| link == Link::Up)
    }

    /// The node's IP in a subnet, preferably one that works.
    pub(crate) fn address_in(&self, subnet: &IpNet) -> Option<IpAddr> {
        self.links
            .iter()
            .filter(|(net, _)| subnet.contains(&net.addr()))
            .max_by_key(|(_, link)| !matches!(link, Link::Down(_) | Link::Silent(_)))
            .map(|(net, _)| net.addr())
    }
}
