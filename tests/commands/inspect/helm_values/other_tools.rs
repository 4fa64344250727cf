//! Argo CD and k3s install a second load balancer if the name or the namespace of the release changes.

use super::*;
use crate::own_release::release;

/// Argo CD has rendered the release `lb`, and has put these fields into the `metadata` of its workloads.
fn under_argo_cd(marks: &[(&str, &str, &str)]) -> Cluster {
    let mut cluster = Installation {
        tool: Tool::ArgoCd,
        ..Installation::new("{}")
    }
    .cluster();
    let is_workload =
        |object: &&mut Value| object["kind"] == "DaemonSet" || object["kind"] == "Deployment";
    for workload in cluster.objects.iter_mut().filter(is_workload) {
        workload["metadata"]["managedFields"] = json!([{"manager": "argocd-controller"}]);
        for (map, key, value) in marks {
            workload["metadata"][map][key] = json!(value);
        }
    }
    cluster
}

fn application(name: &str, helm: &str, destination: &str) -> String {
    let source = format!("{{chart: ferrolb, helm: {{{helm}}}}}");
    let spec = format!("{{source: {source}, destination: {{{destination}}}}}");
    release("Application", name, &spec)
}

#[track_caller]
fn assert_reinstalls(cluster: &Cluster, input: &str, expected: bool) {
    let verdict = if expected { NotChecked } else { Passes };
    assert_eq!(plan(cluster, &[input]).0, verdict, "{input}");
    let output = helm::preflight(cluster, Some(input), expected.into());
    assert_eq!(output.contains("error[chart-name]"), expected, "{input}");
}

#[test]
fn tracking_application_has_to_keep_the_release_name_and_the_namespace() {
    const TRACKING: &str = "argocd.argoproj.io/tracking-id";
    for mark in [
        (
            "annotations",
            TRACKING,
            "network:apps/DaemonSet:metallb-system/a",
        ),
        (
            "annotations",
            TRACKING,
            "team_network:apps/DaemonSet:metallb-system/a",
        ),
        ("labels", "argocd.argoproj.io/instance", "network"),
        ("labels", "app.kubernetes.io/instance", "network"),
    ] {
        let cluster = under_argo_cd(&[mark]);
        for (name, helm, destination, expected) in [
            (
                "network",
                "releaseName: lb",
                "namespace: metallb-system",
                false,
            ),
            ("network", "releaseName: lb", "", false),
            ("network", "releaseName: '{{name}}'", "", false),
            ("network", "releaseName: edge", "", true),
            ("network", "", "", true),
            ("network", "releaseName: lb", "namespace: edge", true),
            // Without the installed Application beside it, this one may have replaced it.
            ("edge", "", "namespace: edge", true),
        ] {
            assert_reinstalls(&cluster, &application(name, helm, destination), expected);
        }
    }
}

#[test]
fn absent_release_name_is_that_of_the_application() {
    let cluster = under_argo_cd(&[]);
    assert_reinstalls(&cluster, &application("lb", "", ""), false);
    assert_reinstalls(&cluster, &application("lb", "releaseName: edge", ""), true);
}

#[test]
fn helm_chart_of_k3s_has_to_keep_its_target_namespace() {
    let cluster = Installation::new("{}").cluster();
    for (name, fields, expected) in [
        ("lb", "", false),
        ("lb", "targetNamespace: metallb-system", false),
        ("lb", "targetNamespace: network", true),
        ("second", "targetNamespace: network", true),
    ] {
        let input = release("HelmChart", name, &format!("{{chart: ferrolb, {fields}}}"));
        assert_reinstalls(&cluster, &input, expected);
    }
}

#[test]
fn renamed_object_counts_unless_the_input_has_the_installed_one() {
    let tracked = under_argo_cd(&[(
        "annotations",
        "argocd.argoproj.io/tracking-id",
        "lb:apps/DaemonSet:metallb-system/a",
    )]);
    let of_k3s = Installation::new("{}").cluster();
    let helm_chart = |name| release("HelmChart", name, "{chart: ferrolb}");
    for (cluster, [installed, renamed]) in [
        (
            &tracked,
            ["lb", "edge"].map(|name| application(name, "releaseName: lb", "")),
        ),
        (&of_k3s, ["lb", "edge"].map(helm_chart)),
    ] {
        assert_reinstalls(cluster, &installed, false);
        assert_reinstalls(cluster, &renamed, true);
        assert_reinstalls(cluster, &renamed.replace("edge", "'${NAME}'"), false);
        let (_, output) = plan(cluster, &[&renamed]);
        assert!(output.contains("undo the edit") && output.contains("plain values"));
        assert_eq!(plan(cluster, &[&installed, &renamed]).0, Passes);
    }
}

#[test]
fn helm_chart_config_does_not_keep_a_renamed_helm_chart() {
    let mut named_metallb = Installation::new("{}").cluster();
    named_metallb.forbidden.push("/secrets");
    for object in &mut named_metallb.objects {
        if object["metadata"]["annotations"]["meta.helm.sh/release-name"] == "lb" {
            object["metadata"]["annotations"]["meta.helm.sh/release-name"] = json!("metallb");
        }
    }
    let overrides = release("HelmChartConfig", "metallb", "{valuesContent: '{}'}");
    for (name, is_renamed) in [("metallb", false), ("edge", true)] {
        let helm_chart = release("HelmChart", name, "{chart: ferrolb}");
        let (_, output) = plan(&named_metallb, &[&overrides, &helm_chart]);
        assert_eq!(output.contains("stays installed"), is_renamed);
    }
}

#[test]
fn name_of_an_application_is_compared_only_with_a_mark_of_argo_cd() {
    let takeover = application("network", "releaseName: lb", "");
    assert_reinstalls(&Installation::new("{}").cluster(), &takeover, false);
    // If Argo CD tracks by the chart's label, it overwrites that label with the name of the Application.
    let by_label = |name| under_argo_cd(&[("labels", "app.kubernetes.io/instance", name)]);
    assert_reinstalls(&by_label("network"), &takeover, false);
    assert_reinstalls(&by_label("lb"), &takeover, true);
    assert!(
        plan(&by_label("lb"), &[&takeover])
            .1
            .contains("plain values")
    );
    assert_verdicts(&by_label("lb"), "{}", HEALTHY);
}

#[test]
fn advice_names_a_parent_chart_unless_the_release_rules_it_out() {
    let nested = format!("ferrolb: {{{POOLS}}}");
    let of_helm = Installation::new(&mapping(&[POOLS])).cluster();
    let mut unreadable = of_helm.clone();
    unreadable.forbidden.push("/secrets");
    let mut taken_over = of_helm.clone();
    for object in &mut taken_over.objects {
        if object["kind"] == "DaemonSet" {
            object["metadata"]["managedFields"] = json!([{"manager": "argocd-controller"}]);
        }
    }
    let application = application("lb", &format!("valuesObject: {{{nested}}}"), "");
    for (cluster, input, names_parent) in [
        (&of_helm, &nested, false),
        (&taken_over, &nested, true),
        (&unreadable, &application, true),
    ] {
        let (_, of_plan) = plan(cluster, &[input]);
        for output in [of_plan, helm::preflight(cluster, Some(input), 2)] {
            assert!(output.contains("to the top level") || output.contains("at the top level"));
            assert_eq!(
                output.contains("deletes the pools"),
                names_parent,
                "{output}"
            );
        }
    }
}
