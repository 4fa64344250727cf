//! Describes the Services that were put on hold on the advice of `ferrolb migrate verify`, for `ferrolb status`, `explain` and `preflight`.
//!
//! The hold is a request for an invalid IP, so the controller reports it like a typo.

use std::collections::BTreeMap;

use ferrolb_core::migrate::pending::{how_to_release, is_on_hold};
use ferrolb_core::reason::{Code, Description};
use ferrolb_core::view::{ObjectKey, Service};

use super::Finding;

/// `None`: the Service is not on hold.
pub(crate) fn describe(service: &Service) -> Option<Description> {
    is_on_hold(service).then(|| {
        Description::error(
            Code::InvalidRequest,
            "is on hold and gets no IP, so that it cannot take the IP of another Service",
            format!(
                "once the step that needed the hold is done or given up, such as starting MetalLB or creating a Service again, {}",
                how_to_release()
            ),
        )
    })
}

/// Replaces the controller's message and advice for the Services on hold.
pub(super) fn explain(services: &BTreeMap<ObjectKey, Service>, findings: &mut [Finding]) {
    for finding in findings {
        if finding.is(Code::InvalidRequest)
            && let Some(description) = services.get(&finding.about.key).and_then(describe)
        {
            *finding = Finding::new(finding.about.clone(), description);
        }
    }
}
