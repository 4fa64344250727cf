//! The applications of a cluster that somebody has inherited. None of them may stop the guide.

use serde_json::json;

use crate::{LATER, apply, get, ingress, kubectl, lab, problems, wait_for};

/// The Service of the pod that never gets ready.
const BROKEN: &str = "Service default/never-ready";

/// Creates a parked Deployment, one whose pod never gets ready, and one with a `Local` Service, a single pod and an `emptyDir`.
pub(crate) fn create() {
    let failing_probe = json!({"tcpSocket": {"port": 1}, "periodSeconds": 60});
    for (name, replicas, policy, probe) in [
        ("parked", 0, "Cluster", None),
        ("never-ready", 1, "Cluster", Some(failing_probe)),
        ("single", 1, "Local", None),
    ] {
        let labels = json!({"app": name});
        let pod = json!({
            "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "web", "image": "nginx:1", "readinessProbe": probe, "volumeMounts": [{"name": "cache", "mountPath": "/cache"}]}],
            "volumes": [{"name": "cache", "emptyDir": {}}],
        });
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
        });
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
            "spec": {"type": "LoadBalancer", "externalTrafficPolicy": policy, "selector": labels, "ports": [{"port": 80}]},
        });
        for object in [deployment, service] {
            apply(&object.to_string());
        }
        wait_for("the Service has an IP", LATER, || {
            ingress("default", name).pop()
        });
    }
    kubectl(&["rollout", "status", "deployment/single", "--timeout=300s"]);
}

pub(crate) fn node_of_single_pod() -> String {
    let pods = get(&["pods", "-l", "app=single"]);
    pods["items"][0]["spec"]["nodeName"]
        .as_str()
        .unwrap()
        .to_owned()
}

pub(crate) fn wait_until_single_pod_serves() {
    let ip = ingress("default", "single").remove(0);
    wait_for("the Local Service serves", LATER, || crate::curl(&ip));
}

/// Without `--ignore-applications`, `status` fails for the broken application, and for nothing else.
pub(crate) fn assert_only_broken_one_is_reported() {
    let output = lab::try_run(lab::FERROLB, &["status", "-o", "wide"]).unwrap_err();
    let status = problems::ferrolb(&["status", "-o", "json"]);
    let problems: Vec<_> = status["problems"]
        .as_array()
        .unwrap()
        .iter()
        .map(|problem| json!([problem["code"], problem["objects"]]))
        .collect();
    assert_eq!(problems, [json!(["no-endpoint", [BROKEN]])], "{output}");
    assert_eq!(status["services"]["parked"], 1, "{output}");
}
