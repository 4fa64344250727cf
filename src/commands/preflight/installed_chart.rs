//! The chart that has rendered the running speakers.

use serde_json::Value;

use crate::commands::shared::cluster::Components;
use crate::commands::shared::files::OWN_CHARTS;

pub(super) struct InstalledChart {
    /// A parent chart has the values below this key. If its dependency has an alias, Helm uses that as the chart's name.
    pub(super) name: String,
    version: String,
}

impl InstalledChart {
    /// Reads the label of the DaemonSet, which is `chart` in `stable/metallb`. Without a label, the chart counts as MetalLB's.
    pub(super) fn of(speakers: &Value) -> Self {
        let labels = &speakers["metadata"]["labels"];
        let label = labels["helm.sh/chart"]
            .as_str()
            .or(labels["chart"].as_str());
        let (name, version) = split_version(label.unwrap_or("metallb"));
        Self {
            name: name.to_owned(),
            version: version.to_owned(),
        }
    }

    pub(super) fn is_alias(&self) -> bool {
        !OWN_CHARTS.contains(&&*self.name)
    }

    /// Under another name, only its version shows that the chart is FerroLB's. The pods do not, because MetalLB's chart can run FerroLB's
    /// images.
    pub(super) fn is_ferrolb(&self, components: &Components) -> bool {
        let mut versions = components
            .iter()
            .filter_map(|component| component.state.version.as_deref())
            .chain([crate::VERSION]);
        self.name == "ferrolb"
            || versions.any(|version| release_of(version) == release_of(&self.version))
    }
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
