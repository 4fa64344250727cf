//! Which problems explain others. A symptom is not shown beside its cause, because its advice would lead elsewhere.
//!
//! The relation is between codes, so that it also holds for problems that another process or release has reported.

use std::collections::BTreeSet;

use super::Severity;
use crate::view::ObjectReference;

/// What a failed reachability probe is reported as. Its advice is only a guess.
pub const FAILED_PROBES: [&str; 2] = ["no-answer", "never-answered"];

/// The code of a cause, and those of its symptoms. A cause on another object than a Service explains the symptoms of every Service, and
/// a symptom on such an object is explained by a cause on any Service.
const SYMPTOMS: [(&str, &[&str]); 8] = [
    ("address-conflict", &FAILED_PROBES),
    ("address-on-host", &FAILED_PROBES),
    ("address-taken", &FAILED_PROBES),
    ("no-port", &FAILED_PROBES),
    (
        "other-load-balancer",
        &["other-writer", "address-outside-pools", "unclear-status"],
    ),
    ("other-writer", &["address-outside-pools"]),
    // Each of the nodes sees the ARP replies of the other.
    (
        "two-announcers",
        &["address-conflict", "no-answer", "never-answered"],
    ),
    // Every node then replies to ARP, and looks like another device to the announcing one.
    (
        "strict-arp-off",
        &["address-conflict", "no-answer", "never-answered"],
    ),
];

/// Removes the problems that an error explains. A warning hides nothing, because the result would look healthier than the cluster is.
/// `identify` returns the code, the object and the severity of a problem.
pub fn remove_symptoms<P>(
    problems: &mut Vec<P>,
    identify: impl Fn(&P) -> (&str, &ObjectReference, Severity),
) {
    // Each symptom with the Service that has it, or `None` for all.
    let mut explained = BTreeSet::new();
    let errors = problems
        .iter()
        .map(&identify)
        .filter(|(.., severity)| *severity == Severity::Error);
    for (code, about, _) in errors {
        let symptoms = SYMPTOMS
            .iter()
            .filter(|(cause, _)| *cause == code)
            .flat_map(|(_, symptoms)| *symptoms);
        let service = (about.kind == "Service").then_some(&about.key);
        explained.extend(symptoms.map(|symptom| (*symptom, service.cloned())));
    }
    if explained.is_empty() {
        return;
    }
    let codes: BTreeSet<&str> = explained.iter().map(|(code, _)| *code).collect();
    problems.retain(|problem| {
        let (code, about, _) = identify(problem);
        if about.kind != "Service" {
            return !codes.contains(code);
        }
        !explained.contains(&(code, None)) && !explained.contains(&(code, Some(about.key.clone())))
    });
}
