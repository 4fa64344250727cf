//! Reports each problem when it has lasted long enough, and again while it lasts: the API server deletes Events after an hour.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use super::{Code, ConfigLocation, ConfigMissing, ConfigRefused, Problem, Reason, Severity};
use crate::view::{KubernetesEvent, ObjectReference};

const REPEAT: Duration = Duration::from_secs(45 * 60);

/// The current problems, and what was reported about them. By object, code and [`Reason::subject`]: an object can have thousands.
#[derive(Debug, Default)]
pub struct Reporter(BTreeMap<(ObjectReference, Code, String), (Record, Reason)>);

#[derive(Debug)]
struct Record {
    /// The reason of the last Event, if there was one, without its details.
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
            let record = before.remove(entry.key()).map(|(record, _)| record);
            let is_reported = record.as_ref().is_some_and(|record| record.is_reported);
            let report_at = now + reason.delay(is_reported);
            let cause = reason.without_details();
            let mut record = record.unwrap_or_else(|| Record {
                cause: cause.clone(),
                report_at,
                is_reported,
            });
            let is_new = !is_reported || !record.cause.covers(&cause);
            if is_new {
                record.report_at = record.report_at.min(report_at);
            }
            if record.report_at <= now {
                let event = problem.event();
                if is_new {
                    log(&problem, &event.message);
                }
                record = Record {
                    cause,
                    report_at: now + REPEAT,
                    is_reported: true,
                };
                if reason.inner.classification().records_event {
                    events.push(event);
                }
            }
            entry.insert((record, problem.reason));
        }
        events
    }

    /// The problems that were reported, without secrets.
    pub fn reported(&self) -> impl Iterator<Item = Problem> {
        self.public(|record, _| record.is_reported)
    }

    /// The problems that are certain, but whose Event still waits, without secrets.
    pub fn pending(&self) -> impl Iterator<Item = Problem> {
        self.public(|record, reason| {
            !record.is_reported && !reason.inner.classification().needs_confirmation
        })
    }

    fn public(&self, is_wanted: fn(&Record, &Reason) -> bool) -> impl Iterator<Item = Problem> {
        self.0
            .iter()
            .filter(move |(_, (record, reason))| is_wanted(record, reason))
            .map(|((about, ..), (_, reason))| Problem {
                about: about.clone(),
                reason: reason.without_secrets(),
            })
    }
}

fn log(problem: &Problem, error: &str) {
    // Also logged as `configStale`, by the speakers, too.
    if problem.reason.is::<ConfigRefused>() || problem.reason.is::<ConfigMissing>() {
        return;
    }
    let object = &problem.about;
    let (event, code) = (problem.reason.event(), problem.reason.code().as_str());
    match problem.reason.severity() {
        Severity::Error => tracing::error!(event, code, %object, error, "found a problem"),
        Severity::Warning => tracing::warn!(event, code, %object, error, "found a problem"),
    }
}

impl Reason {
    /// Whether an Event about this reason is enough for a newer one. A rejected configuration alone is no news: it has its own Event, and
    /// thousands of Services may wait.
    fn covers(&self, newer: &Self) -> bool {
        let is_rejected = matches!(newer.location(), Some(ConfigLocation::Rejected(_)));
        self == newer || is_rejected && self.is_same_problem(newer)
    }

    /// How long the problem must last before it is reported, or before its new cause is.
    fn delay(&self, is_reported: bool) -> Duration {
        let classification = self.inner.classification();
        classification
            .change_delay
            .filter(|_| is_reported)
            .unwrap_or(classification.delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reason::{self, NodeReason};
    use crate::view::ObjectKey;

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
            let reason = Reason::new(reason::BgpSessionDown {
                peer: "router".into(),
                was_up: true,
                why: why.into(),
            });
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
            let problem = problem(Reason::new(reason::NoNode {
                address: [192, 0, 2, 1].into(),
                nodes: vec![(node.into(), why)],
                selected: String::new(),
            }));
            let now = start + Duration::from_secs(second);
            let found = reporter.update([problem], now).len();
            assert_eq!(found, events, "{second}");
        }
    }
}
