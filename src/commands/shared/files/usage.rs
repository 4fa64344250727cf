//! Tells whether Flux or Argo CD would apply a file of the input, if one of them applies the folder that has the file.
//!
//! `ferrolb plan` reads every file of a folder, but those tools leave out some, and prune their objects.

use std::collections::HashSet;
use std::fs;
use std::path::Path;

use super::disk::{KUSTOMIZATIONS, folder_of, is_kustomization, is_manifest};
use super::repository::Group;
use super::{File, NamedPaths};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Usage {
    /// Standard input, or a file that the user has named without its folder.
    Alone,
    /// A manifest that is applied with its folder, or that a kustomization lists.
    Applied,
    /// The kustomization beside the file does not list it, and no other one does.
    Unlisted,
    /// The file is in a subfolder that no kustomization lists, or has no manifest's extension. It may reach the cluster in another way.
    Doubtful,
}

pub struct Usages<'a> {
    named_paths: &'a NamedPaths,
    /// The kustomizations of the input, and all files that they refer to.
    kustomized: HashSet<&'a Path>,
    /// The folders of those kustomizations.
    folders: HashSet<&'a Path>,
}

impl<'a> Usages<'a> {
    pub fn new(groups: &'a [Group], named_paths: &'a NamedPaths) -> Self {
        let kustomized: HashSet<&Path> = groups
            .iter()
            .flat_map(|group| &group.kustomized)
            .map(|path| path.as_path())
            .collect();
        let folders = kustomized
            .iter()
            .copied()
            .filter(|path| is_kustomization(path))
            .map(folder_of)
            .collect();
        Self {
            named_paths,
            kustomized,
            folders,
        }
    }

    pub fn of(&self, file: &File) -> Usage {
        // Standard input and pipes have no canonical path.
        let Ok(path) = fs::canonicalize(&file.name) else {
            return Usage::Alone;
        };
        let folder = folder_of(&path);
        if self.kustomized.contains(&*path) {
            Usage::Applied
        } else if self.named_paths.contains(&path) {
            match folder
                .ancestors()
                .any(|above| self.named_paths.contains(above))
            {
                true => Usage::Applied,
                false => Usage::Alone,
            }
        // A kustomization that lists nothing of interest has no group.
        } else if KUSTOMIZATIONS
            .iter()
            .any(|name| folder.join(name).is_file())
        {
            Usage::Unlisted
        } else if !is_manifest(file.name.as_ref())
            || folder.ancestors().any(|above| self.folders.contains(above))
        {
            Usage::Doubtful
        } else {
            Usage::Applied
        }
    }
}
