//! Finds the load balancer's files that the kustomization in or above their folder does not list, and makes the input without them.
//!
//! Such a file may be applied in another way, so `ferrolb check`, `migrate verify` and `plan` first judge all files. They then judge the
//! listed ones, and report the [warnings](Unlisted::warnings) only if that result is worse.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};

use ferrolb_compat::yaml::Budget;
use ferrolb_core::text::list;
use ferrolb_core::view::SETTINGS_KEY;

use super::releases::mentions_own_chart;
use super::repository::{self, Group};
use super::usage::needs_listing;
use super::{File, Input, Problem, ReferencedValues, Usage, Usages, formats, unchecked};

pub struct Unlisted<'g> {
    groups: &'g [Group],
    /// Each file with the first group that has it.
    files: Vec<(&'g Group, &'g File)>,
    names: HashSet<&'g str>,
    /// The folder of the kustomization above each file that is unlisted only by the rule for subfolders, by the file's name.
    uppers: HashMap<&'g str, PathBuf>,
}

impl<'g> Unlisted<'g> {
    /// `None` if there is no such file.
    pub fn find(groups: &'g [Group], usages: &Usages) -> Option<Self> {
        let mut uppers = usages.dropped_files(groups);
        let mut seen = HashSet::new();
        let files: Vec<(&Group, &File)> = groups
            .iter()
            .flat_map(|group| group.input.files().map(move |file| (group, file)))
            .filter(|(_, file)| seen.insert(&file.name))
            .filter(|(_, file)| {
                usages.of(file) == Usage::Unlisted || uppers.contains_key(&*file.name)
            })
            .filter(|(group, file)| may_concern_load_balancer(&group.input, file))
            .collect();
        // The kustomization beside a file is the first that has to list the file.
        for (_, file) in &files {
            if usages.of(file) == Usage::Unlisted {
                uppers.remove(&*file.name);
            }
        }
        let names = files.iter().map(|(_, file)| &*file.name).collect();
        (!files.is_empty()).then_some(Self {
            groups,
            files,
            names,
            uppers,
        })
    }

    /// One warning for each file, with a group that has the file.
    pub fn warnings(&self) -> impl Iterator<Item = (&'g Group, Problem<'g>)> {
        self.files.iter().map(|&(group, file)| {
            let objects: Vec<String> = file
                .top_level_objects()
                .filter(|object| needs_listing(*object))
                .map(|object| {
                    let kind = object.text(&["kind"]);
                    format!("{kind} {}", object.text(&["metadata", "name"]))
                })
                .collect();
            let objects = list(&objects);
            let warning = match self.uppers.get(&*file.name) {
                Some(upper) => unchecked::unlisted_in_subfolder(&objects, &as_named(upper, file)),
                None => unchecked::unlisted(&objects),
            };
            (group, (&*file.name, warning))
        })
    }

    /// The groups without the unlisted files, as [`repository::read_all`] would return them for `paths`.
    ///
    /// # Errors
    /// The values that a release refers to exceed a limit.
    pub fn rest_with_references(&self, paths: &[PathBuf]) -> io::Result<Vec<Group>> {
        let mut groups = self.rest();
        repository::resolve_references(&mut groups, paths, &mut Budget::default())?;
        Ok(groups)
    }

    /// The groups without the unlisted files. Their releases have no referenced values.
    pub(super) fn rest(&self) -> Vec<Group> {
        self.groups
            .iter()
            // The group of an alternative file has that file's name. Its other files are in the groups of the other alternatives too.
            .filter(|group| !self.names.contains(&*group.input.name))
            .map(|group| group.with_input(self.rest_of(&group.input)))
            .collect()
    }

    pub(super) fn rest_of(&self, input: &Input) -> Input {
        let mut files = input.files.clone();
        files.retain(|file| !self.names.contains(&*file.name));
        Input {
            name: input.name.clone(),
            files,
            is_folder: input.is_folder,
            selected: input.selected.clone(),
            referenced: ReferencedValues::default(),
        }
    }
}

/// The canonical path of a folder above a file, written like the file's name if that name includes the folder.
fn as_named(upper: &Path, file: &File) -> String {
    let is_upper = |above: &&Path| above.canonicalize().is_ok_and(|path| path == upper);
    let named = Path::new(&file.name).ancestors().find(is_upper);
    named.unwrap_or(upper).display().to_string()
}

/// Repositories keep the ConfigMaps and releases of disabled applications as unlisted files, which no warning should name.
fn may_concern_load_balancer(input: &Input, file: &File) -> bool {
    formats::has_configuration(&file.text)
        || mentions_own_chart(&file.text)
        || file.top_level_objects().any(|object| {
            object.get(&["data", SETTINGS_KEY]).is_some()
                || input.referenced.is_merged(file, object)
        })
}
