//! Reads the [`Facts`] of a problem from its message. Early builds serve no facts, and the texts here are those that they print.

use ferrolb_core::reason::{Code, Facts, ProbeFailure};

use crate::telemetry::state::ProblemReport;

const PROBE_FAILURES: [(&str, ProbeFailure); 4] = [
    ("does not answer ARP requests", ProbeFailure::Unresolved),
    ("does not answer NDP requests", ProbeFailure::Unresolved),
    (
        "does not answer connections",
        ProbeFailure::ConnectionTimeout,
    ),
    ("refuses connections", ProbeFailure::ConnectionRefused),
];

pub(crate) fn facts_in_message(report: &ProblemReport) -> Facts {
    let mut facts = Facts::default();
    if report.is(Code::NoAnswer) || report.is(Code::NeverAnswered) {
        facts.probe_failure = PROBE_FAILURES
            .into_iter()
            .find_map(|(phrase, failure)| report.message.contains(phrase).then_some(failure));
    } else if report.is(Code::AddressConflict)
        && let Some((_, rest)) = report.message.split_once("used by node ")
    {
        facts.conflicting_node = rest.split(' ').next().map(str::to_owned);
    }
    facts
}
