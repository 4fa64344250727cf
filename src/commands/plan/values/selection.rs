//! Decides which Helm values of the input are those of the load balancer's release, and whether they are all its values.

use std::collections::{BTreeSet, HashSet};

use ferrolb_core::text::list;

use crate::commands::plan::flux;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{
    Chart, Contents, HelmValues, Holder, Release, Tool, is_empty, to_value,
};
use crate::commands::shared::helm::Installed;

/// The keys of a kustomization that `plan` does not evaluate, and that add neither values nor custom resources by themselves.
const GENERATING_KEYS: [&str; 3] = ["configMapGenerator", "secretGenerator", "configurations"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// All values of the load balancer's release.
    All,
    /// Values of that release, which can have more.
    Part,
    /// Values that may be those of another chart or of a second load balancer.
    Doubtful,
}

pub(super) struct Counted<'a> {
    pub(super) values: HelmValues<'a>,
    pub(super) extent: Extent,
    /// The index of the group that has the values.
    pub(super) group: usize,
    /// Whether Kustomize or Flux may change the object that has the values.
    pub(super) may_be_patched: bool,
}

impl<'a> Counted<'a> {
    pub(super) fn release(&self) -> Option<&Release<'a>> {
        match &self.values.holder {
            Holder::Release(release) => Some(release),
            Holder::File { .. } | Holder::Field { .. } => None,
        }
    }
}

#[derive(Default)]
pub(super) struct Selection<'a> {
    pub(super) counted: Vec<Counted<'a>>,
    /// Named files that share only general keys with the load balancer's charts, such as `controller`.
    pub(super) unrecognized: Vec<Counted<'a>>,
}

