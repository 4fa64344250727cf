//! The speaker: one state machine, with one clock and one [table of nodes](crate::speaker::nodes).
//!
//! Pass each [`Input`] to [`Speaker::handle`], carry out what [`Speaker::poll_output`] returns in that order, and send [`Input::Tick`] at
//! [`Speaker::next_deadline`].
//!
//! The speaker owns the table and the parts, routes the inputs to them, and lends each part what it reads. The [`Announcer`] elects and
//! announces, as MetalLB's speaker does. The other parts are additions with a state of their own: [`Handover`], [`Conflicts`] with its
//! [`Prober`], the [`RebootHoldDown`], [`Reachability`] probes, the [`Checks`] of other nodes, and [`DrainSteps`].
//!
//! | part | job |
//! | --- | --- |
//! | `announcer` | elects and announces. Start here to read only what MetalLB does |
//! | `nodes` | keeps the table of the other nodes, and schedules their probes |
//! | `own_node` | knows this node's subnets, its condition `NetworkUnavailable` and the problems of layer 2 |
//! | `handover` | decides where the packets of older connections go |
//! | `conflicts` | probes new IPs, and withholds those of other devices |
//! | `reboot`, `drain` | let this node rank last in elections |
//! | `reachability` | probes the IPs that other nodes announce |
//!
//! `changes`, `members`, `probing`, `lifecycle` and `reporting` route between the parts.

use std::collections::{BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2;
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::memberlist::Metadata;
use ferrolb_protocols::random::Random;
use ipnet::IpNet;

pub use self::announcer::{
    Announcements, Explanation, Forecast, MOVE_EVENT, Move, MoveCause, Route,
};
use self::announcer::{Announcer, Context, Trigger};
pub(crate) use self::announcer::{DesiredPeer, Peers, desired_peers, route_attributes};
use self::conflicts::Conflicts;
use self::conflicts::prober::Prober;
pub use self::contract::{Announcement, Input, Output, Params, ProbeReply};
use self::drain::{Drain, DrainSteps};
use self::handover::Handover;
pub use self::lifecycle::{LEAVE_TIMEOUT, LINGER_TIME};
use self::lifecycle::{Lifecycle, Phase};
use self::nodes::{CandidateChange, Checks, Interest, NodeTable};
use self::own_node::OwnNode;
use self::reachability::Reachability;
use self::reboot::RebootHoldDown;
pub use self::replay::Replay;
use self::reporting::Reporting;
pub use self::reporting::Stats;

mod announcer;
mod changes;
pub mod conflicts;
mod contract;
mod drain;
pub mod handover;
mod lifecycle;
mod members;
pub mod nodes;
mod own_node;
mod probing;
mod reachability;
mod reboot;
mod replay;
mod reporting;

/// The maximum age of the metrics, and of the gossip that is not urgent.
pub const PUBLISH_DELAY: Duration = Duration::from_millis(100);

/// The interval of the work that needs no exact time: expiry, hold-downs, renewals and problem reports.
const HOUSEKEEPING: Duration = Duration::from_secs(1);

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
    nodes: NodeTable,
    own: OwnNode,
    announcer: Announcer,
    handover: Handover,
    conflicts: Conflicts,
    prober: Prober,
    reboot: RebootHoldDown,
    reachability: Reachability,
    checks: Checks,
    drain: DrainSteps,
    reporting: Reporting,
    due: Due,
    outputs: VecDeque<Output>,
}

