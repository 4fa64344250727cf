//! Explains the symptoms of components that use different configurations.
//!
//! Each component judges a ConfigMap by itself. It can accept what the controller rejects if a status write is in flight, or if it starts
//! without a stored configuration, as under MetalLB's RBAC. Such a speaker wins elections for IPs that it does not announce.

use ferrolb_core::reason::Code;
use ferrolb_core::reason::causes::FAILED_PROBES;
use ferrolb_core::text::list;

use super::{Component, Components, Finding};

const UNDO_EDIT: &str = "undo the edit that excludes an IP in use, such as a removed range or an added avoid-buggy-ips, and correct any other error in the configuration. All components then use the same one again";

/// Rewrites the findings that follow from a rejected configuration, whose usual advice points to the network or to another program.
pub(super) fn explain(components: &Components, findings: &mut Vec<Finding>) {
    let (rejecting, accepting): (Vec<&Component>, Vec<&Component>) = components
        .iter()
        .filter(|component| component.state.has_config && component.api_server_problem().is_none())
        .partition(|component| component.state.is_config_stale);
    if rejecting.iter().all(|component| component.pod.is_speaker) {
        return;
    }
    let pods: Vec<_> = accepting
        .iter()
        .map(|component| &component.pod.name)
        .collect();
    let cause = if !pods.is_empty() {
        format!("the rejected one is active in {}", list(&pods))
    } else if components
        .problems()
        .any(|problem| problem.is(Code::AddressOutsidePools))
    {
        // That speaker has missed the last valid edit.
        "a speaker's pools lack an assigned IP".to_owned()
    } else {
        return;
    };

    let announced = components.announced_services();
    let knows_announcers = components.knows_announcers();
    findings.retain(|finding| match finding.about.kind {
        // The elected speaker still has the range, although the reporting one has not.
        "Service" if announced.contains(&finding.about.key) => {
            !finding.is(Code::AddressOutsidePools)
        }
        _ => true,
    });
    for finding in findings {
        let is_unannounced = finding.about.kind == "Service"
            && knows_announcers
            && !announced.contains(&finding.about.key);
        if finding.is(Code::ConfigRefused) {
            finding.text = format!(
                "the components use different configurations: {cause}. The controller reports: {}",
                finding.text
            );
            UNDO_EDIT.clone_into(&mut finding.fix);
        } else if finding.is(Code::AddressOutsidePools)
            || is_unannounced && finding.is_any(&FAILED_PROBES)
        {
            UNDO_EDIT.clone_into(&mut finding.fix);
        }
    }
}
