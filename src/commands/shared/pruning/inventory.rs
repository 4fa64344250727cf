//! Lists the custom resources that the input has, and the owners whose whole content the input is by itself.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::view::RESOURCE_KINDS;

use super::Id;
use super::owners::Owner;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{
    Chart, File, NamedPaths, Release, Tool, Usage, Usages, has_variable,
};
use crate::commands::shared::helm::ownership::NO_PRUNING;

/// Namespaces are not compared: a custom resource in another namespace than the load balancer's has an error of its own.
#[derive(Default)]
pub(crate) struct Inventory {
    /// The custom resources, including the skipped ones, each with the usages of the files that have it.
    resources: BTreeMap<Id, BTreeSet<Usage>>,
    /// The kinds of which the input has a resource whose name has a variable.
    kinds_with_any_name: BTreeSet<&'static str>,
    /// The kinds that occur in templates and other unparsed files, and the words of those files.
    unparsed_kinds: BTreeSet<&'static str>,
    unparsed_words: BTreeSet<String>,
    /// The Kustomizations whose build the input has.
    builds: BTreeSet<Owner>,
    /// The Applications whose only source is the load balancer's chart, which has no custom resources.
    pub(super) plain_charts: BTreeSet<Owner>,
    /// The Applications that prune nothing by default.
    pub(super) without_pruning: BTreeSet<Owner>,
}

impl Inventory {
    /// For `ferrolb plan`.
    pub(crate) fn of(groups: &[Group], named_paths: &NamedPaths) -> Self {
        let usages = Usages::new(groups, named_paths);
        let mut inventory = Self::default();
        for group in groups {
            inventory.add_group(group, |file| usages.of(file));
            inventory
                .builds
                .extend(group.input.files().flat_map(builds_in));
        }
        inventory
    }

    /// For `ferrolb preflight`, which judges only the release in a file.
    pub(crate) fn of_release(group: &Group) -> Self {
        let mut inventory = Self::default();
        inventory.add_group(group, |_| Usage::Alone);
        inventory
    }

    fn add_group(&mut self, group: &Group, usage_of: impl Fn(&File) -> Usage) {
        for file in group.input.files() {
            self.add_unparsed(file);
            let mut usage = None;
            for (kind, name) in file.objects().filter_map(custom_resource) {
                if has_variable(name) {
                    self.kinds_with_any_name.insert(kind);
                }
                let usages = self.resources.entry((kind, name.to_owned())).or_default();
                usages.insert(*usage.get_or_insert_with(|| usage_of(file)));
            }
        }
        for release in group.input.releases() {
            self.add_application(&release);
        }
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

    fn add_application(&mut self, release: &Release<'_>) {
        if release.tool() != Some(Tool::ArgoCd) {
            return;
        }
        let owner = Owner::Application(release.object_name().to_owned());
        let (_, object) = release.object();
        let options = object.get(&["spec", "syncPolicy", "syncOptions"]);
        let mut options = options.into_iter().flat_map(NodeRef::items);
        if options.any(|option| option.text(&[]) == NO_PRUNING) {
            self.without_pruning.insert(owner.clone());
        }
        let is_packaged = matches!(release.chart(), Chart::Packaged(_));
        if release.is_only_source && is_packaged && release.has_own_name() {
            self.plain_charts.insert(owner);
        }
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
        let mut usages = self.resources.values().flatten();
        !self.builds.is_empty()
            || !self.plain_charts.is_empty()
            || usages.any(|usage| *usage != Usage::Alone)
    }

    /// The ones among an owner's resources that the input lacks. Empty unless the input is all that this owner has.
    pub(super) fn lacks<'a>(&self, owner: &Owner, owned: &[&'a Id]) -> Vec<&'a Id> {
        let usages_of = |id: &Id| self.resources.get(id).into_iter().flatten().copied();
        let usages: BTreeSet<Usage> = owned.iter().flat_map(|id| usages_of(id)).collect();
        let is_whole = usages.iter().any(|usage| *usage != Usage::Alone)
            || self.builds.contains(owner)
            || self.plain_charts.contains(owner);
        let is_present = |usage| match usage {
            Usage::Alone | Usage::Applied => true,
            Usage::Unlisted => false,
            // If none of the owner's resources is applied in the usual way, the owner must get them from these files.
            Usage::Doubtful => !usages.contains(&Usage::Applied),
        };
        owned
            .iter()
            .copied()
            .filter(|id| is_whole && !usages_of(id).any(is_present) && !self.may_hide(id))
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
