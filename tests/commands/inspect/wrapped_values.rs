//! `preflight --values` with the objects of Flux, k3s and Argo CD, and with the values of a parent chart.

use super::helm::{inline, preflight, with_release};
use super::other_tools::{HELM_RELEASE, labelled, with_argo_cd};
use super::*;

const UNSERVED: &str = "error[values-differ] Service default/web";

fn object(api_version: &str, kind: &str, spec: Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "metallb"}, "spec": spec})
}

fn helm_release(chart: &str, values: &Value) -> Value {
    let spec = json!({"chart": {"spec": {"chart": chart}}, "values": values});
    object("helm.toolkit.fluxcd.io/v2", "HelmRelease", spec)
}

fn of_k3s(kind: &str, spec: Value) -> Value {
    object("helm.cattle.io/v1", kind, spec)
}

/// k3s names the release after its HelmChart.
fn of_k3s_release(kind: &str, spec: Value) -> Value {
    let mut object = of_k3s(kind, spec);
    object["metadata"]["name"] = json!("lb");
    object
}

fn application(helm: Value) -> Value {
    let sources = json!([{"ref": "files"}, {"chart": "metallb", "helm": helm}]);
    object(
        "argoproj.io/v1alpha1",
        "Application",
        json!({"sources": sources}),
    )
}

fn documents(objects: &[Value]) -> String {
    let texts: Vec<String> = objects.iter().map(Value::to_string).collect();
    texts.join("\n---\n")
}

/// Values that keep all as it is, and values that leave the Service unserved, each with the exit code of `preflight`.
fn harmless_and_harmful() -> [(Value, i32); 2] {
    let mut with_class = inline(CONFIG);
    with_class["loadBalancerClass"] = json!("example.com/lan");
    [(inline(CONFIG), 0), (with_class, 1)]
}

fn serving(mut cluster: Cluster) -> Cluster {
    cluster.serve("default/web", Some("192.0.2.1"));
    cluster
}

#[test]
fn values_inside_an_object_are_checked_and_not_given_to_helm() {
    let cluster = serving(with_release("metallb", ""));
    for (values, code) in harmless_and_harmful() {
        let as_text = serde_yaml::to_string(&values).unwrap();
        let other_application = helm_release("ingress-nginx", &json!({"controller": {}}));
        let by_reference = json!({"chartRef": {"name": "charts"}, "values": values});
        let chart_url = "https://example.com/metallb-0.1.0.tgz";
        let image = json!([{"name": "speaker.image.tag", "value": "v1"}]);
        for objects in [
            vec![other_application, helm_release("metallb", &values)],
            vec![json!({"kind": "List", "items": [helm_release("metallb", &values)]})],
            vec![object(
                "helm.toolkit.fluxcd.io/v2",
                "HelmRelease",
                by_reference,
            )],
            vec![of_k3s_release(
                "HelmChart",
                json!({"chart": chart_url, "valuesContent": as_text}),
            )],
            vec![of_k3s("HelmChartConfig", json!({"valuesContent": as_text}))],
            vec![
                of_k3s_release(
                    "HelmChartConfig",
                    json!({"values": {"loadBalancerClass": values["loadBalancerClass"]}}),
                ),
                of_k3s_release(
                    "HelmChart",
                    json!({"chart": "metallb", "valuesContent": inline(CONFIG).to_string()}),
                ),
            ],
            vec![application(json!({"values": as_text, "parameters": image}))],
            vec![application(
                json!({"values": "loadBalancerClass: a", "valuesObject": values}),
            )],
        ] {
            let output = preflight(&cluster, Some(&documents(&objects)), code);
            assert_eq!(output.contains(UNSERVED), code == 1);
            assert_eq!(output.matches("error[").count(), usize::from(code == 1));
            assert_eq!(output.contains("replace-with-other-tools.md"), code == 0);
            assert!(!output.contains("helm upgrade"));
        }
    }
}

#[test]
fn parameters_are_applied_to_the_values() {
    let cluster = serving(with_release("metallb", ""));
    for (name, code) in [("speaker.image.tag", 0), ("loadBalancerClass", 1)] {
        let parameters = json!([{"name": name, "value": "a"}]);
        let k3s = json!({"chart": "metallb", "values": inline(CONFIG), "set": {name: "a"}});
        for release in [
            application(json!({"valuesObject": inline(CONFIG), "parameters": parameters})),
            of_k3s_release("HelmChart", k3s),
        ] {
            let output = preflight(&cluster, Some(&release.to_string()), code);
            assert_eq!(output.contains(UNSERVED), code == 1);
        }
    }
}

