//! Recognises a floating IP: a hosting provider routes the IP to one node, whose owner has also put it on an interface.
//!
//! That node's kernel and the announcing speaker would both reply to ARP or NDP, which does no harm as long as no host sends a request.
//! Only the announcing speaker counts the requests, so the other node's speaker cannot tell.

use std::collections::BTreeSet;

use ferrolb_core::reason::{Code, Severity};

use super::{Components, Finding};

const HARMLESS: &str = "; this is harmless if the IP is routed to a node: it is outside the subnets of the announcing node, which has received no ARP or NDP request for it";

/// Turns the conflict between a node's interface and the announcing speaker into warnings.
pub(super) fn tolerate_conflicts(components: &Components, findings: &mut [Finding]) {
    let unrequested: BTreeSet<&String> = components
        .speakers()
        .flat_map(|speaker| {
            let state = &speaker.state;
            state
                .outside_subnets
                .iter()
                .filter(|ip| state.requests.get(*ip).is_none_or(|count| *count == 0))
        })
        .collect();
    let floating: BTreeSet<String> = findings
        .iter()
        .filter(|finding| finding.is(Code::AddressOnHost) && unrequested.contains(&finding.subject))
        .map(|finding| finding.subject.clone())
        .collect();
    for finding in findings {
        if finding.is_any(&[Code::AddressOnHost, Code::AddressConflict])
            && floating.contains(&finding.subject)
        {
            finding.severity = Severity::Warning;
            finding.text.push_str(HARMLESS);
        }
    }
}
