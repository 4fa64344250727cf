//! Finds the patches of a kustomization that may change which IP a Service gets, and the Services that they may apply to.
//!
//! Patches are not evaluated. A patch counts if it mentions a field with which a Service requests an IP.

use std::sync::LazyLock;

use ferrolb_compat::yaml::{NodeRef, Position};
use ferrolb_core::config::error::Diagnostic;
use regex::Regex;

use super::patches::{Patch, Target};
use crate::commands::shared::files::formats::regex;
use crate::commands::shared::files::{File, Input, to_value, unchecked};

const SERVICE: &str = "Service";
const LOAD_BALANCER: &str = "LoadBalancer";

/// A patch, a replacement, or the common annotations of a kustomization.
#[derive(Debug, Clone)]
pub struct ServicePatch {
    pub file: String,
    position: Position,
    target: Target,
    /// Whether the patch mentions only the type LoadBalancer, and no request.
    sets_only_type: bool,
}

impl ServicePatch {
    /// `None` if the patch mentions neither a request nor the type LoadBalancer.
    pub(super) fn of(patch: &Patch<'_>) -> Option<Self> {
        let text = to_value(patch.node).to_string();
        let has_request = has_request(&text);
        let has_type = text.contains(&format!("{LOAD_BALANCER:?}"));
        (has_request || has_type).then(|| Self {
            file: patch.file.display().to_string(),
            position: patch.position,
            target: patch.target.clone(),
            sets_only_type: !has_request,
        })
    }

    fn applies_to(&self, object: NodeRef<'_>) -> bool {
        object.text(&["kind"]) == SERVICE
            && self
                .target
                .matches(SERVICE, object.text(&["metadata", "name"]))
    }

    /// Whether this object is a Service whose IP the patch may change. Patches of ports often repeat the Service's type, which matters
    /// only if it puts a request of the base into effect.
    pub fn may_change(&self, object: NodeRef<'_>) -> bool {
        self.applies_to(object)
            && (!self.sets_only_type
                || object.text(&["spec", "type"]) != LOAD_BALANCER
                    && has_request(&to_value(object).to_string()))
    }

    /// The warning that the patch was not applied, unless it requests no IP for these files. A patch's own request counts also without its
    /// Service, which a remote base or a chart may have.
    pub fn warning(&self, input: &Input) -> Option<Diagnostic> {
        let mut objects = input.files().flat_map(File::top_level_objects);
        let matters = !self.sets_only_type || objects.any(|object| self.may_change(object));
        matters.then(|| Diagnostic {
            position: self.position,
            ..unchecked::service_patch()
        })
    }
}

/// Whether the JSON of a patch or a Service has a field that decides which IP the Service gets.
fn has_request(json: &str) -> bool {
    /// A JSON patch writes the slash of an annotation as `~1`.
    static REQUEST: LazyLock<Regex> = LazyLock::new(|| {
        regex(r"loadBalancerIP|metallb[\w.\\]+(/|~1)(address-pool|allow-shared-ip)")
    });
    REQUEST.is_match(json)
}
