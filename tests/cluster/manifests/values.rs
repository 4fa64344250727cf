//! Compares the verdicts of `ferrolb plan` and `preflight --values` with the objects that the real Helm renders. These tests need only an
//! API server, so the pods are imitated.

mod changes;
mod release;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use self::release::{NODE, Release};
use crate::helm::Objects;

const POOLS: &str =
    "configInline: {address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]}";

/// The values follow.
const HELM_RELEASE: &str = "apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: metallb}
spec:
  chart: {spec: {chart: ferrolb}}
  values:
";

/// The chart needs these before Prometheus or frr-k8s can be turned on.
const PREREQUISITES: &str =
    "prometheus: {serviceAccount: prometheus, namespace: monitoring}\nfrrk8s: {namespace: frr-k8s}";

/// Parts of the kinds and names of the objects without which every Service keeps its IP and its announcement.
const EXPENDABLE: [&str; 10] = [
    "dead-nodes",
    "NetworkPolicy",
    "PodMonitor",
    "ServiceMonitor",
    "PrometheusRule",
    "-prometheus",
    "-monitor-service",
    "-frr-k8s",
    "metallb-excludel2",
    // Helm keeps them, because of an annotation.
    "CustomResourceDefinition",
];

/// Each boolean of the chart with the value that is not its default. Without a default, that is both values.
fn flipped_booleans(prefix: &str, defaults: &Value) -> Vec<(String, bool)> {
    let entries = defaults.as_object().into_iter().flatten();
    entries
        .flat_map(|(key, value)| {
            let path = format!("{prefix}{key}");
            match value {
                Value::Bool(default) => vec![(path, !default)],
                Value::Null if key == "enabled" => vec![(path.clone(), true), (path, false)],
                _ => flipped_booleans(&format!("{path}."), value),
            }
        })
        .collect()
}

/// The paths of the chart's mappings that have defaults.
fn sections(prefix: &str, defaults: &Value) -> Vec<String> {
    let entries = defaults.as_object().into_iter().flatten();
    entries
        .filter(|(_, value)| value.as_object().is_some_and(|fields| !fields.is_empty()))
        .flat_map(|(key, value)| {
            let path = format!("{prefix}{key}");
            [sections(&format!("{path}."), value), vec![path]].concat()
        })
        .collect()
}

fn defaults() -> Value {
    serde_yaml::from_str(include_str!("../../../charts/ferrolb/values.yaml")).unwrap()
}

fn with_value(values: &str, path: &str, value: Value) -> String {
    let mut values: Value = serde_yaml::from_str(values).unwrap();
    *path
        .split('.')
        .fold(&mut values, |parent, key| &mut parent[key]) = value;
    values.to_string()
}

