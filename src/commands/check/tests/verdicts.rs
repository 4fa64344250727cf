//! `valid` means that pools were found and checked. What is not understood is `not checked`, and is never guessed.

use serde_json::Value;

use super::folder::Folder;
use super::{INVALID, VALID, assert_only_lacks_checked_pools, check};

const CONFIG_MAP: &str = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: |
    address-pools:
    - name: lan
      protocol: layer2
      addresses:
      - 192.0.2.10-192.0.2.50
";

fn service(address: &str) -> String {
    let spec = format!("{{type: LoadBalancer, loadBalancerIP: {address}, ports: [{{port: 80}}]}}");
    format!("apiVersion: v1\nkind: Service\nmetadata: {{name: web}}\nspec: {spec}\n")
}

#[test]
fn service_without_pools_is_not_valid_but_passes() {
    let text = service("192.0.2.10");
    let (code, output) = check(&text, &[]);
    assert_eq!(code, VALID);
    assert!(
        output.contains("<stdin>: not checked") && !output.contains("valid"),
        "{output}"
    );
    let report: Value = serde_json::from_str(&check(&text, &["--json"]).1).unwrap();
    assert!(
        report["valid"] == true && report["complete"] == true,
        "{report}"
    );
}

#[test]
fn strict_fails_for_warnings_and_unchecked_input() {
    assert_eq!(check(CONFIG_MAP, &["--strict"]).0, VALID);
    for text in [
        CONFIG_MAP.replace("name: config", "name: pools"),
        format!("{CONFIG_MAP}---\n{}", service("'${ADDRESS}'")),
        service("192.0.2.10"),
    ] {
        assert_eq!(check(&text, &[]).0, VALID);
        assert_eq!(check(&text, &["--strict"]), (INVALID, check(&text, &[]).1));
        assert_eq!(
            check(&text, &["--strict", "--json"]),
            (INVALID, check(&text, &["--json"]).1)
        );
    }
}

#[test]
fn advice_fits_the_kind_of_file_and_the_release() {
    let with = |value: &str| CONFIG_MAP.replace("192.0.2.10-192.0.2.50", value);
    let in_text = format!("- shell: |\n    {}", CONFIG_MAP.replace('\n', "\n    "));
    let heredoc =
        |text: &str| format!("resource \"a\" \"b\" {{\n  yaml_body = <<YAML\n{text}YAML\n}}\n");
    let parameter = "resource \"helm_release\" \"lb\" {\n  set {\n    name = \"configInline.address-pools[0].name\"\n  }\n}\n";
    let from_cluster = "kubectl get -n metallb-system configmaps";
    for (name, text, advice) in [
        (
            "lb.yml.j2",
            &*with("{{ lan }}.10-{{ lan }}.50"),
            "render the template",
        ),
        ("lb.yaml", &with("\"{{ range }}\""), "render the template"),
        (
            "lb.yaml",
            &with("${RANGE:=192.0.2.0/24}"),
            "render the template",
        ),
        ("lb.yaml", &with("$RANGE"), "envsubst"),
        ("lb.yaml", &with("{{ .Values.range }}"), "helm template"),
        ("main.tf", &heredoc(&with("${var.range}")), from_cluster),
        ("main.tf", parameter, from_cluster),
        ("main.tf", &(heredoc(CONFIG_MAP) + parameter), from_cluster),
        (
            "Makefile",
            "lb:\n\thelm install --set configInline.address-pools[0].name=a\n",
            from_cluster,
        ),
        (
            "index.ts",
            "const values = {\n  'address-pools': pools(), // lan\n};\n",
            from_cluster,
        ),
        ("tasks.yml", &in_text, from_cluster),
        (
            "all.yml",
            "metallb_ip_range: 192.0.2.10-192.0.2.50\n",
            from_cluster,
        ),
        (
            "all.yml",
            "lb:\n  address-pools: [{name: a}]\n",
            from_cluster,
        ),
        (
            "all.yml",
            "metallb_config:\n  address_pools: [a]\n",
            "ipaddresspools",
        ),
        (
            "all.yml",
            "metallb_enabled: false\nmetallb_ip_range: [192.0.2.0/24]\n",
            "metallb_enabled",
        ),
        (
            "values.yaml",
            "configInline: |\n  address-pools: []\n",
            "as a mapping",
        ),
        (
            "app.yaml",
            "helm:\n  valueFiles: [a.yaml]\n  parameters:\n  - {name: 'configInline.address-pools[0].name', value: a}\n",
            from_cluster,
        ),
        (
            "kustomization.yaml",
            "configMapGenerator:\n- literals:\n  - 'config=address-pools: []'\n",
            "kubectl kustomize",
        ),
    ] {
        let folder = Folder::new(&[(format!("lb/{name}").as_str(), text)]);
        for start in ["", "/lb", &format!("/lb/{name}")] {
            let (checked, converted) = (folder.check(start, &[]), folder.convert(start));
            if text.contains(CONFIG_MAP) {
                assert_eq!(checked.0, VALID, "{checked:?}");
            } else {
                assert_only_lacks_checked_pools(checked.0, &checked.1);
            }
            assert_eq!(converted.0, 1, "{converted:?}");
            assert!(
                !checked.1.contains("valid") && !converted.1.contains("ferrolb check"),
                "{checked:?}"
            );
            for (_, output) in [checked, converted] {
                assert!(
                    output.contains(advice) && output.contains("[not-checked]"),
                    "{text}: {output}"
                );
                for other in ["envsubst", "ipaddresspools"] {
                    assert_eq!(output.contains(other), advice == other, "{output}");
                }
            }
        }
    }
}

