//! Finds out which chart a release installs, and from where.

use ferrolb_compat::yaml::NodeRef;

/// The names of the load balancer's charts. FerroLB's chart is published under both.
pub const OWN_CHARTS: [&str; 2] = ["ferrolb", "metallb"];

/// The kinds of Flux's sources that have a chart as a folder.
const SOURCES_WITH_FOLDERS: [&str; 2] = ["GitRepository", "Bucket"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chart<'i> {
    /// The name or the URL of a chart in a chart repository.
    Packaged(&'i str),
    /// The path of a chart in a Git repository. Users often name a parent chart after its dependency.
    InGit(&'i str),
    /// The name of the object that Flux's `chartRef` refers to.
    Referenced(&'i str),
    /// The URL in a HelmRelease's `chart` of the kind `OCIRepository`. It need not end with the chart's name.
    AtUrl(&'i str),
    /// A HelmRelease's `chart` of a kind that a later Flux may have. `location` is its URL or its name, if it has the usual fields.
    OfUnknownKind { kind: &'i str, location: &'i str },
    /// A folder of an Argo CD Application that may be no chart.
    Manifests,
    /// The object names no chart, such as a HelmChartConfig or a patch.
    Unnamed,
}

impl<'i> Chart<'i> {
    /// For the `spec` of a HelmRelease, a HelmChart or a HelmChartConfig.
    pub(super) fn of_spec(spec: NodeRef<'i>) -> Self {
        let of_flux = spec.text(&["chart", "spec", "chart"]);
        let url = spec.text(&["chart", "spec", "url"]);
        match spec.text(&["chart", "kind"]) {
            "OCIRepository" if !url.is_empty() => return Self::AtUrl(url),
            "" | "HelmChart" | "OCIRepository" => {}
            kind => {
                let location = if url.is_empty() { of_flux } else { url };
                return Self::OfUnknownKind { kind, location };
            }
        }
        let source_kind = spec.text(&["chart", "spec", "sourceRef", "kind"]);
        let is_folder = SOURCES_WITH_FOLDERS.contains(&source_kind) || of_flux.starts_with('.');
        match (
            of_flux,
            spec.text(&["chart"]),
            spec.text(&["chartRef", "name"]),
        ) {
            ("", "", "") => Self::Unnamed,
            ("", "", reference) => Self::Referenced(reference),
            ("", of_k3s, _) => Self::Packaged(of_k3s),
            _ if is_folder => Self::InGit(of_flux),
            _ => Self::Packaged(of_flux),
        }
    }

    /// For a source of an Application.
    pub(super) fn of_source(source: NodeRef<'i>) -> Self {
        let url = source.text(&["repoURL"]);
        match (source.text(&["chart"]), source.text(&["path"])) {
            // This source only provides values files to another one.
            ("", "") if source.get(&["ref"]).is_some() => Self::Unnamed,
            ("", "" | ".") if url.starts_with("oci://") => Self::Packaged(url),
            ("", "") => Self::Unnamed,
            ("", path) if source.get(&["helm"]).is_some() => Self::InGit(path),
            ("", _) => Self::Manifests,
            (chart, _) => Self::Packaged(chart),
        }
    }

    /// Whether the names suggest that this is the load balancer's chart.
    ///
    /// The chart decides, because a release with a name such as `metallb-config` often has only the pools. The names of objects count
    /// only if the chart's name is not stated.
    pub(super) fn has_own_name(self, object_name: &str) -> bool {
        match self {
            Self::Packaged(chart) | Self::InGit(chart) => is_own_chart(chart),
            Self::Referenced(reference) => {
                is_own_chart(reference.trim_end_matches("-chart")) || is_own_chart(object_name)
            }
            Self::AtUrl(location) | Self::OfUnknownKind { location, .. } => {
                is_own_chart(location) || is_own_chart(object_name)
            }
            Self::Manifests => false,
            Self::Unnamed => is_own_chart(object_name),
        }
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

/// The name of the chart at a URL. A mirror can have a chart under any name, so only the load balancer's two names count.
pub fn own_chart_at(url: &str) -> Option<&str> {
    let name = url.trim_end_matches('/').rsplit('/').next()?;
    OWN_CHARTS.contains(&name).then_some(name)
}

pub(in crate::commands::shared::files) fn mentions_own_chart(text: &str) -> bool {
    OWN_CHARTS.iter().any(|name| text.contains(name))
}
