//! The places in which users of MetalLB 0.12 keep their configuration, through `ferrolb check` and `ferrolb migrate convert`.

use serde_json::json;

use super::folder::Folder;
use super::{INVALID, VALID};

const RANGE: &str = "192.0.2.10-192.0.2.50";

const CONFIG: &str = "\
peers:
- {peer-address: 198.51.100.1, peer-asn: 64513, my-asn: 64512}
address-pools:
- name: lan
  protocol: bgp
  auto-assign: false
  addresses:
  - 192.0.2.10-192.0.2.50
";

const PARAMETERS: [(&str, &str); 7] = [
    ("address-pools[0].addresses[0]", RANGE),
    ("address-pools[0].name", "lan"),
    ("address-pools[0].protocol", "bgp"),
    ("address-pools[0].auto-assign", "false"),
    ("peers[0].peer-address", "198.51.100.1"),
    ("peers[0].peer-asn", "64513"),
    ("peers[0].my-asn", "64512"),
];

const KUBESPRAY: &str = "\
metallb_enabled: true
metallb_pool_name: lan
metallb_protocol: bgp
metallb_auto_assign: false
metallb_ip_range:
  - \"192.0.2.10-192.0.2.50\"
metallb_peers:
  - {peer_address: 198.51.100.1, peer_asn: '64513', my_asn: 64512}
";

const NEW_KUBESPRAY: &str = "\
metallb_enabled: true
metallb_config:
  speaker:
    nodeselector: {edge: 'yes'}
  address_pools:
    lan:
      ip_range:
      - 192.0.2.10-192.0.2.50
    routed: {ip_range: [203.0.113.0/24], auto_assign: false}
  layer2: [lan]
  layer3:
    defaults: {peer_port: 179, hold_time: 120s}
    communities: {office: '64512:7'}
    metallb_peers:
      router:
        peer_address: 198.51.100.1
        peer_asn: 64513
        my_asn: 64512
        aggregation_length: 24
        communities: [office]
        address_pool: [routed]
";

fn indent(text: &str, width: usize) -> String {
    let lines = text.lines();
    lines.map(|line| format!("{:width$}{line}\n", "")).collect()
}

fn values() -> String {
    format!("configInline:\n{}", indent(CONFIG, 2))
}

fn config_map(name: &str) -> String {
    let text = indent(CONFIG, 4);
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata:\n  config: |\n{text}"
    )
}

fn application(helm: &str) -> String {
    let helm = indent(helm, 6);
    format!("kind: Application\nmetadata: {{name: lb}}\nspec:\n  source:\n    helm:\n{helm}")
}

fn parameters(all: &[(&str, &str)]) -> String {
    let line = |(name, value): &(&str, &str)| {
        format!("- {{name: 'configInline.{name}', value: '{value}'}}\n")
    };
    format!("parameters:\n{}", all.iter().map(line).collect::<String>())
}

fn k3s(kind: &str, spec: &str) -> String {
    let spec = indent(spec, 2);
    format!(
        "apiVersion: helm.cattle.io/v1\nkind: {kind}\nmetadata: {{name: metallb}}\nspec:\n{spec}"
    )
}

fn block(key: &str, text: &str) -> String {
    format!("{key}: |\n{}", indent(text, 2))
}

fn terraform(attribute: &str, text: &str) -> String {
    let text = indent(text, 4);
    format!("resource \"example\" \"lb\" {{\n  {attribute}<<-YAML\n{text}  YAML\n  ]\n}}\n")
}

