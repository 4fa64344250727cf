//! The event loop: applies changes of the cluster, and connects layer 2, BGP, BFD and memberlist with the decisions.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ipnet::IpNet;
use nix::net::if_::if_nametoindex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::{Change, Cluster, Kind};
use crate::net::liveness::LivenessFn;
use crate::net::memberlist::Hosts;
use crate::net::sleep_until;
use crate::run::TaskContext;
use crate::run::speaker::dead_nodes::monitor;
use crate::run::speaker::handover::{HandoverDriver, Netfilter};
use crate::run::speaker::probes::{ProbeFn, Probes};
use crate::telemetry::metrics;
use ferrolb_core::config::Protocol as ConfigProtocol;
use ferrolb_core::handover::Inactive;
use ferrolb_core::reachability::Reachability;
use ferrolb_core::reason::causes::remove_symptoms;
use ferrolb_core::reason::report::Reporter;
use ferrolb_core::reason::{self, Reason};
use ferrolb_core::speaker::{Announcement, Effect, Event, Speaker};
use ferrolb_core::view::{ObjectKey, ObjectReference};
use ferrolb_protocols::layer2::client::{Outcome, Test};
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::layer2::{Command, Problem};
use ferrolb_protocols::memberlist::{Metadata, State, Status};
use ferrolb_protocols::{bfd, bgp};

mod leaving;
mod membership;
mod reachability;
mod start;

pub use membership::Membership;
use start::Start;

/// Changes that are applied before other work.
const BATCH: usize = 256;

/// The maximum age of the metrics.
const PUBLISH_DELAY: Duration = Duration::from_millis(100);

/// The speaker announces nothing before it knows all objects of these kinds.
pub const REQUIRED: [Kind; 5] = [
    Kind::Config,
    Kind::Services,
    Kind::Endpoints,
    Kind::Nodes,
    Kind::Speakers,
];

/// Seconds from 1970 to 2026, the beginning of [`Speaker::set_time`].
const EPOCH: i64 = 1_767_225_600;

/// How long the IP of a departed member still counts as that of a node. Memberlist forgets the member after this time, without a new status.
const DEPARTED_HOST_LIFETIME: Duration = Duration::from_secs(30);

/// Sends a command to a protocol without blocking.
type SendFn<'a, C> = Box<dyn FnMut(C) + Send + 'a>;

/// The connection to a protocol.
pub struct Protocol<'a, C, R> {
    pub send: SendFn<'a, C>,
    pub reports: mpsc::UnboundedReceiver<R>,
}

pub struct Connections<'a, C, M> {
    pub cluster: C,
    pub layer2: SendFn<'a, Command>,
    pub layer2_problems: watch::Receiver<Vec<Problem>>,
    /// See [`Speaker::set_networks`].
    pub networks: watch::Receiver<BTreeSet<IpNet>>,
    pub local_network: watch::Receiver<LocalNetwork>,
    /// Whether an ARP request or neighbour solicitation has arrived for an IP.
    pub is_requested: Box<dyn Fn(IpAddr) -> bool + Send + 'a>,
    /// Runs reachability probes for the IPs that other nodes announce.
    pub tests: Protocol<'a, Test, (IpAddr, Outcome)>,
    pub bgp: Protocol<'a, bgp::Command, bgp::Report>,
    pub bfd: Protocol<'a, bfd::Command, bfd::Report>,
    /// `None`: memberlist is disabled.
    pub members: Option<M>,
    /// For connection handover, which also needs memberlist.
    pub netfilter: Option<Box<dyn Netfilter>>,
    pub probe_node: LivenessFn,
    pub probe: ProbeFn,
    /// See [`crate::net::forwarding::check`].
    pub check_forwarding: Box<dyn Fn(SocketAddr) -> BoxFuture<'static, bool> + Send + 'a>,
}

