//! `check`, `plan` and `preflight --values` take the same values from a release, whether Helm or Argo CD has installed the
//! cluster's load balancer.

use super::helm::{preflight, with_release};
use super::other_tools::with_argo_cd;
use super::*;
use crate::folder::Folder;
use crate::own_release::release;

/// The range that the cluster has, one without the Service's IP, and a malformed one.
const RANGES: [&str; 3] = ["192.0.2.1-192.0.2.9", "192.0.2.5-192.0.2.9", "192.0.2.1"];

/// The exit codes of `check --strict`, `plan --strict` and `preflight --values` for each of [`RANGES`].
const EXPECTED: [[i32; 3]; 3] = [[0, 0, 0], [0, 1, 1], [1, 1, 1]];

const FLUX: &str = "chart: {spec: {chart: metallb}}";

fn flux(fields: &str) -> String {
    release("HelmRelease", "lb", &format!("{{{FLUX}, {fields}}}"))
}

pub(super) fn argo_cd(helm: &str) -> String {
    let spec = format!("{{source: {{chart: metallb, helm: {{{helm}}}}}}}");
    release("Application", "lb", &spec)
}

fn k3s(kind: &str, fields: &str) -> String {
    release(kind, "lb", &format!("{{{fields}}}"))
}

fn object_with_values(kind: &str, field: &str, values: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: {kind}, metadata: {{name: site}}, {field}: {{values.yaml: '{values}'}}}}\n"
    )
}

fn pools(range: &str) -> String {
    format!(
        "configInline: {{address-pools: [{{name: default, protocol: layer2, addresses: [{range}]}}]}}"
    )
}

/// In both clusters, the ConfigMap is a part of the release `lb`.
fn clusters() -> [Cluster; 2] {
    let chart = "metallb-0.12.1";
    let mut of_argo_cd = with_argo_cd(chart);
    let mut config_map = config_map(NAMESPACE, "config", CONFIG);
    config_map["metadata"]["labels"] =
        json!({"helm.sh/chart": chart, "app.kubernetes.io/instance": "lb"});
    of_argo_cd.add(&config_map);
    [with_release("metallb", ""), of_argo_cd].map(|mut cluster| {
        cluster.serve("default/web", Some("192.0.2.1"));
        cluster
    })
}

pub(super) fn has_config_missing(cluster: &Cluster, release: &str) -> bool {
    let folder = Folder::new(&[("release.yaml", release)]);
    let output = cluster.run(&["plan", "-n", NAMESPACE, &folder.path("release.yaml")]);
    text(&output.stdout).contains("error[config-missing]")
}

/// The exit codes, which must be the same in both [`clusters`].
fn exit_codes(release: &str) -> [i32; 3] {
    let folder = Folder::new(&[("release.yaml", release)]);
    let path = folder.path("release.yaml");
    let [of_helm, of_argo_cd] = clusters().map(|cluster| {
        let [check, plan, preflight] = [
            ["check", "--strict"],
            ["plan", "--strict"],
            ["preflight", "--values"],
        ]
        .map(|[command, option]| cluster.run(&[command, option, &path]));
        let is_missing = text(&plan.stdout).contains("[config-missing]");
        assert!(!(is_missing && preflight.status.success()), "{release}");
        [check, plan, preflight].map(|output| output.status.code().unwrap())
    });
    assert_eq!(of_helm, of_argo_cd, "{release}");
    of_helm
}

/// `POOLS` or `RANGE` stands for what Helm gets, and `DECOY` for a malformed configuration that it does not get.
fn assert_same_values(releases: &[String]) {
    for release in releases {
        for (range, expected) in RANGES.into_iter().zip(EXPECTED) {
            let text = release
                .replace("POOLS", &pools(range))
                .replace("RANGE", range)
                .replace("DECOY", &pools("none"));
            assert_eq!(exit_codes(&text), expected, "{text}");
        }
    }
}

