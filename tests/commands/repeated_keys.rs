//! Helm, kubectl, Kustomize and Ansible silently use the last value of a repeated top-level key, so the commands report it.

use crate::folder::Folder;

const POOLS: &str = "{address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]}";

const RESOURCES: &str = "apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec: {addresses: [192.0.2.0/28]}
";

const SERVICE: &str = "apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {type: LoadBalancer, ports: [{port: 80}]}
";

const SECOND_SPEC: &str = "spec: {type: LoadBalancer, ports: [{port: 81}]}\n";

fn config_map() -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: config, namespace: metallb-system}}\ndata: {{config: '{POOLS}'}}\n"
    )
}

fn indented(text: &str, blanks: usize) -> String {
    let lines = text.lines();
    lines
        .map(|line| format!("{:blanks$}{line}\n", ""))
        .collect()
}

fn in_list(object: &str) -> String {
    format!(
        "apiVersion: v1\nkind: List\nitems:\n-\n{}",
        indented(object, 2)
    )
}

fn is_reported(output: &str, key: &str) -> bool {
    output.contains(&format!("{key:?} is there twice"))
}

#[test]
fn repeated_key_of_a_configuration_is_an_error() {
    let values = format!("configInline: {POOLS}\n");
    let release = format!(
        "apiVersion: helm.toolkit.fluxcd.io/v2\nkind: HelmRelease\nmetadata: {{name: metallb}}\nspec:\n  values:\n{}",
        indented(&values, 4)
    );
    let k3s = format!(
        "apiVersion: helm.cattle.io/v1\nkind: HelmChart\nmetadata: {{name: metallb}}\nspec:\n  valuesContent: |\n{}",
        indented(&values, 4)
    );
    let task = format!("- k8s:\n    definition:\n{}", indented(&config_map(), 6));
    for (text, addition, key) in [
        (values.clone(), "configInline: {}", "configInline"),
        (
            format!("{values}settings: {{}}\n"),
            "settings: {defaults: metallb}",
            "settings",
        ),
        (
            format!("metallb:\n  {values}"),
            "metallb: {speaker: {logLevel: debug}}",
            "metallb",
        ),
        (
            format!("{SERVICE}---\n{}", config_map()),
            "data: {}",
            "data",
        ),
        (in_list(&config_map()), "  data: {}", "data"),
        (in_list(&config_map()), "items: []", "items"),
        (task, "      data: {}", "data"),
        (release, "spec: {interval: 1h}", "spec"),
        (k3s, "    configInline: {}", "configInline"),
        (
            "metallb_ip_range: [192.0.2.0/28]\n".to_owned(),
            "metallb_ip_range: [192.0.2.64/28]",
            "metallb_ip_range",
        ),
    ] {
        let harmless = Folder::new(&[("lb.yaml", &text)]);
        let repeated = Folder::new(&[("lb.yaml", &format!("{text}{addition}\n"))]);
        for command in [
            "check lb.yaml",
            "check - < lb.yaml",
            "check .",
            "migrate convert lb.yaml",
        ] {
            assert_eq!(harmless.run(command).0, 0, "{text}");
            let (code, output) = repeated.run(command);
            assert!(code == 1 && is_reported(&output, key), "{text}");
        }
    }
}

#[test]
fn empty_first_value_causes_no_other_problem() {
    let json = r#"{"configInline": {}, "configInline": {"address-pools": [{"name": "lan", "protocol": "layer2", "addresses": ["192.0.2.0/28"]}]}}"#;
    let manifest = config_map().replace("\ndata:", "\ndata: {config: ''}\ndata:");
    for (name, text) in [("values.json", json), ("config.yaml", &manifest)] {
        let (code, output) = Folder::new(&[(name, text)]).run(&format!("check {name}"));
        assert!(code == 1 && output.contains("[duplicate-key]"));
        assert!(output.contains("(errors: 1)") && !output.contains("warning"));
    }
}

#[test]
fn repeated_spec_of_a_custom_resource_is_an_error() {
    let repeated = format!("{RESOURCES}spec: {{addresses: [192.0.2.0/28]}}\n");
    let folder = Folder::new(&[
        ("config.yaml", &config_map()),
        ("harmless.yaml", RESOURCES),
        ("repeated.yaml", &repeated),
    ]);
    for command in [
        "check",
        "migrate reverse",
        "migrate verify config.yaml --resources",
    ] {
        assert_eq!(folder.run(&format!("{command} harmless.yaml")).0, 0);
        let (code, output) = folder.run(&format!("{command} repeated.yaml"));
        assert!(code == 1 && is_reported(&output, "spec"));
    }
}

#[test]
fn repeated_key_of_a_service_fails_only_with_strict() {
    let repeated = format!("{SERVICE}{SECOND_SPEC}");
    for (service, is_repeated) in [
        (SERVICE.to_owned(), false),
        (in_list(&repeated), true),
        (repeated, true),
    ] {
        let folder = Folder::new(&[
            ("old/config.yaml", &config_map()),
            ("old/web.yaml", &service),
            ("new.yaml", RESOURCES),
        ]);
        for command in [
            "check old",
            "migrate verify old/config.yaml --resources new.yaml --services old/web.yaml",
        ] {
            let (code, output) = folder.run(command);
            assert_eq!((code, is_reported(&output, "spec")), (0, is_repeated));
        }
        assert_eq!(folder.run("check --strict old").0, i32::from(is_repeated));
    }
}

#[test]
fn services_without_a_separator_are_reported() {
    let folder = Folder::new(&[
        ("config.yaml", &config_map()),
        ("web.yaml", &SERVICE.repeat(2)),
    ]);
    let (_, output) = folder.run("migrate convert config.yaml --services web.yaml");
    assert!(output.contains("add `---`"));
}

#[test]
fn repeated_key_of_a_kustomization_is_reported_if_it_applies_a_configuration() {
    let account = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}";
    for (first, is_relevant) in [("../config.yaml", true), ("account.yaml", false)] {
        let folder = Folder::new(&[
            ("config.yaml", &config_map()),
            ("app/account.yaml", account),
            (
                "app/kustomization.yaml",
                &format!("resources: [{first}]\nresources: [account.yaml]\n"),
            ),
        ]);
        let (code, output) = folder.run("check --strict .");
        assert_eq!(code, i32::from(is_relevant));
        assert_eq!(is_reported(&output, "resources"), is_relevant);
    }
}

#[test]
fn keys_and_files_that_are_not_read_pass() {
    let values = format!("configInline: {POOLS}\nrbac: {{}}\nrbac: {{}}\n");
    let folder = Folder::new(&[
        ("values.yaml", &values),
        (
            "app-values.yaml",
            "settings: {colour: red}\nsettings: {colour: blue}\n",
        ),
        (
            "proxy-values.yaml",
            "configInline: {port: 1}\nconfigInline: {port: 2}\n",
        ),
        (
            "app.yaml",
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: app}\ndata: {}\ndata: {}\n",
        ),
        (
            "deployment.yaml",
            "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: app}\nspec: {}\nspec: {}\n",
        ),
    ]);
    for command in [
        "check --strict .",
        "check --strict values.yaml app.yaml",
        "migrate convert .",
    ] {
        let (code, output) = folder.run(command);
        assert!(code == 0 && !output.contains("twice"));
    }
}
