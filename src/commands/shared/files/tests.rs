//! Each form of a configuration gives the same result as the plain ConfigMap.

use std::fs;
use std::path::Path;

use ferrolb_core::config::Config;

use super::{Contents, Input};

const CONFIG: &str = "\
peers:
- my-asn: 64512
  peer-asn: 64513
  peer-address: 203.0.113.1
address-pools:
- name: lan
  protocol: bgp
  addresses:
  - 198.51.100.16-198.51.100.30
";

fn input(bytes: impl AsRef<[u8]>) -> Input {
    Input::read(Path::new("-"), &mut bytes.as_ref()).unwrap()
}

/// The text below a key, as a block.
fn indented(indent: usize) -> String {
    let lines = CONFIG.lines();
    lines
        .map(|line| format!("{:indent$}{line}\n", ""))
        .collect()
}

fn config_map() -> String {
    let text = indented(4);
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: config, namespace: lb}}\ndata:\n  config: |\n{text}"
    )
}

/// The configuration in an input with one source.
fn config(bytes: impl AsRef<[u8]>) -> Config {
    let input = input(bytes);
    let Contents {
        sources,
        errors: problems,
        ..
    } = input.contents();
    assert!(problems.is_empty(), "{problems:?}");
    let [source] = &sources[..] else {
        panic!("{sources:?}")
    };
    let checked = source.check(None);
    assert!(checked.errors.is_empty(), "{:?}", checked.errors);
    checked.config.unwrap()
}

/// The code and the position of the first problem.
fn problem(text: &str) -> (&'static str, usize, usize) {
    let input = input(text);
    let Contents {
        sources,
        errors: problems,
        ..
    } = input.contents();
    let found = sources.first().map(|source| source.check(None).errors);
    let mut errors = problems.into_iter().chain(found.unwrap_or_default());
    let (_, first) = errors.next().unwrap();
    (first.code, first.position.line, first.position.column)
}

#[test]
fn every_form_gives_the_same_configuration() {
    let expected = config(CONFIG);
    assert_eq!(expected.pools[0].name, "lan");
    let object = |spec: &str, indent| {
        let text = indented(indent);
        format!(
            "apiVersion: example.com/v1\nkind: Release\nmetadata: {{name: lb}}\nspec:\n{spec}{text}"
        )
    };
    let release = object("  values:\n    configInline:\n", 6);
    for text in [
        config_map(),
        format!("kind: Namespace\n---\n{}", config_map()),
        format!("configInline:\n{}", indented(2)),
        // A chart that depends on MetalLB's.
        format!("metallb:\n  configInline:\n{}", indented(4)),
        object(
            "  source:\n    helm:\n      values: |\n        configInline:\n",
            10,
        ),
        object(
            "  source:\n    helm:\n      valuesObject:\n        configInline:\n",
            10,
        ),
        release.clone(),
        format!("kind: List\nitems:\n- {}", release.replace('\n', "\n  ")),
        serde_json::json!({"kind": "ConfigMap", "data": {"config": CONFIG}}).to_string(),
    ] {
        assert_eq!(config(&text), expected, "{text}");
    }
}

#[test]
fn reads_files_from_windows() {
    let text = config_map().replace('\n', "\r\n");
    let expected = config(CONFIG);
    let utf16 = |bom: &str, bytes: fn(u16) -> [u8; 2]| {
        let units = format!("{bom}{text}");
        units.encode_utf16().flat_map(bytes).collect::<Vec<u8>>()
    };
    for bytes in [
        text.clone().into_bytes(),
        format!("\u{feff}{text}").into_bytes(),
        utf16("\u{feff}", u16::to_le_bytes),
        utf16("\u{feff}", u16::to_be_bytes),
    ] {
        assert_eq!(config(bytes), expected);
    }
}

#[test]
fn names_what_keeps_a_config_map_from_being_read() {
    let map = config_map();
    for (text, expected) in [
        (map.replace("config: |", "config:"), ("not-read", 6, 5)),
        (map.replace("config: |", "lb.yaml: |"), ("not-read", 6, 5)),
        (
            map.replace("ConfigMap", "Configmap"),
            ("unknown-kind", 2, 7),
        ),
        (
            map.replace("apiVersion", "dapiVersion"),
            ("unknown-field", 1, 14),
        ),
        (map.replace("config: |", "config: >"), ("syntax", 6, 5)),
        (
            format!("{map}apiVersion: v1\nkind: Secret\n"),
            ("duplicate-field", 16, 7),
        ),
    ] {
        assert_eq!(problem(&text), expected, "{text}");
    }
}

