//! `preflight` on a Helm release: its values against the live ConfigMap, and its state.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::instructions::{commands, metallb, speakers};
use super::*;

const DIFFER: &str = "error[values-differ]";

const PEER: &str =
    "peers: [{peer-address: 10.0.0.1, my-asn: 4200000000, peer-asn: 2, password: hunter2}]\n";

pub(super) fn inline(config: &str) -> Value {
    json!({"configInline": serde_yaml::from_str::<Value>(config).unwrap()})
}

pub(super) fn release(values: &Value) -> Value {
    json!({"chart": {"metadata": {"name": "metallb"}}, "config": values})
}

pub(super) fn add_revision(cluster: &mut Cluster, number: u32, status: &str, release: &Value) {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(release.to_string().as_bytes()).unwrap();
    let labels = json!({"name": "lb", "version": number.to_string(), "status": status});
    cluster.add(&json!({
        "kind": "Secret", "metadata": {"namespace": NAMESPACE, "name": format!("sh.helm.release.v1.lb.v{number}"), "labels": labels},
        "data": {"release": STANDARD.encode(STANDARD.encode(gzip.finish().unwrap()))},
    }));
}

/// MetalLB's release `lb`, whose ConfigMap now has the text `live`.
pub(super) fn installed(release: &Value, live: &str) -> Cluster {
    let mut cluster = metallb("v0.12.1");
    let mut config_map = config_map(NAMESPACE, "config", live);
    for object in [speakers(&mut cluster), &mut config_map] {
        object["metadata"]["annotations"] = json!({"meta.helm.sh/release-name": "lb"});
    }
    cluster.add(&config_map);
    add_revision(&mut cluster, 9, "deployed", release);
    cluster
}

pub(super) fn with_release(chart: &str, manifest: &str) -> Cluster {
    let release = json!({"chart": {"metadata": {"name": chart}}, "config": inline(CONFIG), "manifest": manifest});
    installed(&release, CONFIG)
}

/// Checks the exit code, and returns the output. `values` is the text of the file for `--values`.
pub(super) fn preflight(cluster: &Cluster, values: Option<&str>, code: i32) -> String {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("my values.yaml");
    let mut args = vec!["preflight"];
    if let Some(values) = values {
        std::fs::write(&path, values).unwrap();
        args.extend(["--values", path.to_str().unwrap()]);
    }
    let output = cluster.run(&args);
    assert_eq!(output.status.code(), Some(code));
    [text(&output.stdout), text(&output.stderr)].concat()
}

#[test]
fn edited_config_map_blocks_until_the_values_have_the_edit() {
    let stored = format!("{PEER}{CONFIG}");
    let pool = "- {name: dmz, protocol: layer2, addresses: [198.51.100.0/24]}\n";
    for (live, difference) in [
        (
            stored.replace("2.9", "2.19"),
            r#"address-pools[default].addresses: ["192.0.2.1-192.0.2.19"] in the ConfigMap"#,
        ),
        (
            format!("{stored}{pool}"),
            "address-pools[dmz] is only in the ConfigMap",
        ),
        (CONFIG.to_owned(), "peers is only in the values"),
        (
            stored.replace("hunter2", "hunter3"),
            "peers[10.0.0.1].password differs",
        ),
    ] {
        let cluster = installed(&release(&inline(&stored)), &live);
        for file in [None, Some(inline(&stored).to_string())] {
            let output = preflight(&cluster, file.as_deref(), 1);
            assert!(output.contains(DIFFER) && output.contains(difference));
            assert!(!output.contains("hunter"));
        }
        let output = preflight(&cluster, Some(&inline(&live).to_string()), 0);
        assert!(
            output.contains("my values.yaml' --reset-values") && !output.contains("get values")
        );
    }
}

