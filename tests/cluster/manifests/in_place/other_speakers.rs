//! The chart rejects a first installation whose speakers would evict other speakers.

use serde_json::{Value, json};

use super::{delete_workloads, ensure_namespace};
use crate::lab::{apply, kubectl, try_run};

const NAMESPACE: &str = "balancer";
const OTHER_PORTS: &str = "prometheus.metricsPort=7482,speaker.memberlist.mlBindPort=7956";

/// Makes this the only DaemonSet. It has the ports of MetalLB's FRR mode, and `changes` replaces fields of its pod.
fn install_other_speakers(namespace: &str, changes: &Value) {
    let mut pod = json!({
        "hostNetwork": true,
        "nodeSelector": {"kubernetes.io/os": "linux"},
        "containers": [
            {
                "name": "speaker", "image": "speaker",
                "env": [{"name": "METALLB_NODE_NAME", "value": "node"}],
                "ports": [{"containerPort": 7472}, {"containerPort": 7946}, {"containerPort": 7946, "protocol": "UDP"}],
            },
            {"name": "frr", "image": "frr"},
            {"name": "frr-metrics", "image": "frr", "ports": [{"containerPort": 7473}]},
        ],
    });
    for (field, value) in changes.as_object().unwrap() {
        pod[field] = value.clone();
    }
    let labels = json!({"component": "speaker"});
    let speakers = json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "speaker", "namespace": namespace},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
    });
    delete_workloads();
    ensure_namespace(NAMESPACE);
    ensure_namespace(namespace);
    apply(&speakers.to_string());
}

fn helm(command: &[&str], options: &[&str]) -> Result<String, String> {
    let release = ["ours", "charts/ferrolb", "-n", NAMESPACE];
    let without_crds = ["--set=crds.enabled=false"];
    try_run(
        "helm",
        &[command, &release, &without_crds, options].concat(),
    )
}

fn try_install(options: &[&str]) -> Result<String, String> {
    helm(&["install", "--dry-run=server"], options)
}

fn assert_rejected(options: &[&str]) {
    let error = try_install(options).expect_err(&options.join(" "));
    assert!(
        error.contains("/speaker ") && error.contains("docs/replace-metallb.md"),
        "{error}"
    );
}

fn assert_accepted(options: &[&str]) {
    try_install(options).unwrap_or_else(|error| panic!("{options:?}: {error}"));
}

fn node_affinity(is_required: bool) -> Value {
    let term = json!({"matchExpressions": [{"key": "edge", "operator": "Exists"}]});
    if is_required {
        json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}})
    } else {
        json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": term}]}})
    }
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn each_shared_host_port_counts() {
    install_other_speakers(NAMESPACE, &json!({}));
    for values in [
        "loadBalancerClass=example.org/trial",
        "prometheus.metricsPort=7482",
        "speaker.memberlist.mlBindPort=7956",
        &format!("{OTHER_PORTS},speaker.frr.enabled=true"),
        &format!("{OTHER_PORTS},prometheus.secureMetricsPort=7473"),
    ] {
        assert_rejected(&["--set", values]);
    }
    for values in [
        OTHER_PORTS,
        "prometheus.metricsPort=7482,speaker.memberlist.enabled=false",
        "speaker.enabled=false",
        "speaker.priorityClassName=",
    ] {
        assert_accepted(&["--set", values]);
    }
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn speakers_that_may_run_on_other_nodes_are_accepted() {
    let selector = |label: &str, value: &str| json!({"nodeSelector": {label: value}});
    let affinity = |is_required| json!({"affinity": node_affinity(is_required)});
    let on_arm = selector("kubernetes.io/arch", "arm64");
    for (others, ours, is_accepted) in [
        (json!({}), selector("kubernetes.io/os", "linux"), false),
        (selector("beta.kubernetes.io/os", "linux"), json!({}), false),
        (on_arm.clone(), json!({}), false),
        (affinity(false), affinity(false), false),
        (on_arm, selector("kubernetes.io/arch", "amd64"), true),
        (selector("edge", "yes"), json!({}), true),
        (json!({}), selector("edge", "yes"), true),
        (affinity(true), json!({}), true),
        (json!({}), affinity(true), true),
    ] {
        install_other_speakers(NAMESPACE, &others);
        let values = format!("--set-json={}", json!({"speaker": ours}));
        if is_accepted {
            assert_accepted(&[&values]);
        } else {
            assert_rejected(&[&values]);
        }
    }
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn other_daemon_sets_are_no_speakers() {
    let exporter =
        json!({"name": "exporter", "image": "exporter", "ports": [{"containerPort": 7472}]});
    install_other_speakers(NAMESPACE, &json!({"containers": [exporter]}));
    assert_accepted(&[]);
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn only_namespaces_with_metallb_in_their_name_have_to_be_readable() {
    install_other_speakers("old-metallb", &json!({}));
    assert_rejected(&[]);

    // This account may list DaemonSets only in the release's namespace.
    apply(&format!(
        "apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{name: installer}}
rules:
- {{apiGroups: ['*'], resources: ['*'], verbs: [get]}}
- {{apiGroups: ['', apiextensions.k8s.io], resources: [namespaces, customresourcedefinitions], verbs: [list]}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{name: installer}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: installer}}
subjects: [{{kind: User, name: installer}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{name: installer, namespace: {NAMESPACE}}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}}
subjects: [{{kind: User, name: installer}}]"
    ));
    let account = "--kube-as-user=installer";
    let error = try_install(&[account]).unwrap_err();
    assert!(error.contains("forbidden"), "{error}");
    assert_accepted(&[account, "--set=speaker.priorityClassName="]);

    delete_workloads();
    let namespaces = kubectl(&["get", "namespaces", "-o", "jsonpath={..metadata.name}"]);
    for namespace in namespaces
        .split(' ')
        .filter(|name| name.contains("metallb"))
    {
        let binding = ["--clusterrole=cluster-admin", "--user=installer"];
        kubectl(
            &[
                &["create", "rolebinding", "installer", "-n", namespace],
                &binding[..],
            ]
            .concat(),
        );
    }
    assert_accepted(&[account]);
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn upgrades_and_templates_are_not_checked() {
    install_other_speakers(NAMESPACE, &json!({}));
    assert_rejected(&[]);
    helm(&["template"], &[]).unwrap();
    helm(&["install"], &["--set=speaker.priorityClassName="]).unwrap();
    helm(&["upgrade"], &["--reset-values"]).unwrap();

    // As in the block for PodSecurityPolicies, a release without a history is installed over its own speakers.
    kubectl(&["delete", "-n", NAMESPACE, "daemonset/speaker"]);
    kubectl(&["delete", "-n", NAMESPACE, "secrets", "-l", "owner=helm"]);
    helm(
        &["upgrade", "--install"],
        &["--force", "--server-side=false"],
    )
    .unwrap();
    try_run("helm", &["uninstall", "ours", "-n", NAMESPACE]).unwrap();
}
