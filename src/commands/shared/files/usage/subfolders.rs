//! The rule for subfolders: finds the files with custom resources that a kustomization above them leaves out.
//!
//! A subfolder keeps its own kustomization when the one above does not list it, so its files can still look applied. The search for
//! unlisted files compares all custom resources of the input, and the check for pruning those of one owner.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The folders of the kustomizations around a file.
#[derive(Default)]
pub struct Reach {
    /// These kustomizations reach the file, directly or through others.
    pub(super) reached_by: BTreeSet<PathBuf>,
    /// These are in the named folders above the file, and do not reach it. The nearest comes first.
    pub(super) left_out_by: Vec<PathBuf>,
}

/// By the folder of each kustomization that leaves out a file but reaches others: all kustomizations that reach those others.
pub struct UpperKustomizations<'a>(BTreeMap<&'a PathBuf, BTreeSet<&'a PathBuf>>);

impl<'a> UpperKustomizations<'a> {
    /// `files` are those with the custom resources that are compared.
    pub fn new(files: &[&'a Reach]) -> Self {
        let uppers: BTreeSet<&PathBuf> = files.iter().flat_map(|file| &file.left_out_by).collect();
        let mut providing: BTreeMap<&PathBuf, BTreeSet<&PathBuf>> = BTreeMap::new();
        for file in files {
            for upper in file.reached_by.iter().filter(|one| uppers.contains(one)) {
                providing.entry(upper).or_default().extend(&file.reached_by);
            }
        }
        Self(providing)
    }

    /// The folder of the nearest kustomization that has dropped the file. A file stays if a kustomization reaches it together with a file
    /// of the upper one, as an overlay in a subfolder does.
    pub fn dropping<'r>(&self, file: &'r Reach) -> Option<&'r Path> {
        let has_dropped = |upper: &&PathBuf| {
            self.0
                .get(*upper)
                .is_some_and(|of_others| !file.reached_by.iter().any(|own| of_others.contains(own)))
        };
        file.left_out_by
            .iter()
            .find(has_dropped)
            .map(PathBuf::as_path)
    }
}