#[test]
fn last_of_two_keys_counts_as_in_helm_and_is_reported() {
    let cluster = with_release("metallb", "");
    let [same, other] = [CONFIG, &CONFIG.replace("2.9", "2.8")]
        .map(|config| format!("configInline: {}\n", inline(config)["configInline"]));
    for (values, code, is_reported) in [
        (format!("{other}{same}"), 0, true),
        (format!("{same}{other}"), 1, true),
        (format!("{same}rbac: {{}}\nrbac: {{}}\n"), 0, true),
        (format!("{same}psp: {{}}\npsp: {{}}\n"), 0, false),
    ] {
        let output = preflight(&cluster, Some(&values), code);
        assert_eq!(output.contains("[duplicate-key]"), is_reported, "{values}");
    }
}

#[test]
fn same_configuration_in_other_words_passes() {
    let live = format!("# edited\n{}", CONFIG.replace('}', ", auto-assign: true}"));
    // The second form is that of Bitnami's chart.
    for values in [inline(CONFIG), json!({"configInline": CONFIG})] {
        assert!(!preflight(&installed(&release(&values), &live), None, 0).contains("warning["));
    }
}

#[test]
fn config_map_outside_the_values_must_survive_the_upgrade() {
    let existing = json!({"existingConfigMap": "config"});
    let mut cluster = with_release("metallb", "");
    assert!(preflight(&cluster, Some(&existing.to_string()), 1).contains(DIFFER));

    cluster.add(&config_map(NAMESPACE, "config", CONFIG));
    add_revision(&mut cluster, 9, "deployed", &release(&existing));
    assert!(!preflight(&cluster, None, 0).contains("warning["));
    for values in [
        "null",
        "",
        "existingConfigMap: a b",
        "configInline: {pools: []}",
    ] {
        assert!(preflight(&cluster, Some(values), 1).contains(DIFFER));
    }
    // The chart's default name.
    cluster.add(&config_map(NAMESPACE, "lb-metallb", CONFIG));
    preflight(&cluster, Some("null"), 0);
}

#[test]
fn unreadable_release_is_a_warning_and_a_file_is_still_checked() {
    let mut cluster = with_release("metallb", "");
    cluster.forbidden.push("secrets");
    assert!(preflight(&cluster, None, 0).contains("warning[values-not-checked]"));
    let values = inline(CONFIG).to_string();
    assert!(!preflight(&cluster, Some(&values), 0).contains("warning["));
    assert!(preflight(&cluster, Some(&values.replace("2.9", "2.8")), 1).contains(DIFFER));
}

#[test]
fn unusable_values_are_an_error() {
    let cluster = with_release("metallb", "");
    for values in ["a: [", "- a", "text", "a: 1\n---\nb: 2"] {
        assert!(preflight(&cluster, Some(values), 2).contains("my values.yaml"));
    }
    for path in ["/nonexistent", "/", "-"] {
        assert_eq!(
            cluster.run(&["preflight", "--values", path]).status.code(),
            Some(2)
        );
    }
    assert!(preflight(&metallb("v0.12.1"), Some("{}"), 2).contains("--values"));
}

#[test]
fn newest_revision_gives_the_state_of_the_release() {
    for (number, status, has_commands) in [
        (9, "failed", true),
        (10, "failed", true),
        (10, "pending-upgrade", false),
    ] {
        let mut cluster = with_release("metallb", "");
        add_revision(&mut cluster, number, status, &release(&inline(CONFIG)));
        assert!(preflight(&cluster, None, 0).contains("warning[release-failed]"));
        assert_eq!(!commands(&cluster, &[]).is_empty(), has_commands);
        add_revision(&mut cluster, 11, "deployed", &release(&inline(CONFIG)));
        assert!(!preflight(&cluster, None, 0).contains("warning["));
    }
}

#[test]
fn advice_names_no_manifest() {
    for (version, permission, code) in [
        ("v1.30.0", "patch pods/status", 0),
        ("v1.24.3", "patch pods/status", 0),
        ("v1.30.0", "update services/status", 1),
    ] {
        let mut cluster = with_release("metallb", "");
        (cluster.version, cluster.not_permitted) = (version, permission);
        let output = preflight(&cluster, None, code);
        assert!(!output.contains("dead-nodes.yaml") && !output.contains("fix: apply"));
    }
}

/// Values that keep the ConfigMap's name and configuration, with the entries of this YAML mapping.
fn values_with(entries: &str) -> Value {
    let mut values: Value = serde_yaml::from_str(entries).unwrap();
    values["configInline"] = inline(CONFIG)["configInline"].take();
    values["fullnameOverride"] = json!("config");
    values
}

