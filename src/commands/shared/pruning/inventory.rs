//! Lists the custom resources that the input has, and the owners whose whole content the input is by itself.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::view::RESOURCE_KINDS;

use super::Id;
use super::owners::Owner;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{
    Chart, File, Reach, Release, Tool, UpperKustomizations, Usage, Usages, has_variable,
};

/// Namespaces are not compared: a custom resource in another namespace than the load balancer's has an error of its own.
#[derive(Default)]
pub(crate) struct Inventory {
    /// The custom resources, including the skipped ones, each with the indexes of the files that have it.
    resources: BTreeMap<Id, BTreeSet<usize>>,
    files: Vec<(Usage, Reach)>,
    /// Whether the resources of [unlisted](Usage::Unlisted) files count as absent.
    lacks_unlisted: bool,
    /// The kinds of which the input has a resource whose name has a variable.
    kinds_with_any_name: BTreeSet<&'static str>,
    /// The kinds that occur in templates and other unparsed files, and the words of those files.
    unparsed_kinds: BTreeSet<&'static str>,
    unparsed_words: BTreeSet<String>,
    /// The Kustomizations whose build the input has.
    builds: BTreeSet<Owner>,
    /// The Applications whose only source is the load balancer's chart, which has no custom resources.
    pub(super) plain_charts: BTreeSet<Owner>,
}

impl Inventory {
    /// For `ferrolb plan`.
    pub(crate) fn of(groups: &[Group], usages: &Usages) -> Self {
        let mut inventory = Self::default();
        // Several overlays can include one file.
        let mut seen = HashSet::new();
        for group in groups {
            for file in group.input.files().filter(|file| seen.insert(&file.name)) {
                inventory.add_file(file, usages);
            }
            inventory.add_applications(group);
        }
        inventory
    }

    /// For `ferrolb preflight`, which judges only the release in a file.
    pub(crate) fn of_release(group: &Group) -> Self {
        let mut inventory = Self::default();
        inventory.add_applications(group);
        inventory
    }

    /// The unlisted files no longer provide their resources, but still show that the input is their owner's folder.
    pub(crate) fn without_unlisted(self) -> Self {
        Self {
            lacks_unlisted: true,
            ..self
        }
    }

    fn add_file(&mut self, file: &File, usages: &Usages) {
        self.add_unparsed(file);
        self.builds.extend(builds_in(file));
        let mut resources = file.objects().filter_map(custom_resource).peekable();
        if resources.peek().is_none() {
            return;
        }
        for (kind, name) in resources {
            if has_variable(name) {
                self.kinds_with_any_name.insert(kind);
            }
            let files = self.resources.entry((kind, name.to_owned())).or_default();
            files.insert(self.files.len());
        }
        self.files.push((usages.of(file), usages.reach(file)));
    }

    fn add_unparsed(&mut self, file: &File) {
        let is_separator =
            |character: char| !character.is_alphanumeric() && !"-.".contains(character);
        let words: BTreeSet<&str> = file
            .unparsed_lines()
            .flat_map(|line| line.split(is_separator))
            .collect();
        let kinds: Vec<&'static str> = RESOURCE_KINDS
            .into_iter()
            .filter(|kind| words.contains(kind))
            .collect();
        if kinds.is_empty() {
            return;
        }
        let mut names = file
            .unparsed_lines()
            .filter_map(|line| line.split_once("name:"));
        if names.any(|(_, name)| has_variable(name)) {
            self.kinds_with_any_name.extend(&kinds);
        }
        self.unparsed_kinds.extend(kinds);
        self.unparsed_words
            .extend(words.into_iter().map(str::to_owned));
    }