#[test]
fn finds_a_configuration_that_lost_its_indentation() {
    let lines = |indent: &str| {
        let lines = CONFIG.lines().map(|line| format!("{indent}{line}\n"));
        lines.collect::<String>()
    };
    let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config}\ndata:\n";
    for (text, expected) in [
        // Beside the key, with it, and without it.
        (format!("{map}  config: |\n{}", lines("  ")), &[7, 11][..]),
        (format!("{map} config: |\n{}", lines(" ")), &[7, 11]),
        (format!("{map}{}", lines("  ")), &[6, 10]),
        (format!("{map}  config: |\n{}", lines("")), &[7, 11]),
        (format!("{map}config: |\n{}", lines("")), &[6, 7, 11]),
        (format!("{map}config: |\n{}", lines("  ")), &[6]),
        (format!("{map}  address-pools: |\n    - name: a\n"), &[6]),
        // Kubernetes also refuses other values that are not text.
        (format!("{}  size: 5\n", config_map()), &[15]),
    ] {
        let input = input(&text);
        let Contents {
            sources,
            errors: problems,
            ..
        } = input.contents();
        assert!(sources.is_empty(), "{text}");
        let found = problems.iter().map(|(_, error)| {
            assert_eq!(error.code, "not-read");
            error.position.line
        });
        assert_eq!(found.collect::<Vec<_>>(), expected, "{text}");
    }
}

#[test]
fn positions_are_those_in_the_file() {
    let wrong = |text: String| text.replace("198.51.100.30", "198.51.100");
    let values = format!("helm:\n  values: |\n    configInline:\n{}", indented(6));
    for (text, line, column) in [
        (wrong(CONFIG.to_owned()), 9, 5),
        (wrong(config_map()), 14, 9),
        (wrong(format!("configInline:\n{}", indented(2))), 10, 7),
        (wrong(values), 12, 11),
    ] {
        assert_eq!(problem(&text), ("invalid-cidr", line, column), "{text}");
    }
}

#[test]
fn empty_namespace_is_unknown() {
    for namespace in ["", "~", "null", "\"\""] {
        let text = config_map().replace("namespace: lb", &format!("namespace: {namespace}"));
        let input = input(text);
        assert_eq!(input.source(false).unwrap().unwrap().namespace, "");
    }
}

#[test]
fn folders_can_have_other_files() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    write("template.yaml", "{{ if .Values.x }}\na: [\n");
    write("playbook.yml", "- hosts: all\n");
    write(
        "other.yaml",
        "kind: ConfigMap\nmetadata: {name: app}\ndata: {config: 'debug: true'}\n",
    );
    write("notes.txt", "address-pools: [");
    write("values.yaml", "replicas: 2\nconfigInline: {}\n");
    write("metallb.yaml", &config_map());
    let input = Input::read(folder.path(), &mut std::io::empty()).unwrap();
    let source = input.source(false).unwrap().unwrap();
    assert!(source.name.ends_with("metallb.yaml"));
    assert_eq!(input.contents().sources.len(), 1);
    assert!(input.source(true).unwrap().is_none());
}

#[test]
fn resources_can_be_in_several_files() {
    let folder = tempfile::tempdir().unwrap();
    let pool = |name: &str, addresses: &str| {
        format!(
            "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {{name: {name}}}\nspec: {{addresses: [{addresses}]}}\n"
        )
    };
    fs::write(folder.path().join("a.yaml"), pool("a", "198.51.100.0/28")).unwrap();
    fs::write(folder.path().join("b.yaml"), pool("b", "198.51.100.9/32")).unwrap();
    let input = Input::read(folder.path(), &mut std::io::empty()).unwrap();
    let source = input.source(true).unwrap().unwrap();
    let errors = source.check(None).errors;
    assert_eq!((errors.len(), errors[0].1.code), (1, "cidr-overlap"));
    assert!(errors[0].0.ends_with("b.yaml"));
}
