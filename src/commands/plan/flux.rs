//! Decides whether `plan` has seen the objects of a Flux Kustomization as Flux will apply them. [`super::releases`] reports the others.

use std::collections::BTreeSet;

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::text::list;

use crate::commands::shared::files::{
    EDITED_FLUX_VARIABLES, FLUX_BUILD, File, NamedPaths, is_empty,
};

pub(super) const KIND: &str = "Kustomization";

/// The fields of `spec` that say when and how Flux applies the objects. Any other field may change them, also one of a later release.
const HARMLESS_FIELDS: [&str; 18] = [
    "decryption",
    "deletionPolicy",
    "dependsOn",
    "force",
    "healthCheckExprs",
    "healthChecks",
    "ignoreMissingComponents",
    "interval",
    "kubeConfig",
    "path",
    "prune",
    "retryInterval",
    "serviceAccountName",
    "sourceRef",
    "suspend",
    "timeout",
    "validation",
    "wait",
];

/// The fields of `spec` with which a Kustomization can add values to a release.
const PATCHING_FIELDS: [&str; 4] = [
    "components",
    "patches",
    "patchesJson6902",
    "patchesStrategicMerge",
];

/// Whether an object is a Kustomization that patches its objects.
pub(super) fn has_patches(object: NodeRef<'_>) -> bool {
    object.text(&["kind"]) == KIND
        && PATCHING_FIELDS
            .iter()
            .filter_map(|field| object.get(&["spec", field]))
            .any(|value| !is_empty(value))
}

pub(super) struct Kustomizations<'a> {
    named_paths: &'a NamedPaths,
    /// Whether the Kustomizations of the input take their files from more than one repository.
    has_several_sources: bool,
}

impl<'a> Kustomizations<'a> {
    pub(super) fn new<'i>(
        objects: impl Iterator<Item = NodeRef<'i>>,
        named_paths: &'a NamedPaths,
    ) -> Self {
        let sources: BTreeSet<[&str; 2]> = objects
            .filter(|object| object.text(&["kind"]) == KIND)
            .map(|object| ["kind", "name"].map(|key| object.text(&["spec", "sourceRef", key])))
            .collect();
        Self {
            named_paths,
            has_several_sources: sources.len() > 1,
        }
    }

    /// The cause and the next step. `None`: the prediction includes the objects of this Kustomization.
    pub(super) fn why_unchecked(&self, file: &File, kustomization: NodeRef<'_>) -> Option<String> {
        let preview = format!("{FLUX_BUILD} | ferrolb plan -");
        let changing_fields: Vec<String> = kustomization
            .get(&["spec"])
            .into_iter()
            .flat_map(NodeRef::pairs)
            .filter(|(key, value)| !HARMLESS_FIELDS.contains(key) && !is_empty(*value))
            .map(|(key, _)| format!("spec.{key}"))
            .collect();
        if !changing_fields.is_empty() {
            let fields = list(&changing_fields);
            let advice = match kustomization.get(&["spec", "postBuild", "substituteFrom"]) {
                Some(_) => format!("{preview}; {EDITED_FLUX_VARIABLES}"),
                None => preview,
            };
            return Some(format!("only Flux can evaluate {fields} (use: {advice})"));
        }
        let path = kustomization.text(&["spec", "path"]);
        // Every repository has a root, so finding this path does not show that the files are the right ones.
        let is_root = path.split('/').all(|name| ["", "."].contains(&name));
        if is_root && self.has_several_sources {
            return Some(format!(
                "its path is the root of a source that may be another repository (use: {preview})"
            ));
        }
        let folder = self.named_paths.locate(file, path);
        (!folder.is_some_and(|folder| folder.is_dir())).then(|| {
            format!("its path {path:?} was not read (name that folder too, or use: {preview})")
        })
    }
}
