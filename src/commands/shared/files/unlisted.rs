//! Finds the load balancer's files that the kustomization in their folder does not list, and makes the input without them.
//!
//! Such a file may be applied in another way, so `ferrolb check`, `migrate verify` and `plan` first judge all files. They then judge the
//! listed ones, and report the [warnings](Unlisted::warnings) only if that result is worse.

use std::collections::HashSet;
use std::io;
use std::path::PathBuf;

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
}

impl<'g> Unlisted<'g> {
    /// `None` if there is no such file.
    pub fn find(groups: &'g [Group], usages: &Usages) -> Option<Self> {
        let mut seen = HashSet::new();
        let files: Vec<(&Group, &File)> = groups
            .iter()
            .flat_map(|group| group.input.files().map(move |file| (group, file)))
            .filter(|(_, file)| seen.insert(&file.name))
            .filter(|(_, file)| usages.of(file) == Usage::Unlisted)
            .filter(|(group, file)| may_concern_load_balancer(&group.input, file))
            .collect();
        let names = files.iter().map(|(_, file)| &*file.name).collect();
        (!files.is_empty()).then_some(Self {
            groups,
            files,
            names,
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
            (group, (&*file.name, unchecked::unlisted(&list(&objects))))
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

/// Repositories keep the ConfigMaps and releases of disabled applications as unlisted files, which no warning should name.
fn may_concern_load_balancer(input: &Input, file: &File) -> bool {
    formats::has_configuration(&file.text)
        || mentions_own_chart(&file.text)
        || file.top_level_objects().any(|object| {
            object.get(&["data", SETTINGS_KEY]).is_some()
                || input.referenced.is_merged(file, object)
        })
}
