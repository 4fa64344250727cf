//! Finds the objects from which Flux, Argo CD or k3s render an application. `plan` cannot see the Services that they will create.

use std::collections::BTreeSet;

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::reason::MANUAL;

use crate::commands::shared::files::repository::Group;

/// The beginning of each `apiVersion`, with the kind. Other projects have kinds with these names too.
const KINDS: [(&str, &str); 4] = [
    ("helm.toolkit.fluxcd.io/v", "HelmRelease"),
    ("helm.cattle.io/v", "HelmChart"),
    ("helm.cattle.io/v", "HelmChartConfig"),
    ("argoproj.io/v", "Application"),
];

/// The load balancer's charts, whose values `plan` reads.
const OWN_CHARTS: [&str; 2] = ["ferrolb", "metallb"];

/// Whether the text of a file may have a release.
pub(super) fn may_be_in(text: &str) -> bool {
    KINDS
        .iter()
        .any(|(group, kind)| text.contains(group) && text.contains(kind))
}

/// One message for each release of an application.
pub(super) fn unrendered(groups: &[Group]) -> BTreeSet<String> {
    let mut messages = BTreeSet::new();
    for file in groups.iter().flat_map(|group| group.input.files()) {
        for object in file.top_level_objects() {
            if is_release(object) && !is_own_release(object) {
                messages.insert(format!(
                    "{}: the Services of {} {}, because it is not rendered (give `plan` the rendered objects: {MANUAL}/check.md#releases-of-flux-argo-cd-and-k3s)",
                    file.name,
                    object.text(&["kind"]),
                    object.text(&["metadata", "name"])
                ));
            }
        }
    }
    messages
}

fn is_release(object: NodeRef<'_>) -> bool {
    KINDS.iter().any(|(group, kind)| {
        object.text(&["kind"]) == *kind && object.text(&["apiVersion"]).starts_with(group)
    })
}

/// The chart decides, because a release with a name such as `metallb-config` often has only the pools. Names count only if the chart
/// is in another object.
fn is_own_release(release: NodeRef<'_>) -> bool {
    let charts = charts(release);
    if !charts.is_empty() {
        return charts.into_iter().all(is_own_chart);
    }
    let source = release.text(&["spec", "chartRef", "name"]);
    is_own_chart(source.trim_end_matches("-chart"))
        || is_own_chart(release.text(&["metadata", "name"]))
}

/// The name, path or URL of each chart. An empty text stands for manifests that may be no chart.
fn charts(release: NodeRef<'_>) -> Vec<&str> {
    let of_flux_or_k3s = [
        release.text(&["spec", "chart", "spec", "chart"]),
        release.text(&["spec", "chart"]),
    ];
    let of_argo_cd = release
        .get(&["spec", "sources"])
        .into_iter()
        .flat_map(NodeRef::items)
        .chain(release.get(&["spec", "source"]))
        .filter_map(chart_of_source);
    of_flux_or_k3s
        .into_iter()
        .filter(|chart| !chart.is_empty())
        .chain(of_argo_cd)
        .collect()
}

/// `None`: this source of an Application only provides values files to another one.
fn chart_of_source(source: NodeRef<'_>) -> Option<&str> {
    let url = source.text(&["repoURL"]);
    match (source.text(&["chart"]), source.text(&["path"])) {
        ("", "") => None,
        ("", ".") if url.starts_with("oci://") => Some(url),
        ("", path) if source.get(&["helm"]).is_some() => Some(path),
        (chart, _) => Some(chart),
    }
}

/// Such as `ferrolb`, `oci://registry.example.com/team/ferrolb` or `https://example.com/ferrolb-0.1.0.tgz`.
fn is_own_chart(chart: &str) -> bool {
    let path = chart.trim_end_matches('/');
    let name = path.rsplit('/').next().unwrap_or(path);
    let is_version = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
    match name.split_once('-') {
        Some((name, rest)) => OWN_CHARTS.contains(&name) && is_version(rest),
        None => OWN_CHARTS.contains(&name),
    }
}