/// Runs a speaker until it is stopped, or no more changes can follow. Then it withdraws all addresses.
pub async fn drive<C: Cluster, M: Membership>(
    speaker: Speaker,
    node: Arc<str>,
    mut changes: mpsc::Receiver<Change>,
    mut connections: Connections<'_, C, M>,
    context: TaskContext<Arc<metrics::Speaker>>,
) {
    let members = connections.members.as_ref();
    let mut status = members.map(Membership::status);
    let mut revivals = members.map_or_else(|| watch::channel(()).1, Membership::revivals);
    let finds_dead = watch::Sender::new(false);
    let (report_without_ping, without_ping) = watch::channel(BTreeSet::new());
    let _monitor = members.map(|members| {
        let (cluster, probe_node) = (connections.cluster.clone(), connections.probe_node.clone());
        let report = move |dead| cluster.report_dead(dead);
        let (members, is_on) = (members.hosts(), finds_dead.subscribe());
        let monitor = monitor(
            node.clone(),
            members,
            is_on,
            probe_node,
            report,
            report_without_ping,
        );
        AbortOnDropHandle::new(tokio::spawn(monitor))
    });
    let netfilter = connections
        .netfilter
        .take()
        .filter(|_| connections.members.is_some());
    let handover = HandoverDriver::new(node.clone(), netfilter, connections.probe_node.clone());
    let probes = Probes::new(connections.probe.clone());
    connections.local_network.mark_changed();
    connections.layer2_problems.mark_changed();
    connections.networks.mark_changed();
    let mut driver = Driver {
        speaker,
        reachability: Reachability::new(node.clone(), Instant::now().into_std()),
        has_new_targets: false,
        has_new_answers: false,
        node,
        connections,
        reporter: Reporter::default(),
        speaker_addresses: None,
        context,
        start: Start::Reading([Kind::Services, Kind::Endpoints, Kind::Nodes].into()),
        knows_speakers: false,
        departed_hosts_until: None,
        publish_at: None,
        drain: None,
        finds_dead,
        without_ping,
        routed: BTreeSet::new(),
        elsewhere: BTreeSet::new(),
        probes,
        handover,
        forwarding_check: JoinSet::new(),
    };
    let mut beat = interval(Duration::from_secs(1));
    loop {
        driver.context.health.beat();
        driver.continue_conflict_detection();
        let publish_at = driver.publish_at.map(Instant::into_std);
        let next_step = driver.drain.and_then(|(_, next)| next);
        let next_step = next_step.map(Instant::into_std);
        let test_at = driver.reachability.next_deadline();
        tokio::select! {
            biased;
            () = driver.context.stop.cancelled() => break,
            changed = next_status(&mut status) => match changed {
                Some(changed) => driver.update_members(changed),
                None => {
                    status = None;
                    driver.update_members(Status::Isolated);
                }
            },
            Ok(()) = revivals.changed() => (driver.connections.layer2)(Command::AnnounceAgain),
            Ok(()) = driver.connections.networks.changed() => {
                let networks = driver.connections.networks.borrow_and_update().clone();
                driver.speaker.set_networks(Instant::now().into_std(), &networks);
                // The other speakers take over at once.
                driver.publish_metadata();
            }
            Ok(()) = driver.connections.local_network.changed() => {
                let local = driver.connections.local_network.borrow_and_update().clone();
                driver.handover.decisions.set_links(local.links.clone());
                driver.handle(Event::LocalNetwork(local));
            }
            () = driver.handover.progress() => driver.continue_start(),
            () = sleep_until(next_step) => driver.continue_draining(),
            () = sleep_until(publish_at) => {
                driver.publish();
                continue;
            }
            Some(report) = driver.connections.bfd.reports.recv() => driver.handle(Event::Bfd(report)),
            Some(report) = driver.connections.bgp.reports.recv() => driver.handle(Event::Bgp(report)),
            Ok(()) = driver.connections.layer2_problems.changed() => {
                let problems = driver.connections.layer2_problems.borrow_and_update().clone();
                driver.handle(Event::Layer2(problems));
            }
            change = changes.recv() => match change {
                Some(change) => driver.apply(change),
                None => break,
            },
            () = driver.probes.progress() => continue,
            Some(Ok(works)) = driver.forwarding_check.join_next() => driver.handle(Event::ForwardingChecked(works)),
            Some((ip, outcome)) = driver.connections.tests.reports.recv() => {
                driver.tested(ip, outcome);
                continue;
            }
            () = sleep_until(test_at) => {
                driver.test_addresses();
                continue;
            }
            _ = beat.tick() => {
                driver.handle(Event::Time(Instant::now().into_std()));
                driver.forget_departed_hosts();
                driver.update_reachability();
                driver.speaker.update_weights(Instant::now().into_std());
                driver.handover.tick(&driver.speaker);
                driver.update_settings();
                driver.publish_metadata();
                driver.context.metrics.publish_handover(driver.handover.state(&driver.speaker));
                driver.report_problems();
                continue;
            }
            // This branch has the lowest priority, because anyone in the cluster can send queries.
            Some(query) = driver.context.metrics.next_query() => {
                let _ = query.reply.send(driver.speaker.explain(&query.service));
                continue;
            }
        }
        for _ in 0..BATCH {
            match changes.try_recv() {
                Ok(change) => driver.apply(change),
                Err(_) => break,
            }
        }
        let publish_at = &mut driver.publish_at;
        publish_at.get_or_insert_with(|| Instant::now() + PUBLISH_DELAY);
    }
    driver.shut_down().await;
}

