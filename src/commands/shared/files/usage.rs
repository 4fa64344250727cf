//! Tells whether Kustomize, Flux or Argo CD would apply a file of the input, if one of them applies the folder that has the file.
//!
//! The commands read every file of a folder, but those tools leave out some, and prune their objects. [`super::unlisted`] and the check
//! for pruning both ask here.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

use ferrolb_compat::yaml::NodeRef;

use super::disk::{KUSTOMIZATIONS, folder_of, is_manifest};
use super::repository::{Group, Listings};
use super::{File, NamedPaths, releases};

/// Naming a file beside its folder does not change its usage, because that does not make a tool apply the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// Standard input, or a file that the user has named without its folder.
    Alone,
    /// A manifest that is applied with its folder, or that a kustomization lists.
    Applied,
    /// The file has a ConfigMap, a custom resource or a release, but neither the kustomization beside it nor another one lists it. Values
    /// files and Secrets often reach the cluster in other ways.
    Unlisted,
    /// The file is in or below the folder of a kustomization that does not list it, or has no manifest's extension. It may reach the
    /// cluster in another way.
    Doubtful,
}

/// The folders of the kustomizations around a file that one of them lists.
#[derive(Default)]
pub struct Reach {
    /// These kustomizations reach the file, directly or through others.
    pub reached_by: BTreeSet<PathBuf>,
    /// These are in the named folders above the file, and do not reach it.
    pub left_out_by: Vec<PathBuf>,
}

pub struct Usages {
    named_paths: NamedPaths,
    listings: Listings,
    /// The folders of the input's kustomizations.
    folders: HashSet<PathBuf>,
    /// The folders whose kustomization has a warning of its own, which can be the cause of an unlisted file.
    broken: HashSet<PathBuf>,
}

impl Usages {
    /// `groups` are the files in `paths`.
    pub fn new(groups: &[Group], paths: &[PathBuf]) -> Self {
        let mut listings = Listings::default();
        for group in groups {
            listings.merge(&group.kustomized);
        }
        Self {
            named_paths: NamedPaths::new(paths),
            folders: listings.folders().map(Path::to_owned).collect(),
            listings,
            broken: groups
                .iter()
                .flat_map(|group| group.broken.keys().cloned())
                .collect(),
        }
    }

    pub fn of(&self, file: &File) -> Usage {
        // Standard input and pipes have no canonical path. A symbolic link belongs to the folder that has the link.
        let name = Path::new(&file.name);
        let (Ok(path), Ok(folder)) = (name.canonicalize(), folder_of(name).canonicalize()) else {
            return Usage::Alone;
        };
        // A kustomization that lists nothing of interest has no group, so only the disk shows it.
        let has_kustomization = || {
            let mut paths = KUSTOMIZATIONS.iter().map(|name| folder.join(name));
            !self.broken.contains(&folder) && paths.any(|path| path.is_file())
        };
        if self.listings.contains(&path) {
            Usage::Applied
        } else if !self.named_paths.is_in_named_path(&folder) {
            Usage::Alone
        } else if file.top_level_objects().any(needs_listing) && has_kustomization() {
            Usage::Unlisted
        } else if !is_manifest(name) || folder.ancestors().any(|above| self.folders.contains(above))
        {
            Usage::Doubtful
        } else {
            Usage::Applied
        }
    }

    /// Empty for a file that no kustomization lists.
    pub fn reach(&self, file: &File) -> Reach {
        let path = fs::canonicalize(&file.name).ok();
        let Some(path) = path.filter(|path| self.listings.contains(path)) else {
            return Reach::default();
        };
        let reached_by = self.listings.reaching(vec![&path]);
        let left_out_by = path
            .ancestors()
            .filter(|above| self.folders.contains(*above) && !reached_by.contains(above))
            .filter(|above| self.named_paths.is_in_named_path(above))
            .map(Path::to_owned)
            .collect();
        Reach {
            reached_by: reached_by.into_iter().map(Path::to_owned).collect(),
            left_out_by,
        }
    }
}

/// Whether an object is a ConfigMap, one of MetalLB's custom resources, or a release.
pub(super) fn needs_listing(object: NodeRef<'_>) -> bool {
    let kind = object.text(&["kind"]);
    kind == "ConfigMap"
        || releases::KINDS.contains(&kind)
        || object.text(&["apiVersion"]).starts_with("metallb.io/")
}
