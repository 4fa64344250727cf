//! The phases of a speaker's start and exit.
//!
//! The speaker joins memberlist only after its initial sync, because the other speakers withdraw the IPs that it wins as soon as it joins.
//!
//! On SIGTERM it closes the BGP sessions at once, but withdraws its layer 2 addresses only when the other speakers have had time to announce
//! them. MetalLB's manifest gives the pod 2 s. With graceful restart, it first finds out whether the node shuts down, because routers must not
//! keep the routes then.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::Command;

use super::announcer::Trigger;
use super::nodes::CandidateChange;
use super::{Output, Speaker};
use crate::config::Protocol;
use crate::view::Kind;

/// How long the forwarding check may delay the start. That is enough for the timeout of one broken Service, and a reply from the next.
const FIRST_FORWARDING_CHECKS: Duration = Duration::from_millis(800);

/// How long the API server may take to show the speaker's own pod. If the server is down, the client's attempts to connect take 0.4 s to
/// fail.
const POD_TIMEOUT: Duration = Duration::from_millis(700);

/// How long the search for the kubelet's socket may take. Without a result, the exit counts as a restart.
const KUBELET_TIMEOUT: Duration = Duration::from_millis(300);

/// How long the other speakers get to learn that this node has left the rings. That is enough to repeat lost datagrams.
const RING_EXIT_TIME: Duration = Duration::from_millis(700);

/// How long this node keeps replying to ARP and NDP after it has left memberlist. The other speakers announce within milliseconds, or after
/// 200 ms if the first packet is lost.
pub const LINGER_TIME: Duration = Duration::from_millis(250);

/// The longest time for which a node that shuts down tickles its clients. The end of the pod's grace period usually comes first.
const TICKLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest time from SIGTERM to the exit, unless the node shuts down.
pub const LEAVE_TIMEOUT: Duration = Duration::from_millis(1500);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Waiting for the initial sync, then for a configuration with which the speaker may start.
    Reading,
    /// Finding out whether connection handover and forwarding work, so that the other speakers never see them change in a restart.
    Checking,
    /// The speaker has joined memberlist, and is waiting for the list of live speakers.
    Joining,
    Running,
    /// After SIGTERM: finding out whether only the speaker stops, or the whole node.
    ReadingOwnPod,
    /// The API server has not replied in time. It may be slow, or a firewall service has removed kube-proxy's rules when systemd stopped
    /// it. The kubelet decides: it runs in an update, and stops early in a shutdown.
    CheckingKubelet,
    /// The node shuts down. The other nodes have to stop passing packets to it, so that its connections are reset while packets still flow.
    LeavingRings,
    /// The speaker has left memberlist, and still announces.
    Lingering,
    /// The node shuts down, and the speaker makes its clients send a packet, which the other nodes reset.
    Tickling,
    /// Waiting until memberlist has told the other speakers.
    Withdrawn,
    Exited,
}

#[derive(Debug)]
pub(super) struct Lifecycle {
    pub(super) phase: Phase,
    /// When the phase ends at the latest.
    pub(super) phase_until: Option<Instant>,
    exit_at: Option<Instant>,
    /// The kinds whose initial sync is not complete.
    pub(super) missing: BTreeSet<Kind>,
    pub(super) has_memberlist: bool,
    pub(super) knows_speakers: bool,
    is_ready_without_config: bool,
    /// The addresses of the last [`Change::Speakers`](crate::view::Change::Speakers).
    pub(super) speaker_addresses: Option<Option<BTreeSet<IpAddr>>>,
    /// Whether memberlist has told the other speakers of the exit.
    has_left: bool,
}

impl Lifecycle {
    pub(super) fn new(has_memberlist: bool) -> Self {
        Self {
            phase: Phase::Reading,
            phase_until: None,
            exit_at: None,
            missing: [Kind::Services, Kind::Endpoints, Kind::Nodes].into(),
            has_memberlist,
            knows_speakers: false,
            is_ready_without_config: false,
            speaker_addresses: None,
            has_left: !has_memberlist,
        }
    }

