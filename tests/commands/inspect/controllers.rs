//! Controllers that are scaled to 0, cannot start, or run twice.

use super::instructions::{commands, metallb};
use super::*;

fn deployment(replicas: u8, conditions: &Value) -> Value {
    json!({
        "kind": "Deployment", "metadata": {"namespace": NAMESPACE, "name": "controller"},
        "spec": {"replicas": replicas}, "status": {"conditions": conditions},
    })
}

/// Removes the controller's pod. Its Deployment has this number of replicas.
pub(super) fn without_controller(mut cluster: Cluster, replicas: u8) -> Cluster {
    cluster.remove(&pod(NAMESPACE, "controller"));
    cluster.add(&deployment(replicas, &json!([])));
    cluster
}

fn second_controller(image: &str) -> Value {
    let mut second = pod(NAMESPACE, "controller");
    second["metadata"]["name"] = json!("controller-2");
    second["spec"]["containers"][0]["image"] = json!(image);
    second
}

#[test]
fn only_metallb_at_zero_replicas_does_not_block_the_checks_before_a_switch() {
    for (cluster, replicas, cause, passes) in [
        (
            metallb("v0.12.1"),
            0,
            "MetalLB's controller is scaled to 0",
            true,
        ),
        (metallb("v0.12.1"), 1, "no controller is ready", false),
        (
            Cluster::new(NAMESPACE),
            0,
            "the controller is scaled to 0",
            false,
        ),
    ] {
        let mut cluster = without_controller(cluster, replicas);
        cluster.not_permitted = "patch pods/status";
        let folder = tempfile::tempdir().unwrap();
        let save = format!(
            "--save-baseline={}",
            folder.path().join("announced.txt").display()
        );
        for (args, succeeds) in [
            (&["status"][..], false),
            (&["status", &save], passes),
            (&["preflight"], passes),
        ] {
            let output = cluster.run(args);
            assert_eq!(output.status.success(), succeeds, "{args:?}");
            assert!(text(&output.stdout).contains(cause));
        }
        if passes {
            let mut running = metallb("v0.12.1");
            running.not_permitted = cluster.not_permitted;
            assert_eq!(commands(&cluster, &[]), commands(&running, &[]));
        }
    }
}

#[test]
fn pod_that_cannot_start_is_a_warning_with_its_cause() {
    let container =
        |state: Value| json!({"containerStatuses": [{"name": "controller", "state": state}]});
    let waiting = |reason: &str| container(json!({"waiting": {"reason": reason}}));
    let crashed = container(json!({"terminated": {"reason": "OOMKilled", "exitCode": 137}}));
    let mut evicted = crashed.clone();
    evicted["phase"] = json!("Failed");
    let unschedulable = json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]});
    for (status, cause) in [
        (waiting("ImagePullBackOff"), Some("ImagePullBackOff")),
        (crashed, Some("OOMKilled")),
        (unschedulable, Some("Unschedulable")),
        (waiting("ContainerCreating"), None),
        (container(json!({"running": {}})), None),
        (evicted, None),
    ] {
        let mut cluster = metallb("v0.12.1");
        let mut second = second_controller("typo.example.com/controller:v0.1.0");
        second["status"] = status;
        cluster.add(&second);
        let report = cluster.read(&["status"]);
        assert_eq!(report["healthy"], true);
        assert_eq!(
            codes(&report),
            Vec::from_iter(cause.map(|_| "controller-cannot-start"))
        );
        let message = report["problems"][0]["message"].to_string();
        assert!(cause.is_none_or(|cause| message.contains(cause) && message.contains("typo.example.com")));
    }
}

#[test]
fn only_a_pod_that_cannot_pull_its_image_has_to_be_deleted() {
    let stalled_switch = second_controller("registry.example.com/controller:v0.1.0");
    for (pod, code) in [
        (stalled_switch, "controller-cannot-start"),
        (pod(NAMESPACE, "controller"), "no-controller"),
        (pod(NAMESPACE, "speaker"), "no-speaker"),
    ] {
        for (reason, is_deleted) in [
            ("ErrImagePull", true),
            ("ImagePullBackOff", true),
            ("CrashLoopBackOff", false),
        ] {
            let mut pod = pod.clone();
            let container = json!({"name": "main", "state": {"waiting": {"reason": reason}}});
            pod["status"] = json!({"containerStatuses": [container]});
            let mut cluster = metallb("v0.12.1");
            cluster.add(&pod);
            let report = cluster.read(&["status"]);
            let mut problems = report["problems"].as_array().unwrap().iter();
            let problem = problems.find(|problem| problem["code"] == code).unwrap();
            let fix = problem["fix"].as_str().unwrap();
            let name = pod["metadata"]["name"].as_str().unwrap();
            for advice in [
                &format!(" delete pod -n {NAMESPACE} {name}`"),
                "install.md#a-private-registry",
            ] {
                assert_eq!(fix.contains(advice), is_deleted, "{reason}: {fix}");
            }
        }
    }
}

#[test]
fn refused_pod_is_a_warning_with_its_cause() {
    let mut cluster = metallb("v0.12.1");
    cluster.add(&deployment(
        1,
        &json!([{"type": "Available", "status": "True", "message": "ok"}]),
    ));
    assert_eq!(codes(&cluster.read(&["status"])), [""; 0]);
    cluster.add(&deployment(
        1,
        &json!([{"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"}]),
    ));
    let report = cluster.read(&["status"]);
    assert_eq!(codes(&report), ["controller-cannot-start"]);
    assert!(report["problems"][0].to_string().contains("exceeded quota"));
}

#[test]
fn two_controllers_are_a_warning_only_if_both_are_metallb_for_the_same_services() {
    for (mut cluster, flag, is_warned) in [
        (metallb("v0.12.1"), "--port=7472", true),
        (metallb("v0.12.1"), "--lb-class=example.com/other", false),
        (metallb("v0.12.1"), "--webhook-mode=onlywebhook", false),
        (Cluster::new(NAMESPACE), "--port=7472", false),
    ] {
        let mut second = second_controller("controller:v0.12.1");
        second["spec"]["containers"][0]["args"] = json!([flag]);
        cluster.add(&second);
        if cluster.metrics.contains_key("controller") {
            cluster.run_metallb("controller-2");
        } else {
            cluster.run_ferrolb("controller-2");
        }
        assert_eq!(
            codes(&cluster.read(&["status"])).contains(&"two-controllers"),
            is_warned,
            "{flag}"
        );
    }
}
