//! IPs that Kustomize patches and Helm values request.

use serde_json::Value;

use super::folder::Folder;
use super::{INVALID, VALID};

const POOLS: &str = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.64/27]}]\n";

fn service(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec: {{ports: [{{port: 53}}], {spec}}}\n"
    )
}

/// A base with these Services, and an overlay that ends with `patches`. `patch.yaml` requests an IP for the Service `dns`.
fn overlay(services: &str, patches: &str) -> Folder {
    Folder::new(&[
        ("balancer/config.yaml", POOLS),
        ("base/kustomization.yaml", "resources: [services.yaml]"),
        ("base/services.yaml", services),
        (
            "site/kustomization.yaml",
            &format!("resources: [../base]\n{patches}"),
        ),
        (
            "site/patch.yaml",
            "kind: Service\nmetadata: {name: dns}\nspec: {loadBalancerIP: 192.0.2.70}",
        ),
    ])
}

/// Severity, code and object of each error and warning.
fn problems(folder: &Folder) -> Vec<String> {
    let (_, output) = folder.check("", &["--json"]);
    let report: Value = serde_json::from_str(&output).unwrap();
    let describe = |problem: &Value| {
        let parts = ["severity", "code", "path"].map(|key| problem[key].as_str().unwrap());
        parts.join(" ").trim_end().to_owned()
    };
    report["diagnostics"]
        .as_array()
        .unwrap()
        .iter()
        .map(describe)
        .collect()
}

/// The ways to change the IP of the Service `dns`, and of no other.
const PATCHES: [&str; 7] = [
    "patches: [{path: patch.yaml}]",
    "patchesStrategicMerge: [patch.yaml]",
    "patches:\n- patch: |-\n    kind: Service\n    metadata: {name: dns}\n    spec: {loadBalancerIP: 192.0.2.70}",
    "patchesStrategicMerge:\n- |-\n  kind: Service\n  metadata: {name: dns, annotations: {metallb.universe.tf/address-pool: lan}}",
    "patches:\n- target: {kind: Service, name: d.s}\n  patch: '[{op: add, path: /metadata/annotations/metallb.io~1address-pool, value: lan}]'",
    "patchesJson6902:\n- target: {version: v1, kind: Service, name: dns}\n  patch: '[{op: remove, path: /spec/loadBalancerIP}]'",
    "replacements:\n- source: {kind: ConfigMap, name: site, fieldPath: data.ip}\n  targets: [{select: {kind: Service, name: dns}, fieldPaths: [spec.loadBalancerIP]}]",
];

#[test]
fn patch_of_a_services_ip_is_reported() {
    let common = "commonAnnotations: {metallb.universe.tf/address-pool: other}";
    for patches in PATCHES.into_iter().chain([common]) {
        let folder = overlay(&service("dns", "type: LoadBalancer"), patches);
        assert_eq!(problems(&folder), ["warning not-checked"], "{patches}");
        let (code, output) = folder.check("", &[]);
        assert!(
            code == VALID && output.contains("partly checked"),
            "{output}"
        );
        assert_eq!(folder.check("", &["--strict"]).0, INVALID, "{patches}");
        // The pools are as the files say.
        assert_eq!(folder.convert("").0, VALID, "{patches}");
    }
}

#[test]
fn patch_excuses_only_the_ip_of_its_own_service() {
    let placeholder = "type: LoadBalancer, loadBalancerIP: 198.51.100.1";
    let services = [
        service(
            "dns",
            &format!("{placeholder}, externalTrafficPolicy: local"),
        ),
        service("dns-tcp", placeholder),
    ];
    for patches in PATCHES {
        let mut found = problems(&overlay(&services.join("---\n"), patches));
        found.sort();
        let expected = [
            "error address-not-allowed Service dns-tcp",
            "error invalid-value Service dns",
            "warning not-checked",
            "warning not-checked Service dns",
        ];
        assert_eq!(found, expected, "{patches}");
    }
}