#[test]
fn values_of_a_parent_chart_are_below_the_name_or_the_alias() {
    for (cluster, key) in [
        (with_release("platform", ""), "metallb"),
        (with_argo_cd("metallb-0.12.1"), "metallb"),
        (with_argo_cd("lb-0.12.1"), "lb"),
    ] {
        let cluster = serving(cluster);
        for (mut values, code) in harmless_and_harmful() {
            values["nameOverride"] = json!(key);
            let of_parent = json!({key: values, "controller": {"replicas": 3}});
            let output = preflight(&cluster, Some(&of_parent.to_string()), code);
            assert_eq!(output.contains(UNSERVED), code == 1);
            assert_eq!(output.matches("error[").count(), usize::from(code == 1));
        }
    }
}

#[test]
fn known_parent_chart_needs_the_key_of_its_dependency() {
    for (mut cluster, key) in [
        (with_release("platform", ""), "metallb"),
        (with_argo_cd("lb-0.12.1"), "lb"),
    ] {
        // These pools are no part of the load balancer's chart, which has this default name.
        for name in ["config", "lb-metallb"] {
            cluster.add(&config_map(NAMESPACE, name, CONFIG));
        }
        let existing = json!({"existingConfigMap": "config", "nameOverride": key});
        for values in [&inline(CONFIG), &existing, &json!({"other": existing})] {
            let output = preflight(&cluster, Some(&values.to_string()), 2);
            assert!(output.contains(&format!("lacks the key {key}")));
        }
        preflight(&cluster, Some(&json!({key: existing}).to_string()), 0);
        if key == "metallb" {
            preflight(&cluster, Some("{}"), 0);
        }
    }
}

#[test]
fn top_level_values_pass_if_no_parent_chart_is_known() {
    for cluster in [with_release("metallb", ""), with_argo_cd("metallb-0.12.1")] {
        let cluster = serving(cluster);
        for (values, code) in harmless_and_harmful() {
            let output = preflight(&cluster, Some(&values.to_string()), code);
            assert_eq!(output.contains(UNSERVED), code == 1);
        }
    }
}

#[test]
fn file_without_all_values_is_rejected_with_what_to_save() {
    let values = inline(CONFIG);
    let release = helm_release("metallb", &values);
    let mut with_reference = release.clone();
    with_reference["spec"]["valuesFrom"] = json!([{"kind": "Secret", "name": "values"}]);
    let mut from_git = helm_release("./charts/metallb", &json!({}));
    from_git["spec"]["chart"]["spec"]["sourceRef"] = json!({"kind": "GitRepository"});
    let class = json!([{"name": "loadBalancerClass", "path": "a"}]);
    let k3s =
        |field: &str, value: Value| of_k3s("HelmChart", json!({"chart": "metallb", field: value}));
    let cluster = labelled(with_release("metallb", ""), &[HELM_RELEASE]);
    for (objects, expected) in [
        (vec![with_reference], "valuesFrom"),
        (
            vec![application(json!({"valueFiles": ["a.yaml"]}))],
            "valueFiles",
        ),
        (
            vec![application(json!({"fileParameters": class}))],
            "fileParameters",
        ),
        (
            vec![k3s("valuesSecrets", json!([{"name": "a"}]))],
            "valuesSecrets",
        ),
        (vec![k3s("valuesContent", json!("a: ["))], "[syntax]"),
        (vec![k3s("valuesContent", json!("- a"))], "mapping"),
        (vec![release.clone(), release], "both"),
        (vec![from_git], "Save that chart's values"),
        (
            vec![helm_release("ingress-nginx", &values)],
            "Save that chart's values",
        ),
        (
            vec![config_map(NAMESPACE, "config", CONFIG)],
            "Save that chart's values",
        ),
        (
            vec![json!({"releases": [{"values": ["a.yaml"]}]})],
            "Save that chart's values",
        ),
        // This release has no parent chart.
        (vec![json!({"metallb": values})], "below the key metallb"),
        (
            vec![json!({"network": {"lb": values}})],
            "below the key network",
        ),
    ] {
        let output = preflight(&cluster, Some(&documents(&objects)), 2);
        assert!(output.contains(expected), "{output}");
    }

    let with_parent = with_release("platform", "");
    for file in [
        helm_release("metallb", &json!({"metallb": values})),
        json!({"ingress-nginx": {"enabled": true}}),
    ] {
        assert!(preflight(&with_parent, Some(&file.to_string()), 2).contains("the key metallb"));
    }
}

#[test]
fn plain_values_without_a_checked_value_are_accepted() {
    let mut cluster = with_release("metallb", "");
    // The chart's default name.
    cluster.add(&config_map(NAMESPACE, "lb-metallb", CONFIG));
    for values in [
        "{}",
        "psp: {create: false}",
        "prometheus: {serviceMonitor: {speaker: {annotations: {}}}}",
    ] {
        assert!(preflight(&cluster, Some(values), 0).contains("helm upgrade"));
    }
}
