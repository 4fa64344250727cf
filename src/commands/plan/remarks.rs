//! What the readers of the files find without a prediction.

use std::collections::BTreeSet;

use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::prediction::{ConfigChange, ConfigFault};
use ferrolb_core::reason::MANUAL;
use ferrolb_core::view::ObjectKey;

use crate::commands::shared::files::{EDITED_FLUX_VARIABLES, FLUX_BUILD, advice_for_plan};
use crate::commands::shared::helm::ownership::{FULL_PROTECTION, SYNC_OPTIONS};
use crate::commands::shared::pruning::Pruning;

/// The preview for objects that `kubectl apply` manages. Advice has to name that condition: this dry run removes only the fields that kubectl
/// has set, and so hides the harm of an edit that Helm, Flux or Argo CD applies.
pub(super) const SERVER_DRY_RUN: &str =
    "kubectl apply --dry-run=server -o yaml -f FILE | ferrolb plan -";

/// The manual's table with the preview for each tool.
pub(super) const PREVIEWS: &str = "check.md#preview-an-edit";

const PRUNING: &str = "check.md#custom-resources-that-flux-or-argo-cd-would-prune";

#[derive(Default)]
pub(super) struct Remarks {
    /// The errors for which kubectl would reject a file.
    pub(super) errors: Vec<(String, Diagnostic)>,
    /// The errors that the files' configuration has by itself. They give the controller's error a position.
    pub(super) config_errors: Vec<(String, Diagnostic)>,
    /// The objects that the load balancer would not read.
    pub(super) ignored: Vec<ConfigFault>,
    /// What changes apart from the active configuration, such as the keys of the ConfigMap or the speakers' nodes.
    pub(super) changes: Vec<ConfigChange>,
    /// The error about the Services that Helm values leave out by their class.
    pub(super) other_class: Option<String>,
    /// The Services of the files that the prediction includes.
    pub(super) services: BTreeSet<ObjectKey>,
    /// Whether the prediction includes a ConfigMap or a custom resource of the files.
    pub(super) has_configuration: bool,
    /// Whether the files have Helm values without pools that were checked.
    pub(super) has_values: bool,
    /// Whether the files have IPAddressPools, and all of them were skipped.
    pub(super) has_skipped_pools: bool,
    /// Whether the files have nothing that concerns the load balancer.
    pub(super) lacks_input: bool,
    /// Why the prediction lacks a Service, a request or a configuration of the files.
    pub(super) skipped: BTreeSet<String>,
    /// Why else the real result can differ from the prediction.
    pub(super) caveats: BTreeSet<String>,
}

impl Remarks {
    /// Records a warning `not-checked`.
    pub(super) fn skip(&mut self, file: &str, mut warning: Diagnostic) {
        warning.help = warning.help.map(|help| advice_for_plan(&help));
        self.skipped.insert(in_file(file, &warning));
    }

    pub(super) fn add_pruning(&mut self, pruning: &Pruning) {
        let advice = match &pruning.for_plain_chart {
            Some(protect) => format!(
                "an Application with only the load balancer's chart keeps no custom resource, so {protect}"
            ),
            None => format!(
                "restore them, and list them if there is a kustomization; if their owner has several folders, name them all; if they move to \
                 another Kustomization or Application, first protect them from pruning, in a commit of its own, under Argo CD with \
                 `{SYNC_OPTIONS}: {FULL_PROTECTION}`: {MANUAL}/{PRUNING}"
            ),
        };
        self.caveats.insert(format!(
            "whether {}, which the input does not apply. Without these custom resources, {} ({advice})",
            pruning.deletion, pruning.consequence
        ));
    }

    /// The first step after an error about the configuration, if the skipped pools may be its only cause.
    pub(super) fn advice_for_skipped_pool(&self) -> Option<String> {
        self.has_skipped_pools.then(|| {
            format!(
                "an IPAddressPool of the input was skipped, so first check the built output: with Flux, use \
                 `{FLUX_BUILD} | ferrolb plan -`, and otherwise render the objects; {EDITED_FLUX_VARIABLES}"
            )
        })
    }

    pub(super) fn has_skipped_everything(&self) -> bool {
        !self.skipped.is_empty()
            && self.services.is_empty()
            && !self.has_configuration
            && !self.has_values
    }
}

/// The text of an error or a warning, without its code.
pub(super) fn in_file(file: &str, diagnostic: &Diagnostic) -> String {
    format!("{file}: {diagnostic}")
        .trim_end_matches(&format!(" [{}]", diagnostic.code))
        .to_owned()
}