/// Waits for a new status. `None`: memberlist has stopped.
async fn next_status(status: &mut Option<watch::Receiver<Status>>) -> Option<Status> {
    match status {
        Some(status) => {
            status.changed().await.ok()?;
            Some(status.borrow_and_update().clone())
        }
        None => std::future::pending().await,
    }
}

fn hosts<M: Membership>(members: Option<&M>) -> Hosts {
    members.map_or_else(Hosts::new, |members| members.hosts().borrow().clone())
}

struct Driver<'a, C, M> {
    speaker: Speaker,
    reachability: Reachability,
    /// Whether the targets of the reachability probes may have changed since the last [`Reachability::set_targets`].
    has_new_targets: bool,
    has_new_answers: bool,
    node: Arc<str>,
    connections: Connections<'a, C, M>,
    reporter: Reporter,
    /// The last [`Change::SpeakerAddresses`].
    speaker_addresses: Option<Option<BTreeSet<IpAddr>>>,
    context: TaskContext<Arc<metrics::Speaker>>,
    start: Start,
    knows_speakers: bool,
    /// When the IPs of the departed members in the last [`Event::Hosts`] expire.
    departed_hosts_until: Option<Instant>,
    /// When to publish metrics, if anything has changed.
    publish_at: Option<Instant>,
    /// When this node was drained, and when the next step is due.
    drain: Option<(Instant, Option<Instant>)>,
    /// Whether to look for dead nodes.
    finds_dead: watch::Sender<bool>,
    /// The live nodes that do not reply to this node's pings.
    without_ping: watch::Receiver<BTreeSet<Arc<str>>>,
    /// The addresses of the last [`Command::Routed`].
    routed: BTreeSet<IpAddr>,
    /// The addresses of the last [`Command::Elsewhere`].
    elsewhere: BTreeSet<IpAddr>,
    probes: Probes,
    handover: HandoverDriver,
    /// The check whether this node can forward to pods yet. It runs only after a reboot.
    forwarding_check: JoinSet<bool>,
}