    fn add_applications(&mut self, group: &Group) {
        let is_plain_chart = |release: &Release<'_>| {
            release.tool() == Some(Tool::ArgoCd)
                && release.is_only_source
                && matches!(release.chart(), Chart::Packaged(_))
                && release.has_own_name()
        };
        let applications = group.input.releases().into_iter().filter(is_plain_chart);
        self.plain_charts.extend(
            applications.map(|release| Owner::Application(release.object_name().to_owned())),
        );
    }

    /// Whether the input has an IPAddressPool, even one that is skipped.
    pub(crate) fn has_pool(&self) -> bool {
        let mut kinds = self
            .resources
            .keys()
            .map(|(kind, _)| kind)
            .chain(&self.unparsed_kinds);
        kinds.any(|kind| *kind == "IPAddressPool")
    }

    /// Whether the input can be all that some owner has.
    pub(super) fn may_be_whole(&self) -> bool {
        let mut usages = self.files.iter().map(|(usage, _)| usage);
        !self.builds.is_empty()
            || !self.plain_charts.is_empty()
            || usages.any(|usage| *usage != Usage::Alone)
    }

    /// The ones among an owner's resources that the input lacks. Empty unless the input is all that this owner has.
    pub(super) fn lacks<'a>(&self, owner: &Owner, owned: &[&'a Id]) -> Vec<&'a Id> {
        // Whatever files the input has, they are no source of such an Application.
        if self.plain_charts.contains(owner) {
            return owned.to_vec();
        }
        let files_of = |id: &Id| self.resources.get(id).into_iter().flatten().copied();
        let indexes: BTreeSet<usize> = owned.iter().flat_map(|id| files_of(id)).collect();
        let (usages, reaches): (Vec<Usage>, Vec<&Reach>) = indexes
            .into_iter()
            .filter_map(|index| self.files.get(index))
            .map(|(usage, reach)| (*usage, reach))
            .unzip();
        let is_whole =
            usages.iter().any(|usage| *usage != Usage::Alone) || self.builds.contains(owner);
        let has_applied_file = usages.contains(&Usage::Applied);
        let uppers = UpperKustomizations::new(&reaches);
        let provides = |(usage, reach): &(Usage, Reach)| match usage {
            Usage::Alone => true,
            // No folder is exempt here: the old owner also prunes a subfolder that a new one applies.
            Usage::Applied => uppers.dropping(reach).is_none(),
            Usage::Unlisted => !self.lacks_unlisted,
            // If none of the owner's resources is applied in the usual way, the owner must get them from these files.
            Usage::Doubtful => !has_applied_file,
        };
        let is_present = |id: &Id| {
            files_of(id)
                .filter_map(|index| self.files.get(index))
                .any(provides)
        };
        owned
            .iter()
            .copied()
            .filter(|id| is_whole && !is_present(id) && !self.may_hide(id))
            .collect()
    }

    /// Whether the resource can be one whose name or whose file was not understood.
    fn may_hide(&self, (kind, name): &Id) -> bool {
        self.kinds_with_any_name.contains(kind)
            || self.unparsed_kinds.contains(kind) && self.unparsed_words.contains(name)
    }
}

/// The kind and the name of one of MetalLB's custom resources.
fn custom_resource(object: NodeRef<'_>) -> Option<(&'static str, &str)> {
    let kind = object.text(&["kind"]);
    let kind = RESOURCE_KINDS.into_iter().find(|known| *known == kind)?;
    let is_of_metallb = object.text(&["apiVersion"]).starts_with("metallb.io/");
    is_of_metallb.then(|| (kind, object.text(&["metadata", "name"])))
}

/// `flux build` gives each object the labels of its Kustomization. Objects that were copied from the cluster have a `uid` too.
fn builds_in(file: &File) -> impl Iterator<Item = Owner> {
    let mut has_copies: BTreeMap<Owner, bool> = BTreeMap::new();
    for object in file.top_level_objects() {
        if let Some(owner) = Owner::of_manifest(object) {
            *has_copies.entry(owner).or_default() |= !object.text(&["metadata", "uid"]).is_empty();
        }
    }
    has_copies
        .into_iter()
        .filter_map(|(owner, has_copies)| (!has_copies).then_some(owner))
}