impl Speaker {
    pub fn new(now: Instant, params: Params, has_memberlist: bool, mut random: Random) -> Self {
        let node = params.node_name.clone();
        Self {
            now,
            unix_time: 0,
            lifecycle: Lifecycle::new(has_memberlist),
            nodes: NodeTable::new(node.clone()),
            own: OwnNode::default(),
            reboot: RebootHoldDown::new(params.has_just_booted),
            announcer: Announcer::new(params),
            handover: Handover::new(now, node.clone()),
            conflicts: Conflicts::new(node.clone()),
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
            Input::OwnPodStays(is_shutdown) | Input::KubeletHasStopped(is_shutdown) => {
                self.continue_exit(now, is_shutdown);
            }
            Input::Tick { unix_time } => self.tick(now, unix_time),
            Input::Changes(changes) => self.apply_all(now, changes),
            Input::Members(status, hosts) => self.set_memberlist_status(now, status, &hosts),
            Input::Revived => self.revived(now),
            Input::Networks(networks) => self.set_networks(now, &networks),
            Input::LocalNetwork(local) => self.set_local_network(now, local),
            Input::Layer2(problems) => self.set_layer2_problems(now, problems),
            Input::Bgp(report) => {
                self.announcer.bgp_report(report);
                self.settle(now, Trigger::Other);
            }
            Input::Bfd(report) => {
                self.announcer.bfd_report(&report);
                self.settle(now, Trigger::Other);
            }
            Input::ForwardingChecked(works) => self.forwarding_checked(now, works),
            Input::MissingInterfaces(names) => self.own.missing_interfaces = names,
            Input::Unrequested(ips) => self.reporting.unrequested = ips,
            Input::ApiAccess(access) => self.reporting.api_access = access,
            Input::Netfilter(handover::Reply::Traffic(traffic)) => {
                self.handover.compare_traffic(now, traffic, &self.nodes);
            }
            Input::Netfilter(reply) => {
                if self.handover.is_activating() {
                    self.publish_soon(now);
                }
                self.handover.handle(now, reply, &self.announcer);
                let events = self.handover.take_events();
                self.outputs.extend(events.into_iter().map(Output::Record));
            }
            Input::StateRead => self.handover.expect_count(),
            Input::KernelProbed(probe, has_replied) => {
                self.nodes.kernel_probed(now, probe, has_replied);
                self.check_nodes(now);
            }
            Input::LinkProbed(ip, has_replied) => {
                if self.nodes.link_probed(now, ip, has_replied) {
                    self.handover.invalidate();
                }
            }
            Input::KubeletProbed(ip, has_replied) => self.nodes.kubelet_probed(ip, has_replied),
            Input::NodeIsGone(name) => {
                self.nodes.node_is_gone(&name);
                self.handover.invalidate();
            }
            Input::ReachabilityProbed(ip, outcome) => {
                self.reachability.tested(now, self.unix_time, ip, outcome);
                self.reporting.has_new_replies = true;
            }
            Input::ConflictsProbed(batch, replies) => self.prober.finish_batch(batch, replies),
            Input::NodesListed(subnet, mut nodes) => {
                // The members are known even if the API server is unreachable.
                let rows = self.nodes.rows().filter(|(_, row)| row.is_member());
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
            && let Some(metadata) = self.metadata(self.now)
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
        if self.drain.poll(now).is_some() {
            self.follow_drain_step(now);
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
            while let Some(test) = self.reachability.poll(now, self.nodes.speakers()) {
                self.outputs.push_back(Output::ProbeReachability(test));
            }
        }
        self.check_nodes(now);
    }

    fn keep_house(&mut self, now: Instant) {
        let config = self.announcer.config();
        let timeout = config.and_then(|config| config.settings.layer2.handover_timeout);
        if self.nodes.expire(now, timeout.unwrap_or_default()) {
            self.handover.invalidate();
        }
        let stats = self.stats();
        self.pass_time(now);
        if self.stats() != stats {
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
            self.handover.tick(now, &self.nodes, &self.announcer);
        }
        self.update_settings(now);
        // A speaker that exits closes its own BGP sessions, which is no problem of the cluster.
        if self.lifecycle.phase <= Phase::Running {
            self.report_problems(now);
        }
    }

    /// Lets the hold-downs and delays run out on which announcements depend.
    fn pass_time(&mut self, now: Instant) {
        self.announcer.pass_time(now);
        self.update_config();
        let config = self.announcer.config();
        if let Some(length) = config.and_then(|config| config.settings.network_hold_down) {
            self.own.network_condition.tick(now, length);
        }
        let target = self.reboot.tick(now, &self.announcer);
        self.check_forwarding(target);
        self.own.networks.expire(now);
        let protected = self.update_protected_ips();
        self.with_announcer(|announcer, context| announcer.elect_addresses(context, &protected));
        self.announcer.update_weights(now);
        self.tick_conflict_detection(now);
        self.settle(now, Trigger::Time);
    }

    fn set_networks(&mut self, now: Instant, networks: &BTreeSet<IpNet>) {
        let holds_down = self.is_slow_by_default();
        self.own
            .networks
            .set(now, networks, holds_down, self.nodes.shared());
        self.publish_soon(now);
        // The other speakers take over at once.
        self.due.gossip = true;
    }

    fn set_layer2_problems(&mut self, now: Instant, problems: Vec<layer2::Problem>) {
        self.conflicts
            .identify_devices(&self.own.layer2_problems, &problems, &self.nodes);
        self.own.layer2_problems = problems;
        self.publish_soon(now);
    }

    fn check_forwarding(&mut self, target: Option<SocketAddr>) {
        self.outputs.extend(target.map(Output::CheckForwarding));
    }

    /// A successful check ends the reboot hold-down only when handover is ready. Until then, the checks are repeated.
    fn forwarding_checked(&mut self, now: Instant, works: bool) {
        // The start itself waits for handover, and for the holdings of the other speakers.
        let is_starting = self.lifecycle.phase < Phase::Running;
        let may_return =
            works && (is_starting || self.handover.prepare_for_return(now, &self.nodes));
        let next = self.reboot.checked(may_return, &self.announcer);
        self.check_forwarding(next);
        self.settle(now, Trigger::Other);
    }

    /// Lends the announcer the parts on which its decisions depend. [`Speaker::settle`] has to follow.
    fn with_announcer(&mut self, change: impl FnOnce(&mut Announcer, &mut Context<'_>)) {
        let mut context = Context {
            nodes: &self.nodes,
            conflicts: &mut self.conflicts,
            drain: self.drain.step,
        };
        change(&mut self.announcer, &mut context);
    }

    fn elect_all(&mut self, change: &CandidateChange) {
        self.with_announcer(|announcer, context| announcer.elect_all(context, change));
    }

    /// Completes a change of what the announcer reads. Its outputs wait for [`Speaker::flush`].
    fn settle(&mut self, now: Instant, trigger: Trigger) {
        self.settle_without_commands(now, trigger);
        self.announcer.queue_commands();
    }

    /// The protocols get nothing yet, so that they never see what a later change of the same batch takes back.
    fn settle_without_commands(&mut self, now: Instant, trigger: Trigger) {
        let is_last_choice = self.drain.step != Drain::No || self.reboot.is_active(&self.announcer);
        self.announcer.set_last_choice_of_routers(is_last_choice);
        self.with_announcer(|announcer, context| announcer.settle(context, now, trigger));
        // An idle speaker publishes nothing.
        if trigger != Trigger::Time {
            self.publish_soon(now);
        }
    }

    fn publish_soon(&mut self, now: Instant) {
        self.due.publish_at.get_or_insert(now + PUBLISH_DELAY);
    }

    /// Takes the outputs of handover and of the announcer. The kernel must pass unknown packets on before gratuitous packets draw them here.
    fn flush(&mut self, now: Instant) {
        for command in self.announcer.layer2_commands() {
            self.handover.follow(now, command, &self.nodes);
        }
        if self.announcer.has_started() {
            // Until the other holders know of this one, they reset its connections if the IP moves again.
            self.due.gossip |= self.handover.update_next_hops(now, &self.nodes);
        }
        let requests = self.handover.take_requests();
        self.outputs
            .extend(requests.into_iter().map(Output::Netfilter));
        while let Some(output) = self.announcer.poll_output() {
            self.publish_soon(now);
            self.outputs.push_back(output);
        }
    }

    fn check_nodes(&mut self, now: Instant) {
        let nodes = &self.nodes;
        let interest = (&self.announcer, &self.handover, &self.conflicts.local);
        let checks = self.checks.poll(now, nodes, &interest);
        self.outputs
            .extend(checks.into_iter().map(Output::CheckNode));
        self.outputs
            .push_back(Output::ReportDead(self.checks.dead_nodes(now, nodes)));
    }

    /// Passes the settings on to the parts, and has the result gossiped.
    fn update_settings(&mut self, now: Instant) {
        self.due.gossip = true;
        if self.lifecycle.phase != Phase::Reading {
            let fault = self.layer2_outage().map(str::to_owned);
            self.outputs.push_back(Output::Fault(fault));
        }
        let Some(config) = self.announcer.config() else {
            return;
        };
        if self.lifecycle.phase != Phase::Reading {
            let gossip = self.metadata(now).filter(|_| self.lifecycle.has_memberlist);
            self.handover
                .select_interfaces(&self.conflicts.local.lan_interfaces, config);
            self.handover.configure(now, config, gossip);
            self.handover
                .follow_reverse_path_filters(&self.conflicts.local);
        }
        let (settings, nodes) = (&config.settings.layer2, &self.nodes);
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
        self.own.has_handover_gap = self.handover.gap(now, nodes).is_some();
    }
}

impl Interest for (&Announcer, &Handover, &LocalNetwork) {
    fn reports_dead_nodes(&self) -> bool {
        self.0
            .config()
            .is_some_and(|config| config.settings.dead_nodes)
    }

    fn depends_on_link(&self, ip: IpAddr) -> bool {
        self.1.depends_on_link(ip)
    }

    fn is_on_link(&self, ip: IpAddr) -> bool {
        self.2.addresses.keys().any(|own| own.contains(&ip))
    }

    fn is_in_pool(&self, ip: IpAddr) -> bool {
        let config = self
            .0
            .config()
            .filter(|config| config.settings.detects_conflicts);
        config.is_some_and(|config| config.pools.iter().any(|pool| pool.contains(ip)))
    }
}
