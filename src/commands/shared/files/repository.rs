//! Reads a folder with its subfolders, and sorts the files into separate configurations, for `ferrolb check` and `ferrolb migrate`.
//!
//! A repository can hold several clusters or overlays. What belongs together is decided in this order:
//!
//! 1. the files that one `kustomization.yaml` includes, if no other one includes that
//! 2. the remaining files of one folder
//! 3. A group with custom resources but no pool joins the nearest groups that have pools, and a k3s HelmChart its HelmChartConfig.
//! 4. If two files of a group define the same object, they are alternatives, and each is checked with the rest of the group.

use std::collections::{BTreeSet, HashSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ferrolb_compat::yaml::{Budget, Limit};
use ferrolb_core::text::list;

pub use self::group::Group;
use self::kustomization::Kustomization;
pub(super) use self::listings::Listings;
use self::reader::read_sets;
pub use self::service_patches::ServicePatch;
use self::sets::FileSet;
pub(super) use self::values_patches::ValuesPatch;
use super::disk::{folder_of, is_kustomization};
use super::{Input, referenced_values};

mod flux;
mod generators;
mod group;
mod kustomization;
mod listings;
mod patches;
mod reader;
mod service_patches;
mod sets;
mod values_patches;

/// Whether a path stands for other files: a folder, or a kustomization.
pub fn is_repository(path: &Path) -> bool {
    path.is_dir()
        || is_kustomization(path)
            && Kustomization::read(folder_of(path), &mut Budget::default())
                .is_some_and(|found| found.is_parsed)
}

/// Whether a path is the kustomization of this folder.
pub fn is_kustomization_of(path: &Path, folder: &Path) -> bool {
    is_kustomization(path) && folder_of(path) == folder
}

/// Reads a file, standard input (`-`), a kustomization, or a folder with its subfolders.
///
/// # Errors
/// A file that may have a configuration cannot be read or is not text, or the files exceed a limit.
pub fn read(path: &Path, stdin: &mut dyn Read) -> io::Result<Vec<Group>> {
    read_within(path, stdin, &mut Budget::default())
}

/// Like [`read`], for one of several inputs that share the limits.
pub(crate) fn read_within(
    path: &Path,
    stdin: &mut dyn Read,
    budget: &mut Budget,
) -> io::Result<Vec<Group>> {
    read_one(path, stdin, budget, |_| false)
}

/// Decides by its text whether to read a manifest in a subfolder, although it does not mention the load balancer.
pub type Filter = fn(&str) -> bool;

fn read_one(
    path: &Path,
    stdin: &mut dyn Read,
    budget: &mut Budget,
    also: Filter,
) -> io::Result<Vec<Group>> {
    if !is_repository(path) {
        return Ok(vec![Input::read_within(path, stdin, budget)?.into()]);
    }
    let (sets, selected) = read_sets(path, budget, also)?;
    into_groups(sets, selected, budget).map_err(io::Error::other)
}

/// Reads several paths as parts of one repository. The files among them belong together, like those of one folder.
///
/// # Errors
/// As for [`read`]. The message begins with the path.
pub fn read_all(paths: &[PathBuf], stdin: &mut dyn Read) -> io::Result<Vec<Group>> {
    read_all_with(paths, stdin, |_| false)
}

/// Like [`read_all`], with further manifests.
///
/// # Errors
/// As for [`read_all`].
pub fn read_all_with(
    paths: &[PathBuf],
    stdin: &mut dyn Read,
    also: Filter,
) -> io::Result<Vec<Group>> {
    let budget = &mut Budget::default();
    let mut groups = match paths {
        [path] => read_one(path, stdin, budget, also).map_err(named(path))?,
        _ => read_several(paths, stdin, budget, also)?,
    };
    resolve_references(&mut groups, paths, budget)?;
    Ok(groups)
}

pub(super) fn resolve_references(
    groups: &mut [Group],
    paths: &[PathBuf],
    budget: &mut Budget,
) -> io::Result<()> {
    referenced_values::resolve(groups, paths, budget)
        .map_err(|limit| io::Error::other(format!("the referenced Helm values: {limit}")))
}

fn read_several(
    paths: &[PathBuf],
    stdin: &mut dyn Read,
    budget: &mut Budget,
    also: Filter,
) -> io::Result<Vec<Group>> {
    let (mut sets, mut selected) = (Vec::<FileSet>::new(), BTreeSet::new());
    let (repositories, files): (Vec<_>, Vec<_>) =
        paths.iter().partition(|path| is_repository(path));
    for path in repositories {
        let (mut found, names) = read_sets(path, budget, also).map_err(named(path))?;
        // One of the folders may contain another.
        found.retain(|new| {
            !sets
                .iter()
                .any(|set| set.folder == new.folder && set.files.keys().eq(new.files.keys()))
        });
        sets.extend(found);
        selected.extend(names);
    }
    let mut explicit = FileSet {
        is_explicit: true,
        ..FileSet::default()
    };
    let mut names = Vec::new();
    for path in files {
        // Standard input and pipes have no canonical path.
        let key = path.canonicalize().unwrap_or_else(|_| path.clone());
        if sets
            .iter()
            .chain([&explicit])
            .any(|set| set.files.contains_key(&key))
        {
            continue;
        }
        let input = Input::read_within(path, stdin, budget).map_err(named(path))?;
        selected.extend(input.selected.iter().cloned());
        names.push(input.name);
        explicit
            .files
            .extend(input.files.into_iter().map(|file| (key.clone(), file)));
    }
    explicit.name = list(&names);
    sets.push(explicit);
    sets::attach_parts(&mut sets);
    into_groups(sets, selected, budget)
        .map_err(|limit| io::Error::other(format!("the overlays: {limit}")))
}

fn into_groups(
    sets: Vec<FileSet>,
    selected: BTreeSet<String>,
    budget: &mut Budget,
) -> Result<Vec<Group>, Limit> {
    let selected = Arc::new(selected);
    let (mut groups, mut seen) = (Vec::new(), HashSet::new());
    for set in sets {
        set.into_groups(&selected, |group| {
            for file in &group.input.files {
                if !seen.insert(Arc::as_ptr(file)) {
                    file.size.spend_again(budget)?;
                }
            }
            groups.push(group);
            Ok(())
        })?;
    }
    Ok(groups)
}

fn named(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("{}: {error}", path.display()))
}