#[test]
fn inline_values() {
    assert_same_values(&[
        flux("values: {POOLS}"),
        release(
            "HelmRelease",
            "lb",
            "{chartRef: {name: metallb}, values: {POOLS}}",
        ),
        argo_cd("values: 'POOLS'"),
        argo_cd("values: 'DECOY', valuesObject: {POOLS}"),
        k3s("HelmChart", "chart: metallb, valuesContent: 'POOLS'"),
        k3s("HelmChartConfig", "valuesContent: 'POOLS'")
            + &k3s("HelmChart", "chart: metallb, valuesContent: 'DECOY'"),
    ]);
}

#[test]
fn values_that_are_put_together() {
    let from_config_map = "valuesFrom: [{kind: ConfigMap, name: site}]";
    let from_secret = "valuesSecrets: [{name: site, keys: [values.yaml]}]";
    let parameter = "{name: 'configInline.address-pools[0].addresses[0]', value: RANGE}";
    for release in [
        flux(from_config_map) + &object_with_values("ConfigMap", "data", "POOLS"),
        flux(&format!("{from_config_map}, values: {{POOLS}}"))
            + &object_with_values("ConfigMap", "data", "DECOY"),
        flux("values: {x-common: &common {POOLS}, <<: *common}"),
        argo_cd(&format!(
            "valuesObject: {{DECOY}}, parameters: [{parameter}]"
        )),
        k3s(
            "HelmChart",
            &format!("chart: metallb, values: {{DECOY}}, {from_secret}"),
        ) + &object_with_values("Secret", "stringData", "POOLS"),
    ] {
        assert_same_values(&[release]);
    }
}

#[test]
fn values_beside_a_values_object_do_not_count() {
    assert_same_values(&[argo_cd(
        "values: 'settings: {defaults: other}', valuesObject: {POOLS}",
    )]);
    for values_object in ["{controller: {replicas: 1}}", "{}"] {
        let values = pools(RANGES[0]);
        let text = argo_cd(&format!(
            "values: '{values}', valuesObject: {values_object}"
        ));
        assert_eq!(exit_codes(&text), [1, 1, 1]);
        let (_, output) = Folder::new(&[("lb.yaml", &text)]).run("check lb.yaml");
        assert!(output.contains("move all values into `valuesObject`"));
        for cluster in clusters() {
            let output = preflight(&cluster, Some(&text), 1);
            assert!(output.contains("Argo CD ignores `values`"));
            assert!(!output.contains("copy the ConfigMap"));
        }
    }
    let in_both =
        argo_cd("values: 'POOLS', valuesObject: {POOLS}").replace("POOLS", &pools(RANGES[0]));
    assert!(!preflight(&clusters()[1], Some(&in_both), 0).contains("ignores"));
}

#[test]
fn values_that_lose_the_pools_fail_with_each_tool() {
    let pools = pools(RANGES[0]);
    for values in [
        "controller: {replicas: 1}".to_owned(),
        format!("controller: {{replicas: 1, {pools}}}"),
        pools.replace("Inline", "inline"),
        "configInline: null".to_owned(),
        "existingConfigMap: config".to_owned(),
        "existingConfigMap: absent".to_owned(),
        "settings: {defaults: metallb}".to_owned(),
    ] {
        // With this name, the chart goes on reading the cluster's ConfigMap.
        let values = format!("{{fullnameOverride: config, {values}}}");
        for release in [
            flux(&format!("values: {values}")),
            argo_cd(&format!("values: '{values}'")),
            argo_cd(&format!("values: '{pools}', valuesObject: {values}")),
            k3s(
                "HelmChart",
                &format!("chart: metallb, valuesContent: '{values}'"),
            ),
        ] {
            assert_eq!(exit_codes(&release)[1..], [1, 1], "{release}");
            assert!(has_config_missing(&clusters()[1], &release));
        }
    }
}

