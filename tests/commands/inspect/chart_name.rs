//! `preflight --values` stops a change of the chart's name under Flux, and an alias without its `nameOverride`.

use super::helm::{inline, preflight, with_release};
use super::other_tools::{HELM_RELEASE, labelled, with_argo_cd};
use super::*;

const ERROR: &str = "error[chart-name]";
const WARNING: &str = "warning[chart-name]";

fn under_flux(chart: &str) -> Cluster {
    labelled(with_release(chart, ""), &[HELM_RELEASE])
}

/// `spec` gets the values.
fn helm_release(mut spec: Value) -> String {
    spec["values"] = inline(CONFIG);
    spec["releaseName"] = json!("lb");
    json!({"apiVersion": "helm.toolkit.fluxcd.io/v2", "kind": "HelmRelease", "metadata": {"name": "metallb"}, "spec": spec})
        .to_string()
}

fn with_chart(chart: &str, strategy: Option<&str>) -> String {
    helm_release(
        json!({"chart": {"spec": {"chart": chart}}, "upgrade": {"chartNameChangeStrategy": strategy}}),
    )
}

#[test]
fn another_name_of_the_chart_blocks_in_both_directions() {
    for (installed, next) in [("metallb", "ferrolb"), ("ferrolb", "metallb")] {
        for strategy in [None, Some("Reinstall")] {
            let output = preflight(&under_flux(installed), Some(&with_chart(next, strategy)), 1);
            assert!(output.contains(ERROR) && output.contains(&format!("`chart: {installed}`")));
        }
    }
}

#[test]
fn same_name_or_an_update_in_place_passes() {
    for (installed, next, strategy) in [
        ("metallb", "metallb", None),
        ("metallb", "team/metallb", None),
        ("ferrolb", "ferrolb", None),
        ("metallb", "ferrolb", Some("InPlaceUpdate")),
    ] {
        let output = preflight(&under_flux(installed), Some(&with_chart(next, strategy)), 0);
        assert!(!output.contains("[chart-name]"));
    }
}

#[test]
fn warning_stays_if_the_file_does_not_name_the_chart() {
    for file in [
        helm_release(json!({"chartRef": {"name": "ferrolb"}})),
        inline(CONFIG).to_string(),
    ] {
        assert!(preflight(&under_flux("metallb"), Some(&file), 0).contains(WARNING));
    }
}

/// The chart has the alias `lb`, and has named its objects after `installed`.
fn preflight_with_alias(installed: &str, name_override: Option<&str>, code: i32) -> String {
    let name = ("app.kubernetes.io/name", installed);
    let cluster = labelled(with_argo_cd("lb-0.12.1"), &[name]);
    let mut values = inline(CONFIG);
    values["nameOverride"] = json!(name_override);
    preflight(&cluster, Some(&json!({"lb": values}).to_string()), code)
}

#[test]
fn alias_without_its_name_override_blocks() {
    for (installed, name_override) in [("lb", None), ("lb", Some("other")), ("edge", Some("lb"))] {
        let output = preflight_with_alias(installed, name_override, 1);
        assert!(output.contains(ERROR));
        assert!(output.contains(&format!("lb.nameOverride to {installed:?}")));
    }
}

#[test]
fn alias_passes_if_the_objects_keep_their_names() {
    for (installed, name_override) in [
        ("lb", Some("lb")),
        ("edge", Some("edge")),
        ("metallb", None),
    ] {
        preflight_with_alias(installed, name_override, 0);
    }
}
