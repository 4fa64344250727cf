//! Folders and formats as people keep them.

use super::folder::Folder;
use super::{INVALID, VALID, assert_only_lacks_checked_pools, check, diagnostics};

const POOL: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec:
  addresses:
  - 192.0.2.10-192.0.2.50
status: {}
";

const ADVERTISEMENT: &str = "\
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
";

fn broken(text: &str) -> String {
    text.replace("2.50", "2.500")
}

/// Checks a folder with these files, or the subfolder `start`. Paths in the output start with `.`.
fn check_folder(files: &[(&str, &str)], start: &str) -> (u8, String) {
    Folder::new(files).check(start, &[])
}

#[test]
fn pools_and_advertisements_in_subfolders_are_one_configuration() {
    let other_application =
        "kind: ConfigMap\nmetadata: {name: config}\ndata: {config: 'not for metallb'}\n";
    let files = |pool| {
        [
            ("metallb/pools/lan.yaml", pool),
            ("metallb/advertisements/lan.YML", ADVERTISEMENT),
            ("wiki/config.yaml", other_application),
            ("README.md", "apiVersion: metallb.io/v1beta1 {{"),
            (".old/lan.yaml", "address-pools: ["),
        ]
    };
    let expected = "./metallb/pools: valid (pools: 1, peers: 0)\n".to_owned();
    assert_eq!(check_folder(&files(POOL), ""), (VALID, expected));
    let (code, output) = check_folder(&files(&broken(POOL)), "");
    assert_eq!(code, INVALID);
    assert!(
        output.starts_with("./metallb/pools/lan.yaml:6:5: error"),
        "{output}"
    );
}

#[test]
fn each_overlay_is_a_configuration_of_its_own() {
    let overlay = "resources: [../../base, pool.yaml, 'https://example.com/metallb.yaml']";
    let broken = broken(POOL);
    let files = [
        (
            "base/kustomization.yaml",
            "resources: [advertisement.yaml, ../base]",
        ),
        ("base/advertisement.yaml", ADVERTISEMENT),
        ("clusters/a/kustomization.yaml", overlay),
        ("clusters/a/pool.yaml", POOL),
        ("clusters/b/kustomization.yaml", overlay),
        ("clusters/b/pool.yaml", &broken),
    ];
    let valid = "./clusters/a/kustomization.yaml: valid (pools: 1, peers: 0)\n";
    assert_eq!(
        check_folder(&files, "/clusters/a"),
        (VALID, valid.to_owned())
    );
    let (code, output) = check_folder(&files, "");
    assert_eq!(code, INVALID);
    assert!(output.starts_with(valid), "{output}");
    assert!(
        output.ends_with("2 groups of files: 1 with errors, 0 not fully checked\n"),
        "{output}"
    );
}

#[test]
fn files_that_define_the_same_pool_are_alternatives() {
    let files = [
        ("home.yaml", POOL),
        ("office.yaml", POOL),
        ("layer2.yaml", ADVERTISEMENT),
    ];
    let (code, output) = check_folder(&files, "");
    assert_eq!(code, VALID);
    assert_eq!(
        output.matches("[several-configurations]").count(),
        2,
        "{output}"
    );
}

#[test]
fn skipped_input_is_a_warning_and_not_valid() {
    let with = |value: &str| POOL.replace("192.0.2.10-192.0.2.50", value);
    let terraform = "resource \"kubernetes_manifest\" \"lan\" {\n  manifest = { apiVersion = \"metallb.io/v1beta1\" }\n}\n";
    let jinja = POOL.replace("  - 192", "{% for range in ranges %}\n  - 192");
    let in_text = format!("manifests: |\n  {}", POOL.replace('\n', "\n  "));
    for (name, text, advice) in [
        ("pool.yaml", &*with("${RANGE}"), "envsubst"),
        ("pool.yaml", &with("\"{{ metallb_range }}\""), "render"),
        (
            "templates/pool.yaml",
            &with("{{ .Values.range }}"),
            "helm template",
        ),
        (
            "pool.enc.yaml",
            &format!(
                "{}sops:\n  version: 3.9.0\n",
                with("ENC[AES256_GCM,data:AA==]")
            ),
            "sops -d",
        ),
        ("templates/pool.yaml.j2", &jinja, "Jinja"),
        ("main.tf", terraform, "Terraform"),
        (
            "pool.jsonnet",
            "local a = 1;\n{ apiVersion: 'metallb.io/v1beta1' }: :",
            "not YAML",
        ),
        ("values.yaml", &in_text, "inside a text"),
    ] {
        for start in [String::new(), format!("/{name}")] {
            let (code, output) = check_folder(&[(name, text)], &start);
            assert_only_lacks_checked_pools(code, &output);
            assert!(
                output.contains(advice) && output.contains("[not-checked]"),
                "{output}"
            );
            assert!(!output.contains("valid"), "{output}");
        }
    }
}