#[test]
fn text_is_parsed_whatever_keys_it_has() {
    let chart = k3s(
        "HelmChart",
        &format!("chart: metallb, values: {{{}}}", pools(RANGES[0])),
    );
    for (values, expected) in [
        ("nameOverride: metallb", [0, 0, 0]),
        ("loadBalancerClass: example.com/lan", [0, 1, 1]),
        ("nameOverride: [", [1, 1, 2]),
        ("- loadBalancerClass", [1, 1, 2]),
    ] {
        let overrides = k3s("HelmChartConfig", &format!("valuesContent: '{values}'"));
        assert_eq!(
            exit_codes(&format!("{chart}{overrides}")),
            expected,
            "{values}"
        );
    }
}

#[test]
fn no_command_approves_unread_values() {
    let values = format!("{{{}}}", pools(RANGES[0]));
    let with_pools = "{repoURL: 'https://git.example.com/home', ref: files, path: pools}";
    let chart = format!(
        "{{chart: metallb, helm: {{valueFiles: [$files/a.yaml], valuesObject: {values}}}}}"
    );
    for text in [
        flux(&format!(
            "values: {values}, valuesFrom: [{{kind: Secret, name: site}}]"
        )),
        flux(&format!("values: {values}"))
            .replace("chart: metallb", "chart: metallb, valuesFile: a.yaml"),
        argo_cd(&format!(
            "valuesObject: {values}, fileParameters: [{{name: settings.defaults, path: a}}]"
        )),
        release(
            "Application",
            "lb",
            &format!("{{sources: [{chart}, {with_pools}]}}"),
        ),
        k3s(
            "HelmChart",
            &format!("chart: metallb, values: {values}, valuesSecrets: [{{name: site}}]"),
        ),
    ] {
        assert_eq!(exit_codes(&text), [1, 1, 2], "{text}");
    }
}

#[test]
fn chart_of_flux_sources_is_no_second_release() {
    let chart = "---\n{apiVersion: source.toolkit.fluxcd.io/v1, kind: HelmChart, metadata: {name: lb}, spec: {chart: metallb}}\n";
    let spec = "{chartRef: {kind: HelmChart, name: metallb}, values: {POOLS}}";
    assert_same_values(&[release("HelmRelease", "lb", spec) + chart]);
}

#[test]
fn variable_of_flux_is_not_replaced_by_the_password() {
    let peers = |password: &str| {
        format!(
            "peers: [{{peer-address: 10.0.0.1, my-asn: 1, peer-asn: 2, password: '{password}'}}]"
        )
    };
    let values = |range: &str, password: &str| {
        let config = pools(range).replace(
            "{address-pools",
            &format!("{{{}, address-pools", peers(password)),
        );
        flux(&format!("values: {{{config}}}"))
    };
    let cluster = |password: &str| {
        let config = format!("{}\n{CONFIG}", peers(password));
        helm::installed(&helm::release(&helm::inline(&config)), &config)
    };
    for file in [
        values(RANGES[0], "${BGP_PASSWORD}"),
        values("'${RANGE:=192.0.2.0/24}'", "hunter2"),
    ] {
        let output = preflight(&cluster("hunter2"), Some(&file), 1);
        assert!(output.contains("envsubst <") && !output.contains("copy the ConfigMap"));
        assert!(output.contains("flux build kustomization") && !output.contains("hunter2"));
        assert!(output.contains("spec.postBuild.substitute"));
    }
    preflight(&cluster("hunter2"), Some(&values(RANGES[0], "hunter2")), 0);

    // A password can look like a variable.
    preflight(&cluster("a${b}"), Some(&values(RANGES[0], "a${b}")), 0);
    let output = preflight(&cluster("a${b}"), Some(&values(RANGES[1], "a${b}")), 1);
    assert!(output.contains("copy the ConfigMap") && !output.contains("envsubst"));
}