    fn enter(&mut self, phase: Phase, until: Option<Instant>) {
        (self.phase, self.phase_until) = (phase, until);
    }
}

impl Speaker {
    pub(super) fn continue_start(&mut self, now: Instant) {
        if self.lifecycle.phase == Phase::Reading
            && self.lifecycle.missing.is_empty()
            && self.announcer.config_state().may_start()
        {
            if self.can_announce_nothing() {
                // Only an exit stops a rollout with MetalLB's probes.
                return self.lifecycle.enter(Phase::Exited, None);
            }
            self.outputs.push_back(Output::Known(Kind::Config));
            self.lifecycle
                .enter(Phase::Checking, Some(now + FIRST_FORWARDING_CHECKS));
            self.start_forwarding_checks();
            self.update_settings(now);
        }
        self.report_ready_without_config();
        if self.lifecycle.phase == Phase::Checking && !self.is_checking() {
            self.lifecycle.enter(Phase::Joining, None);
            self.update_settings(now);
            self.join();
        }
        if self.lifecycle.phase == Phase::Joining && self.lifecycle.knows_speakers {
            self.outputs.push_back(Output::Known(Kind::Speakers));
            self.lifecycle.phase = Phase::Running;
            self.start_announcing(now);
        }
    }

    /// Installers wait for the speakers before they add a pool, even if Services show the IPs of a removed load balancer. The speaker
    /// still joins only when it has a configuration, so that it takes no IP if it has overlooked an older speaker.
    fn report_ready_without_config(&mut self) {
        if self.lifecycle.phase == Phase::Reading
            && self.lifecycle.missing.is_empty()
            && !self.lifecycle.is_ready_without_config
            && self.announcer.awaits_first_config()
        {
            self.lifecycle.is_ready_without_config = true;
            self.outputs
                .extend([Kind::Config, Kind::Speakers].map(Output::Known));
        }
    }

    /// Whether a speaker that starts should exit. With a BGP peer, an exit would also cost the routes.
    fn can_announce_nothing(&self) -> bool {
        self.announcer.newest_config().is_some_and(|config| {
            self.own.layer2_outage(Some(&config)).is_some() && !self.announcer.has_bgp_peer(&config)
        })
    }

    fn start_forwarding_checks(&mut self) {
        let target = self.reboot.start(&self.announcer);
        self.check_forwarding(target);
    }

    /// Call this when all objects were received.
    pub(super) fn start_announcing(&mut self, now: Instant) {
        if self.announcer.has_started() {
            return;
        }
        self.announcer.start();
        self.update_config();
        tracing::info!(
            event = "stateSynced",
            "speaker synced, can announce IPs now"
        );
        if self.nodes.shared().live().is_none() {
            self.log_speakers(&CandidateChange::All);
        }
        self.start_forwarding_checks();
        self.elect_all(&CandidateChange::All);
        self.settle(now, Trigger::OwnReturn);
    }

    fn is_checking(&self) -> bool {
        self.handover.is_activating()
            || self.reboot.is_checking() && self.lifecycle.phase_until.is_some()
    }

    /// Joins memberlist, but not before the speaker can announce.
    pub(super) fn join(&mut self) {
        if matches!(self.lifecycle.phase, Phase::Joining | Phase::Running) {
            (self.due.gossip, self.due.join) = (true, true);
        }
    }

    fn has_other_members(&self) -> bool {
        self.nodes.rows().any(|(_, row)| row.is_member())
    }

    /// Whether other speakers are about to announce this node's layer 2 IPs.
    fn must_linger(&self) -> bool {
        let mut announcements = self.announcements();
        self.has_other_members() && announcements.any(|one| one.protocol == Protocol::Layer2)
    }

    /// Whether other speakers pass packets of open connections to this node.
    fn is_in_rings(&self) -> bool {
        self.handover.is_holder() && self.has_other_members()
    }

