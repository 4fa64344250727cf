//! Finds the file or folder that an object of Flux or Argo CD refers to, if the user has given it to the command.
//!
//! Such a reference starts at the root of a Git repository, which is assumed to be the repository that has the object.

use std::collections::BTreeSet;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use super::File;
use super::disk::{KUSTOMIZATIONS, folder_of, is_kustomization};

/// The canonical paths of the files and folders on the command line.
pub struct NamedPaths(BTreeSet<PathBuf>);

impl NamedPaths {
    pub fn new(paths: &[PathBuf]) -> Self {
        Self(
            paths
                .iter()
                .filter_map(|path| path.canonicalize().ok())
                .collect(),
        )
    }

    /// The canonical form of a path that an object in this file has. `None`: the path does not exist, or the command does not read it.
    pub fn locate(&self, file: &File, path: &str) -> Option<PathBuf> {
        in_repository_of(file, path).filter(|found| self.covers(found))
    }

    /// The named folders and kustomizations.
    pub(super) fn repositories(&self) -> Vec<PathBuf> {
        self.0
            .iter()
            .filter(|path| path.is_dir() || is_kustomization(path))
            .cloned()
            .collect()
    }

    /// The named folders, and those of the named kustomizations.
    pub(super) fn folders(&self) -> impl Iterator<Item = PathBuf> {
        self.repositories()
            .into_iter()
            .map(|path| match path.is_dir() {
                true => path,
                false => folder_of(&path).to_owned(),
            })
    }

    fn covers(&self, path: &Path) -> bool {
        self.is_in_named_path(path)
            || KUSTOMIZATIONS
                .iter()
                .any(|name| self.0.contains(&path.join(name)))
    }

    /// Whether the command line has this canonical path, or a folder with which the command reads it.
    pub(super) fn is_in_named_path(&self, path: &Path) -> bool {
        // The commands skip hidden files and folders, unless the user names them.
        let is_hidden = |path: &Path| {
            path.file_name()
                .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
        };
        path.ancestors()
            .find(|above| self.0.contains(*above) || is_hidden(above))
            .is_some_and(|above| self.0.contains(above))
    }
}

pub(super) fn in_repository_of(file: &File, path: &str) -> Option<PathBuf> {
    // Standard input and pipes are in no folder.
    let start = fs::canonicalize(&file.name)
        .or_else(|_| env::current_dir())
        .ok()?;
    let below = |root: &Path| root.join(path.trim_start_matches('/')).canonicalize().ok();
    match start.ancestors().find(|root| root.join(".git").exists()) {
        Some(root) => below(root),
        // An exported repository has no `.git`. The outermost match counts, because `clusters/home/apps` must not pass for `apps`.
        None => start.ancestors().filter_map(below).last(),
    }
}