#[test]
fn values_of_a_chart_with_its_own_template_are_named_as_such() {
    let template = CONFIG_MAP.replace("192.0.2.10-192.0.2.50", "{{ .Values.range }}");
    let folder = Folder::new(&[
        ("Chart.yaml", "dependencies: [{name: metallb}]"),
        ("templates/config.yaml", &template),
        ("values.yaml", "metallb: {existingConfigMap: config}"),
        ("values-lab.yaml", "range: 192.0.2.0/24"),
        (
            "values-old.yaml",
            "address-pools: [192.0.2.0/24]\nname: lan",
        ),
    ]);
    for start in ["/values.yaml", "/values-lab.yaml", "/values-old.yaml"] {
        let (checked, converted) = (folder.check(start, &[]), folder.convert(start));
        assert_eq!((checked.0, converted.0), (INVALID, 1));
        for (_, output) in [checked, converted] {
            assert!(
                output.contains("values of the chart in this folder"),
                "{output}"
            );
            assert!(!output.contains("unknown"), "{output}");
        }
    }
}

#[test]
fn files_of_other_programs_are_neither_guessed_nor_listed() {
    let others = [
        ("wireguard.yaml", "peers: [{key: abc}]\nport: 1\n"),
        ("ingress.yaml", "controller: {replicaCount: 2}\n"),
        (
            "daemon.json",
            "{\"default-address-pools\": [{\"size\": 24}]}",
        ),
        (
            "wiki.yaml",
            "kind: ConfigMap\nmetadata: {name: config, namespace: wiki}\ndata: {config: 'debug: true'}\n",
        ),
        ("setup.py", "import os\nprint({1: 2}): [\n"),
        ("comment.sh", "# address-pools:\nls\n"),
        (
            "crd.yaml",
            "kind: CustomResourceDefinition\nspec: {names: {kind: IPAddressPool}}\n",
        ),
    ];
    for (name, text) in others {
        let (code, output) = Folder::new(&[(name, text)]).check(&format!("/{name}"), &[]);
        assert_eq!((code, output.lines().count()), (INVALID, 2), "{output}");
        assert!(
            output.ends_with(&format!("[no-config]\n./{name}: no configuration\n")),
            "{output}"
        );
    }
    let bitnami = (
        "metallb/values.yaml",
        "speaker:\n  image: {registry: docker.io, repository: bitnami/metallb}\n  label: a\n",
    );
    let files = [&others[..], &[bitnami, ("lb/config.yaml", CONFIG_MAP)]].concat();
    let valid = "./lb: valid (pools: 1, peers: 0)\n".to_owned();
    assert_eq!(Folder::new(&files).check("", &["--strict"]), (VALID, valid));
    let (code, output) = check("adress-pools: []\n", &[]);
    assert!(
        code == INVALID && output.contains("`address-pools`"),
        "{output}"
    );
}

