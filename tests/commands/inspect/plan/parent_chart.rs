//! `ferrolb plan` on a parent chart, whose own templates can make the pools.

use super::releases::{NAMESPACE_OBJECT, exit_codes_in};
use super::removed_config::{POOLS, from_release};
use super::verdicts::exit_codes;
use super::*;
use crate::folder::Folder;
use crate::own_release::release;

const SHOW_ONLY: &str = "--show-only";

/// Releases of a chart in Git whose values replace `FIELDS`, each with the field that refers to `prod.yaml`.
const FROM_GIT: [(&str, &str, &str); 2] = [
    (
        "Application",
        "{source: {path: charts/metallb, helm: {FIELDS}}}",
        "valueFiles: [../../prod.yaml]",
    ),
    (
        "HelmRelease",
        "{chart: {spec: {chart: charts/metallb, sourceRef: {kind: GitRepository}}}, FIELDS}",
        "valuesFrom: [{kind: ConfigMap, name: prod}]",
    ),
];

/// Checks the exit codes of each release with these values, both inline and in a file.
fn assert_exit_codes(cluster: &Cluster, values: &str, expected: [i32; 2]) {
    for (kind, spec, reference) in FROM_GIT {
        let with_fields =
            |fields: &str| release(kind, "lb", &spec.replace("FIELDS", fields)) + NAMESPACE_OBJECT;
        let field = if kind == "Application" {
            "valuesObject"
        } else {
            "values"
        };
        let inline = with_fields(&format!("{field}: {values}"));
        assert_eq!(exit_codes(cluster, &inline), expected, "{inline}");
        let folder = Folder::new(&[("lb.yaml", &with_fields(reference)), ("prod.yaml", values)]);
        let codes = exit_codes_in(cluster, &folder, &["lb.yaml", "prod.yaml"]);
        assert_eq!(codes, expected, "{kind} {values}");
    }
}

#[test]
fn values_for_the_templates_of_a_chart_from_git_are_not_approved() {
    for of_dependency in ["rbac: {create: true}", "speaker: {logLevel: debug}"] {
        let values = format!("{{range: 192.0.2.20/30, metallb: {{{of_dependency}}}}}");
        assert_exit_codes(&with_pools(&[lan()]), &values, [0, 1]);
    }
}

#[test]
fn chart_from_git_with_top_level_pools_is_the_load_balancers() {
    let values = format!("{{configInline: {POOLS}}}");
    assert_exit_codes(&from_release("lb"), &values, [0, 0]);
    assert_exit_codes(
        &from_release("lb"),
        &values.replace("default", "public"),
        [1, 1],
    );
}

#[test]
fn pools_of_the_dependency_are_still_checked() {
    let values = format!("{{metallb: {{configInline: {POOLS}}}}}");
    assert_exit_codes(&from_release("lb"), &values, [0, 1]);
    assert_exit_codes(
        &from_release("lb"),
        &values.replace("default", "public"),
        [1, 1],
    );
    assert_eq!(exit_codes(&from_release("lb"), &values), [0, 0]);
}

#[test]
fn advice_for_pools_in_templates_ends_in_a_verdict() {
    let cluster = with_pools(&[lan()]);
    let pools = format!("---\n{}\n", lan());
    let speakers =
        json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "speaker"}});
    let (kind, spec, _) = FROM_GIT[0];
    let folder = Folder::new(&[
        (
            "lb/Chart.yaml",
            "{apiVersion: v2, name: network, version: 1.0.0}",
        ),
        ("lb/values.yaml", "metallb: {speaker: {logLevel: warn}}"),
        ("prod.yaml", "metallb: {speaker: {logLevel: warn}}"),
        (
            "application.yaml",
            &release(kind, "lb", &spec.replace("FIELDS", "")),
        ),
        ("rendered.yaml", &format!("{pools}---\n{speakers}\n")),
    ]);
    for name in [
        "lb/values.yaml",
        "prod.yaml",
        "application.yaml",
        "rendered.yaml",
    ] {
        let (status, json) = plan_path(&cluster, folder.path(name).as_ref(), &[]);
        let unchecked = json["unchecked"].as_array().unwrap();
        assert!(status != 0 && !unchecked.is_empty(), "{name}");
        assert!(
            unchecked
                .iter()
                .all(|line| line.to_string().contains(SHOW_ONLY)),
            "{name}"
        );
    }
    assert_eq!(exit_codes(&cluster, &pools), [0, 0]);
}
