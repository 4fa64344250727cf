//! Finds the patches of a kustomization that may change which pools or settings a Helm release gets.
//!
//! Such a patch changes the release's object, or the data of a ConfigMap or Secret that the release may refer to.

use ferrolb_compat::yaml::{NodeRef, Position};
use ferrolb_core::config::error::Diagnostic;

use super::patches::{Patch, Target};
use crate::commands::shared::files::chart::DECIDING_VALUES;
use crate::commands::shared::files::value_fields::{PARAMETERS, REFERENCES, VALUES};
use crate::commands::shared::files::{OWN_CHARTS, unchecked};

/// The references that are not in [`REFERENCES`], because only a release's object has them.
const OTHER_REFERENCES: [&str; 3] = ["valuesFile", "valuesFiles", "fileParameters"];

/// The fields of a release's object that contain those with values.
const ENCLOSING_FIELDS: [&str; 4] = ["spec", "source", "sources", "helm"];

#[derive(Debug, Clone)]
pub(in crate::commands::shared::files) struct ValuesPatch {
    pub(in crate::commands::shared::files) file: String,
    position: Position,
    target: Target,
    /// Whether the patch is for a ConfigMap or Secret, and not for a release.
    is_for_data: bool,
}

impl ValuesPatch {
    /// `None` if the patch changes only other fields, such as the chart's version or the speakers' log level.
    pub(super) fn of(patch: &Patch<'_>) -> Option<Self> {
        let is_for_data = changes(patch.node, &|path| {
            matches!(path, ["data" | "stringData", ..])
        });
        (is_for_data || changes(patch.node, &may_decide_values)).then(|| Self {
            file: patch.file.display().to_string(),
            position: patch.position,
            target: patch.target.clone(),
            is_for_data,
        })
    }

    pub(in crate::commands::shared::files) fn may_change_release(
        &self,
        kind: &str,
        name: &str,
    ) -> bool {
        !self.is_for_data && self.target.matches(kind, name)
    }

    pub(in crate::commands::shared::files) fn may_change_data(
        &self,
        kind: &str,
        name: &str,
    ) -> bool {
        self.is_for_data && self.target.matches(kind, name)
    }

    pub(in crate::commands::shared::files) fn warning(&self) -> Diagnostic {
        Diagnostic {
            position: self.position,
            ..unchecked::patched_values()
        }
    }
}

/// Whether the field with this path in a release's object decides the pools or the settings, or contains such a field.
fn may_decide_values(path: &[&str]) -> bool {
    let deciding = [
        &DECIDING_VALUES[..],
        &PARAMETERS,
        &REFERENCES,
        &OTHER_REFERENCES,
    ]
    .concat();
    let enclosing = [&ENCLOSING_FIELDS[..], &VALUES, &OWN_CHARTS].concat();
    // The last step can be the index of a source, or a directive such as `$patch`.
    let last_field = path
        .iter()
        .rfind(|step| step.starts_with(char::is_alphabetic));
    path.first() == Some(&"spec")
        && (path.iter().any(|step| deciding.contains(step))
            || last_field.is_some_and(|field| enclosing.contains(field)))
}

/// Whether a JSON patch, a replacement's target or a merge patch writes a field whose path `matters` selects.
fn changes(patch: NodeRef<'_>, matters: &dyn Fn(&[&str]) -> bool) -> bool {
    let of_json_patch = patch
        .items()
        .filter(|operation| operation.text(&["op"]) != "test")
        .flat_map(|operation| [operation.text(&["path"]), operation.text(&["from"])])
        .map(|path| path.trim_start_matches('/').split('/'));
    let of_replacement = patch
        .get(&["fieldPaths"])
        .into_iter()
        .flat_map(NodeRef::items)
        .map(|path| path.text(&[]).split('.'));
    of_json_patch
        .chain(of_replacement)
        .any(|steps| matters(&steps.collect::<Vec<_>>()))
        || merges_into(patch, &mut Vec::new(), matters)
}

/// `path` leads to `node`. A merge patch replaces everything but a mapping as a whole.
fn merges_into<'a>(
    node: NodeRef<'a>,
    path: &mut Vec<&'a str>,
    matters: &dyn Fn(&[&str]) -> bool,
) -> bool {
    if node.pairs().next().is_none() {
        return matters(path);
    }
    node.pairs().any(|(key, value)| {
        path.push(key);
        let is_found = merges_into(value, path, matters);
        path.pop();
        is_found
    })
}
