//! The files of one configuration, with what their kustomizations say about them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::config::error::Diagnostic;

use super::generators::GeneratedFiles;
use super::listings::Listings;
use super::service_patches::ServicePatch;
use super::values_patches::ValuesPatch;
use crate::commands::shared::files::{File, Input, Problem};

/// Files that are checked together.
#[derive(Debug)]
pub struct Group {
    pub input: Input,
    /// Why the cluster may get something different from what these files say.
    pub doubt: Option<Diagnostic>,
    /// Whether patches change the objects, so that an error in them may be a placeholder.
    pub is_patched: bool,
    /// The patches that may change which IP a Service gets.
    pub service_patches: Vec<ServicePatch>,
    /// The patches that may change the values of a Helm release.
    pub(in crate::commands::shared::files) values_patches: Vec<ValuesPatch>,
    /// The namespace that a kustomization gives all objects of a file, by the file's name.
    pub namespaces: BTreeMap<String, String>,
    /// The keys whose effect only Kustomize can tell, by the name of their kustomization's file.
    pub unevaluated_keys: BTreeMap<String, Vec<String>>,
    /// The warnings about keys that a kustomization repeats, by the name of its file.
    pub kustomization_warnings: BTreeMap<String, Diagnostic>,
    /// The kustomizations, and all files that they refer to.
    pub(in crate::commands::shared::files) kustomized: Listings,
    /// The name of each kustomization that Kustomize cannot build, and its warning, by the canonical path of its folder.
    pub(in crate::commands::shared::files) broken: BTreeMap<PathBuf, (String, Diagnostic)>,
    /// The files from which the kustomizations generate ConfigMaps and Secrets.
    pub(in crate::commands::shared::files) generated: GeneratedFiles,
    /// Why the rest of the repository was not read.
    pub(in crate::commands::shared::files) unread: Option<String>,
}

impl From<Input> for Group {
    fn from(input: Input) -> Self {
        Self {
            input,
            doubt: None,
            is_patched: false,
            service_patches: Vec::new(),
            values_patches: Vec::new(),
            namespaces: BTreeMap::new(),
            unevaluated_keys: BTreeMap::new(),
            kustomization_warnings: BTreeMap::new(),
            kustomized: Listings::default(),
            broken: BTreeMap::new(),
            generated: GeneratedFiles::default(),
            unread: None,
        }
    }
}

impl Group {
    /// Other files under the same kustomizations.
    pub(in crate::commands::shared::files) fn with_input(&self, input: Input) -> Self {
        Self {
            input,
            doubt: self.doubt.clone(),
            is_patched: self.is_patched,
            service_patches: self.service_patches.clone(),
            values_patches: self.values_patches.clone(),
            namespaces: self.namespaces.clone(),
            unevaluated_keys: self.unevaluated_keys.clone(),
            kustomization_warnings: self.kustomization_warnings.clone(),
            kustomized: self.kustomized.clone(),
            broken: self.broken.clone(),
            generated: self.generated.clone(),
            unread: self.unread.clone(),
        }
    }

    /// The warnings about kustomizations that cannot be parsed, or that list a missing file.
    pub fn broken_kustomizations(&self) -> impl Iterator<Item = Problem<'_>> {
        self.broken
            .values()
            .map(|(file, warning)| (file.as_str(), warning.clone()))
    }

    /// Whether the object is a Service whose IP a patch may change.
    pub fn may_patch(&self, object: NodeRef<'_>) -> bool {
        self.service_patches
            .iter()
            .any(|patch| patch.may_change(object))
    }

    /// The namespace that a kustomization or the file gives an object. Empty if neither does.
    pub fn namespace_of<'a>(&'a self, file: &File, object: NodeRef<'a>) -> &'a str {
        match self.namespaces.get(&file.name) {
            Some(namespace) => namespace,
            None => object.text(&["metadata", "namespace"]),
        }
    }

    /// The files that were read for this group.
    pub fn paths(&self) -> impl Iterator<Item = PathBuf> {
        self.input
            .files()
            .map(|file| PathBuf::from(&file.name))
            .chain(self.kustomized.files().cloned())
    }
}
