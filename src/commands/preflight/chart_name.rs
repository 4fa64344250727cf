//! The findings for tools that need the names of the chart and of the release, or the alias of a dependency, to stay the same.

use ferrolb_core::reason::{Code, Description, Severity};

use super::values_file::ValuesFile;
use crate::commands::shared::cluster::{Finding, object};
use crate::commands::shared::helm::{
    FLUX_RELEASE, FLUX_UNINSTALLS, Identity, Installed, NAME_LABEL, keep_name_guide, key,
};
use crate::kubernetes::Observer;

/// # Manual: `chart-name` (installation)
/// Cause: `ferrolb preflight` found that a HelmRelease of Flux or a parent chart has installed MetalLB's chart. If the chart's name
/// changes, Flux 2.2 and later uninstalls the release, and a parent chart loses its values. It is a warning while the command cannot see
/// which chart you will use, as with an unknown `spec.chart.kind`. It is an error if the file of `--values` lacks the `nameOverride` for an alias, or
/// [changes what identifies the release](helm-values.md#what-identifies-a-release), which `ferrolb plan` reports too
///
/// Fix: [keep the chart's name](replace-with-other-tools.md#keep-the-charts-name): FerroLB's chart is also built under the name `metallb`.
/// If the dependency has an alias, keep it, and set `nameOverride` to it. Keep the release's name and namespaces, and
/// [suspend a HelmRelease before you move it](helm-values.md#move-or-rename-a-helmrelease)
pub(super) async fn findings(
    observer: &Observer,
    installed: &Installed,
    file: Option<&ValuesFile>,
) -> Vec<Finding> {
    if installed.speakers.is_null() && installed.release_name().is_none() {
        return Vec::new();
    }
    let identity = file.and_then(|file| file.release.as_ref()?.identity.as_ref());
    let mut descriptions = Vec::new();
    if !identity.is_some_and(Identity::names_chart) {
        descriptions.extend(name_must_stay(installed));
    }
    if let Some(identity) = identity {
        let reinstallations = [
            identity.renamed_chart(installed),
            identity.unknown_chart(installed),
            identity.moved_object(installed),
            identity.moved_release(observer, installed).await,
        ];
        let found = reinstallations.into_iter().flatten();
        descriptions.extend(found.map(|reinstallation| reinstallation.description));
    }
    descriptions.extend(file.and_then(|file| renamed_objects(installed, file)));
    let workload = match installed.speakers.is_null() {
        true => object(
            "Deployment",
            installed.namespace(),
            &installed.workload("controller"),
        ),
        false => object(
            "DaemonSet",
            installed.namespace(),
            &installed.workload("speaker"),
        ),
    };
    descriptions
        .into_iter()
        .map(|description| Finding::new(workload.clone(), description))
        .collect()
}

/// MetalLB's chart names its objects after its alias or the name of its copy, and FerroLB's only after `nameOverride`.
fn renamed_objects(installed: &Installed, file: &ValuesFile) -> Option<Description> {
    let (current, next) = (name_label(installed), file.values.name());
    if !installed.chart.is_renamed() || next == current {
        return None;
    }
    let (severity, keep_alias) = match installed.has_parent_chart() {
        true => (
            Severity::Error,
            format!("keep the alias {}, and ", installed.chart.name),
        ),
        // Other checks fail if FerroLB's own workloads are renamed, or if a selector changes.
        false => (Severity::Warning, String::new()),
    };
    Some(Description {
        code: Code::ChartName,
        severity,
        message: format!(
            "with {}, FerroLB's chart would name its objects after {next:?} instead of {current:?}, so Helm could not update the \
             installed workloads in place",
            file.name
        ),
        advice: format!(
            "{keep_alias}set the value {} to {current:?}: {}",
            file.values.name_of(key::NAME),
            keep_name_guide()
        ),
    })
}

/// The warning for the case that the next chart is unknown.
fn name_must_stay(installed: &Installed) -> Option<Description> {
    let chart = &installed.chart;
    if chart.is_ferrolb {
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
    let for_alias = if chart.is_renamed() && installed.has_parent_chart() {
        let name = name_label(installed);
        format!(". Keep the alias {key}, and set the value {key}.nameOverride to {name:?}")
    } else {
        String::new()
    };
    let advice = format!(
        "use FerroLB's chart under the name metallb, which `release/build files` packs as metallb-{}.tgz{for_alias}: {}",
        crate::BUILD_VERSION,
        keep_name_guide()
    );
    Some(Description::warning(Code::ChartName, message, advice))
}

/// The name after which the installed chart has named its objects.
fn name_label(installed: &Installed) -> &str {
    installed.mark(NAME_LABEL).unwrap_or(&installed.chart.name)
}