#[test]
fn patches_make_the_result_incomplete() {
    let placeholder = POOL.replace("192.0.2.10-192.0.2.50", "REPLACED");
    let files = [
        (
            "kustomization.yaml",
            "resources: [pool.yaml]\npatches: [{path: patch.yaml}]",
        ),
        ("pool.yaml", &placeholder),
        ("patch.yaml", POOL),
    ];
    let (code, output) = check_folder(&files, "");
    assert_only_lacks_checked_pools(code, &output);
    assert!(
        output.contains("kubectl kustomize") && !output.contains(": valid"),
        "{output}"
    );
}

#[test]
fn objects_are_found_in_tasks_fences_and_commands() {
    let objects = format!("{POOL}---\n{ADVERTISEMENT}");
    let task = |object: &str| {
        format!(
            "- kubernetes.core.k8s:\n    definition:\n      {}\n",
            object.trim().replace('\n', "\n      ")
        )
    };
    for (text, line) in [
        (task(POOL) + &task(ADVERTISEMENT), 8),
        (
            format!("Apply this:\n```yaml\n{objects}```\nThen run:\n```\nkubectl get pods\n```\n"),
            8,
        ),
        (
            format!("cat <<'EOF' | kubectl apply -f -\n{objects}EOF\n"),
            7,
        ),
        (
            format!("```sh\nkubectl apply -f - <<EOF\n{objects}EOF\n```\n"),
            8,
        ),
        (format!("$ cat pool.yaml\n{objects}"), 7),
        (format!("```\nkind: [\n```\n```\n{objects}```\n"), 10),
    ] {
        assert_eq!(diagnostics(&text), [], "{text}");
        let found = diagnostics(&broken(&text));
        assert_eq!((found[0].0, &*found[0].2), (line, "invalid-cidr"), "{text}");
    }
}

#[test]
fn wrong_groups_and_kinds_are_errors() {
    for (from, to, advice) in [
        ("metallb.io", "metalb.io", "apiVersion: metallb.io/v1beta1"),
        ("metallb.io/v1beta1", "v1", "apiVersion: metallb.io/v1beta1"),
        ("v1beta1", "v1beta2", "write metallb.io/v1beta1"),
        ("L2Advertisement", "ArpAnnouncer", "MetalLB has the kinds"),
        (
            "metallb.io/v1beta1\nkind: L2Advertisement",
            "rules.metallb.io/v1\nkind: Policy",
            "MetalLB has the kinds",
        ),
    ] {
        let (code, output) = check(
            &format!("{POOL}---\n{}", ADVERTISEMENT.replace(from, to)),
            &[],
        );
        assert_eq!(code, INVALID);
        assert!(
            output.contains(advice) && !output.contains(": valid"),
            "{output}"
        );
    }
}

#[test]
fn values_of_metallbs_chart_are_known_and_flags_lead_to_their_values() {
    let values = "_limits: &limits {cpu: 1}\nfrrk8s: {enabled: false}\nspeaker: {reloader: {resources: *limits}}\n";
    assert_eq!(diagnostics(values), [(0, 0, "no-config".to_owned())]);
    let (_, output) = check(&format!("{values}ignore-exclude-lb: true\n"), &[]);
    assert!(output.contains("`speaker.ignoreExcludeLB`"), "{output}");
}

