//! Why a layer 2 IP has moved to this node: a log line, an Event, a counter, and a short history for `ferrolb explain`.
//!
//! The cause is determined together with the announcement, while the election's input still shows it. Everything else waits for
//! [`Announcer::report_moves`], so that it never delays a failover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Announcer;
use crate::config::Protocol;
use crate::log::format_list;
use crate::reason::NodeReason;
use crate::speaker::nodes::{NodeTable, SpeakerState};
use crate::text::MAX_NAMES;
use crate::view::{Change, KubernetesEvent, ObjectKey, ObjectReference};

/// The reason of the Events.
pub const MOVE_EVENT: &str = "IPMoved";

/// If more IPs move at once, the Node gets one Event instead of each Service.
const MAX_EVENTS: usize = 100;

/// How many moves to this node are remembered for each Service.
const HISTORY: usize = 4;

/// How long the consequences of one cause take, such as the revival that memberlist reports after a restart.
const SAME_CAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum MoveCause {
    NodeFailed,
    SpeakerLeft,
    Drained,
    LinkDown,
    NoReadyPod,
    PodReady,
    NodeReturned,
    ConfigurationChanged,
    #[default]
    Unknown,
}

impl MoveCause {
    pub const ALL: [Self; 9] = [
        Self::NodeFailed,
        Self::SpeakerLeft,
        Self::Drained,
        Self::LinkDown,
        Self::NoReadyPod,
        Self::PodReady,
        Self::NodeReturned,
        Self::ConfigurationChanged,
        Self::Unknown,
    ];

    pub const fn code(self) -> &'static str {
        match self {
            Self::NodeFailed => "node-failed",
            Self::SpeakerLeft => "speaker-left",
            Self::Drained => "drained",
            Self::LinkDown => "link-down",
            Self::NoReadyPod => "no-ready-pod",
            Self::PodReady => "pod-ready",
            Self::NodeReturned => "node-returned",
            Self::ConfigurationChanged => "configuration-changed",
            Self::Unknown => "unknown",
        }
    }

    pub fn describe(self, from: &str, to: &str) -> String {
        match self {
            Self::NodeFailed => format!("{from} or its speaker failed"),
            Self::SpeakerLeft => {
                format!("the speaker on {from} exited, as in an update or a shutdown")
            }
            Self::Drained => format!("{from} was drained"),
            Self::LinkDown => format!("the link or the pod network of {from} went down"),
            Self::NoReadyPod => format!("{from} had no ready pod of the Service"),
            Self::PodReady => {
                format!("a pod of the Service became ready on {to}, which ranks first")
            }
            Self::NodeReturned => format!("{to} became available, and ranks first"),
            Self::ConfigurationChanged => {
                "the configuration, the Service or a Node changed".to_owned()
            }
            Self::Unknown => "the cause is unknown".to_owned(),
        }
    }
}

/// The kind of change that has led to an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::speaker) enum Trigger {
    /// This speaker has started, or had been declared dead. It has not seen which nodes were elected meanwhile.
    OwnReturn,
    /// The live speakers have changed, or what they gossip.
    Speakers,
    Endpoints,
    /// The configuration, a Service or a Node has changed.
    Objects,
    Time,
    Other,
}

impl Trigger {
    pub(in crate::speaker) fn of(change: &Change) -> Self {
        match change {
            Change::Speakers(_) => Self::Speakers,
            Change::Endpoints(_) => Self::Endpoints,
            Change::Config(_) | Change::Service(_) | Change::Node(_) => Self::Objects,
            _ => Self::Other,
        }
    }

    /// The cause of a move if nothing is wrong with the former node.
    fn cause(self) -> MoveCause {
        match self {
            Self::OwnReturn | Self::Speakers => MoveCause::NodeReturned,
            Self::Endpoints => MoveCause::PodReady,
            // Time activates a configuration that had to wait.
            Self::Objects | Self::Time => MoveCause::ConfigurationChanged,
            Self::Other => MoveCause::Unknown,
        }
    }
}

/// The start of an announcement by this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub at: Instant,
    /// The former node and the cause. `None`: no other node is known to have announced the IP.
    pub from: Option<(Arc<str>, MoveCause)>,
}

#[derive(Debug, Default)]
pub(super) struct Moves {
    /// The Services that the current change has made this node announce, each with the node that was elected before.
    pub(super) gained: Vec<(ObjectKey, Option<Arc<str>>)>,
    /// The flag is set if this speaker was away, and so has not seen the former node being elected.
    unreported: Vec<(ObjectKey, Move, bool)>,
    /// When the configuration has last changed. Some settings only move IPs a moment later, by gossip.
    pub(super) configured_at: Option<Instant>,
    /// By [`MoveCause`].
    pub(super) counts: [u64; MoveCause::ALL.len()],
}

impl Announcer {
    /// Finds the causes of the moves that a change has led to.
    pub(super) fn note_moves(&mut self, now: Instant, trigger: Trigger, nodes: &NodeTable) {
        let was_away = trigger == Trigger::OwnReturn;
        let default = match self.moves.configured_at {
            Some(at) if now < at + SAME_CAUSE && trigger != Trigger::Endpoints => {
                MoveCause::ConfigurationChanged
            }
            _ => trigger.cause(),
        };
        // A partitioned node takes all IPs, but no client follows it.
        let shared = nodes.shared();
        let is_partitioned = shared.has_members() && shared.is_in_minority();
        for (key, former) in std::mem::take(&mut self.moves.gained) {
            let former = former.filter(|former| *former != self.params.node_name);
            let from = former.map(|former| {
                let cause = self.why_replaced(&key, &former, nodes).unwrap_or(default);
                (former, cause)
            });
            let from = from.filter(|(_, cause)| !is_partitioned || *cause != MoveCause::NodeFailed);
            self.moves
                .unreported
                .push((key, Move { at: now, from }, was_away));
        }
    }

