//! Which problems explain others. A symptom is not shown beside its cause, because its advice would lead elsewhere.
//!
//! The relation is between codes, so that it also holds for problems that another process or release has reported.

use std::collections::BTreeSet;

use crate::view::ObjectReference;

/// What a failed reachability probe is reported as. Its advice is only a guess.
pub const FAILED_PROBES: [&str; 2] = ["no-answer", "never-answered"];

/// The code of a cause, and those of its symptoms. A cause on a Node explains the symptoms of every Service.
const SYMPTOMS: [(&str, &[&str]); 5] = [
    ("address-conflict", &FAILED_PROBES),
    ("address-on-host", &FAILED_PROBES),
    ("address-taken", &FAILED_PROBES),
    ("no-port", &FAILED_PROBES),
    // Every node then replies to ARP, and looks like another device to the announcing one.
    (
        "strict-arp-off",
        &["address-conflict", "no-answer", "never-answered"],
    ),
];

/// Removes the problems that another one explains. `identify` returns the code and the object of a problem.
pub fn remove_symptoms<P>(
    problems: &mut Vec<P>,
    identify: impl Fn(&P) -> (&str, &ObjectReference),
) {
    // Each symptom with the Service that has it, or `None` for all.
    let mut explained = BTreeSet::new();
    for (code, about) in problems.iter().map(&identify) {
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
    problems.retain(|problem| {
        let (code, about) = identify(problem);
        !explained.contains(&(code, None)) && !explained.contains(&(code, Some(about.key.clone())))
    });
}
