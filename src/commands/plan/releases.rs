//! Finds the objects from which Flux, Argo CD or k3s render an application. `plan` cannot see the Services that they will create.

use std::collections::BTreeSet;

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::reason::MANUAL;

use super::flux::{self, Kustomizations};
use super::remarks::in_file;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{NamedPaths, advice_for_plan, is_own_release};

/// The beginning of each `apiVersion`, with the kind. Other projects have kinds with these names too.
const KINDS: [(&str, &str); 6] = [
    ("helm.toolkit.fluxcd.io/v", "HelmRelease"),
    ("helm.cattle.io/v", "HelmChart"),
    ("helm.cattle.io/v", "HelmChartConfig"),
    ("argoproj.io/v", "Application"),
    ("argoproj.io/v", "ApplicationSet"),
    ("kustomize.toolkit.fluxcd.io/v", flux::KIND),
];

/// Whether the text of a file may have a release.
pub(super) fn may_be_in(text: &str) -> bool {
    KINDS
        .iter()
        .any(|(group, kind)| text.contains(group) && text.contains(kind))
}

/// One message for each release of an application, and for each reference of the load balancer's own release that was not read.
pub(super) fn unchecked(groups: &[Group], named_paths: &NamedPaths) -> BTreeSet<String> {
    let releases: Vec<_> = groups
        .iter()
        .flat_map(|group| group.input.files())
        .flat_map(|file| file.top_level_objects().map(move |object| (file, object)))
        .filter(|(_, object)| is_release(*object) && !is_own_release(*object))
        .collect();
    let kustomizations =
        Kustomizations::new(releases.iter().map(|(_, object)| *object), named_paths);
    let of_applications = releases.iter().filter_map(|&(file, object)| {
        let kind = object.text(&["kind"]);
        let why = match kind {
            flux::KIND => kustomizations.why_unchecked(file, object)?,
            _ => format!(
                "it is not rendered (give `plan` the rendered objects: {MANUAL}/check.md#releases-of-flux-argo-cd-and-k3s)"
            ),
        };
        let name = object.text(&["metadata", "name"]);
        Some(format!("{}: the Services of {kind} {name}, because {why}", file.name))
    });
    let of_own_release = groups
        .iter()
        .flat_map(|group| group.input.unread_values())
        .map(|(file, mut warning)| {
            warning.help = warning.help.map(|help| advice_for_plan(&help));
            in_file(file, &warning)
        });
    of_applications.chain(of_own_release).collect()
}

fn is_release(object: NodeRef<'_>) -> bool {
    KINDS.iter().any(|(group, kind)| {
        object.text(&["kind"]) == *kind && object.text(&["apiVersion"]).starts_with(group)
    })
}