/// Sets of files with the same configuration. The first file has the address range.
fn forms() -> Vec<Vec<(&'static str, String)>> {
    let set: String = PARAMETERS
        .iter()
        .map(|(name, value)| format!("  configInline.{name}: {value}\n"))
        .collect();
    let other_range = values().replace(RANGE, "not an address");
    let only_pools = format!(
        "configInline:\n{}",
        indent(&CONFIG[CONFIG.find("address-pools").unwrap()..], 2)
    );
    let one_address = parameters(&[("address-pools[0].addresses", &format!("{{{RANGE}}}"))]);
    let chart = k3s("HelmChart", &block("valuesContent", &other_range));
    let overrides = k3s("HelmChartConfig", &block("valuesContent", &only_pools));
    let workload = "kind: DaemonSet\nmetadata: {name: metallb-speaker}\nspec:\n  template:\n    spec:\n      containers:\n      - args:\n        - --config\n        - pools\n";
    let item = json!({"metadata": {"name": "config"}, "data": {"config": CONFIG}});
    let list = json!({"apiVersion": "v1", "kind": "ConfigMapList", "items": [item]});
    let task = format!(
        "- k8s:\n    definition:\n{}",
        indent(&config_map("config"), 6)
    );
    let kustomization = format!(
        "helmCharts:\n- name: metallb\n  valuesInline:\n{}",
        indent(&values(), 4)
    );
    let (variables, protocol) = KUBESPRAY.split_at(KUBESPRAY.find("metallb_peers").unwrap());
    vec![
        vec![("lb/addons.yml", KUBESPRAY.to_owned())],
        vec![
            ("lb/addons.yml", variables.to_owned()),
            ("lb/bgp.yml", protocol.to_owned()),
        ],
        vec![("lb/app.yaml", application(&parameters(&PARAMETERS)))],
        vec![(
            "lb/app.yaml",
            application(&(one_address + &block("values", &other_range))),
        )],
        vec![("lb/chart.yaml", k3s("HelmChart", &format!("set:\n{set}")))],
        vec![
            ("lb/overrides.yaml", overrides.clone()),
            ("lb/chart.yaml", chart.clone()),
        ],
        vec![("lb/overrides.yaml", overrides), ("base/chart.yaml", chart)],
        vec![
            (
                "lb/values.yaml",
                format!("controller: {{own: 1}}\nmetallb:\n{}", indent(&values(), 2)),
            ),
            (
                "lb/Chart.yaml",
                "dependencies: [{name: metallb}]".to_owned(),
            ),
        ],
        vec![("lb/main.tf", terraform("values = [", &values()))],
        vec![("lb/main.tf", terraform("config = [", CONFIG))],
        vec![(
            "lb/main.tf",
            terraform("yaml_body = [", &config_map("config")),
        )],
        vec![(
            "lb/install.sh",
            format!(
                "#!/bin/sh\nhelm install lb metallb/metallb -f - <<EOF\n{}EOF\n",
                values()
            ),
        )],
        vec![
            ("lb/pools.yaml", config_map("pools")),
            ("lb/speaker.yaml", workload.to_owned()),
        ],
        vec![
            ("lb/pools.yaml", config_map("pools")),
            ("lb/values.yaml", "existingConfigMap: pools".to_owned()),
        ],
        vec![("lb/list.json", format!("{list:#}"))],
        vec![("lb/tasks.yml", task)],
        vec![("lb/kustomization.yaml", kustomization)],
    ]
}

#[test]
fn every_form_is_checked_and_converted_like_the_config_map() {
    let (_, expected) = Folder::new(&[("config.yaml", config_map("config"))]).convert("");
    assert!(expected.contains("autoAssign: false") && expected.contains("myASN: 64512"));
    for files in forms() {
        let from_windows = |(name, text): &(&'static str, String)| {
            (*name, format!("\u{feff}{}", text.replace('\n', "\r\n")))
        };
        for files in [files.iter().map(from_windows).collect(), files] {
            let folder = Folder::new(&files);
            let (code, output) = folder.check("", &["--strict"]);
            assert_eq!(code, VALID, "{files:?}: {output}");
            assert!(
                output.ends_with(": valid (pools: 1, peers: 1)\n"),
                "{files:?}: {output}"
            );
            assert_eq!(folder.convert(""), (0, expected.clone()), "{files:?}");
        }
    }
}

#[test]
fn an_error_in_any_form_has_its_line_in_both_commands() {
    for mut files in forms() {
        let (name, text) = &mut files[0];
        *text = text.replace(RANGE, "192.0.2.50-192.0.2.10");
        let line = text
            .lines()
            .position(|line| line.contains("2.50-"))
            .unwrap()
            + 1;
        let name = *name;
        let folder = Folder::new(&files);
        let (code, checked) = folder.check("", &[]);
        assert_eq!(code, INVALID, "{files:?}: {checked}");
        assert!(
            checked.starts_with(&format!("./{name}:{line}:")),
            "{line}: {checked}"
        );
        let (code, converted) = folder.convert("");
        assert_eq!(code, 1);
        assert!(
            converted.starts_with(&format!("error: ./{name}: line {line},")),
            "{converted}"
        );
        for output in [checked, converted] {
            assert!(output.contains("[invalid-cidr]"), "{output}");
        }
    }
}

