//! Lists the patches of a kustomization, and the objects that they may apply to. Patches are not evaluated.
//!
//! [`super::service_patches`] and [`super::values_patches`] select those that matter to the load balancer.

use std::path::Path;

use ferrolb_compat::yaml::{Budget, Document, NodeRef, Position};
use regex::Regex;

use crate::commands::shared::files::disk::{folder_of, small_text};

/// A patch, one target of a replacement, or the common annotations of a kustomization.
pub(super) struct Patch<'a> {
    pub(super) node: NodeRef<'a>,
    pub(super) target: Target,
    pub(super) file: &'a Path,
    pub(super) position: Position,
}

/// The objects that a patch may apply to. Selectors and namespaces are ignored, so these may be more than Kustomize selects.
#[derive(Debug, Clone)]
pub(super) struct Target {
    /// A regular expression, as in Kustomize. Empty for all.
    kind: String,
    /// Likewise.
    name: String,
}

impl Target {
    fn of(kind: &str, name: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            name: name.to_owned(),
        }
    }

    fn of_selector(selector: NodeRef<'_>) -> Self {
        Self::of(selector.text(&["kind"]), selector.text(&["name"]))
    }

    pub(super) fn matches(&self, kind: &str, name: &str) -> bool {
        matches(&self.kind, kind) && matches(&self.name, name)
    }
}

/// Whether a pattern of a target matches a whole text. An invalid pattern may mean anything.
fn matches(pattern: &str, text: &str) -> bool {
    let is_literal = !pattern.contains(|c: char| c.is_ascii_punctuation() && c != '-');
    if is_literal {
        return pattern.is_empty() || pattern == text;
    }
    Regex::new(&format!("^(?:{pattern})$")).map_or(true, |pattern| pattern.is_match(text))
}

/// `path` is the kustomization, `root` its document, and `entries` its patches and replacements.
pub(super) fn for_each(
    path: &Path,
    root: NodeRef<'_>,
    entries: &[NodeRef<'_>],
    budget: &mut Budget,
    mut visit: impl FnMut(&Patch<'_>),
) {
    let mut read = |node: NodeRef<'_>, target: Option<&Target>, file: &Path, place: NodeRef<'_>| {
        for (node, target) in with_targets(node, target) {
            visit(&Patch {
                node,
                target,
                file,
                position: place.document.position(place.id),
            });
        }
    };
    if let Some(annotations) = root.get(&["commonAnnotations"]) {
        read(annotations, None, path, annotations);
    }
    for &entry in entries {
        if budget.check().is_err() {
            return;
        }
        let target = entry.get(&["target"]).map(Target::of_selector);
        if entry.get(&["targets"]).is_some() {
            read(entry, None, path, entry);
        }
        // An entry of `patchesStrategicMerge` is either the name of a file or the patch itself.
        for field in [&[][..], &["path"], &["patch"]] {
            let value = entry.text(field);
            let file = folder_of(path).join(value);
            let text_of_file = file.is_file().then(|| small_text(&file)).flatten();
            let text = text_of_file.as_deref().unwrap_or(value);
            let documents = Document::parse_all_within(text, budget).unwrap_or_default();
            for patch in documents.iter().filter_map(Document::root) {
                match text_of_file {
                    Some(_) => read(patch, target.as_ref(), &file, patch),
                    None => read(patch, target.as_ref(), path, entry),
                }
            }
        }
    }
}

/// Takes one patch or replacement, or a list of replacements. `target` is the one that the kustomization gives for it.
fn with_targets<'a>(patch: NodeRef<'a>, target: Option<&Target>) -> Vec<(NodeRef<'a>, Target)> {
    let mut parts: Vec<(NodeRef<'a>, Target)> = std::iter::once(patch)
        .chain(patch.items())
        .filter_map(|replacement| replacement.get(&["targets"]))
        .flat_map(NodeRef::items)
        .filter_map(|entry| Some((entry, Target::of_selector(entry.get(&["select"])?))))
        .collect();
    if parts.is_empty() {
        let own = || Target::of(patch.text(&["kind"]), patch.text(&["metadata", "name"]));
        parts.push((patch, target.cloned().unwrap_or_else(own)));
    }
    parts
}