impl<C: Cluster, M: Membership> Driver<'_, C, M> {
    fn apply(&mut self, change: Change) {
        match &change {
            Change::SpeakerAddresses(addresses) => {
                self.speaker_addresses = Some(addresses.clone());
                self.join();
            }
            Change::Synced(kind) => {
                if let Start::Reading(missing) = &mut self.start
                    && missing.remove(kind)
                {
                    self.context.health.known(*kind);
                }
            }
            Change::Node(node) => {
                if node.name == self.node {
                    self.set_drained(node.is_drained);
                }
                self.handover.decisions.set_node_deleted(&node.name, false);
                self.handle(Event::Change(change));
                // As in MetalLB, a changed Node may be one that has recovered.
                self.join();
            }
            Change::NodeDeleted(name) => {
                self.handover.decisions.set_node_deleted(name, true);
                self.handle(Event::Change(change));
            }
            Change::Speakers(_) => {
                self.handle(Event::Change(change));
                // With memberlist, the live speakers are known only from its first status on.
                self.knows_speakers |= self.connections.members.is_none();
            }
            _ => self.handle(Event::Change(change)),
        }
        self.continue_start();
    }

    fn update_members(&mut self, status: Status) {
        let members = match status {
            Status::Joining => return,
            Status::Isolated => None,
            Status::Members(members) => Some(members),
        };
        let now = Instant::now().into_std();
        self.reachability.set_speakers(now, members.as_ref());
        self.handover.decisions.set_members(now, members.as_ref());
        let hosts = hosts(self.connections.members.as_ref()).into_iter();
        let hosts = hosts.map(|(name, (ip, _))| (ip, name));
        self.handle(Event::Hosts(hosts.collect()));
        self.departed_hosts_until = Some(Instant::now() + DEPARTED_HOST_LIFETIME);
        self.handle(Event::Members(members));
        self.knows_speakers = true;
        self.continue_start();
    }

    /// Lets Services use the IPs of removed nodes. Only the election forgets those nodes: the search for dead nodes still needs them.
    fn forget_departed_hosts(&mut self) {
        let now = Instant::now();
        if self
            .departed_hosts_until
            .take_if(|end| *end <= now)
            .is_none()
        {
            return;
        }
        let live = hosts(self.connections.members.as_ref())
            .into_iter()
            .filter(|(_, (_, state))| matches!(state, State::Alive | State::Suspect))
            .map(|(name, (ip, _))| (ip, name));
        self.handle(Event::Hosts(live.collect()));
        self.publish_at.get_or_insert(now + PUBLISH_DELAY);
    }

    fn handle(&mut self, event: Event) {
        self.speaker.handle(event);
        let effects: Vec<Effect> = std::iter::from_fn(|| self.speaker.poll_effect()).collect();
        // The kernel must pass unknown packets on before gratuitous packets draw them here.
        let now = Instant::now().into_std();
        for effect in &effects {
            if let Effect::Layer2(command) = effect {
                self.handover.decisions.follow(now, command);
            }
        }
        self.handover.apply();
        for effect in effects {
            match effect {
                Effect::Layer2(command) => (self.connections.layer2)(command),
                Effect::Bgp(command) => (self.connections.bgp.send)(command),
                Effect::Bfd(command) => (self.connections.bfd.send)(command),
                Effect::Record(event) => self.connections.cluster.record(event),
                Effect::Probe(ip) => self.probes.start(ip),
                Effect::CheckForwarding(target) => {
                    let check = (self.connections.check_forwarding)(target);
                    self.forwarding_check.spawn(check);
                }
            }
        }
    }

    /// Starts the queued IP conflict probes, and publishes the results of earlier ones.
    fn continue_conflict_detection(&mut self) {
        loop {
            let members = || hosts(self.connections.members.as_ref());
            let cluster = &self.connections.cluster;
            let Some(event) = self.probes.poll(&self.speaker, cluster, members) else {
                return cluster.update_conflicts(self.speaker.conflict_update());
            };
            self.handle(event);
            self.publish_at
                .get_or_insert_with(|| Instant::now() + PUBLISH_DELAY);
        }
    }

    /// Passes on the values that have no events of their own: the time to the core, and the settings to the other parts of the speaker.
    fn update_settings(&mut self) {
        let time = crate::process::system::time().as_second() - EPOCH;
        self.speaker.set_time(time.try_into().unwrap_or_default());
        if !matches!(self.start, Start::Reading(_)) {
            self.handover.configure(&self.speaker);
            self.context.health.set_fault(self.speaker.layer2_outage());
        }
        self.speaker
            .set_handover_gap(self.handover.decisions.gap().is_some());
        let Some(config) = self.speaker.config() else {
            return;
        };
        let is_on = config.settings.dead_nodes;
        self.finds_dead
            .send_if_modified(|before| std::mem::replace(before, is_on) != is_on);
        let settings = &config.settings.layer2;
        let now = Instant::now().into_std();
        self.reachability.set_enabled(now, settings.tests_addresses);
        let advertisements = config.l2_advertisements.iter();
        let missing = advertisements
            .flat_map(|advertisement| &advertisement.interfaces)
            .chain(&settings.interfaces)
            .filter(|name| if_nametoindex(name.as_str()).is_err());
        let missing = missing.cloned().collect();
        self.handle(Event::MissingInterfaces(missing));
    }

    /// Gossips this speaker's inputs to the layer 2 election.
    fn publish_metadata(&self) {
        let now = Instant::now().into_std();
        if let Some(members) = &self.connections.members
            && let Some(metadata) = self.speaker.metadata(now)
        {
            let silent = self.reachability.listed(now);
            let handover = self.handover.decisions.report();
            members.set_metadata(Metadata {
                silent,
                handover,
                ..metadata
            });
        }
    }

    /// Reports problems only once a second, because thousands of Services can have a problem, and peers that are down cause events all the
    /// time.
    fn report_problems(&mut self) {
        let problems = self.speaker.problems().chain(self.reachability.problems());
        // An IP outside the node's subnets is not a problem once a device has sent ARP or NDP requests for it: that device has an on-link
        // route to it.
        let is_requested = &self.connections.is_requested;
        let problems = problems.filter(|problem| {
            let outside = problem.reason.get::<reason::OutsideNetworks>();
            outside.is_none_or(|outside| !is_requested(outside.address))
        });
        let mut problems: Vec<_> = problems.collect();
        let about_node = |node: &str, reason| reason::Problem {
            about: ObjectReference::new("Node", &ObjectKey::new("", node), &node.into()),
            reason,
        };
        if let Some(Inactive::Dropped(to)) = self.handover.why_inactive() {
            let reason = Reason::new(reason::HandoverDropped(to.clone()));
            problems.push(about_node(&self.node, reason));
        }
        // Without fast detection, failover is slow anyway.
        if self.speaker.detects_fast() {
            problems.extend(
                self.without_ping
                    .borrow()
                    .iter()
                    .map(|node| about_node(node, Reason::new(reason::NoPing))),
            );
        }
        remove_symptoms(&mut problems, |problem| {
            (
                problem.reason.code(),
                &problem.about,
                problem.reason.severity(),
            )
        });
        for event in self.reporter.update(problems, Instant::now().into_std()) {
            self.connections.cluster.record(event);
        }
        self.context.metrics.problems.publish(&self.reporter);
    }

    fn publish(&mut self) {
        self.publish_at = None;
        self.has_new_targets = true;
        self.update_settings();
        self.publish_metadata();
        let announcements: Vec<Announcement> = self.speaker.announcements().collect();
        self.update_routed(&announcements);
        self.context.metrics.publish(
            self.speaker.stats(),
            announcements,
            self.speaker.known_networks(),
        );
        if let Some(statuses) = self.speaker.resource_statuses() {
            self.connections.cluster.show(statuses);
        }
    }

    /// Layer 2 answers ping for the addresses that BGP announces, too.
    fn update_routed(&mut self, announcements: &[Announcement]) {
        let routed = announcements
            .iter()
            .filter(|announcement| announcement.protocol == ConfigProtocol::Bgp);
        let routed: BTreeSet<IpAddr> = routed.map(|announcement| announcement.ip).collect();
        if routed != self.routed {
            self.routed.clone_from(&routed);
            (self.connections.layer2)(Command::Routed(routed));
        }
    }
}

#[cfg(test)]
mod tests;