fn preflight_with(cluster: &Cluster, entries: &str, code: i32) -> String {
    preflight(cluster, Some(&values_with(entries).to_string()), code)
}

fn with_live_settings(release: &Value) -> Cluster {
    let mut cluster = installed(release, CONFIG);
    let config_map = cluster
        .objects
        .iter_mut()
        .find(|object| object["kind"] == "ConfigMap");
    config_map.unwrap()["data"]["ferrolb"] = json!("defaults: metallb");
    cluster
}

#[test]
fn added_settings_are_accepted_and_listed() {
    let settings = "settings: {defaults: metallb, gossip: {fast-detection: true}}";
    let output = preflight_with(&with_release("metallb", ""), settings, 0);
    assert!(output.contains("add defaults: metallb, gossip.fast-detection: true\n"));
    assert!(!output.contains("warning["));
    let output = preflight_with(&with_live_settings(&release(&inline(CONFIG))), settings, 0);
    assert!(output.contains("add gossip.fast-detection: true\n"));
}

#[test]
fn unknown_settings_and_interfaces_get_a_warning() {
    let cluster = with_release("metallb", "");
    for (settings, warning) in [
        (
            "settings: {quantum-tunnel: true}",
            "warning[setting-ignored]",
        ),
        (
            "settings: {layer2: {interfaces: [eht0]}}",
            "warning[values-not-checked]",
        ),
    ] {
        assert!(preflight_with(&cluster, settings, 0).contains(warning));
    }
}

#[test]
fn settings_that_cannot_be_installed_block() {
    let mut cluster = with_release("metallb", "");
    assert!(preflight_with(&cluster, "settings: {defaults: other}", 1).contains(DIFFER));
    cluster.add(&config_map(NAMESPACE, "config", CONFIG));
    let values = "{existingConfigMap: config, settings: {defaults: metallb}}";
    assert!(preflight(&cluster, Some(values), 1).contains(DIFFER));
}

#[test]
fn live_settings_must_survive_the_upgrade() {
    let same = "settings: {defaults: metallb}";
    let from_values = with_live_settings(&release(&values_with(same)));
    preflight_with(&from_values, same, 0);
    for entries in [
        "{}",
        "settings: {defaults: ferrolb}",
        "settings: {gossip: {fast-detection: true}}",
    ] {
        let output = preflight_with(&from_values, entries, 1);
        assert!(output.contains(DIFFER) && output.contains("settings.defaults"));
    }

    // A key that was added by hand stays, unless the ConfigMap gets another name or is replaced.
    let mut stored = release(&values_with("{}"));
    let by_hand = with_live_settings(&stored);
    preflight_with(&by_hand, "{}", 0);
    preflight(&by_hand, Some(&inline(CONFIG).to_string()), 1);
    stored["manifest"] = json!("kind: PodSecurityPolicy");
    preflight_with(&with_live_settings(&stored), "{}", 1);
}

#[test]
fn changed_class_must_leave_no_service_unserved() {
    let only_class = "loadBalancerClass: example.org/a";
    let both = "{loadBalancerClass: example.org/a, watchServicesWithoutClass: true}";
    for (class, entries, code) in [
        (None, only_class, 1),
        (None, both, 0),
        (Some("example.org/a"), only_class, 0),
        (Some("example.org/b"), both, 1),
        (Some("example.org/b"), "{}", 0),
    ] {
        let mut cluster = with_release("metallb", "");
        let mut service = cluster.serve("default/web", Some("192.0.2.1"));
        service["spec"]["loadBalancerClass"] = json!(class);
        cluster.add(&service);
        assert_eq!(
            preflight_with(&cluster, entries, code).contains(DIFFER),
            code == 1
        );
    }
}

#[test]
fn help_names_the_values_that_are_checked() {
    let output = Cluster::new(NAMESPACE).run(&["preflight", "--help"]);
    for value in ["configInline", "settings", "loadBalancerClass"] {
        assert!(text(&output.stdout).contains(value), "{value}");
    }
}
