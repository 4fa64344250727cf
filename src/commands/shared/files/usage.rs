//! Tells whether Kustomize, Flux or Argo CD would apply a file of the input, if one of them applies the folder that has the file.
//!
//! The commands read every file of a folder, but those tools leave out some, and prune their objects. [`super::unlisted`] and the check
//! for pruning both ask here, also about [`subfolders`].

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use ferrolb_compat::yaml::NodeRef;

pub use self::subfolders::{Reach, UpperKustomizations};
use super::disk::{KUSTOMIZATIONS, folder_of, is_manifest};
use super::repository::{Group, Listings};
use super::{File, NamedPaths, releases};

mod applied_folders;
mod subfolders;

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
        let Some((path, folder)) = locate(file) else {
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
        } else if !is_manifest(Path::new(&file.name))
            || folder.ancestors().any(|above| self.folders.contains(above))
        {
            Usage::Doubtful
        } else {
            Usage::Applied
        }
    }

    /// Empty for a file that is [alone](Usage::Alone).
    pub fn reach(&self, file: &File) -> Reach {
        let Some((path, own_folder)) = locate(file) else {
            return Reach::default();
        };
        // A kustomization that lists a symbolic link is recorded with the link's target.
        let folder = match self.listings.contains(&path) {
            true => folder_of(&path),
            false if self.named_paths.is_in_named_path(&own_folder) => &own_folder,
            false => return Reach::default(),
        };
        let reached_by = self.listings.reaching(vec![&path]);
        let left_out_by = folder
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

    /// The names of the files with custom resources that a kustomization above them leaves out by [the rule for subfolders](subfolders),
    /// each with that kustomization's folder. `groups` are those of [`Usages::new`].
    pub(super) fn dropped_files<'g>(&self, groups: &'g [Group]) -> HashMap<&'g str, PathBuf> {
        let mut seen = HashSet::new();
        let files: Vec<(&File, Reach)> = groups
            .iter()
            .flat_map(|group| group.input.files())
            .filter(|file| seen.insert(&file.name))
            .filter(|file| file.top_level_objects().any(is_custom_resource))
            .map(|file| (file, self.reach(file)))
            .collect();
        let reaches: Vec<&Reach> = files.iter().map(|(_, reach)| reach).collect();
        let uppers = UpperKustomizations::new(&reaches);
        // Most inputs have no such file, and then need no second reading.
        let applied = LazyCell::new(|| applied_folders::find(groups, &self.named_paths));
        files
            .iter()
            .filter_map(|&(file, ref reach)| {
                let upper = uppers.dropping(reach)?;
                let (_, folder) = locate(file)?;
                let mut up_to_upper = folder.ancestors().take_while(|above| *above != upper);
                let is_exempt = self.broken.contains(upper)
                    || up_to_upper
                        .any(|above| self.broken.contains(above) || applied.contains(above))
                    || reach.reached_by.iter().any(|own| applied.contains(own));
                (!is_exempt).then(|| (&*file.name, upper.to_owned()))
            })
            .collect()
    }
}

/// The canonical paths of a file and of its folder. Standard input and pipes have none. A symbolic link belongs to the folder that has
/// the link.
fn locate(file: &File) -> Option<(PathBuf, PathBuf)> {
    let name = Path::new(&file.name);
    Some((
        name.canonicalize().ok()?,
        folder_of(name).canonicalize().ok()?,
    ))
}

fn is_custom_resource(object: NodeRef<'_>) -> bool {
    object.text(&["apiVersion"]).starts_with("metallb.io/")
}

/// Whether an object is a ConfigMap, one of MetalLB's custom resources, or a release.
pub(super) fn needs_listing(object: NodeRef<'_>) -> bool {
    let kind = object.text(&["kind"]);
    kind == "ConfigMap" || releases::KINDS.contains(&kind) || is_custom_resource(object)
}
