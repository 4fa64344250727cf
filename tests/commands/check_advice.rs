//! `ferrolb check` gives the advice that repairs a file, and no other.

use std::process::Command;

use crate::folder::Folder;

/// The output for a file that has an error.
fn rejection(text: &str) -> String {
    let file = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
    std::fs::write(&file, text).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
        .arg("check")
        .arg(file.path())
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{printed}");
    // The command also fails if it has skipped the whole file.
    assert!(!printed.contains("[no-config]"), "{printed}");
    printed
}

#[test]
fn hyphen_is_advised_for_a_range_and_not_for_a_placeholder() {
    for (addresses, advice) in [
        ("YOUR_RANGE_1", "replace it by a CIDR or a range"),
        ("<range>", "replace it by a CIDR or a range"),
        ("192.0.2.1_192.0.2.9", "use a hyphen"),
    ] {
        let output = rejection(&format!(
            "address-pools: [{{name: lan, protocol: layer2, addresses: [{addresses}]}}]"
        ));
        assert!(output.contains(advice), "{output}");
    }
}

#[test]
fn advertisement_with_an_error_is_not_reported_as_missing() {
    let output = rejection(
        "apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: routed}
spec: {addresses: [198.51.100.1-198.51.100.254]}
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata: {name: routed}
spec: {aggregationLength: 24}",
    );
    assert!(output.contains("avoidBuggyIPs"), "{output}");
    assert!(!output.contains("no-advertisement"), "{output}");
}

#[test]
fn last_value_of_a_repeated_key_is_checked() {
    let pools =
        "  config: 'address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]'\n";
    let empty = "  config: 'peers: []'\n";
    for (keys, has_pools) in [([empty, pools], true), ([pools, empty], false)] {
        let output = rejection(&format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: config}}\ndata:\n{}",
            keys.concat()
        ));
        assert!(output.contains("[duplicate-key]"), "{output}");
        assert_eq!(output.contains("[no-pools]"), !has_pools, "{output}");
    }
}

#[test]
fn section_that_was_pasted_as_a_text_belongs_at_the_top_level() {
    for (text, advice) in [
        ("address-pools: []", "belongs at the top level"),
        ("router", "`- item` lines"),
    ] {
        let output = rejection(&format!("configInline:\n  peers: |\n    {text}\n"));
        assert!(output.contains(advice), "{output}");
    }
}

#[test]
fn section_that_is_indented_below_another_belongs_at_the_top_level() {
    for (line, advice) in [
        (
            "address-pools: []",
            "`address-pools` belongs at the top level",
        ),
        ("peer-address: 10.0.0.1", "`- item` lines"),
    ] {
        let output = rejection(&format!("configInline:\n  peers:\n    {line}\n"));
        assert!(output.contains(advice), "{output}");
    }
}

#[test]
fn patch_of_the_config_map_is_checked_through_a_dry_run() {
    let pools = "'address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]'";
    for (text, advice) in [
        (format!("pools: {pools}"), "kubectl get"),
        (
            format!("data: {{config: {pools}}}"),
            "--type=merge --patch-file FILE --dry-run=server",
        ),
        (
            format!("- {{op: replace, path: /data/config, value: {pools}}}"),
            "--type=json --patch-file FILE --dry-run=server",
        ),
    ] {
        let (code, output) = Folder::new(&[("config.patch", &text)]).run("check config.patch");
        assert!(code == 1 && output.contains("[not-checked]") && output.contains(advice));
    }
}

#[test]
fn range_between_ip_families_is_a_warning_in_both_formats() {
    let addresses = "addresses: [192.0.2.0/28, '198.51.100.1-2001:db8::1']";
    let config = format!("address-pools: [{{name: lan, protocol: layer2, {addresses}}}]");
    let resources = format!(
        "apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {{name: lan}}
spec: {{{addresses}}}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {{name: lan}}"
    );
    let folder = Folder::new(&[("config.yaml", &config), ("resources.yaml", &resources)]);
    for (command, expected) in [
        ("check config.yaml", 0),
        ("check resources.yaml", 0),
        ("check --strict resources.yaml", 1),
        ("migrate convert config.yaml", 0),
    ] {
        let (status, output) = folder.run(command);
        let warnings = output.matches("[mixed-range]").count();
        assert_eq!((status, warnings), (expected, 1), "{command}");
    }
}