#[test]
fn patch_that_leaves_the_ip_alone_changes_nothing() {
    let patch = |spec: &str| {
        format!("patches:\n- patch: '{{kind: Service, metadata: {{name: dns}}, spec: {{{spec}}}}}'")
    };
    let outside = service("dns", "type: LoadBalancer, loadBalancerIP: 198.51.100.1");
    for spec in [
        "loadBalancerSourceRanges: [192.0.2.0/24]",
        "type: LoadBalancer, ports: [{port: 54}]",
    ] {
        let found = problems(&overlay(&outside, &patch(spec)));
        assert_eq!(found, ["error address-not-allowed Service dns"], "{spec}");
    }
    let internal = service("dns", "type: ClusterIP");
    let with_request = internal.replace(
        "dns}",
        "dns, annotations: {metallb.universe.tf/address-pool: other}}",
    );
    for (base, expected) in [
        (internal, &[][..]),
        (with_request, &["warning not-checked"]),
    ] {
        assert_eq!(
            problems(&overlay(&base, &patch("type: LoadBalancer"))),
            expected,
            "{base}"
        );
    }
}

#[test]
fn request_in_helm_values_gets_a_note() {
    let forms = [
        ("values.yaml", "controller: {service: {loadBalancerIP: IP}}"),
        (
            "release.yaml",
            "kind: HelmRelease\nspec: {values: {service: {annotations: {metallb.io/loadBalancerIPs: 'IP'}}}}",
        ),
        (
            "chart.yaml",
            "kind: HelmChart\nspec:\n  valuesContent: |\n    service:\n      loadBalancerIP: \"IP\"\n",
        ),
        (
            "app.yaml",
            "kind: Application\nspec: {source: {helm: {parameters: [{name: service.loadBalancerIP, value: IP}]}}}",
        ),
        (
            "gateway.yaml",
            "kind: Gateway\nspec: {infrastructure: {annotations: {metallb.universe.tf/loadBalancerIPs: IP}}}",
        ),
        (
            "kustomization.yaml",
            "helmCharts: [{name: ingress, valuesInline: {service: {loadBalancerIP: IP}}}]",
        ),
    ];
    for (name, form) in forms {
        for (ip, is_outside) in [("198.51.100.80", true), ("192.0.2.80", false)] {
            let (start, end) = form.rsplit_once("IP").unwrap();
            let path = format!("ingress/{name}");
            let folder = Folder::new(&[
                ("config.yaml", POOLS),
                (&path, &format!("{start}{ip}{end}")),
            ]);
            let (code, output) = folder.check("", &["--strict"]);
            assert_eq!(code, VALID, "{output}");
            let notes: Vec<&str> = output
                .lines()
                .filter(|line| line.ends_with("[unchecked-request]"))
                .collect();
            assert!(
                matches!(notes[..], [note] if note.contains(&path) && note.contains(ip)),
                "{form}: {output}"
            );
            assert_eq!(output.contains("in no pool"), is_outside, "{output}");
        }
    }
}

#[test]
fn empty_values_and_services_get_no_note() {
    let folder = Folder::new(&[
        ("config.yaml", POOLS),
        (
            "chart/values.yaml",
            "service:\n  loadBalancerIP: ''\n  # loadBalancerIP: 198.51.100.80\n",
        ),
        (
            "chart/release.yaml",
            "kind: HelmChart\nspec:\n  valuesContent: |\n    loadBalancerIP: ''\n    # loadBalancerIP: 198.51.100.80\n",
        ),
        (
            "dns/service.yaml",
            &service("dns", "type: LoadBalancer, loadBalancerIP: 192.0.2.70"),
        ),
    ]);
    let (code, output) = folder.check("", &["--strict"]);
    assert!(code == VALID && !output.contains("note"), "{output}");
}

#[test]
fn setting_in_helm_values_can_be_a_path() {
    let check =
        |values: &str| super::check(&format!("configInline:\n  {POOLS}{values}"), &["--strict"]);
    let (code, output) = check("settings:\n  layer2.handover: false\n  layer2: {ping: false}");
    assert_eq!(code, VALID, "{output}");
    let (code, output) = check("settings: {layer2.ping: true, layer2: {ping: false}}");
    assert!(
        code == INVALID && output.contains("[duplicate-field]"),
        "{output}"
    );
    // Helm would ignore this key.
    let (code, output) = check("settings.layer2.handover: false");
    assert!(
        code == INVALID && output.contains("nest the keys"),
        "{output}"
    );
}