    pub(super) fn stop(&mut self, now: Instant) {
        if self.lifecycle.phase > Phase::Running {
            return;
        }
        self.lifecycle.exit_at = Some(now + LEAVE_TIMEOUT);
        let has_graceful_restart = self.announcer.has_graceful_restart();
        if !has_graceful_restart {
            // Routers use the other nodes' routes at once.
            self.announcer.close_bgp(false);
        }
        if has_graceful_restart || self.is_in_rings() {
            self.lifecycle
                .enter(Phase::ReadingOwnPod, Some(now + POD_TIMEOUT));
            self.outputs.push_back(Output::ReadOwnPod);
        } else {
            self.leave(now);
        }
    }

    fn check_kubelet(&mut self, now: Instant) {
        self.lifecycle
            .enter(Phase::CheckingKubelet, Some(now + KUBELET_TIMEOUT));
        self.outputs.push_back(Output::CheckKubelet);
    }

    /// Continues the exit with the first evidence of whether the node shuts down. An update deletes the pod, and a shutdown stops its
    /// containers without that.
    pub(super) fn continue_exit(&mut self, now: Instant, is_shutdown: bool) {
        if !matches!(
            self.lifecycle.phase,
            Phase::ReadingOwnPod | Phase::CheckingKubelet
        ) {
            return;
        }
        let is_restart = !is_shutdown;
        self.announcer.close_bgp(is_restart);
        if is_restart || !self.is_in_rings() {
            return self.leave(now);
        }
        tracing::info!(
            event = "nodeShutdown",
            "the speaker is stopped although its pod is not being deleted, resetting this node's connections before a shutdown"
        );
        self.handover.set_leaving(true);
        self.due.gossip = true;
        self.lifecycle
            .enter(Phase::LeavingRings, Some(now + RING_EXIT_TIME));
    }

    fn leave(&mut self, now: Instant) {
        if !self.lifecycle.has_memberlist {
            return self.withdraw(now);
        }
        if self.must_linger() {
            // Ignore the announcements of the other speakers, which may be thousands.
            self.outputs.push_back(Output::Layer2(Command::Leave));
        }
        self.outputs.push_back(Output::Leave);
        self.lifecycle
            .enter(Phase::Lingering, Some(now + LINGER_TIME));
    }

    pub(super) fn left(&mut self, now: Instant) {
        self.lifecycle.has_left = true;
        if self.lifecycle.phase != Phase::Tickling && !self.must_linger() {
            self.end_phase(now);
        }
    }

    pub(super) fn tickled(&mut self, now: Instant) {
        if self.lifecycle.phase == Phase::Tickling {
            self.end_phase(now);
        }
    }

    /// Stops waiting, and in an exit continues with the next phase.
    pub(super) fn end_phase(&mut self, now: Instant) {
        match self.lifecycle.phase {
            Phase::Checking => self.lifecycle.phase_until = None,
            Phase::ReadingOwnPod => self.check_kubelet(now),
            Phase::CheckingKubelet => self.continue_exit(now, false),
            Phase::LeavingRings => self.leave(now),
            Phase::Lingering => self.withdraw(now),
            Phase::Tickling => self.wait_for_memberlist(),
            Phase::Withdrawn => self.lifecycle.enter(Phase::Exited, None),
            _ => {}
        }
    }

    fn withdraw(&mut self, now: Instant) {
        let is_tickling = self.handover.must_tickle();
        if is_tickling {
            let taken_over = self.announcer.ips_with_other_candidate(&self.nodes);
            self.handover.tickle_before_shutdown(&taken_over);
        }
        self.announcer.shut_down();
        self.publish(now);
        if is_tickling {
            self.lifecycle
                .enter(Phase::Tickling, Some(now + TICKLE_TIMEOUT));
        } else {
            self.wait_for_memberlist();
        }
    }

    fn wait_for_memberlist(&mut self) {
        match self.lifecycle.has_left {
            true => self.lifecycle.enter(Phase::Exited, None),
            false => self
                .lifecycle
                .enter(Phase::Withdrawn, self.lifecycle.exit_at),
        }
    }
}
