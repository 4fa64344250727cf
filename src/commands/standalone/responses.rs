//! The demo's response to each edit of the manifests: loaded, with what has changed, or rejected, with the cause.
//!
//! The folder calls [`Responses::begin_edit`] and [`Responses::end_edit`] around the changes that it sends. The verdict on the
//! configuration is the controller's, whose task calls [`Responses::respond`] once it has processed those changes.

use ferrolb_core::config::Config;
use ferrolb_core::controller::Controller;
use ferrolb_core::reason::Code;

use super::differences;
use super::manifests::{Findings, Objects};
use crate::terminal::plain::escape;

#[derive(Debug, Default)]
pub(super) struct Responses {
    /// Whether the controller has got only a part of the edit so far.
    is_editing: bool,
    /// The edit that has no response yet.
    edit: Option<Edit>,
    findings: Findings,
    /// The active configuration at the last response.
    active: Option<Config>,
    /// Why the controller rejected the newest configuration at the last response.
    rejection: Option<String>,
}

#[derive(Debug, Default)]
struct Edit {
    changes_config: bool,
    other_changes: Vec<String>,
    new_warnings: Vec<String>,
}

impl Responses {
    pub(super) fn begin_edit(&mut self, old: &Objects, new: &Objects) {
        self.is_editing = true;
        let edit = self.edit.get_or_insert_default();
        edit.changes_config |= old.config != new.config;
        // Only the state before the first reading has no Node. The client lists the Services of that reading.
        if !old.nodes.is_empty() {
            edit.other_changes.extend(differences::of_objects(old, new));
        }
        let warnings = new.findings.warnings.iter();
        edit.new_warnings.extend(
            warnings
                .filter(|warning| !old.findings.warnings.contains(warning))
                .map(|warning| escape(&format!("warning: {warning}"))),
        );
        self.findings = new.findings.clone();
    }

    pub(super) fn end_edit(&mut self) {
        self.is_editing = false;
    }

    /// The lines to print. The verdict can also change without an edit, when a deletion takes effect.
    pub(super) fn respond(&mut self, controller: &Controller) -> Vec<String> {
        if self.is_editing {
            return Vec::new();
        }
        let rejection = controller.refused().map(|(_, error)| error);
        let is_new_verdict =
            rejection != self.rejection.as_deref() || controller.config() != self.active.as_ref();
        let Some(edit) = self.edit.take().or(is_new_verdict.then(Edit::default)) else {
            return Vec::new();
        };

        let mut lines = Vec::new();
        if is_new_verdict || edit.changes_config {
            lines.extend(self.verdict(controller, rejection));
            self.active = controller.config().cloned();
            self.rejection = rejection.map(str::to_owned);
        }
        if !edit.other_changes.is_empty() || lines.is_empty() {
            lines.push(loaded("manifests", &edit.other_changes));
        }
        lines.extend(edit.new_warnings);
        lines
    }

    fn verdict(&self, controller: &Controller, rejection: Option<&str>) -> Vec<String> {
        let config = controller.config();
        // These have the lines of the file. The controller's error counts from the start of the ConfigMap's key.
        let errors = self.findings.errors.iter().map(ToString::to_string);
        match (rejection, config) {
            (Some(rejection), _) => {
                let mut causes: Vec<String> = errors.collect();
                if causes.is_empty() {
                    causes = clauses(rejection);
                }
                let result = match config {
                    Some(_) => "keeping the last valid one",
                    None => "assigning no IPs",
                };
                vec![rejected("configuration", result, &causes)]
            }
            (None, Some(config)) => {
                let mut changes = differences::of_configs(self.active.as_ref(), config);
                changes.extend(ignored_format(controller).map(str::to_owned));
                // An invalid BGPPeer does not keep the rest from being loaded.
                std::iter::once(loaded("configuration", &changes))
                    .chain(errors.map(|error| escape(&format!("  except for {error}"))))
                    .collect()
            }
            (None, None) => Vec::new(),
        }
    }
}

/// While the folder has both formats, an edit of the inactive one waits for the removal of the other.
fn ignored_format(controller: &Controller) -> Option<&'static str> {
    let text = if controller.uses_config_map() {
        "the custom resources take effect when the ConfigMap is removed"
    } else {
        "the ConfigMap takes effect when the custom resources are removed"
    };
    controller
        .problems()
        .any(|problem| problem.reason.code() == Code::ConfigIgnored)
        .then_some(text)
}

/// The response to files that the controller never gets.
pub(super) fn unreadable(error: &str) -> String {
    rejected("manifests", "changing nothing", &[error.to_owned()])
}

fn loaded(what: &str, changes: &[String]) -> String {
    match changes {
        [] => format!("{what} loaded: no change"),
        _ => escape(&format!("{what} loaded: {}", changes.join("; "))),
    }
}

fn rejected(what: &str, result: &str, causes: &[String]) -> String {
    let causes: Vec<String> = causes.iter().map(|cause| escape(cause)).collect();
    format!("{what} rejected, {result}:\n  {}", causes.join("\n  "))
}

/// Breaks the single line of an Event into lines for a terminal.
fn clauses(message: &str) -> Vec<String> {
    message
        .split_inclusive(": ")
        .flat_map(|part| part.split("; "))
        .flat_map(|part| part.split(". "))
        .map(|clause| clause.trim_end().to_owned())
        .collect()
}
