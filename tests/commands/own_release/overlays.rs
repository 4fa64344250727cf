//! An overlay can change the values of the load balancer's own release in ways that `ferrolb check` does not evaluate.

use super::*;

const REFERENCE: &str = "valuesFrom: [{kind: ConfigMap, name: site}]";

/// The exit codes for an overlay with these fields. Its base has valid values in a generated ConfigMap.
fn with_overlay(fields: &str) -> [i32; 2] {
    let base =
        "resources: [release.yaml]\nconfigMapGenerator: [{name: site, files: [values.yaml]}]";
    let folder = Folder::new(&[
        ("base/kustomization.yaml", base),
        (
            "base/release.yaml",
            &flux_release(&format!("{REFERENCE}, values: {{{POOLS}}}")),
        ),
        ("base/values.yaml", VALID),
        (
            "prod/kustomization.yaml",
            &format!("resources: [../base]\n{fields}"),
        ),
        (
            "prod/patch.yaml",
            &release(
                "HelmRelease",
                "lb",
                "{valuesFrom: [{kind: Secret, name: prod}]}",
            ),
        ),
        ("prod/site.txt", VALID),
    ]);
    exit_codes(&folder, "prod")
}

fn patch(kind: &str, text: &str) -> String {
    format!("patches: [{{target: {{kind: {kind}}}, patch: '{text}'}}]")
}

#[test]
fn patch_of_the_values_or_their_references_is_not_checked() {
    let replacement = "{source: {kind: ConfigMap}, targets: [{select: {kind: HelmRelease}, fieldPaths: [spec.valuesFrom.0.name]}]}";
    for fields in [
        "patches: [{path: patch.yaml}]".to_owned(),
        "patchesStrategicMerge: [patch.yaml]".to_owned(),
        patch("HelmRelease", &format!("spec: {{values: {{{INVALID}}}}}")),
        patch(
            "HelmRelease",
            "spec: {values: {$patch: replace, rbac: {create: true}}}",
        ),
        patch("HelmRelease", "[{op: remove, path: /spec/values}]"),
        patch(
            "HelmRelease",
            "[{op: add, path: /spec/valuesFrom/-, value: {name: prod}}]",
        ),
        patch(
            "ConfigMap",
            "[{op: replace, path: /data/values.yaml, value: other}]",
        ),
        format!("replacements: [{replacement}]"),
    ] {
        assert_eq!(with_overlay(&fields), [0, 1], "{fields}");
    }
}

#[test]
fn generator_without_a_file_is_not_checked() {
    for fields in [
        format!("behavior: merge, literals: ['values.yaml={INVALID}']"),
        "behavior: merge, envs: [site.txt]".to_owned(),
        "behavior: replace, files: [site.txt]".to_owned(),
    ] {
        let generator = format!("configMapGenerator: [{{name: site, {fields}}}]");
        assert_eq!(with_overlay(&generator), [0, 1], "{fields}");
    }
}

#[test]
fn overlay_that_leaves_pools_and_settings_alone_passes() {
    for fields in [
        String::new(),
        patch(
            "HelmRelease",
            "spec: {chart: {spec: {version: 1.0.0}}, interval: 1h}",
        ),
        patch(
            "HelmRelease",
            "spec: {values: {speaker: {logLevel: debug}}}",
        ),
        patch(
            "HelmRelease",
            "[{op: add, path: /spec/values/speaker, value: {}}]",
        ),
        patch(
            "HelmRelease, name: mail",
            "[{op: remove, path: /spec/values}]",
        ),
        patch("ConfigMap, name: mail", "data: {values.yaml: other}"),
        "configMapGenerator: [{name: site, behavior: merge, literals: [other=1]}]".to_owned(),
        "configMapGenerator: [{name: site, behavior: replace, files: [values.yaml=site.txt]}]"
            .to_owned(),
    ] {
        assert_eq!(with_overlay(&fields), [0, 0], "{fields}");
    }
}

#[test]
fn generator_replaces_the_config_map_of_its_base() {
    let config_map = format!(
        "---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: site}}, data: {{values.yaml: '{VALID}'}}}}"
    );
    let base = flux_release(&format!("{REFERENCE}, values: {{{POOLS}}}")) + &config_map;
    let overlay = "resources: [base.yaml]\nconfigMapGenerator: [{name: site, behavior: replace, files: [values.yaml]}]";
    for (values, expected) in [(VALID, [0, 0]), (INVALID, [1, 1])] {
        let folder = Folder::new(&[
            ("base.yaml", &base),
            ("kustomization.yaml", overlay),
            ("values.yaml", values),
        ]);
        assert_eq!(exit_codes(&folder, "."), expected);
    }
}