#[test]
fn values_that_the_chart_lists_as_without_effect_are_known() {
    let notes = include_str!("../../../../charts/ferrolb/templates/NOTES.txt");
    let (_, paths) = notes.split_once(r#"splitList " " ""#).unwrap();
    let paths: Vec<&str> = paths.split_once('"').unwrap().0.split(' ').collect();
    assert!(paths.contains(&"speaker.frr.securityContext"), "{paths:?}");
    let rendered = [
        "controller.revisionHistoryLimit",
        "speaker.revisionHistoryLimit",
    ];
    for path in paths.into_iter().chain(rendered) {
        let value = path
            .rsplit('.')
            .fold("1".to_owned(), |value, key| format!("{{{key}: {value}}}"));
        let pools = "configInline: {address-pools: [{name: a, protocol: layer2, addresses: [192.0.2.0/24]}]}";
        let values = format!("{pools}\n{}\n", &value[1..value.len() - 1]);
        assert_eq!(diagnostics(&values), [], "{path}");
    }
}

#[test]
fn fields_of_the_first_releases_lead_to_their_new_names() {
    let (_, output) = check(
        "address-pools: [{name: a, protocol: arp, cidr: [192.0.2.0/24]}]",
        &[],
    );
    assert!(
        output.contains("`addresses`") && output.contains("`layer2`"),
        "{output}"
    );
}

#[test]
fn same_key_in_a_file_of_another_application_is_ignored() {
    let values = "metallb:\n  configInline:\n    address-pools:\n    - {name: lan, protocol: layer2, addresses: [192.0.2.64/27]}\n";
    for (name, text) in [
        (
            "tunnel/values.yaml",
            "configInline: |\n  [tunnel]\n  port = 7000\n",
        ),
        ("tunnel/values.yaml", "configInline: {port: 7000}\n"),
        (
            "tunnel/templates/config.yaml",
            "port: {{ .Values.configInline.port }}\n",
        ),
        ("tunnel.yaml", "configInline: {port: 7000}\n"),
        (
            "tunnel.yaml",
            "kind: ConfigMap\nmetadata: {name: config}\ndata: {config: 'port: 7000'}\n",
        ),
    ] {
        let chart = "apiVersion: v2\nname: tunnel\n";
        let files = [
            ("balancer/values.yaml", values),
            ("tunnel/Chart.yaml", chart),
            (name, text),
        ];
        let folder = Folder::new(&files);
        let (code, output) = folder.check("", &["--strict"]);
        assert!(code == VALID && !output.contains("tunnel"), "{output}");
        let (code, output) = folder.convert("");
        assert!(code == 0 && output.contains("192.0.2.64/27"), "{output}");
    }
}

#[test]
fn values_that_may_be_for_metallb_are_never_ignored() {
    for (name, text) in [
        ("metallb/values.yaml", "configInline: {pools: []}\n"),
        (
            "lb/values.yaml",
            "configInline: {pools: [{protocol: layer2}]}\n",
        ),
        ("lb/values.yaml", "speaker: {}\nconfigInline: {pools: []}\n"),
        ("lb/values.yaml", "configInline: ${POOLS}\n"),
    ] {
        let (_, output) = check_folder(&[(name, text)], "");
        assert!(output.contains(&format!("./{name}:")), "{output}");
    }
}

#[test]
fn verdict_blames_only_the_file_with_the_error() {
    let service = "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {ipFamily: IPv4}\n";
    let (other_pool, broken_pool) = (POOL.replace("2.50", "2.60"), broken(POOL));
    let kustomization = "resources: [pool.yaml]\n";
    for (files, verdicts) in [
        (
            &[
                ("a.yaml", POOL),
                ("b.yaml", &other_pool),
                ("web.yaml", service),
            ][..],
            &[
                "./a.yaml: 1 error in ./web.yaml",
                "./b.yaml: 1 error in ./web.yaml",
            ][..],
        ),
        (
            &[("a.yaml", POOL), ("b.yaml", &broken_pool)],
            &["./b.yaml: invalid (errors: 1)"],
        ),
        (
            &[
                ("kustomization.yaml", kustomization),
                ("pool.yaml", &broken_pool),
            ],
            &["./kustomization.yaml: 1 error in ./pool.yaml"],
        ),
    ] {
        let (code, output) = check_folder(files, "");
        let found: Vec<&str> = output
            .lines()
            .filter(|line| line.contains("invalid (") || line.contains(" error in "))
            .collect();
        assert_eq!((code, &*found), (INVALID, verdicts), "{output}");
    }
}
