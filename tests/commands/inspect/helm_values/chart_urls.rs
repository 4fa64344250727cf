//! From helm-controller 1.7 on, a HelmRelease can name its chart by a URL.

use super::flux::{assert_may_uninstall, assert_uninstalls, under_flux};
use super::*;
use crate::own_release::release;

fn by_url(name: &str, chart: &str, fields: &str) -> String {
    let chart = format!(
        "{{kind: OCIRepository, spec: {{url: 'oci://registry.example.com/team/{chart}'}}}}"
    );
    release(
        "HelmRelease",
        name,
        &format!("{{chart: {chart}, values: {{{POOLS}}}, {fields}}}"),
    )
}

#[test]
fn url_counts_if_it_ends_with_one_of_the_two_names() {
    let cluster = under_flux("lb", NAMESPACE);
    for chart in ["metallb", "metallb/"] {
        for output in assert_may_uninstall(&cluster, &by_url("lb", chart, ""), "error") {
            assert!(output.contains("spec.chart.spec.url"));
        }
    }
    let in_place = "upgrade: {chartNameChangeStrategy: InPlaceUpdate}";
    assert_uninstalls(&cluster, &by_url("lb", "metallb", in_place), false);
    assert_uninstalls(&cluster, &by_url("lb", "ferrolb", ""), false);
    let mirror = by_url("metallb", "lb-mirror", "releaseName: lb");
    assert_uninstalls(&under_flux("metallb", NAMESPACE), &mirror, false);
}

#[test]
fn release_with_a_url_is_no_patch() {
    let cluster = under_flux("lb", "flux-system");
    for (fields, uninstalls) in [
        ("releaseName: lb, targetNamespace: metallb-system", false),
        ("targetNamespace: metallb-system", true),
        ("releaseName: lb", true),
    ] {
        assert_uninstalls(&cluster, &by_url("lb", "ferrolb", fields), uninstalls);
    }
    let cluster = under_flux("lb", NAMESPACE);
    assert_may_uninstall(
        &cluster,
        &by_url("edge", "ferrolb", "releaseName: lb"),
        "error",
    );
    let without_pools = by_url("lb", "ferrolb", "").replace(POOLS, "");
    assert_eq!(plan(&cluster, &[&without_pools]).0, Fails);
}

#[test]
fn unknown_kind_of_chart_is_not_checked() {
    let cluster = under_flux("lb", NAMESPACE);
    let unknown = by_url("lb", "ferrolb", "").replace("OCIRepository", "Bundle");
    for output in assert_may_uninstall(&cluster, &unknown, "warning") {
        assert!(output.contains("Bundle"));
    }
    let default = helm_release(&mapping(&[POOLS]), "")
        .replace("chart: {spec", "chart: {kind: HelmChart, spec");
    assert_uninstalls(&cluster, &default, false);
}
