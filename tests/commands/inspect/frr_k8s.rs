//! The pods of frr-k8s, which run in MetalLB's namespace and have a container named `controller`.

use super::controllers::without_controller;
use super::instructions::metallb;
use super::ip_changes::{lan, resource};
use super::*;

/// MetalLB 0.14.9, with custom resources.
fn later_metallb() -> Cluster {
    let mut cluster = metallb("v0.14.9");
    cluster.api_groups.push("metallb.io");
    cluster.remove(&config_map(NAMESPACE, "config", ""));
    cluster.add(&lan());
    cluster.add(&resource("L2Advertisement", "all", &json!({})));
    cluster
}

/// The container `controller` of frr-k8s: recognizable by its image, and with a renamed image.
fn containers() -> [Value; 2] {
    let variables = json!([{"name": "FRR_CONFIG_FILE", "value": "/etc/frr_reloader/frr.conf"}]);
    [
        json!({"name": "controller", "image": "quay.io/metallb/frr-k8s:v0.0.25"}),
        json!({"name": "controller", "image": "example.com:5000/metallb-bgp:v0.0.25", "env": variables}),
    ]
}

/// Adds the pods of the DaemonSet and of the two Deployments that releases of frr-k8s have. They are listed before all other pods.
fn with_frr_k8s(mut cluster: Cluster, container: &Value) -> Cluster {
    for (name, container_name) in [
        ("lb-frr-k8s-x2v7q", "controller"),
        ("lb-frr-k8s-z8w4k", "controller"),
        ("lb-frr-k8s-statuscleaner", "frr-k8s-statuscleaner"),
        ("lb-frr-k8s-webhook-server", "frr-k8s-webhook-server"),
    ] {
        let mut pod = pod(NAMESPACE, name);
        pod["spec"]["containers"] = json!([container]);
        pod["spec"]["containers"][0]["name"] = json!(container_name);
        cluster.objects.insert(0, pod);
    }
    cluster
}

fn assert_frr_k8s_changes_nothing(cluster: &Cluster, command: &str, exit_code: i32) {
    let expected = cluster.run(&[command]);
    assert_eq!(expected.status.code(), Some(exit_code));
    for container in containers() {
        let output = with_frr_k8s(cluster.clone(), &container).run(&[command]);
        assert_eq!(text(&output.stdout), text(&expected.stdout));
        assert_eq!(output.status.code(), Some(exit_code));
    }
}

#[test]
fn is_not_a_second_controller() {
    for command in ["status", "preflight"] {
        assert_frr_k8s_changes_nothing(&later_metallb(), command, 0);
    }
}

#[test]
fn needs_no_permissions_of_a_controller() {
    let mut cluster = later_metallb();
    cluster.not_permitted = "update services/status";
    for container in containers() {
        let output = with_frr_k8s(cluster.clone(), &container).run(&["preflight"]);
        let output = text(&output.stdout);
        assert!(output.contains("ServiceAccount metallb-system/controller"));
        assert!(!output.contains("lb-frr-k8s"));
    }
}

#[test]
fn does_not_hide_a_controller_at_zero_replicas() {
    let cluster = without_controller(later_metallb(), 0);
    assert_frr_k8s_changes_nothing(&cluster, "status", 1);
}

#[test]
fn does_not_hide_a_crashing_controller_after_the_switch() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut controller = pod(NAMESPACE, "controller");
    let state = json!({"waiting": {"reason": "CrashLoopBackOff"}});
    controller["status"] = json!({"containerStatuses": [{"name": "controller", "state": state}]});
    cluster.add(&controller);
    cluster.disconnect("controller");
    assert_frr_k8s_changes_nothing(&cluster, "status", 1);
}

#[test]
fn components_that_only_resemble_frr_k8s_still_count() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut controller = pod(NAMESPACE, "controller");
    controller["spec"]["containers"][0]["image"] = json!("example.com/frr-k8s/controller:frr-k8s");
    cluster.add(&controller);
    let mut speaker_in_frr_mode = pod(NAMESPACE, "speaker");
    speaker_in_frr_mode["spec"]["containers"][0]["env"] = containers()[1]["env"].clone();
    cluster.add(&speaker_in_frr_mode);
    let status = cluster.read(&["status"]);
    for component in ["controllers", "speakers"] {
        assert_eq!(status[component], json!({"ready": 1, "total": 1}));
    }
}