    /// What is wrong with the former node of a Service.
    fn why_replaced(
        &self,
        key: &ObjectKey,
        former: &Arc<str>,
        nodes: &NodeTable,
    ) -> Option<MoveCause> {
        let state = self.pools.state_of(self.services.get(key)?).ok()?;
        let shared = nodes.shared();
        if !shared.has_members() && !shared.is_ready(former) {
            return Some(MoveCause::NodeFailed);
        }
        Some(match self.election(nodes).why_behind(former, state)? {
            NodeReason::NoSpeaker => match nodes.row(former).map(|row| row.speaker()) {
                Some(SpeakerState::Failed) => MoveCause::NodeFailed,
                _ => MoveCause::SpeakerLeft,
            },
            NodeReason::Rebooted => MoveCause::NodeFailed,
            NodeReason::Drained => MoveCause::Drained,
            NodeReason::NoLink | NodeReason::NewLink | NodeReason::NoNetwork => MoveCause::LinkDown,
            NodeReason::NoEndpoint => MoveCause::NoReadyPod,
            NodeReason::NotSelected | NodeReason::Excluded => MoveCause::ConfigurationChanged,
            // The former node was distant before too, so this node has only now become a candidate.
            NodeReason::Distant => return None,
            _ => MoveCause::Unknown,
        })
    }

    /// After a false alarm, the IPs return that this node has never withdrawn.
    pub(in crate::speaker) fn note_revival(&mut self, now: Instant, nodes: &NodeTable) {
        // A node that returns from a partition tells the others that they were dead. Their IPs have not moved.
        let rows = nodes.rows().filter(|(_, row)| row.is_current(now));
        let lost = rows
            .clone()
            .filter(|(_, row)| !row.is_member() || row.age(now) < SAME_CAUSE);
        if (1..rows.count().div_ceil(2) + 1).contains(&lost.count()) {
            return;
        }
        let gained: Vec<_> = self
            .load_balancers()
            .filter(|(_, service)| service.announced[Protocol::Layer2 as usize].is_some())
            .filter(|(_, service)| {
                service
                    .moves
                    .last()
                    .is_some_and(|last| now > last.at + SAME_CAUSE)
            })
            .map(|(key, _)| (key.clone(), None))
            .collect();
        self.moves.gained = gained;
    }

    /// The node that has announced a Service while this speaker was away, if there is evidence that the next candidate has taken over.
    fn substitute(&self, key: &ObjectKey, nodes: &NodeTable) -> Option<Arc<str>> {
        let state = self.pools.state_of(self.services.get(key)?).ok()?;
        let mut candidates = self.election(nodes).candidates(state).into_iter();
        let next = candidates.find(|node| *node != self.params.node_name)?;
        let has_just_started = state.service.moves.is_empty();
        // Speakers that start together take nothing over from each other.
        if has_just_started && !nodes.shared().has_ready_pod(&next) {
            return None;
        }
        let has_taken_over = match nodes.row(&next).and_then(|row| row.holdings()) {
            Some(holdings) => holdings.contains_key(&state.service.addresses[0]),
            // A running speaker has heard that the others have declared it dead. A restarted one may be back before they have noticed.
            None => !has_just_started,
        };
        has_taken_over.then_some(next)
    }

    /// Reports the moves since the last call.
    pub(in crate::speaker) fn report_moves(&mut self, nodes: &NodeTable) {
        let this_node = self.params.node_name.clone();
        let mut events = Vec::new();
        let mut totals: BTreeMap<(Arc<str>, MoveCause), usize> = BTreeMap::new();
        for (key, mut moved, was_away) in std::mem::take(&mut self.moves.unreported) {
            if was_away {
                moved.from = self
                    .substitute(&key, nodes)
                    .map(|node| (node, MoveCause::NodeReturned));
            }
            let Some(service) = self.service_mut(&key) else {
                continue;
            };
            // No node has taken over during the false alarm.
            if was_away && moved.from.is_none() && !service.moves.is_empty() {
                continue;
            }
            let kept = &service.moves[service.moves.len().saturating_sub(HISTORY - 1)..];
            service.moves = kept.iter().cloned().chain([moved.clone()]).collect();
            let Some((from, cause)) = moved.from else {
                continue;
            };
            let ips = format_list(service.addresses.iter());
            tracing::info!(event = "ipMoved", service = %key, ips, %from, cause = cause.code(), "took over the IP from another node");
            if events.len() <= MAX_EVENTS {
                let why = cause.describe(&from, &this_node);
                let message = format!("moved from {from} to {this_node}: {why} ({})", cause.code());
                events.push((service.reference(&key), message));
            }
            *totals.entry((from, cause)).or_default() += service.addresses.len();
        }
        for ((_, cause), count) in &totals {
            self.moves.counts[*cause as usize] += *count as u64;
        }
        if totals.values().sum::<usize>() > MAX_EVENTS {
            let parts: Vec<String> = totals
                .iter()
                .take(MAX_NAMES)
                .map(|((from, cause), count)| format!("{count} IPs from {from} ({})", cause.code()))
                .collect();
            events = vec![(
                ObjectReference::node(&this_node),
                format!("took over {}", parts.join(", ")),
            )];
        }
        self.events
            .extend(events.into_iter().map(|(about, message)| KubernetesEvent {
                about,
                warning: false,
                reason: MOVE_EVENT,
                message,
            }));
    }
}
