//! The chart that has rendered the running workloads.

use serde_json::Value;

use super::ownership::CHART;
use crate::commands::shared::cluster::backends::items;
use crate::commands::shared::cluster::{Component, Components};
use crate::commands::shared::files::OWN_CHARTS;

pub(crate) struct InstalledChart {
    /// A parent chart has the values below this key. If its dependency has an alias, Helm uses that as the chart's name.
    pub(crate) name: String,
    /// Whether this is FerroLB's chart, under any name. MetalLB's chart can run FerroLB's images too.
    pub(crate) is_ferrolb: bool,
}

impl InstalledChart {
    /// Reads the label of a workload, which is `chart` in `stable/metallb`. Without a label, the chart has MetalLB's name.
    pub(super) fn of(workload: &Value, components: &Components) -> Self {
        let labels = &workload["metadata"]["labels"];
        let label = labels[CHART].as_str().or(labels["chart"].as_str());
        let (name, version) =
            split_version(label.filter(|label| !label.is_empty()).unwrap_or("metallb"));
        let mut versions = components
            .iter()
            .filter_map(|component| component.state.version.as_deref())
            .chain([crate::VERSION]);
        // If the workloads cannot be read, only the pods are left as evidence.
        let is_unknown = label == Some("") && !components.iter().any(Component::is_metallb);
        Self {
            name: name.to_owned(),
            is_ferrolb: name == "ferrolb"
                || versions.any(|known| release_of(known) == release_of(version))
                || has_probe_of_ferrolb(workload)
                || is_unknown,
        }
    }

    /// Whether the chart has an alias, or is a copy with another name.
    pub(crate) fn is_renamed(&self) -> bool {
        !OWN_CHARTS.contains(&&*self.name)
    }
}

/// The manual's checks recognize FerroLB's workloads in the same way.
fn has_probe_of_ferrolb(workload: &Value) -> bool {
    items(&workload["spec"]["template"]["spec"]["containers"])
        .map(|container| &container["readinessProbe"]["httpGet"])
        .any(|probe| probe["path"] == "/readyz" && probe["port"] == "monitoring")
}

/// Splits a text such as `metallb-0.12.1` or `lb-2-0.1.0-dev.1`. The version is empty if there is none.
fn split_version(chart: &str) -> (&str, &str) {
    let is_version = |text: &str| {
        let major = text.trim_start_matches('v').split_once('.');
        major.is_some_and(|(major, _)| major.parse::<u64>().is_ok())
    };
    chart
        .match_indices('-')
        .map(|(index, _)| (&chart[..index], &chart[index + 1..]))
        .find(|(_, version)| is_version(version))
        .unwrap_or((chart, ""))
}

/// A version without its suffix. In a label, Helm writes `_` for `+`.
fn release_of(version: &str) -> &str {
    version.split(['-', '+', '_']).next().unwrap_or(version)
}