#[test]
fn a_folder_has_one_verdict_wherever_the_check_starts() {
    let internal =
        "apiVersion: v1\nkind: Service\nmetadata: {name: a b}\nspec: {ports: [{port: 80}]}\n";
    let folder = Folder::new(&[
        ("lb/config.yaml", CONFIG_MAP),
        ("lb/mail.yaml", &service("192.0.2.99")),
        ("lb/internal.yaml", internal),
        ("lesson1/web.yaml", &service("192.0.2.10")),
        (
            "lesson2/web.yaml",
            &service("192.0.2.10").replace("web", "shop"),
        ),
    ]);
    let (code, alone) = folder.check("/lb", &[]);
    assert!(
        code == INVALID && alone.ends_with("./lb: invalid (errors: 2)\n"),
        "{alone}"
    );
    let rest = "other files: valid (Services: 2, with the pools of ./lb)\n2 groups of files: 1 with errors, 0 not fully checked\n";
    let (code, output) = folder.check("", &[]);
    let (notes, others): (Vec<&str>, Vec<&str>) = output
        .split_inclusive('\n')
        .partition(|line| line.contains("[service-clash]"));
    assert_eq!(
        (code, notes.len(), others.concat()),
        (INVALID, 1, alone + rest)
    );

    let folder = Folder::new(&[
        ("kustomization.yaml", "resources: [config.yaml]"),
        ("config.yaml", CONFIG_MAP),
    ]);
    let valid = (
        VALID,
        "./kustomization.yaml: valid (pools: 1, peers: 0)\n".to_owned(),
    );
    assert_eq!(folder.check("", &[]), valid);
    assert_eq!(folder.check("/kustomization.yaml", &[]), valid);
    assert_eq!(
        folder.convert("/kustomization.yaml"),
        folder.convert("/config.yaml")
    );
}

#[test]
fn services_in_other_folders_are_compared_with_the_only_configuration() {
    let outside = service("192.0.2.99");
    let check = |other: &str| {
        let files = [
            ("a/lb.yaml", CONFIG_MAP),
            ("b/lb.yaml", other),
            ("dns/dns.yaml", &outside),
        ];
        Folder::new(&files).check("", &[])
    };
    for other in ["", CONFIG_MAP] {
        let (code, output) = check(other);
        assert!(
            code == INVALID && output.contains("[address-not-allowed]\n./dns: invalid"),
            "{output}"
        );
    }
    for last in ["2.60", "2.${LAST}"] {
        let (code, output) = check(&CONFIG_MAP.replace("2.50", last));
        assert!(
            code == VALID && output.contains("other files: not checked"),
            "{output}"
        );
    }
}

#[test]
fn an_invisible_character_is_named_wherever_it_replaces_a_space() {
    let spaces = CONFIG_MAP.match_indices(' ').map(|(offset, _)| offset);
    let start = CONFIG_MAP.find("data:\n").unwrap();
    for offset in spaces.filter(|offset| *offset > start) {
        let mut text = CONFIG_MAP.to_owned();
        text.replace_range(offset..=offset, "\u{a0}");
        let line = text[..offset].matches('\n').count() + 1;
        let (code, output) = check(&text, &[]);
        let place = format!("<stdin>:{line}:");
        let is_named = |line: &str| line.starts_with(&place) && line.contains("U+00A0");
        assert!(
            code == INVALID && output.lines().any(is_named),
            "{text}{output}"
        );
    }
}

#[test]
fn the_variables_of_a_file_are_one_warning_with_advice_for_its_objects() {
    let template = service("'{{ address }}'").replace("name: web", "name: '{{ name }}'");
    let (code, output) = check(&template, &[]);
    assert_eq!((code, output.lines().count()), (VALID, 2), "{output}");
    assert!(!output.contains("configmaps"), "{output}");
}

#[test]
fn a_password_with_a_dollar_sign_excuses_no_error_below_it() {
    let (code, output) = check("peers:\n- password: pa$sword\n    my-asn: 1\n", &[]);
    assert!(code == INVALID && output.contains("[syntax]"), "{output}");
}

#[test]
fn a_variable_excuses_only_the_errors_that_it_causes() {
    let broken = CONFIG_MAP.replace("kind:", "  kind:");
    for other in ["# {{ example }}", "summary: '{{ $labels.pool }}'"] {
        let (code, output) = check(&format!("{broken}{other}\n"), &[]);
        assert!(code == INVALID && output.contains("[syntax]"), "{output}");
    }
    let (code, output) = check(
        &CONFIG_MAP.replace("metallb-system}", "{{ team }}-lb}"),
        &[],
    );
    assert_only_lacks_checked_pools(code, &output);
    assert!(output.contains("render the template"), "{output}");
}