#[test]
fn kubesprays_custom_resources_are_checked() {
    let check = |text: &str| Folder::new(&[("addons.yml", text)]).check("/addons.yml", &[]);
    let valid = "./addons.yml: valid (pools: 2, peers: 1)\n";
    assert_eq!(check(NEW_KUBESPRAY), (VALID, valid.to_owned()));
    for (from, to, line, code) in [
        ("2.50", "2.5", 8, "[invalid-cidr]"),
        ("layer2: [lan]", "layer2: [wan]", 10, "[selects-nothing]"),
        ("120s", "1s", 12, "error"),
        ("[office]", "[home]", 20, "error"),
    ] {
        let (_, output) = check(&NEW_KUBESPRAY.replace(from, to));
        let start = format!("./addons.yml:{line}:");
        let mut lines = output.lines();
        assert!(
            lines.any(|line| line.starts_with(&start) && line.contains(code)),
            "{output}"
        );
    }
    let (code, output) = Folder::new(&[("addons.yml", NEW_KUBESPRAY)]).convert("");
    assert!(
        code == 1 && output.contains("nothing to convert"),
        "{output}"
    );
}

#[test]
fn kubesprays_defaults_and_additional_pools_apply() {
    let variables = "metallb_ip_range: [192.0.2.0/28]\nmetallb_additional_address_pools:\n  extra: {ip_range: [192.0.2.16/28], protocol: layer2, auto_assign: 'false'}\n";
    let template = "address-pools:\n{% for range in metallb_ip_range %}\n";
    let folder = Folder::new(&[
        ("inventory/home/addons.yml", variables),
        (
            "inventory/sample/addons.yml",
            "metallb_enabled: false\n# metallb_ip_range:\n",
        ),
        (
            "roles/kubernetes-apps/metallb/templates/config.yml.j2",
            template,
        ),
    ]);
    let config = "address-pools:\n- {name: loadbalanced, protocol: layer2, addresses: [192.0.2.0/28]}\n- {name: extra, protocol: layer2, addresses: [192.0.2.16/28], auto-assign: false}\n";
    let (code, expected) = Folder::new(&[("config.yaml", config)]).convert("");
    assert_eq!(code, 0);
    assert_eq!(folder.convert(""), (0, expected));
}

#[test]
fn typed_lists_of_resources_and_services_are_read() {
    let list = |version: &str, kind: &str, spec| {
        let items = [json!({"metadata": {"name": "lan"}, "spec": spec})];
        json!({"apiVersion": version, "kind": kind, "metadata": {}, "items": items}).to_string()
    };
    let service = json!({"type": "LoadBalancer", "ports": [{"port": 80}]});
    let folder = Folder::new(&[
        (
            "a.json",
            list(
                "metallb.io/v1beta1",
                "IPAddressPoolList",
                json!({"addresses": [RANGE]}),
            ),
        ),
        (
            "b.json",
            list("metallb.io/v1beta1", "L2AdvertisementList", json!({})),
        ),
        ("c.json", list("v1", "ServiceList", service)),
    ]);
    let valid = ".: valid (pools: 1, peers: 0, Services: 1)\n";
    assert_eq!(folder.check("", &[]), (VALID, valid.to_owned()));
}

#[test]
fn malformed_parameters_are_errors() {
    let deep = "a.".repeat(10_000);
    for name in [
        "address-pools[4000000000].name",
        "address-pools[x]",
        "peers[0",
        ".",
        &deep,
    ] {
        let folder = Folder::new(&[("metallb.yaml", application(&parameters(&[(name, "a")])))]);
        let (code, output) = folder.check("", &[]);
        assert!(
            code == INVALID && output.contains("[invalid-value]"),
            "{output}"
        );
    }
}

#[test]
fn values_in_a_helm_chart_of_k3s_have_their_names_checked() {
    let chart = k3s(
        "HelmChart",
        &block("valuesContent", "speaker:\n  tolerationz: []"),
    );
    let folder = Folder::new(&[("chart.yaml", chart), ("config.yaml", config_map("config"))]);
    // The chart alone has no pools.
    for (start, expected) in [("", VALID), ("/chart.yaml", INVALID)] {
        let (code, output) = folder.check(start, &[]);
        assert_eq!(code, expected);
        assert!(output.starts_with("./chart.yaml:7:20: warning"), "{output}");
    }
}