/// The kinds and names of the objects that are not [`EXPENDABLE`].
fn needed(objects: Objects) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = objects.into_keys().collect();
    names.retain(|name| !EXPENDABLE.iter().any(|part| name.contains(part)));
    names
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn no_null_section_deletes_an_object_unnoticed() {
    let release = Release::install("cp -rL \"$CHART\" chart", POOLS);
    let before = needed(release.render(POOLS));
    let mut deleting = Vec::new();
    for path in sections("", &defaults()) {
        let values = with_value(POOLS, &path, Value::Null);
        // If a template fails, Helm changes nothing.
        let Ok(objects) = release.try_render(&values) else {
            continue;
        };
        let is_harmless = before.is_subset(&needed(objects));
        assert_eq!(release.approvals(&values), [is_harmless; 2], "{path}");
        deleting.extend((!is_harmless).then_some(path));
    }
    let account = "speaker.serviceAccount".to_owned();
    assert!(deleting.contains(&account), "{deleting:?}");
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn no_boolean_deletes_an_object_unnoticed() {
    let installed = format!("{POOLS}\n{PREREQUISITES}");
    let release = Release::install("cp -rL \"$CHART\" chart", &installed);
    let before = needed(release.render(&installed));
    let (mut faults, mut deleting) = (Vec::new(), Vec::new());
    for (path, flipped) in flipped_booleans("", &defaults()) {
        let values = with_value(&installed, &path, json!(flipped));
        let after = needed(release.render(&values));
        // Flipping the value back would delete these.
        faults.extend(
            after
                .difference(&before)
                .map(|name| format!("{path}: {flipped} adds {name}")),
        );
        let is_harmless = before.is_subset(&after);
        let approvals = release.approvals(&values);
        if approvals != [is_harmless; 2] {
            faults.push(format!(
                "{path}: {flipped} is approved by plan and preflight: {approvals:?}"
            ));
        }
        deleting.extend((!is_harmless).then_some(path));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(deleting.contains(&"rbac.create".to_owned()), "{deleting:?}");
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn merge_keys_select_the_same_nodes_as_in_helm_and_kustomize() {
    let release = Release::install("cp -rL \"$CHART\" chart", POOLS);
    let anchors = format!(
        "x-own: &own {{name: {NODE}}}\nx-other: &other {{name: other}}\nx-nested: &nested {{<<: *other}}"
    );
    let mut results = BTreeSet::new();
    for selector in [
        "<<: *own",
        "<<: *nested",
        "<<: *other, name: NODE",
        "name: NODE, <<: *other",
        "<<: [*own, *other]",
        "<<: [*other, *own]",
    ] {
        let selector = selector.replace("NODE", NODE);
        let values =
            format!("{POOLS}\n{anchors}\nspeaker: {{<<: {{nodeSelector: {{{selector}}}}}}}");
        let indented = values.replace('\n', "\n    ");
        let helm_release = format!("{HELM_RELEASE}    {indented}\n");
        let of_flux = release.kustomize(&helm_release)["spec"]["values"].to_string();
        let verdicts = [(&values, &values), (&helm_release, &of_flux)].map(|(input, values)| {
            let speakers = &release.render(values)["DaemonSet metallb-speaker"];
            let keeps_speaker =
                speakers["spec"]["template"]["spec"]["nodeSelector"]["name"] == NODE;
            assert_eq!(release.approvals(input), [keeps_speaker; 2], "{input}");
            keeps_speaker
        });
        results.insert(verdicts);
    }
    // The two parsers agree on healthy and on harmful selectors, and differ once.
    assert_eq!(results.len(), 3);
}

/// The commands that make the chart `NAME` in `FOLDER`, with these dependencies, and with FerroLB's chart in its `charts/`.
fn parent(folder: &str, name: &str, dependencies: &Value) -> String {
    let about =
        json!({"apiVersion": "v2", "name": name, "version": "1.0.0", "dependencies": dependencies});
    format!(
        "mkdir -p {folder}/charts; echo '{about}' >{folder}/Chart.yaml; cp -rL \"$CHART\" {folder}/charts/"
    )
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn values_reach_the_same_chart_as_in_helm() {
    let dependency = |fields: Value| {
        let mut dependency = json!({"name": "ferrolb", "version": ferrolb::VERSION});
        dependency
            .as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());
        json!([dependency])
    };
    let with_condition = dependency(json!({"condition": "ferrolb.enabled"}));
    let with_alias = dependency(json!({"alias": "lb", "condition": "lb.enabled"}));
    let copy = "cp -rL \"$CHART\" chart; sed -i 's/^name: .*/name: internal/; s/^version: .*/version: 3.0.0/' chart/Chart.yaml";
    let grandparent = parent("chart/charts/network", "network", &with_condition)
        + "; echo '{apiVersion: v2, name: platform, version: 1.0.0, dependencies: [{name: network, version: 1.0.0}]}' >chart/Chart.yaml";
    // `VALUES` stands for those of FerroLB's chart.
    let shapes = [
        "VALUES",
        "{ferrolb: VALUES}",
        "{lb: VALUES}",
        "{network: {ferrolb: VALUES}}",
    ];
    for (chart, own_shape) in [
        (copy.to_owned(), shapes[0]),
        (parent("chart", "network", &with_condition), shapes[1]),
        (
            parent("chart", "network", &dependency(json!({}))),
            shapes[1],
        ),
        (parent("chart", "ferrolb", &json!([])), shapes[1]),
        (parent("chart", "network", &with_alias), shapes[2]),
        (grandparent, shapes[3]),
    ] {
        let installed = own_shape.replace("VALUES", &format!("{{{POOLS}}}"));
        let release = Release::install(&chart, &installed);
        let before = release.render(&installed);
        let edits = [
            "enabled: false",
            "fullnameOverride: edge",
            "fullnameOverride: metallb",
        ]
        .map(|entry| own_shape.replace("VALUES", &format!("{{{POOLS}, {entry}}}")));
        let moved = shapes.map(|shape| shape.replace("VALUES", &format!("{{{POOLS}}}")));
        for values in edits.iter().chain(&moved) {
            let is_unchanged = release.render(values) == before;
            assert_eq!(
                release.approvals(values),
                [is_unchanged; 2],
                "{chart}\n{values}"
            );
        }
    }
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn defaults_of_a_parent_count_as_in_helm() {
    let dependencies =
        json!([{"name": "ferrolb", "version": ferrolb::VERSION, "condition": "ferrolb.enabled"}]);
    let chart = parent("chart", "network", &dependencies)
        + "; echo 'ferrolb: {enabled: false}' >chart/values.yaml";
    let values = |entries: &str| format!("ferrolb: {{{POOLS}, {entries}}}");
    let installed = values("enabled: true");
    let release = Release::install(&chart, &installed);
    let before = release.render(&installed);
    let without_account = "enabled: true, speaker: {serviceAccount: null}";
    for (entries, is_healthy) in [
        ("enabled: true", true),
        ("", false),
        (without_account, false),
    ] {
        assert_eq!(release.render(&values(entries)) == before, is_healthy);
        assert_eq!(release.approvals(&values(entries)), [is_healthy; 2]);
    }
    for entries in ["", without_account] {
        release.replace_defaults(&values(entries));
        assert_eq!(release.render("{}"), before, "{entries}");
        assert_eq!(release.approvals_of("chart/values.yaml"), [true; 2]);
    }
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn second_release_in_the_namespace_leaves_a_way_on() {
    let release = Release::install("cp -rL \"$CHART\" chart", POOLS);
    let second =
        "configInline: {address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.64/28]}]}
loadBalancerClass: example.com/internal
prometheus: {metricsPort: 7482}
speaker: {memberlist: {mlBindPort: 7956}}";
    let _second = release.install_beside("internal", second);
    // Values without a class may be those of the second release, and have lost it.
    assert!(!release.passes_plan(POOLS, "--strict"));
    assert!(release.passes_plan(POOLS, "--strict=false"));
    assert!(release.passes_plan(second, "--strict"));
    let helm_release = |entry: &str| format!("{HELM_RELEASE}    {POOLS}\n    {entry}\n");
    assert!(release.passes_plan(&helm_release(""), "--strict"));
    assert!(!release.passes_plan(&helm_release("speaker: {enabled: false}"), "--strict=false"));
}
