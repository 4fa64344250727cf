//! `ferrolb plan` approves no Helm value or key that it has passed over.

use super::verdicts::exit_codes;
use super::*;
use crate::folder::Folder;

const SETTINGS: &str = "settings: {layer2.ping: false}\n";

pub(super) fn values() -> String {
    format!("configInline:\n  {}\n", CONFIG.replace('\n', "\n  "))
}

/// The exit codes with `--strict=false`, and by default.
pub(super) fn exit_codes_of_files(cluster: &Cluster, first: &str, second: &str) -> [i32; 2] {
    let folder = Folder::new(&[("a.yaml", first), ("b.yaml", second)]);
    let [first, second] = ["a.yaml", "b.yaml"].map(|name| folder.path(name));
    [&[&*second, "--strict=false"][..], &[&*second]]
        .map(|rest| plan_path(cluster, first.as_ref(), rest).0)
}

#[test]
fn repeated_top_level_key_is_reported() {
    let (cluster, _) = shop();
    let service = "apiVersion: v1\nkind: Service\nmetadata: {name: new, namespace: shop}\n";
    let spec = "spec: {type: LoadBalancer, ports: [{port: 80}]}\n";
    for (input, expected) in [
        (values(), [0, 0]),
        (values() + "rbac: {}\nrbac: {}", [0, 0]),
        (values() + "configInline: {}", [1, 1]),
        (values() + SETTINGS + "settings: {defaults: other}", [1, 1]),
        (format!("{service}{spec}"), [0, 0]),
        (format!("{service}{spec}{spec}"), [0, 1]),
    ] {
        assert_eq!(exit_codes(&cluster, &input), expected, "{input}");
    }
}

#[test]
fn settings_of_a_second_named_file_are_not_checked() {
    let (cluster, _) = shop();
    for (other, expected) in [
        (SETTINGS, [0, 1]),
        ("settings: {defaults: other}", [0, 1]),
        ("speaker: {logLevel: debug}", [0, 0]),
    ] {
        assert_eq!(exit_codes_of_files(&cluster, &values(), other), expected);
        assert_eq!(exit_codes_of_files(&cluster, other, &values()), expected);
    }
    assert_eq!(exit_codes(&cluster, &(values() + SETTINGS)), [0, 0]);
}

#[test]
fn second_settings_are_not_checked_with_custom_resources() {
    let cluster = with_pools(&[lan()]);
    for (second, expected) in [("settings: {defaults: other}", [0, 1]), (SETTINGS, [0, 0])] {
        assert_eq!(exit_codes_of_files(&cluster, SETTINGS, second), expected);
    }
}

#[test]
fn settings_of_a_second_file_in_a_folder_get_a_note() {
    let folder = Folder::new(&[("values.yaml", &values()), ("site.yaml", SETTINGS)]);
    let output = shop().0.run(&["plan", &folder.path("")]);
    assert!(output.status.success());
    assert!(text(&output.stderr).contains("[separate-settings]"));
}

#[test]
fn pools_are_assumed_to_stay_if_a_release_refers_to_other_values() {
    let (cluster, _) = shop();
    let references = json!([{"kind": "Secret", "name": "pools"}]);
    let settings = json!({"layer2.ping": false});
    for (references, values, expected) in [
        (&references, json!({"settings": settings}), [0, 1]),
        (
            &references,
            json!({"settings": {"defaults": "other"}}),
            [1, 1],
        ),
        (
            &references,
            json!({"settings": settings, "configInline": null}),
            [1, 1],
        ),
        (&json!([]), json!({"settings": settings}), [1, 1]),
    ] {
        let release = json!({
            "apiVersion": "helm.toolkit.fluxcd.io/v2", "kind": "HelmRelease",
            "metadata": {"name": "metallb", "namespace": NAMESPACE},
            "spec": {"chart": {"spec": {"chart": "ferrolb"}}, "valuesFrom": references, "values": values},
        });
        assert_eq!(
            exit_codes(&cluster, &release.to_string()),
            expected,
            "{release}"
        );
    }
}
