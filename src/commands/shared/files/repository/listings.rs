//! Records which kustomization lists which file, so that a file can be traced back to the kustomizations that apply it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::commands::shared::files::disk::{folder_of, is_kustomization};

/// The kustomizations, and all files that they refer to, each with the kustomizations that list it. A listed folder is recorded as its
/// kustomization. All paths are canonical.
#[derive(Debug, Clone, Default)]
pub(in crate::commands::shared::files) struct Listings(BTreeMap<PathBuf, BTreeSet<PathBuf>>);

impl Listings {
    pub(super) fn add(&mut self, file: PathBuf, listed_by: Option<PathBuf>) {
        self.0.entry(file).or_default().extend(listed_by);
    }

    pub(in crate::commands::shared::files) fn merge(&mut self, other: &Self) {
        for (file, listed_by) in &other.0 {
            let known = self.0.entry(file.clone()).or_default();
            known.extend(listed_by.iter().cloned());
        }
    }

    pub(in crate::commands::shared::files) fn contains(&self, file: &Path) -> bool {
        self.0.contains_key(file)
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        self.0.keys()
    }

    /// The folders of all kustomizations.
    pub(in crate::commands::shared::files) fn folders(&self) -> impl Iterator<Item = &Path> {
        self.files()
            .filter(|file| is_kustomization(file))
            .map(|file| folder_of(file))
    }

    /// The folders of the kustomizations that reach one of these files, directly or through other kustomizations.
    pub(in crate::commands::shared::files) fn reaching<'a>(
        &'a self,
        mut files: Vec<&'a Path>,
    ) -> BTreeSet<&'a Path> {
        let mut folders = BTreeSet::new();
        while let Some(file) = files.pop() {
            for kustomization in self.0.get(file).into_iter().flatten() {
                if folders.insert(folder_of(kustomization)) {
                    files.push(kustomization);
                }
            }
        }
        folders
    }
}
