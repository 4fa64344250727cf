//! Finds the files of an owner that have left it together with their subfolder.
//!
//! A subfolder keeps its own kustomization when the one above stops listing it, so its files still look applied.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::commands::shared::files::Reach;

/// By the folder of each kustomization that leaves out a file of the owner but provides others: all kustomizations that reach those others.
pub(super) struct UpperKustomizations<'a>(BTreeMap<&'a PathBuf, BTreeSet<&'a PathBuf>>);

impl<'a> UpperKustomizations<'a> {
    /// `files` are those that have a resource of one owner.
    pub(super) fn new(files: &[&'a Reach]) -> Self {
        let uppers: BTreeSet<&PathBuf> = files.iter().flat_map(|file| &file.left_out_by).collect();
        let mut providing: BTreeMap<&PathBuf, BTreeSet<&PathBuf>> = BTreeMap::new();
        for file in files {
            for upper in file.reached_by.iter().filter(|one| uppers.contains(one)) {
                providing.entry(upper).or_default().extend(&file.reached_by);
            }
        }
        Self(providing)
    }

    /// A file stays if a kustomization reaches it together with a file of the upper one, as an overlay in a subfolder does.
    pub(super) fn have_dropped(&self, file: &Reach) -> bool {
        file.left_out_by
            .iter()
            .filter_map(|upper| self.0.get(upper))
            .any(|of_others| !file.reached_by.iter().any(|own| of_others.contains(own)))
    }
}
