//! `ferrolb plan` does not approve a release of Flux, Argo CD or k3s that it has not rendered.

use super::verdicts::exit_codes;
use super::*;
use crate::folder::Folder;
use crate::own_release::release;

pub(super) const NAMESPACE_OBJECT: &str =
    "---\n{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n";

/// The exit codes with `--strict=false` and by default, for these paths in the folder.
pub(super) fn exit_codes_in(cluster: &Cluster, folder: &Folder, names: &[&str]) -> [i32; 2] {
    let paths: Vec<String> = names.iter().map(|name| folder.path(name)).collect();
    [Some("--strict=false"), None].map(|flag| {
        let rest: Vec<&str> = paths[1..].iter().map(String::as_str).chain(flag).collect();
        plan_path(cluster, paths[0].as_ref(), &rest).0
    })
}

fn mail() -> String {
    release("HelmRelease", "mail", "{chart: {spec: {chart: mail}}}")
}

/// Each of these fields names the chart `CHART`, in a release named `app`.
const CHARTS: [(&str, &str); 8] = [
    ("HelmRelease", "{chart: {spec: {chart: CHART}}}"),
    ("HelmRelease", "{chartRef: {name: CHART-chart}}"),
    ("HelmChart", "{chart: 'oci://example.com/team/CHART'}"),
    (
        "HelmChart",
        "{chart: 'https://example.com/CHART-0.1.0.tgz'}",
    ),
    ("Application", "{source: {chart: CHART}}"),
    ("Application", "{sources: [{chart: CHART}, {ref: values}]}"),
    (
        "Application",
        "{sources: [{chart: ferrolb}, {chart: CHART}]}",
    ),
    (
        "Application",
        "{source: {repoURL: 'oci://example.com/CHART', path: .}}",
    ),
];

#[test]
fn release_is_not_checked_unless_it_has_the_load_balancers_chart() {
    let (cluster, _) = shop();
    for (kind, spec) in CHARTS {
        for (chart, expected) in [("ferrolb", [0, 0]), ("mail", [0, 1])] {
            let input = release(kind, "app", &spec.replace("CHART", chart)) + NAMESPACE_OBJECT;
            assert_eq!(exit_codes(&cluster, &input), expected, "{input}");
        }
    }
}

#[test]
fn name_of_a_release_counts_only_if_it_names_no_chart() {
    let (cluster, _) = shop();
    for (kind, name, spec, expected) in [
        ("HelmChartConfig", "metallb", "{}", [0, 0]),
        ("HelmChartConfig", "traefik", "{}", [0, 1]),
        ("HelmRelease", "metallb", "{chartRef: {name: lb}}", [0, 0]),
        (
            "HelmRelease",
            "pools",
            "{chartRef: {name: metallb-config}}",
            [0, 1],
        ),
        ("HelmChart", "metallb", "{chart: metallb-config}", [0, 1]),
        (
            "Application",
            "metallb",
            "{source: {path: metallb}}",
            [0, 1],
        ),
    ] {
        let input = release(kind, name, spec) + NAMESPACE_OBJECT;
        assert_eq!(exit_codes(&cluster, &input), expected, "{input}");
    }
}

#[test]
fn values_of_the_own_release_are_still_checked() {
    let (cluster, _) = shop();
    for (pool, expected) in [("default", [0, 0]), ("public", [1, 1])] {
        let pools = format!("[{{name: {pool}, protocol: layer2, addresses: [192.0.2.0/28]}}]");
        let spec = format!(
            "{{chart: {{spec: {{chart: ferrolb}}}}, values: {{configInline: {{address-pools: {pools}}}}}}}"
        );
        let input = release("HelmRelease", "lb", &spec);
        assert_eq!(exit_codes(&cluster, &input), expected);
    }
}

#[test]
fn application_set_is_not_checked_with_any_chart() {
    let (cluster, _) = shop();
    for chart in ["mail", "ferrolb"] {
        let spec = format!(
            "{{generators: [{{clusters: {{}}}}], template: {{spec: {{source: {{chart: {chart}}}}}}}}}"
        );
        let input = release("ApplicationSet", chart, &spec) + NAMESPACE_OBJECT;
        let of_other_project = input.replace("argoproj.io", "example.com");
        assert_eq!(exit_codes(&cluster, &of_other_project), [0, 0]);
        assert_eq!(exit_codes(&cluster, &input), [0, 1]);
    }
}

#[test]
fn release_alone_has_no_verdict() {
    let (status, json) = plan(&shop().0, &mail(), &[]);
    assert_eq!((status, &json["errors"]), (2, &json!([])));
    assert!(json["unchecked"].to_string().contains("HelmRelease mail"));
}

#[test]
fn release_in_a_subfolder_is_not_checked_by_plan_and_ignored_by_check() {
    let (cluster, _) = shop();
    let folder = tempfile::tempdir().unwrap();
    let write = |name, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    let status = |flags: &[&str]| plan_path(&cluster, folder.path(), flags).0;
    let check = || cluster.run(&["check", "--strict", folder.path().to_str().unwrap()]);
    write(
        "pools.yaml",
        &manifest(config_map(NAMESPACE, "config", CONFIG)),
    );
    assert_eq!(status(&[]), 0);
    let without_release = check();

    std::fs::create_dir(folder.path().join("mail")).unwrap();
    write("mail/release.yaml", &mail());
    assert_eq!([status(&["--strict=false"]), status(&[])], [0, 1]);
    assert_eq!(check(), without_release);
}
