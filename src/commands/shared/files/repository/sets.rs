//! Sorts the files of a repository into configurations, by the objects that they define.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use ferrolb_compat::yaml::{Limit, Position};
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::view::RESOURCE_KINDS;

use super::generators::GeneratedFiles;
use super::{Group, Listings, ServicePatch, ValuesPatch};
use crate::commands::shared::files::{
    File, Input, ReferencedValues, SECTIONS, formats, releases, unchecked,
};

/// The files of a kustomization or of a folder.
#[derive(Debug, Clone, Default)]
pub(super) struct FileSet {
    pub(super) name: String,
    /// The canonical path of the folder. All paths that are used as keys here are canonical.
    pub(super) folder: PathBuf,
    pub(super) files: BTreeMap<PathBuf, Arc<File>>,
    /// See [`Group::kustomized`]. Its patches are not in `files`: they are fragments of objects, and cannot be checked by themselves.
    pub(super) kustomized: Listings,
    /// See [`Group::broken`].
    pub(super) broken: BTreeMap<PathBuf, (String, Diagnostic)>,
    /// See [`Group::generated`].
    pub(super) generated: GeneratedFiles,
    /// See [`Group::namespaces`].
    pub(super) namespaces: BTreeMap<String, String>,
    /// See [`Group::unevaluated_keys`].
    pub(super) unevaluated_keys: BTreeMap<String, Vec<String>>,
    /// See [`Group::kustomization_warnings`].
    pub(super) kustomization_warnings: BTreeMap<String, Diagnostic>,
    pub(super) is_patched: bool,
    pub(super) service_patches: Vec<ServicePatch>,
    pub(super) values_patches: Vec<ValuesPatch>,
    /// Whether the user has named each file, so that none of them is skipped as unrelated.
    pub(super) is_explicit: bool,
}

/// The kind and name of each object of a configuration in a file.
fn definitions(file: &File) -> BTreeSet<(&str, &str)> {
    file.objects()
        .filter(|object| {
            let is_resource = object.text(&["apiVersion"]).starts_with("metallb.io/");
            is_resource || object.text(&["data", "config"]).contains(SECTIONS[0])
        })
        .map(|object| (object.text(&["kind"]), object.text(&["metadata", "name"])))
        .filter(|(kind, _)| *kind == "ConfigMap" || RESOURCE_KINDS.contains(kind))
        .collect()
}

/// Moves the files of each set that has only a part of a configuration into the nearest sets with the main part.
pub(super) fn attach_parts(sets: &mut Vec<FileSet>) {
    attach(
        sets,
        |set| set.defines("") && !set.defines("ConfigMap"),
        |set| set.defines("AddressPool"),
    );
    // Each HelmChartConfig makes a configuration of its own from the HelmChart.
    attach(
        sets,
        |set| set.has_k3s_object("HelmChart"),
        |set| set.has_k3s_object("HelmChartConfig"),
    );
    sets.retain(|set| {
        !set.files.is_empty() || !set.unevaluated_keys.is_empty() || !set.broken.is_empty()
    });
}

fn attach(
    sets: &mut [FileSet],
    is_part: impl Fn(&FileSet) -> bool,
    is_target: impl Fn(&FileSet) -> bool,
) {
    let targets: Vec<usize> = (0..sets.len())
        .filter(|index| is_target(&sets[*index]))
        .collect();
    for index in 0..sets.len() {
        let set = &sets[index];
        if targets.is_empty() || targets.contains(&index) || !is_part(set) {
            continue;
        }
        let closeness = |other: &usize| {
            let pairs = set
                .folder
                .components()
                .zip(sets[*other].folder.components());
            pairs.take_while(|(one, other)| one == other).count()
        };
        let best = targets.iter().map(closeness).max();
        let nearest: Vec<usize> = targets
            .iter()
            .filter(|other| Some(closeness(other)) == best)
            .copied()
            .collect();
        let set = std::mem::take(&mut sets[index]);
        for other in nearest {
            sets[other].files.extend(set.files.clone());
            sets[other].kustomized.merge(&set.kustomized);
            sets[other].broken.extend(set.broken.clone());
            sets[other].generated.inherit(set.generated.clone());
            sets[other].namespaces.extend(set.namespaces.clone());
            sets[other]
                .unevaluated_keys
                .extend(set.unevaluated_keys.clone());
            sets[other]
                .kustomization_warnings
                .extend(set.kustomization_warnings.clone());
            sets[other].is_patched |= set.is_patched;
            sets[other]
                .service_patches
                .extend_from_slice(&set.service_patches);
            sets[other]
                .values_patches
                .extend_from_slice(&set.values_patches);
        }
    }
}

impl FileSet {
    /// Whether the set has an object whose kind ends with this text.
    fn defines(&self, kind: &str) -> bool {
        let mut objects = self.files.values().flat_map(|file| definitions(file));
        objects.any(|(found, _)| found.ends_with(kind))
    }

    /// Whether the set has an object of k3s's Helm controller for MetalLB.
    fn has_k3s_object(&self, kind: &str) -> bool {
        let mut objects = self
            .files
            .values()
            .flat_map(|file| file.top_level_objects());
        objects
            .any(|object| object.text(&["kind"]) == kind && releases::may_have_own_values(object))
    }

    /// Whether the set has a configuration or a Service of type LoadBalancer.
    fn concerns_load_balancer(&self) -> bool {
        self.files.values().any(|file| {
            formats::has_configuration(&file.text)
                || file
                    .services()
                    .any(|service| service.text(&["spec", "type"]) == "LoadBalancer")
        })
    }

    /// Passes one group at a time to `add`, which can stop before many alternatives have multiplied the shared files.
    pub(super) fn into_groups(
        mut self,
        selected: &Arc<BTreeSet<String>>,
        mut add: impl FnMut(Group) -> Result<(), Limit>,
    ) -> Result<(), Limit> {
        if !self.kustomization_warnings.is_empty() && !self.concerns_load_balancer() {
            self.kustomization_warnings.clear();
        }
        let mut definers: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        for object in self.files.values().flat_map(|file| definitions(file)) {
            *definers.entry(object).or_default() += 1;
        }
        let is_alternative =
            |file: &Arc<File>| definitions(file).iter().any(|object| definers[object] > 1);
        let (alternatives, shared): (Vec<_>, Vec<_>) =
            self.files.values().cloned().partition(is_alternative);
        let group = |name: &str, files, doubt: Option<Diagnostic>| Group {
            input: Input {
                name: name.to_owned(),
                files,
                is_folder: !self.is_explicit,
                selected: selected.clone(),
                referenced: ReferencedValues::default(),
            },
            doubt: self.is_patched.then(unchecked::patches).or(doubt),
            is_patched: self.is_patched,
            service_patches: self.service_patches.clone(),
            values_patches: self.values_patches.clone(),
            namespaces: self.namespaces.clone(),
            kustomized: self.kustomized.clone(),
            broken: self.broken.clone(),
            generated: self.generated.clone(),
            unevaluated_keys: self.unevaluated_keys.clone(),
            kustomization_warnings: self.kustomization_warnings.clone(),
            unread: None,
        };
        if alternatives.is_empty() {
            return add(group(&self.name, shared, None));
        }
        let message = "another file defines an object with the same name, so each of them is checked as a separate configuration";
        let doubt = Diagnostic::new("several-configurations", "", Position::default(), message)
            .help("if both files are applied to one cluster, rename or remove one of the objects");
        alternatives.iter().try_for_each(|file| {
            let files = [std::slice::from_ref(file), &shared].concat();
            add(group(&file.name, files, Some(doubt.clone())))
        })
    }
}
