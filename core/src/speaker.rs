//! The speaker: one state machine, with one clock and one [table of nodes](crate::nodes).
//!
//! Pass each [`Input`] to [`Speaker::handle`], carry out what [`Speaker::poll_output`] returns in that order, and send [`Input::Tick`] at
//! [`Speaker::next_deadline`].
//!
//! The speaker routes the inputs to its parts. The [`Announcer`] does what MetalLB's speaker does. The other parts are additions with a state
//! of their own: [`Handover`], the [`Prober`] of IP conflicts, [`Reachability`] probes, the [`Checks`] of other nodes, and [`DrainSteps`].

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_protocols::memberlist::{Hosts, Metadata, Status};
use ferrolb_protocols::random::Random;

pub use self::contract::{Input, Output};
use self::drain::DrainSteps;
pub use self::lifecycle::{LEAVE_TIMEOUT, LINGER_TIME};
use self::lifecycle::{Lifecycle, Phase};
use self::reporting::Reporting;
pub use crate::announcer::{
    Announcement, Announcer, Drain, Effect, Event, Explanation, MOVE_EVENT, Move, MoveCause,
    Params, ProbeResult, Stats,
};
use crate::handover::{self, Handover};
use crate::ip_conflicts::prober::{self, Prober};
use crate::nodes::{Checks, Interest};
use crate::reachability::Reachability;
use crate::view::Change;

mod contract;
mod drain;
mod lifecycle;
mod reporting;

/// The maximum age of the metrics, and of the gossip that is not urgent.
pub const PUBLISH_DELAY: Duration = Duration::from_millis(100);

/// The interval of the work that needs no exact time: expiry, hold-downs, renewals and problem reports.
const HOUSEKEEPING: Duration = Duration::from_secs(1);

/// The minimum delay of the gratuitous packets after a failed node has returned; the next housekeeping sends them. The speaker needs some
/// rounds of gossip to learn which nodes have connections to its IPs, and would reset those connections until then.
const REJOINING: Duration = Duration::from_secs(1);

/// Seconds from 1970 to 2026, the beginning of [`Announcer::set_time`].
const EPOCH: u64 = 1_767_225_600;

/// The work that the speaker has put off.
#[derive(Debug)]
struct Due {
    housekeeping_at: Instant,
    publish_at: Option<Instant>,
    announce_again_at: Option<Instant>,
    /// These two come after all other outputs, whose results they include.
    gossip: bool,
    join: bool,
}

#[derive(Debug)]
pub struct Speaker {
    /// The time of the last input.
    now: Instant,
    unix_time: u64,
    lifecycle: Lifecycle,
    announcer: Announcer,
    handover: Handover,
    prober: Prober,
    reachability: Reachability,
    checks: Checks,
    drain: DrainSteps,
    reporting: Reporting,
    due: Due,
    outputs: VecDeque<Output>,
}

impl Speaker {
    pub fn new(
        now: Instant,
        announcer: Announcer,
        has_memberlist: bool,
        mut random: Random,
    ) -> Self {
        let node = announcer.node_name().clone();
        Self {
            now,
            unix_time: 0,
            lifecycle: Lifecycle::new(has_memberlist),
            announcer,
            handover: Handover::new(node.clone()),
            prober: Prober::new(Random::seeded(random.next_u64())),
            reachability: Reachability::new(node, now),
            checks: Checks::new(random),
            drain: DrainSteps::default(),
            reporting: Reporting::default(),
            due: Due {
                housekeeping_at: now,
                publish_at: None,
                announce_again_at: None,
                gossip: false,
                join: false,
            },
            outputs: VecDeque::new(),
        }
    }

    pub fn announcer(&self) -> &Announcer {
        &self.announcer
    }

