//! Which problems explain others. A symptom is not shown beside its cause, because its advice would lead elsewhere.
//!
//! The relation is between codes, so that it also holds for problems that another process or release has reported.

use std::collections::BTreeSet;

use super::{Code, Severity};
use crate::view::ObjectReference;

/// What a failed reachability probe is reported as. Its advice is only a guess.
pub const FAILED_PROBES: [Code; 3] = [
    Code::NoAnswer,
    Code::NeverAnswered,
    Code::IntermittentTimeouts,
];

/// The code of a cause, and those of its symptoms. A cause on another object than a Service explains the symptoms of every Service, and
/// a symptom on such an object is explained by a cause on any Service.
const SYMPTOMS: [(Code, &[Code]); 14] = [
    // The speakers cannot reach each other, so each one announces every IP, and takes the other nodes for external devices.
    (
        Code::DuplicateNodeIp,
        &[
            Code::AddressConflict,
            Code::AddressTaken,
            Code::IntermittentTimeouts,
            Code::NeverAnswered,
            Code::NoAnswer,
            Code::NoGossip,
            Code::NoPing,
            Code::TwoAnnouncers,
        ],
    ),
    (Code::AddressConflict, &FAILED_PROBES),
    (Code::AddressOnHost, &FAILED_PROBES),
    (Code::AddressTaken, &FAILED_PROBES),
    (Code::InterfaceMissing, &FAILED_PROBES),
    (Code::NoAnswer, &[Code::IntermittentTimeouts]),
    // While a Service has an IP, speakers without a configuration deliberately do not join memberlist.
    (Code::NoConfiguration, &[Code::NoGossip]),
    (Code::NoPort, &FAILED_PROBES),
    (
        Code::OtherLoadBalancer,
        &[
            Code::OtherWriter,
            Code::AddressOutsidePools,
            Code::UnclearStatus,
        ],
    ),
    (Code::OutsideNetworks, &FAILED_PROBES),
    (Code::OtherWriter, &[Code::AddressOutsidePools]),
    (Code::RequestsDropped, &FAILED_PROBES),
    // Each of the nodes sees the ARP replies of the other.
    (
        Code::TwoAnnouncers,
        &[
            Code::AddressConflict,
            Code::NoAnswer,
            Code::NeverAnswered,
            Code::IntermittentTimeouts,
        ],
    ),
    // Every node then replies to ARP, and looks like another device to the announcing one.
    (
        Code::StrictArpOff,
        &[
            Code::AddressConflict,
            Code::NoAnswer,
            Code::NeverAnswered,
            Code::IntermittentTimeouts,
        ],
    ),
];

/// Removes the problems that an error explains. A warning hides nothing, because the result would look healthier than the cluster is.
/// `identify` returns the code of a problem if this release knows it, its object and its severity.
pub fn remove_symptoms<P>(
    problems: &mut Vec<P>,
    identify: impl Fn(&P) -> (Option<Code>, &ObjectReference, Severity),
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
            .filter(|(cause, _)| Some(*cause) == code)
            .flat_map(|(_, symptoms)| *symptoms);
        let service = (about.kind == "Service").then_some(&about.key);
        explained.extend(symptoms.map(|symptom| (*symptom, service.cloned())));
    }
    if explained.is_empty() {
        return;
    }
    let codes: BTreeSet<Code> = explained.iter().map(|(code, _)| *code).collect();
    problems.retain(|problem| {
        let (Some(code), about, _) = identify(problem) else {
            return true;
        };
        if about.kind != "Service" {
            return !codes.contains(&code);
        }
        !explained.contains(&(code, None)) && !explained.contains(&(code, Some(about.key.clone())))
    });
}
