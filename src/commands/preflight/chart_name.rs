//! The findings for tools that need the chart's name, or the alias of a dependency, to stay the same.

use ferrolb_core::reason::{Code, Description, MANUAL};

use super::chart::{self, NAME_LABEL};
use super::owner::{FLUX_RELEASE, Installed, OTHER_TOOLS};
use super::values_file::{ReleaseObject, ValuesFile};
use crate::commands::shared::cluster::backends::text;
use crate::commands::shared::cluster::{Components, Finding, object};

const FLUX_UNINSTALLS: &str = "Flux 2.2 and later uninstalls the release, which stops all speakers, and from MetalLB 0.13 on deletes the pools";

/// # Manual: `chart-name` (installation)
/// Cause: `ferrolb preflight` found that a HelmRelease of Flux or a parent chart has installed MetalLB's chart. If the chart's name
/// changes, Flux 2.2 and later uninstalls the release, and a parent chart loses its values. It is a warning while the command cannot see
/// which chart you will use. It is an error if the file of `--values` has a HelmRelease with another chart's name, or lacks the
/// `nameOverride` for an alias
///
/// Fix: [keep the chart's name](replace-with-other-tools.md#keep-the-charts-name): FerroLB's chart is also built under the name `metallb`.
/// If the dependency has an alias, keep it, and set `nameOverride` to it
pub(super) fn findings(
    installed: &Installed,
    components: &Components,
    file: Option<&ValuesFile>,
) -> Vec<Finding> {
    if installed.speakers.is_null() {
        return Vec::new();
    }
    let release = file.and_then(|file| file.release.as_ref());
    let of_chart = match release.and_then(|release| Some((release, release.flux_chart.as_ref()?))) {
        Some((release, chart)) => renamed_chart(installed, release, chart),
        None => name_must_stay(installed, components),
    };
    let metadata = &installed.speakers["metadata"];
    let speakers = object(
        "DaemonSet",
        text(&metadata["namespace"]),
        text(&metadata["name"]),
    );
    of_chart
        .into_iter()
        .chain(file.and_then(|file| renamed_objects(installed, file)))
        .map(|description| Finding::new(speakers.clone(), description))
        .collect()
}

/// `chart` is the name that the HelmRelease has.
fn renamed_chart(
    installed: &Installed,
    release: &ReleaseObject,
    chart: &str,
) -> Option<Description> {
    let current = installed.chart_name();
    (chart != current && !release.may_change_chart).then(|| {
        Description::error(
            Code::ChartName,
            format!(
                "{} changes the chart's name from {current} to {chart}, so {FLUX_UNINSTALLS}",
                release.title
            ),
            format!(
                "keep `chart: {current}`, and use FerroLB's chart under that name, which `release/build files` packs as {current}-{}.tgz. \
                 From Flux 2.9 on, you can instead set spec.upgrade.chartNameChangeStrategy to InPlaceUpdate: {}",
                crate::BUILD_VERSION,
                guide()
            ),
        )
    })
}

/// MetalLB's chart names its objects after the alias, and FerroLB's only after `nameOverride`.
fn renamed_objects(installed: &Installed, file: &ValuesFile) -> Option<Description> {
    let (alias, current) = (&installed.chart.name, name_label(installed));
    let next = chart::name(&file.values);
    (installed.chart.is_alias() && next != current).then(|| {
        Description::error(
            Code::ChartName,
            format!(
                "with {}, FerroLB's chart would name its objects after {next:?} instead of {current:?}, so Helm could not update the \
                 installed workloads in place",
                file.name
            ),
            format!(
                "keep the alias {alias}, and set the value {alias}.nameOverride to {current:?}: {}",
                guide()
            ),
        )
    })
}

/// The warning for the case that the next chart is unknown.
fn name_must_stay(installed: &Installed, components: &Components) -> Option<Description> {
    let chart = &installed.chart;
    if chart.is_ferrolb(components) {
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
            "Flux's HelmRelease {release} has installed MetalLB's chart, which must keep its name. Otherwise {FLUX_UNINSTALLS}"
        )
    };
    let for_alias = if chart.is_alias() {
        let name = name_label(installed);
        format!(". Keep the alias {key}, and set the value {key}.nameOverride to {name:?}")
    } else {
        String::new()
    };
    let advice = format!(
        "use FerroLB's chart under the name metallb, which `release/build files` packs as metallb-{}.tgz{for_alias}: {}",
        crate::BUILD_VERSION,
        guide()
    );
    Some(Description::warning(Code::ChartName, message, advice))
}

/// The name after which the installed chart has named its objects.
fn name_label(installed: &Installed) -> &str {
    installed.speakers["metadata"]["labels"][NAME_LABEL]
        .as_str()
        .unwrap_or(&installed.chart.name)
}

fn guide() -> String {
    format!("{MANUAL}/{OTHER_TOOLS}#keep-the-charts-name")
}
