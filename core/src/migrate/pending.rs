//! Finds the pending Services that can take the IP of another Service, and puts them on hold.
//!
//! The controller of MetalLB before 0.14 processes the Services in any order when it starts. A pending one can get an IP whose holder has
//! not been read yet, and that holder then takes the IP of the next Service. With any controller, a pending Service can take the IP of a
//! Service that the user deletes and creates again: see [`Recreation`].

use ferrolb_compat::names::ANNOTATION_LOAD_BALANCER_IPS;
use serde_json::json;

use super::MigrationProblem;
use super::repair::Patch;
use crate::dry_run::ips_in_status;
use crate::prediction::{Feature, State};
use crate::text::list;
use crate::view::Service;

pub(super) const PENDING: &str = "pending-services";

/// In front of the requested IPs, this makes the request invalid, so that MetalLB assigns nothing. Changing the type instead would
/// drop the Service's node ports and class.
const ON_HOLD: &str = "on-hold:";

/// The annotation `metallb.io/loadBalancerIPs`, which has precedence for the controllers that read it.
const NEW_ANNOTATION: &str = "loadBalancerIPs";

const WITH_FLUX: &str =
    "If Flux manages a Service, commit its annotation instead, because Flux would remove it";

/// The Services without an IP. Empty if no Service has an IP, as in manifests.
fn without_ip(state: &State) -> Vec<&Service> {
    let has_ip = |service: &Service| !ips_in_status(service).is_empty();
    if !state.services.iter().any(has_ip) {
        return Vec::new();
    }
    // Beside the Services of a cluster, a manifest without a UID has not been applied.
    let has_uids = state.services.iter().any(|service| !service.uid.is_empty());
    state
        .services
        .iter()
        .filter(|service| !has_ip(service) && (!has_uids || !service.uid.is_empty()))
        .collect()
}

pub(super) fn check(after: &State) -> Vec<MigrationProblem> {
    let (program, product) = (&after.program, after.program.product);
    if product.has(Feature::SafeStart) {
        return Vec::new();
    }
    let classes = program.effective_params().classes;
    let (held, pending): (Vec<Service>, Vec<Service>) = without_ip(after)
        .into_iter()
        .map(|service| program.read_service(service))
        .filter(|service| classes.contains(service))
        .partition(is_on_hold);

    let undo = how_to_release();
    let mut problems = Vec::new();
    if !pending.is_empty() {
        let message = format!(
            "when {product} starts, it can give an IP in use to a pending Service, and renumber other Services. Pending: {}",
            names(&pending)
        );
        problems.push(MigrationProblem {
            advice: Some(format!(
                "put these Services on hold as below. {WITH_FLUX}. Once MetalLB runs, {undo}"
            )),
            patches: pending.iter().map(put_on_hold).collect(),
            ..MigrationProblem::error(PENDING, message)
        });
    }
    if !held.is_empty() {
        let message = format!(
            "these Services are on hold, and get no IP: {}",
            names(&held)
        );
        problems.push(MigrationProblem {
            advice: Some(format!("once MetalLB runs, {undo}")),
            ..MigrationProblem::warning(PENDING, message)
        });
    }
    problems
}

/// The advice to create a Service again. The Service's IP is free in between, so the pending Services go on hold first.
pub(super) struct Recreation {
    /// `None` without pending Services.
    names: Option<String>,
    patches: Vec<Patch>,
}

impl Recreation {
    /// `state` has the flags with which the controller runs today.
    pub(super) fn new(state: &State) -> Self {
        let classes = &state.program.params.classes;
        let pending: Vec<Service> = without_ip(state)
            .into_iter()
            .filter(|service| classes.contains(service) && !is_on_hold(service))
            .cloned()
            .collect();
        Self {
            names: (!pending.is_empty()).then(|| names(&pending)),
            patches: pending.iter().map(put_on_hold).collect(),
        }
    }

    /// The whole advice, of which `steps` recreate a Service. Only the first call returns the patches, so that they are printed once.
    pub(super) fn advise(&mut self, steps: &str) -> (String, Vec<Patch>) {
        let advice = match &self.names {
            Some(names) => format!(
                "first put the pending Services ({names}) on hold with the printed commands, because they can take an IP that is free for a moment. {WITH_FLUX}. Next, {steps}. Finally, {}",
                how_to_release()
            ),
            None => steps.to_owned(),
        };
        (advice, std::mem::take(&mut self.patches))
    }
}

/// Whether a pending Service has the patch that `ferrolb migrate verify` prints.
pub fn is_on_hold(service: &Service) -> bool {
    ips_in_status(service).is_empty() && requested_ips(service).starts_with(ON_HOLD)
}

/// The advice that ends the hold of a Service.
pub fn how_to_release() -> String {
    format!(
        "remove `{ON_HOLD}` from the annotations {ANNOTATION_LOAD_BALANCER_IPS} and metallb.io/{NEW_ANNOTATION} with `kubectl edit service`, and remove an annotation that is then empty"
    )
}

fn names(services: &[Service]) -> String {
    list(&Vec::from_iter(services.iter().map(|service| &service.key)))
}

fn requested_ips(service: &Service) -> &str {
    service.annotation_ips.as_deref().unwrap_or_default()
}

fn put_on_hold(service: &Service) -> Patch {
    let request = format!("{ON_HOLD}{}", requested_ips(service));
    let mut annotations = json!({ANNOTATION_LOAD_BALANCER_IPS: request});
    let mut repaired = Service {
        annotation_ips: Some(request),
        ..service.clone()
    };
    if let Some(request) = repaired.new_annotations.get_mut(NEW_ANNOTATION) {
        request.insert_str(0, ON_HOLD);
        annotations[format!("metallb.io/{NEW_ANNOTATION}")] = json!(request);
    }
    Patch {
        body: json!({"metadata": {"annotations": annotations}}),
        repaired,
    }
}