#[test]
fn another_name_of_the_config_map_needs_something_that_selects_it() {
    for (argument, is_selected) in [
        ("- --config=pools", true),
        ("- --config=other", false),
        ("# --config=pools", false),
    ] {
        let workload =
            format!("kind: Deployment\nmetadata: {{name: metallb}}\nargs:\n{argument}\n");
        let folder = Folder::new(&[("pools.yaml", config_map("pools")), ("pods.yaml", workload)]);
        for start in ["", "/pools.yaml"] {
            for (_, output) in [folder.check(start, &[]), folder.convert(start)] {
                assert_eq!(output.contains("[not-read]"), !is_selected, "{output}");
            }
        }
    }
}

#[test]
fn rendered_chart_with_another_config_map_has_one_verdict_and_no_warning() {
    let workload = "kind: Deployment\nmetadata: {name: metallb-controller}\nspec:\n  template:\n    spec:\n      containers:\n      - {name: controller, args: [--port=7472, --config=pools]}\n";
    let rendered = format!("{}---\n{workload}", config_map("pools"));
    let folder = Folder::new(&[
        ("lb/kustomization.yaml", "resources: [rendered.yaml]"),
        ("lb/rendered.yaml", &rendered),
    ]);
    let valid = "./lb/kustomization.yaml: valid (pools: 1, peers: 1)\n";
    for start in ["", "/lb", "/lb/kustomization.yaml"] {
        assert_eq!(
            folder.check(start, &["--strict"]),
            (VALID, valid.to_owned())
        );
        let (code, output) = folder.convert(start);
        assert!(code == 0 && !output.contains("[not-read]"), "{output}");
    }
}

#[test]
fn helm_parameters_are_read_wherever_the_commands_start() {
    let folder = Folder::new(&[("apps/lb/app.yaml", application(&parameters(&PARAMETERS)))]);
    for start in ["", "/apps/lb", "/apps/lb/app.yaml"] {
        let (code, output) = folder.check(start, &["--strict"]);
        assert!(
            code == VALID && output.ends_with("valid (pools: 1, peers: 1)\n"),
            "{output}"
        );
        let (code, output) = folder.convert(start);
        assert!(code == 0 && output.contains(RANGE), "{output}");
    }
}

#[test]
fn convert_asks_for_one_of_several_configurations() {
    let (home, office) = (
        config_map("config"),
        config_map("config").replace("2.50", "2.60"),
    );
    let (code, output) = Folder::new(&[("a/lb.yaml", &home), ("b/lb.yaml", &office)]).convert("");
    assert_eq!(code, 1);
    assert!(output.contains("./a/lb.yaml, ./b/lb.yaml"), "{output}");
    let template = office.replace("2.60", "2.{{ .Values.last }}");
    let (code, output) = Folder::new(&[("a/lb.yaml", &home), ("b/lb.yaml", &template)]).convert("");
    assert_eq!(code, 1);
    assert!(
        output.contains("./a/lb.yaml") && output.contains("helm template"),
        "{output}"
    );

    let expected = Folder::new(&[("lb.yaml", &home)]).convert("");
    let parameters = application(&parameters(&PARAMETERS));
    for files in [
        [("a/lb.yaml", &home), ("copy/lb.yaml", &home)],
        [("lb.yaml", &home), ("b/lb.yaml", &home)],
        [("values.yaml", &values()), ("app.yaml", &parameters)],
    ] {
        assert_eq!(Folder::new(&files).convert(""), expected, "{files:?}");
    }
}

#[test]
fn convert_fails_if_there_is_nothing_to_convert() {
    for text in [
        "kind: ConfigMap\nmetadata: {name: config}\ndata: {config: ''}\n",
        "address-pools: []\n",
        "configInline: {}\n",
        "speaker: {logLevel: warn}\n",
    ] {
        for start in ["", "/lb.yaml"] {
            let (code, output) = Folder::new(&[("lb.yaml", text)]).convert(start);
            assert!(
                code == 1 && output.contains("nothing to convert"),
                "{text}: {output}"
            );
        }
    }
}
