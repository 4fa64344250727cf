//! Recognises the objects with which Flux, Argo CD and k3s install a Helm chart, and the load balancer's own release among them.
//!
//! `ferrolb plan` does not ask for a rendering of a release for which [`is_own`] holds. The readers of Helm values use the same test, so
//! that the values of such a release are always read.

use ferrolb_compat::yaml::NodeRef;

/// The kinds with the Helm values of a release.
pub(super) const KINDS: [&str; 4] = ["HelmRelease", "HelmChart", "HelmChartConfig", "Application"];

/// The names of the load balancer's charts. FerroLB's chart is published under both.
pub const OWN_CHARTS: [&str; 2] = ["ferrolb", "metallb"];

/// Whether the text of a file may have an object for which [`is_own`] holds.
pub(super) fn may_have_own(text: &str) -> bool {
    KINDS.iter().any(|kind| text.contains(kind)) && mentions_own_chart(text)
}

/// Whether an object is a release of the load balancer's chart.
///
/// The chart decides, because a release with a name such as `metallb-config` often has only the pools. Names count only if the chart
/// is in another object.
pub fn is_own(object: NodeRef<'_>) -> bool {
    if !KINDS.contains(&object.text(&["kind"])) {
        return false;
    }
    let charts: Vec<&str> = specs(object).flat_map(charts).collect();
    if !charts.is_empty() {
        return charts.into_iter().all(is_own_chart);
    }
    specs(object)
        .map(|spec| spec.text(&["chartRef", "name"]).trim_end_matches("-chart"))
        .chain([object.text(&["metadata", "name"])])
        .any(is_own_chart)
}

/// Whether an object may have values of the load balancer's chart. Besides the own release, that is any object which is named after the
/// load balancer, such as a release of a parent chart or a ConfigMap with values.
pub(super) fn may_have_own_values(object: NodeRef<'_>) -> bool {
    is_own(object) || mentions_own_chart(object.text(&["metadata", "name"]))
}

/// The sources in the `spec` of an Argo CD Application.
pub(super) fn sources(spec: NodeRef<'_>) -> impl Iterator<Item = NodeRef<'_>> {
    spec.get(&["sources"])
        .into_iter()
        .flat_map(NodeRef::items)
        .chain(spec.get(&["source"]))
}

pub fn mentions_own_chart(text: &str) -> bool {
    OWN_CHARTS.iter().any(|name| text.contains(name))
}

/// An object has several only while its repeated keys are being found.
fn specs(release: NodeRef<'_>) -> impl Iterator<Item = NodeRef<'_>> {
    release
        .pairs()
        .filter(|(key, _)| *key == "spec")
        .map(|(_, spec)| spec)
}

/// The name, path or URL of each chart. An empty text stands for manifests that may be no chart.
fn charts(spec: NodeRef<'_>) -> impl Iterator<Item = &str> {
    let of_flux_or_k3s = [
        spec.text(&["chart", "spec", "chart"]),
        spec.text(&["chart"]),
    ];
    of_flux_or_k3s
        .into_iter()
        .filter(|chart| !chart.is_empty())
        .chain(sources(spec).filter_map(chart_of_source))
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
pub fn is_own_chart(chart: &str) -> bool {
    let path = chart.trim_end_matches('/');
    let name = path.rsplit('/').next().unwrap_or(path);
    let is_version = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
    match name.split_once('-') {
        Some((name, rest)) => OWN_CHARTS.contains(&name) && is_version(rest),
        None => OWN_CHARTS.contains(&name),
    }
}