    /// Takes one input. `now` never goes back.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.now = now;
        if self.lifecycle.phase_until.is_some_and(|until| until <= now) {
            self.end_phase(now);
        }
        match input {
            Input::Left => self.left(now),
            Input::Netfilter(handover::Reply::Tickled) => self.tickled(now),
            // The other speakers no longer count on this one, so it must not take any IP.
            _ if self.lifecycle.phase >= Phase::Lingering => return,
            Input::Stop => self.stop(now),
            Input::OwnPodStays(stays) => self.own_pod_read(now, stays),
            Input::Tick { unix_time } => self.tick(now, unix_time),
            Input::Changes(changes) => {
                for change in changes {
                    self.apply(now, change);
                }
            }
            Input::Members(status, hosts) => self.set_members(now, status, hosts),
            Input::Revived => self.announce(now, Event::Revived),
            Input::Networks(networks) => {
                self.announce(now, Event::Networks(networks));
                // The other speakers take over at once.
                self.due.gossip = true;
            }
            Input::LocalNetwork(local) => {
                self.handover.set_links(local.links.clone());
                self.announce(now, Event::LocalNetwork(local));
            }
            Input::Layer2(problems) => self.announce(now, Event::Layer2(problems)),
            Input::Bgp(report) => self.announce(now, Event::Bgp(report)),
            Input::Bfd(report) => self.announce(now, Event::Bfd(report)),
            Input::ForwardingChecked(works) => self.forwarding_checked(now, works),
            Input::MissingInterfaces(names) => {
                self.announcer.handle(now, Event::MissingInterfaces(names))
            }
            Input::Unrequested(ips) => self.reporting.unrequested = ips,
            Input::Netfilter(handover::Reply::Traffic(traffic)) => {
                self.handover.observe(now, traffic, &self.announcer.nodes);
            }
            Input::Netfilter(reply) => {
                if self.handover.is_activating() {
                    self.publish_soon(now);
                }
                self.handover.handle(now, reply, &self.announcer);
            }
            Input::KernelProbed(probe, has_replied) => {
                self.announcer.nodes.kernel_probed(now, probe, has_replied);
                self.check_nodes(now);
            }
            Input::LinkProbed(ip, has_replied) => {
                if self.announcer.nodes.link_probed(now, ip, has_replied) {
                    self.handover.invalidate();
                }
            }
            Input::NodeIsGone(name) => {
                self.announcer.nodes.node_is_gone(&name);
                self.handover.invalidate();
            }
            Input::ReachabilityProbed(ip, outcome) => {
                self.reachability.tested(now, self.unix_time, ip, outcome);
                self.reporting.has_new_replies = true;
            }
            Input::ConflictsProbed(batch, replies) => self.prober.finish_batch(batch, replies),
            Input::NodesListed(subnet, mut nodes) => {
                // The members are known even if the API server is unreachable.
                let rows = self
                    .announcer
                    .nodes
                    .rows()
                    .filter(|(_, row)| row.is_member());
                nodes.extend(rows.filter_map(|(name, row)| Some((row.gossip_ip()?, name.clone()))));
                self.prober.set_nodes(subnet, nodes);
            }
        }
        self.continue_start(now);
        self.flush(now);
        self.continue_conflict_detection(now);
    }

    /// The next thing to do. After [`Output::Exit`], the speaker is done.
    pub fn poll_output(&mut self) -> Option<Output> {
        if let Some(output) = self.outputs.pop_front() {
            return Some(output);
        }
        // A node failure may have grown the queue to thousands of entries.
        self.outputs = VecDeque::new();
        if self.lifecycle.phase >= Phase::Lingering {
            return (self.lifecycle.phase == Phase::Exited).then_some(Output::Exit);
        }
        if std::mem::take(&mut self.due.gossip)
            && let Some(metadata) = self.announcer.metadata(self.now)
        {
            return Some(Output::Gossip(Box::new(Metadata {
                silent: self.reachability.listed(self.now),
                handover: self.handover.report(),
                ..metadata
            })));
        }
        let addresses =
            std::mem::take(&mut self.due.join).then(|| self.lifecycle.speaker_addresses.clone());
        addresses.flatten().map(Output::Join)
    }

    /// When to send [`Input::Tick`]. It may be early, late or repeated.
    pub fn next_deadline(&self) -> Option<Instant> {
        if self.lifecycle.phase >= Phase::Lingering {
            return self.lifecycle.phase_until;
        }
        [
            Some(self.due.housekeeping_at),
            self.due.publish_at,
            self.lifecycle.phase_until,
            self.handover.next_deadline(),
            self.prober.next_deadline(self.now),
            self.reachability.next_deadline(),
            self.checks.next_deadline(),
            self.drain.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn tick(&mut self, now: Instant, unix_time: u64) {
        self.unix_time = unix_time;
        let seconds = unix_time.saturating_sub(EPOCH).try_into();
        self.announcer.set_time(seconds.unwrap_or_default());
        let is_due = |deadline: Option<Instant>| deadline.is_some_and(|at| at <= now);
        if let Some(step) = self.drain.poll(now) {
            self.announce(now, Event::Drain(step));
        }
        if is_due(self.handover.next_deadline()) {
            self.handover.stop_waiting_for_count(&self.announcer);
        }
        if is_due(self.due.publish_at) {
            self.publish(now);
        }
        if self.due.housekeeping_at <= now {
            self.due.housekeeping_at = now + HOUSEKEEPING;
            self.keep_house(now);
        }
        if is_due(self.reachability.next_deadline()) {
            while let Some(test) = self.reachability.poll(now, self.announcer.nodes.speakers()) {
                self.outputs.push_back(Output::ProbeReachability(test));
            }
        }
        self.check_nodes(now);
    }

    fn keep_house(&mut self, now: Instant) {
        let config = self.announcer.config();
        let timeout = config.and_then(|config| config.settings.layer2.handover_timeout);
        if self
            .announcer
            .nodes
            .expire(now, timeout.unwrap_or_default())
        {
            self.handover.invalidate();
        }
        let stats = self.announcer.stats();
        self.announcer.handle(now, Event::Tick);
        if self.announcer.stats() != stats {
            self.publish_soon(now);
        }
        if self
            .due
            .announce_again_at
            .take_if(|at| *at <= now)
            .is_some()
        {
            self.announcer.announce_again();
        }
        self.flush(now);
        self.update_reachability(now);
        if self.announcer.has_started() {
            self.handover
                .tick(now, &self.announcer.nodes, &self.announcer);
        }
        self.update_settings(now);
        self.report_problems(now);
    }

    fn apply(&mut self, now: Instant, change: Change) {
        let this_node = self.announcer.node_name().clone();
        match &change {
            Change::Synced(kind) => {
                if self.lifecycle.missing.remove(kind) {
                    self.outputs.push_back(Output::Known(*kind));
                }
                return self.continue_start(now);
            }
            Change::SpeakerAddresses(addresses) => {
                if let Some(ips) = addresses {
                    self.announcer.nodes.set_pod_ips(ips);
                }
                self.lifecycle.speaker_addresses = Some(addresses.clone());
                return self.join();
            }
            Change::Node(node) => {
                if node.name == this_node && self.lifecycle.phase <= Phase::Running {
                    self.handover.set_leaving(false);
                    self.set_drained(now, node.is_drained);
                }
                // As in MetalLB, a changed Node may be one that has recovered.
                self.join();
            }
            Change::NodeDeleted(name) if *name == this_node => self.handover.set_leaving(true),
            Change::NodeDeleted(_) => self.handover.invalidate(),
            // With memberlist, the live speakers are known only from its first status on.
            Change::Speakers(_) => self.lifecycle.knows_speakers |= !self.lifecycle.has_memberlist,
            _ => {}
        }
        self.announce(now, Event::Change(change));
        self.continue_start(now);
    }

    fn set_drained(&mut self, now: Instant, is_drained: bool) {
        let Some(step) = self
            .drain
            .set(now, is_drained, self.announcer.has_started())
        else {
            return;
        };
        if step == Drain::No {
            // If the drain had only just begun, other nodes have announced IPs that this one never withdrew.
            self.announcer.announce_again();
        }
        self.announce(now, Event::Drain(step));
        self.due.gossip = true;
    }

    fn set_members(&mut self, now: Instant, status: Status, hosts: Hosts) {
        let members = match status {
            Status::Joining => return,
            Status::Isolated => None,
            Status::Members(members) => Some(members),
        };
        let mut names = members.iter().flat_map(|members| members.keys());
        let nodes = &self.announcer.nodes;
        let is_failed_node_back =
            names.any(|name| nodes.row(name).is_some_and(|row| row.has_failed()));
        self.announce(now, Event::Members(members, hosts));
        if is_failed_node_back {
            // During a partition, the other speaker may have announced this node's IPs. `Input::Revived` covers that case too, but
            // depends on one memberlist datagram, which can be lost.
            self.due.announce_again_at = Some(now + REJOINING);
        }
        self.lifecycle.knows_speakers = true;
        self.handover.invalidate();
        // The new next hops decide which links are probed.
        self.flush(now);
        self.check_nodes(now);
    }

    /// A successful check ends the reboot hold-down only when handover is ready. Until then, the announcer repeats its checks.
    fn forwarding_checked(&mut self, now: Instant, works: bool) {
        // The start itself waits for handover, and for the holdings of the other speakers.
        let is_starting = self.lifecycle.phase < Phase::Running;
        let may_return =
            works && (is_starting || self.handover.prepare_for_return(now, &self.announcer.nodes));
        self.announce(now, Event::ForwardingChecked(may_return));
    }

    /// Passes an event to the announcer. Its effects wait for [`Speaker::flush`].
    fn announce(&mut self, now: Instant, event: Event) {
        self.announcer.handle(now, event);
        self.publish_soon(now);
    }

    fn publish_soon(&mut self, now: Instant) {
        self.due.publish_at.get_or_insert(now + PUBLISH_DELAY);
    }

    /// Turns the announcer's effects into outputs. The kernel must pass unknown packets on before gratuitous packets draw them here.
    fn flush(&mut self, now: Instant) {
        for command in self.announcer.layer2_commands() {
            self.handover.follow(now, command, &self.announcer.nodes);
        }
        if self.announcer.has_started() {
            // Until the other holders know of this one, they reset its connections if the IP moves again.
            self.due.gossip |= self.handover.update_next_hops(now, &self.announcer.nodes);
        }
        let requests = self.handover.take_requests();
        self.outputs
            .extend(requests.into_iter().map(Output::Netfilter));
        while let Some(effect) = self.announcer.poll_effect() {
            self.publish_soon(now);
            self.outputs.push_back(match effect {
                Effect::Layer2(command) => Output::Layer2(command),
                Effect::Bgp(command) => Output::Bgp(command),
                Effect::Bfd(command) => Output::Bfd(command),
                Effect::Record(event) => Output::Record(event),
                Effect::CheckForwarding(target) => Output::CheckForwarding(target),
                Effect::Probe(ip) => {
                    self.prober.start(now, ip);
                    continue;
                }
            });
        }
    }

    /// Starts the queued IP conflict probes, and publishes the results of earlier ones.
    fn continue_conflict_detection(&mut self, now: Instant) {
        while let Some(output) = self.prober.poll(now, &self.announcer) {
            match output {
                prober::Output::Send(batch) => {
                    self.outputs.push_back(Output::ProbeConflicts(batch))
                }
                prober::Output::ListNodes(subnet) => {
                    self.outputs.push_back(Output::ListNodes(subnet))
                }
                prober::Output::Event(event) => {
                    self.announce(now, event);
                    self.flush(now);
                }
            }
        }
        self.outputs
            .push_back(Output::UpdateConflicts(self.announcer.conflict_update()));
    }

    fn check_nodes(&mut self, now: Instant) {
        let nodes = &self.announcer.nodes;
        let checks = self
            .checks
            .poll(now, nodes, &(&self.announcer, &self.handover));
        self.outputs
            .extend(checks.into_iter().map(Output::CheckNode));
        self.outputs
            .push_back(Output::ReportDead(self.checks.dead_nodes(now, nodes)));
    }

    /// Passes the settings on to the parts, and has the result gossiped.
    fn update_settings(&mut self, now: Instant) {
        self.due.gossip = true;
        if self.lifecycle.phase != Phase::Reading {
            let fault = self.announcer.layer2_outage().map(str::to_owned);
            self.outputs.push_back(Output::Fault(fault));
        }
        let Some(config) = self.announcer.config() else {
            return;
        };
        if self.lifecycle.phase != Phase::Reading {
            let gossip = self
                .announcer
                .metadata(now)
                .filter(|_| self.lifecycle.has_memberlist);
            self.handover.configure(now, config, gossip);
        }
        let (settings, nodes) = (&config.settings.layer2, &self.announcer.nodes);
        self.reachability
            .set_enabled(now, settings.tests_addresses, nodes.speakers());
        let interfaces: BTreeSet<String> = config
            .l2_advertisements
            .iter()
            .flat_map(|advertisement| &advertisement.interfaces)
            .chain(&settings.interfaces)
            .cloned()
            .collect();
        self.outputs
            .push_back(Output::FindMissingInterfaces(interfaces));
        let has_gap = self.handover.gap(now, nodes).is_some();
        self.announcer.set_handover_gap(has_gap);
    }
}

impl Interest for (&Announcer, &Handover) {
    fn reports_dead_nodes(&self) -> bool {
        self.0
            .config()
            .is_some_and(|config| config.settings.dead_nodes)
    }

    fn depends_on_link(&self, ip: IpAddr) -> bool {
        self.1.depends_on_link(ip)
    }

    fn is_in_pool(&self, ip: IpAddr) -> bool {
        let config = self
            .0
            .config()
            .filter(|config| config.settings.detects_conflicts);
        config.is_some_and(|config| config.pools.iter().any(|pool| pool.contains(ip)))
    }
}
