//! The chart that has rendered the running speakers, and the warning for tools that need its name to stay the same.

use ferrolb_core::reason::{Code, Description, MANUAL};
use serde_json::Value;

use super::chart::NAME_LABEL;
use super::owner::{FLUX_RELEASE, Installed, OTHER_TOOLS};
use crate::commands::shared::cluster::backends::text;
use crate::commands::shared::cluster::{Components, Finding, object};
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
    fn is_ferrolb(&self, components: &Components) -> bool {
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

/// # Manual: `chart-name` (installation)
/// Cause: `ferrolb preflight` found that a HelmRelease of Flux or a parent chart has installed MetalLB's chart. If the chart's name
/// changes, Flux 2.2 and later uninstalls the release, and a parent chart loses its values. The command cannot see which chart you will
/// use, so this is always a warning
///
/// Fix: [use FerroLB's chart under the name `metallb`](replace-with-other-tools.md#keep-the-charts-name). If the dependency has an alias,
/// keep it, and set `nameOverride` to it
pub(super) fn name_must_stay(installed: &Installed, components: &Components) -> Option<Finding> {
    let (chart, metadata) = (&installed.chart, &installed.speakers["metadata"]);
    if installed.speakers.is_null() || chart.is_ferrolb(components) {
        return None;
    }
    let key = &chart.name;
    // Flux sees only the name of a parent chart, which does not change.
    let message = if installed.has_parent_chart() {
        format!(
            "a parent chart has installed MetalLB's chart, which must keep its name. Otherwise Helm ignores all values below the key {key}, \
             including the pools"
        )
    } else {
        let release = installed.mark(FLUX_RELEASE)?;
        format!(
            "Flux's HelmRelease {release} has installed MetalLB's chart, which must keep its name. Otherwise Flux 2.2 and later uninstalls \
             the release, which stops all speakers, and from MetalLB 0.13 on deletes the pools"
        )
    };
    let for_alias = if chart.is_alias() {
        let name = metadata["labels"][NAME_LABEL].as_str().unwrap_or(key);
        format!(". Keep the alias {key}, and set the value {key}.nameOverride to {name:?}")
    } else {
        String::new()
    };
    let advice = format!(
        "use FerroLB's chart under the name metallb, which `release/build files` packs as metallb-{}.tgz{for_alias}: \
         {MANUAL}/{OTHER_TOOLS}#keep-the-charts-name",
        crate::BUILD_VERSION
    );
    Some(Finding::new(
        object(
            "DaemonSet",
            text(&metadata["namespace"]),
            text(&metadata["name"]),
        ),
        Description::warning(Code::ChartName, message, advice),
    ))
}
