//! Applications that are parked or broken, beside a load balancer that works.

use super::*;

const IGNORE: &str = "--ignore-applications";

fn workload(kind: &str, name: &str, app: &str, replicas: u8) -> Value {
    json!({
        "kind": kind, "metadata": {"namespace": "shop", "name": name},
        "spec": {"replicas": replicas, "template": {"metadata": {"labels": {"app": app}}}},
    })
}

pub(super) fn application_pod(name: &str, labels: &Value) -> Value {
    let mut pod = pod("shop", name);
    pod["metadata"]["labels"] = labels.clone();
    pod
}

/// The Service `shop/staging` has an IP, and no endpoint.
pub(super) fn without_endpoint(selector: &Value) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("shop/staging", None);
    service["metadata"]["creationTimestamp"] = json!("2000-01-01T00:00:00Z");
    service["spec"]["selector"] = selector.clone();
    service["status"]["loadBalancer"]["ingress"] = json!([{"ip": "192.0.2.2"}]);
    cluster.add(&service);
    cluster.remove_endpoints("shop/staging", "192.0.2.2");
    cluster
}

pub(super) fn parked(kind: &str) -> Cluster {
    let mut cluster = without_endpoint(&json!({"app": "staging"}));
    cluster.add(&workload(kind, "staging", "staging", 0));
    cluster.add(&workload("Deployment", "echo", "echo", 1));
    cluster.add(&application_pod("echo", &json!({"app": "echo"})));
    cluster
}

#[test]
fn parked_service_is_no_problem_for_any_command() {
    for kind in ["Deployment", "StatefulSet"] {
        let mut cluster = parked(kind);
        let mut last_pod = application_pod("staging", &json!({"app": "staging"}));
        last_pod["metadata"]["deletionTimestamp"] = json!("2001-01-01T11:59:59Z");
        cluster.add(&last_pod);
        for command in [
            &["status"][..],
            &["status", "--wait=1m"],
            &["explain", "shop/staging"],
            &["preflight"],
        ] {
            let output = cluster.run(command);
            assert_eq!(output.status.code(), Some(0), "{command:?}");
            let output = text(&output.stdout);
            assert!(output.contains("parked") && !output.contains("no-endpoint"));
            assert!(!output.contains("echo"));
        }
        assert!(text(&cluster.run(&["status"]).stdout).ends_with("\nOK\n"));
        let services = &cluster.read(&["status"])["services"];
        assert_eq!([&services["parked"], &services["notAnnounced"]], [1, 1]);
        let explanation = cluster.read(&["explain", "shop/staging"]);
        assert!(details(&explanation, "pods")[0].starts_with(&format!("{kind} staging")));
    }
}

#[test]
fn service_is_not_parked_while_something_should_serve_it() {
    let mut second_workload = parked("Deployment");
    second_workload.add(&workload("StatefulSet", "canary", "staging", 1));
    let mut other_pod = parked("Deployment");
    other_pod.add(&application_pod("agent", &json!({"app": "staging"})));
    let mut other_labels = parked("Deployment");
    other_labels.add(&workload("Deployment", "staging", "preview", 0));
    let mut unreadable = parked("Deployment");
    unreadable.forbidden = vec!["/shop/deployments"];
    for cluster in [second_workload, other_pod, other_labels, unreadable] {
        assert_eq!(codes(&cluster.read(&["status"])), ["no-endpoint"]);
        assert_eq!(cluster.run(&["status"]).status.code(), Some(1));
    }
}

#[test]
fn other_pods_are_suggested_only_for_a_typo() {
    let name = "app.kubernetes.io/name";
    for (selector, labels, is_suggested) in [
        (json!({"app": "ngnix"}), json!({"app": "nginx"}), true),
        (json!({"app": "Nginx"}), json!({"app": "nginx"}), true),
        (json!({"app": "nginx"}), json!({name: "nginx"}), true),
        (
            json!({"app": "nginx", "tier": "front"}),
            json!({"app": "nginx"}),
            true,
        ),
        (json!({"app": "staging"}), json!({"app": "echo"}), false),
        (json!({"app": "staging"}), json!({"tier": "front"}), false),
        (json!({"app": "db"}), json!({"app": "mongodb"}), false),
        (
            json!({name: "redis", "instance": "staging"}),
            json!({name: "redis", "instance": "live"}),
            false,
        ),
    ] {
        let mut cluster = without_endpoint(&selector);
        cluster.add(&application_pod("other", &labels));
        let explanation = cluster.read(&["explain", "shop/staging"]);
        let pods = details(&explanation, "pods").concat();
        assert!(pods.starts_with("no pod has the labels"), "{pods}");
        assert_eq!(pods.contains("Pod other"), is_suggested, "{pods}");
    }
}

#[test]
fn broken_application_fails_only_a_status_that_does_not_ignore_it() {
    let mut unknown_pool = Cluster::new(NAMESPACE);
    let mut service = unknown_pool.serve("shop/web", None);
    service["metadata"]["annotations"] = json!({"metallb.universe.tf/address-pool": "gone"});
    unknown_pool.add(&service);
    for (cluster, code) in [
        (without_endpoint(&json!({"app": "staging"})), "no-endpoint"),
        (unknown_pool, "unknown-pool"),
        (verdicts::never_answered(Outcome::Refused), "never-answered"),
    ] {
        assert_eq!(cluster.run(&["status"]).status.code(), Some(1), "{code}");
        for command in [
            &["status", IGNORE][..],
            &["status", IGNORE, "--wait=1m"],
            &["preflight"],
        ] {
            let output = cluster.run(command);
            assert_eq!(output.status.code(), Some(0), "{code}: {command:?}");
            assert!(text(&output.stdout).contains(&format!("warning[{code}]")));
        }
        assert_eq!(cluster.read(&["status", IGNORE])["healthy"], true);
    }
}

#[test]
fn faults_of_the_load_balancer_and_the_network_are_not_ignored() {
    let mut without_speaker = without_endpoint(&json!({"app": "staging"}));
    let mut speaker = pod(NAMESPACE, "speaker");
    speaker["status"] = json!({});
    without_speaker.add(&speaker);
    for cluster in [
        without_speaker,
        verdicts::never_answered(Outcome::NoNeighbour),
        verdicts::never_answered(Outcome::NoConnection),
    ] {
        assert_eq!(cluster.run(&["status", IGNORE]).status.code(), Some(1));
    }
}

#[test]
fn service_for_one_pod_of_a_parked_stateful_set_is_parked() {
    let pod_name = "statefulset.kubernetes.io/pod-name";
    for (kind, selector, is_parked) in [
        (
            "StatefulSet",
            json!({"app": "broker", pod_name: "broker-0"}),
            true,
        ),
        ("StatefulSet", json!({pod_name: "broker-12"}), true),
        (
            "StatefulSet",
            json!({"app": "broker", "apps.kubernetes.io/pod-index": "1"}),
            true,
        ),
        (
            "StatefulSet",
            json!({"app": "broker", pod_name: "brokre-0"}),
            false,
        ),
        (
            "Deployment",
            json!({"app": "broker", pod_name: "broker-0"}),
            false,
        ),
    ] {
        let mut cluster = without_endpoint(&selector);
        cluster.add(&workload(kind, "broker", "broker", 0));
        cluster.add(&workload("StatefulSet", "database", "database", 1));
        assert_eq!(
            cluster.read(&["status"])["healthy"],
            is_parked,
            "{kind} {selector}"
        );
    }
}
