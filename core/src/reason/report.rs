//! Reports each problem when it has lasted long enough, and again while it lasts: the API server deletes Events after an hour.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use ferrolb_protocols::bgp::SessionError;
use ferrolb_protocols::layer2::Problem as Found;

use super::{PeerReason, Place, PoolReason, Problem, Reason, Severity, SharingConflict};
use crate::view::{KubernetesEvent, ObjectKey, ObjectReference};

const REPEAT: Duration = Duration::from_secs(45 * 60);

/// The current problems, and what was reported about them. By object, code and [`Reason::subject`]: an object can have thousands.
#[derive(Debug, Default)]
pub struct Reporter(BTreeMap<(ObjectReference, &'static str, String), (Known, Reason)>);

#[derive(Debug)]
struct Known {
    /// See [`Reason::cause`]. That of the last Event, if there was one.
    cause: Reason,
    report_at: Instant,
    is_reported: bool,
}

impl Reporter {
    /// Replaces the problems. Returns the Events to record, and logs new problems and causes.
    pub fn update(
        &mut self,
        problems: impl IntoIterator<Item = Problem>,
        now: Instant,
    ) -> Vec<KubernetesEvent> {
        let mut before = std::mem::take(&mut self.0);
        let mut events = Vec::new();
        for problem in problems {
            let Problem { about, reason } = &problem;
            let key = (about.clone(), reason.code(), reason.subject());
            let Entry::Vacant(entry) = self.0.entry(key) else {
                continue;
            };
            let known = before.remove(entry.key()).map(|(known, _)| known);
            let is_reported = known.as_ref().is_some_and(|it| it.is_reported);
            let report_at = now + reason.delay(is_reported);
            let cause = reason.cause();
            let mut known = known.unwrap_or_else(|| Known {
                cause: cause.clone(),
                report_at,
                is_reported,
            });
            let is_new = !is_reported || !known.cause.covers(&cause);
            if is_new {
                known.report_at = known.report_at.min(report_at);
            }
            if known.report_at <= now {
                let event = problem.event();
                if is_new {
                    log(&problem, &event.message);
                }
                known = Known {
                    cause,
                    report_at: now + REPEAT,
                    is_reported: true,
                };
                events.push(event);
            }
            entry.insert((known, problem.reason));
        }
        events
    }

    /// The reported problems, without sharing keys.
    pub fn reported(&self) -> impl Iterator<Item = Problem> {
        self.0
            .iter()
            .filter(|(_, (known, _))| known.is_reported)
            .map(|((about, ..), (_, reason))| Problem {
                about: about.clone(),
                reason: reason.clone().without_sharing_key(),
            })
    }
}

fn log(problem: &Problem, error: &str) {
    // Also logged as `configStale`, by the speakers, too.
    if let Reason::ConfigRefused { .. } | Reason::ConfigMissing(_) = problem.reason {
        return;
    }
    let object = &problem.about;
    let (event, code) = (problem.reason.event(), problem.reason.code());
    match problem.reason.severity() {
        Severity::Error => tracing::error!(event, code, %object, error, "found a problem"),
        Severity::Warning => tracing::warn!(event, code, %object, error, "found a problem"),
    }
}

impl Reason {
    /// What distinguishes problems of one object with the same code.
    fn subject(&self) -> String {
        match self {
            Self::Layer2(Found::NoCarrier { interface, .. }, _) => interface.clone(),
            Self::Layer2(found, _) => found
                .address()
                .map_or_else(String::new, |ip| ip.to_string()),
            Self::NoAnswer { address, .. } => address.to_string(),
            Self::BgpSessionDown { peer, .. } | Self::BfdSessionDown(peer) => peer.to_string(),
            Self::ConfigRefused { error, .. } => error.clone(),
            _ => String::new(),
        }
    }

    /// The reason without the names of other Services and nodes: thousands may wait for one address, so another holder is no news. All
    /// else is, because users follow the advice and need to know what is still wrong.
    fn cause(&self) -> Self {
        let mut cause = self.clone();
        cause.change(|reason| match reason {
            Self::AddressInUse { holders, .. } => holders.clear(),
            Self::AddressNotAllowed { offer, .. }
            | Self::OtherPool { offer, .. }
            | Self::PoolReserved { offer, .. } => *offer = None,
            Self::PortInUse { by, .. } => *by = ObjectKey::default(),
            Self::NoNode { nodes, .. } => {
                nodes.iter_mut().for_each(|(node, _)| *node = "".into());
                nodes.sort_unstable();
                nodes.dedup();
            }
            // The error of a session can change every few seconds.
            Self::NoRoute { peers, .. } => {
                for (_, why) in peers {
                    if let PeerReason::Down(error) = why {
                        *error = SessionError::default();
                    }
                }
            }
            Self::Layer2(found @ Found::StrictArpOff { .. }, _) => {
                *found = Found::StrictArpOff {
                    addresses: Vec::new(),
                    interfaces: Vec::new(),
                };
            }
            // Clients take turns.
            Self::Layer2(
                Found::RequestsDropped {
                    address, client, ..
                },
                _,
            ) => *client = *address,
            _ => {}
        });
        cause
    }

    /// For `/problems`, which everyone in the cluster can read.
    fn without_sharing_key(mut self) -> Self {
        self.change(|reason| {
            if let Self::AddressInUse {
                why: SharingConflict::Key { ours, .. },
                ..
            } = reason
            {
                ours.clear();
            }
        });
        self
    }

    /// Changes this reason and those that it contains.
    fn change(&mut self, change: fn(&mut Self)) {
        change(self);
        match self {
            Self::Configuration(reason, _) => reason.change(change),
            Self::NoFreeAddress { pools, .. } => {
                for (_, why) in pools {
                    if let PoolReason::InUse(conflict) = why {
                        conflict.change(change);
                    }
                }
            }
            _ => {}
        }
    }

    /// Whether an Event about this [`Reason::cause`] is enough for a newer one. A refused configuration alone is no news: it has its own
    /// Event, and thousands may wait.
    fn covers(&self, newer: &Self) -> bool {
        let inner = match self {
            Self::Configuration(reason, _) => reason,
            reason => reason,
        };
        self == newer
            || matches!(newer, Self::Configuration(reason, Place::Refused(_)) if **reason == *inner)
    }

    /// How long the problem must last before it is reported, or before its new cause is.
    fn delay(&self, is_reported: bool) -> Duration {
        match self {
            Self::Configuration(reason, _) => reason.delay(is_reported),
            // Two hosts, or a router that starts, can change the cause every few seconds.
            Self::Layer2(Found::AddressConflict { .. }, _) | Self::BgpSessionDown { .. }
                if is_reported =>
            {
                Duration::from_secs(60)
            }
            // Tools create the objects of a configuration one after the other, and the watches of Services and Namespaces differ.
            Self::NoConfiguration(_)
            | Self::UnknownNamespace
            | Self::ConfigMissing(_)
            | Self::NoAdvertisement { .. }
            | Self::NoBgpPeer(_) => Duration::from_secs(10),
            // Every rollout causes them for a moment.
            Self::NoEndpoint { .. }
            | Self::NoPort(_)
            | Self::NoNode { .. }
            | Self::NoRoute { .. }
            | Self::OutsidePools { .. }
            | Self::InvalidStatus(_) => Duration::from_secs(30),
            // Clients need a moment to ask, and tools create one advertisement after the other.
            Self::OutsideNetworks { .. } | Self::RoutedInNetwork { .. } => Duration::from_secs(30),
            // After a stall of this process, the next ping is up to 20 s away.
            Self::NoPing => Duration::from_secs(30),
            Self::BgpSessionDown { was_up: false, .. } | Self::BfdSessionDown(_) => {
                Duration::from_secs(60)
            }
            _ => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::NodeReason;
    use super::*;

    fn problem(reason: Reason) -> Problem {
        Problem {
            about: ObjectReference {
                kind: "Node",
                key: ObjectKey::new("", "a"),
                uid: "".into(),
            },
            reason,
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "only differences count")]
    fn alternating_cause_is_no_flood_of_events() {
        let start = Instant::now();
        let mut reporter = Reporter::default();
        let mut events = 0;
        for second in 0..600 {
            let why = if second % 2 == 0 {
                "refused"
            } else {
                "no answer"
            };
            let reason = Reason::BgpSessionDown {
                peer: "router".into(),
                was_up: true,
                why: Box::new(why.into()),
            };
            let problem = problem(reason);
            events += reporter
                .update([problem], start + Duration::from_secs(second))
                .len();
            assert_eq!(reporter.reported().count(), 1);
        }
        assert!((2..=11).contains(&events), "{events}");
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "only differences count")]
    fn another_reason_of_a_node_is_reported_and_another_node_is_not() {
        let start = Instant::now();
        let mut reporter = Reporter::default();
        for (second, node, why, events) in [
            (0, "a", NodeReason::NoSpeaker, 0),
            (30, "a", NodeReason::NoSpeaker, 1),
            (90, "b", NodeReason::NoSpeaker, 0),
            (100, "b", NodeReason::NotSelected, 0),
            (130, "b", NodeReason::NotSelected, 1),
            (200, "b", NodeReason::NotSelected, 0),
        ] {
            let problem = problem(Reason::NoNode {
                address: [192, 0, 2, 1].into(),
                nodes: vec![(node.into(), why)],
                selected: String::new(),
            });
            let now = start + Duration::from_secs(second);
            let found = reporter.update([problem], now).len();
            assert_eq!(found, events, "{second}");
        }
    }
}