impl<'a> Selection<'a> {
    pub(super) fn new(
        groups: &'a [Group],
        contents: &[Contents<'a>],
        installed: &Installed,
    ) -> Self {
        let has_patches_of_flux = groups
            .iter()
            .flat_map(|group| group.input.objects())
            .any(|(_, object)| flux::has_patches(object));
        let skipped_files: HashSet<&str> = contents
            .iter()
            .flat_map(|contents| &contents.skipped)
            .map(|(file, _)| *file)
            .collect();
        let mut selection = Self::default();
        for (index, (group, contents)) in groups.iter().zip(contents).enumerate() {
            let may_be_patched = has_patches_of_flux || has_patches(group);
            for values in contents.helm_values() {
                let extent = match &values.holder {
                    Holder::Release(release) => {
                        let has_all = || {
                            !may_be_patched && has_all_values(release, installed, &skipped_files)
                        };
                        match of_release(release, &values, installed) {
                            Some(Extent::Part) if has_all() => Some(Extent::All),
                            extent => extent,
                        }
                    }
                    Holder::File { .. } | Holder::Field { .. } => {
                        of_plain_values(&values, installed)
                    }
                };
                let is_unrecognized = is_named_file(&values, installed) && values.has_known_key();
                let counted = Counted {
                    values,
                    // A patch can replace any of the values.
                    extent: extent
                        .filter(|_| !group.is_patched)
                        .unwrap_or(Extent::Doubtful),
                    group: index,
                    may_be_patched,
                };
                if extent.is_some() {
                    selection.counted.push(counted);
                } else if is_unrecognized {
                    selection.unrecognized.push(counted);
                }
            }
        }
        selection.drop_others();
        selection
    }

    /// Once the load balancer's release is found, other releases are those of other load balancers. If it has all its values, it does not
    /// refer to any other files.
    fn drop_others(&mut self) {
        let is_own_release =
            |one: &Counted<'_>| one.release().is_some() && one.extent != Extent::Doubtful;
        if self.counted.iter().any(|one| one.extent == Extent::All) {
            self.counted.retain(is_own_release);
        } else if self.counted.iter().any(is_own_release) {
            // A HelmChartConfig installs nothing, and can be left over from a HelmChart that has got another name.
            let tool_of = |one: &Counted<'_>| one.release()?.tool();
            let mut own_releases = self.counted.iter().filter(|one| is_own_release(one));
            let lacks_helm_chart = own_releases.all(|one| tool_of(one).is_none());
            self.counted.retain(|one| {
                one.release().is_none()
                    || is_own_release(one)
                    || lacks_helm_chart && tool_of(one) == Some(Tool::K3s)
            });
        }
    }

    pub(super) fn has_all_values(&self) -> bool {
        !self.counted.is_empty() && self.counted.iter().all(|one| one.extent == Extent::All)
    }

    pub(super) fn file_names(&self) -> String {
        let names: BTreeSet<&str> = self
            .counted
            .iter()
            .map(|one| &*one.values.file.name)
            .collect();
        list(&Vec::from_iter(names))
    }
}

/// `None` for another chart's release.
fn of_release(
    release: &Release<'_>,
    values: &HelmValues<'_>,
    installed: &Installed,
) -> Option<Extent> {
    let Some(name) = installed.release_name() else {
        return release.has_own_name().then_some(Extent::Part);
    };
    let is_installed = release.may_be_named(name)
        || release
            .tool()
            .is_some_and(|tool| installed.is_installed_by(tool, release.object_name()));
    if release.has_own_name() {
        // A prefix of Kustomize can give the release another name than its file has.
        return Some(if is_installed {
            Extent::Part
        } else {
            Extent::Doubtful
        });
    }
    // The release of a parent chart or of a renamed copy.
    let has_installed_chart = match release.chart() {
        Chart::Packaged(chart) | Chart::InGit(chart) | Chart::AtUrl(chart) => {
            chart.rsplit('/').next() == Some(installed.chart_name())
        }
        Chart::Referenced(_) | Chart::OfUnknownKind { .. } | Chart::Manifests | Chart::Unnamed => {
            false
        }
    };
    (is_installed && (has_installed_chart || values.are_nested() || values.has_configuration()))
        .then_some(Extent::Part)
}

/// `None` if nothing suggests that the values are for the load balancer.
fn of_plain_values(values: &HelmValues<'_>, installed: &Installed) -> Option<Extent> {
    let fits_chart = is_named_file(values, installed) && values.unknown_key().is_none();
    if fits_chart || values.are_for_own_chart() {
        Some(Extent::Part)
    } else {
        values.is_recognized.then_some(Extent::Doubtful)
    }
}

/// With an installed chart, a named file needs no typical key. It can have only `rbac`, or nothing at all.
fn is_named_file(values: &HelmValues<'_>, installed: &Installed) -> bool {
    matches!(values.holder, Holder::File { is_named: true }) && installed.release_name().is_some()
}

fn has_patches(group: &Group) -> bool {
    let mut unevaluated_keys = group.unevaluated_keys.values().flatten();
    group.is_patched || unevaluated_keys.any(|key| !GENERATING_KEYS.contains(&key.as_str()))
}

/// Whether a key that the release lacks has the default of FerroLB's chart. A HelmChartConfig or a patch names no chart, and has only some
/// values. A parent chart or a chart in Git can have other defaults.
fn has_all_values(
    release: &Release<'_>,
    installed: &Installed,
    skipped_files: &HashSet<&str>,
) -> bool {
    let (_, object) = release.object();
    let changes_objects = object
        .get(&["spec", "postRenderers"])
        .is_some_and(|renderers| !is_empty(renderers));
    let keeps_old_values = object
        .get(&["spec", "upgrade", "preserveValues"])
        .is_some_and(|value| to_value(value) != false);
    let own_files: HashSet<&str> = release.files().map(|file| &*file.name).collect();
    release.is_own()
        && matches!(release.chart(), Chart::Packaged(_) | Chart::Referenced(_) | Chart::AtUrl(_))
        && installed.revision().is_none_or(|revision| !revision.is_of_parent_chart())
        && !changes_objects
        && !keeps_old_values
        && !release.has_other_sources
        && release.unread_references().all(|unread| unread.single_value.is_some() && !unread.may_decide())
        // A file that was skipped may have values or pools.
        && skipped_files.is_subset(&own_files)
}
