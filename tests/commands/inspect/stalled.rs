//! `status` prints `OK` only on positive evidence. The API server's clock is decades behind this machine's: see [`DATE`].

use super::*;

const JUST_NOW: &str = "2001-01-01T11:59:59Z";
const A_MINUTE_AGO: &str = "2001-01-01T11:59:00Z";

fn with_pending_service(created: &str) -> (Cluster, Value) {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("default/web", None);
    service["metadata"]["creationTimestamp"] = json!(created);
    cluster.add(&service);
    (cluster, service)
}

fn with_lease(holder: &str, renewed: &str) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.add(&json!({
        "kind": "Lease",
        "metadata": {"namespace": NAMESPACE, "name": "ferrolb-controller"},
        "spec": {"holderIdentity": format!("{holder}_0123abcd"), "renewTime": renewed, "leaseDurationSeconds": 1},
    }));
    cluster
}

#[test]
fn service_that_waits_without_a_reason_is_an_error_after_half_a_minute() {
    let (mut cluster, mut service) = with_pending_service(A_MINUTE_AGO);
    assert_eq!(codes(&cluster.read(&["status"])), ["service-stalled"]);
    assert_eq!(cluster.run(&["explain", "web"]).status.code(), Some(1));

    // Its type has only just been changed.
    service["metadata"]["managedFields"] = json!([{"time": JUST_NOW, "fieldsV1": {"f:spec": {}}}]);
    cluster.add(&service);
    for cluster in [cluster, with_pending_service(JUST_NOW).0] {
        let output = cluster.run(&["status"]);
        assert!(output.status.success() && !text(&output.stdout).contains("OK"));
    }
}

#[test]
fn known_reason_is_the_only_error() {
    let (mut cluster, mut service) = with_pending_service(A_MINUTE_AGO);
    service["spec"]["loadBalancerIP"] = json!("203.0.113.1");
    cluster.add(&service);
    assert_eq!(codes(&cluster.read(&["status"])), ["address-not-allowed"]);
}

#[test]
fn ip_that_no_speaker_has_noticed_is_an_error() {
    let (mut cluster, mut service) = with_pending_service(A_MINUTE_AGO);
    service["status"]["loadBalancer"]["ingress"] = json!([{"ip": "192.0.2.1"}]);
    cluster.add(&service);
    assert_eq!(codes(&cluster.read(&["status"])), ["service-stalled"]);
}

#[test]
fn expired_lease_is_an_error_if_the_controllers_use_it() {
    let mut standby = with_lease("deleted-controller", A_MINUTE_AGO);
    for cluster in [&standby, &with_lease("controller", JUST_NOW)] {
        assert!(cluster.run(&["status"]).status.success());
    }
    let state = json!({"version": "0.1.0", "hasConfig": true, "isLeader": false});
    standby.routes.insert("controller/state".to_owned(), state);
    for cluster in [standby, with_lease("controller", A_MINUTE_AGO)] {
        assert!(text(&cluster.run(&["status"]).stdout).contains("error[no-controller]"));
    }
}

#[test]
fn lease_that_is_renewed_by_a_wrong_clock_is_not_expired() {
    let mut cluster = with_lease("controller", A_MINUTE_AGO);
    cluster.change_after("/leases/", with_lease("controller", "2001-01-01T11:59:01Z"));
    assert!(cluster.run(&["status"]).status.success());
}

#[test]
fn wait_ends_with_the_repair_or_the_timeout() {
    let (mut cluster, _) = with_pending_service(A_MINUTE_AGO);
    let output = cluster.run(&["status", "--wait=5s"]);
    assert!(!output.status.success() && text(&output.stderr).contains("timed out"));

    let mut repaired = cluster.clone();
    repaired.serve("default/web", Some("192.0.2.1"));
    cluster.change_after("/services/web", repaired);
    let output = cluster.run(&["status", "--wait", "-o", "json"]);
    let status: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(output.status.success() && status["services"]["announced"] == 1);
    assert!(text(&output.stderr).contains("Service default/web"));
}

const REFUSAL: &str = r#"hostPort: Duplicate value: "TCP//7472""#;

/// One speaker has run since 11:00. The arguments are its DaemonSet's counts of pods, and the object and time of an Event.
fn with_refusal((current, desired): (u32, u32), uid: &str, refused: &str) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.add(&speaker_created_at("2001-01-01T11:00:00Z"));
    let daemon_set = instructions::speakers(&mut cluster);
    daemon_set["metadata"]["uid"] = json!("ours");
    daemon_set["spec"]["selector"] = json!({"matchLabels": {"component": "speaker"}});
    daemon_set["status"] =
        json!({"currentNumberScheduled": current, "desiredNumberScheduled": desired});
    cluster.add(&json!({
        "kind": "Event", "metadata": {"namespace": NAMESPACE, "name": "refusal"}, "reason": "FailedCreate",
        "involvedObject": {"name": "speaker", "uid": uid}, "message": REFUSAL, "lastTimestamp": refused,
    }));
    cluster
}

fn speaker_created_at(time: &str) -> Value {
    let mut speaker = pod(NAMESPACE, "speaker");
    speaker["metadata"]["labels"]["component"] = json!("speaker");
    speaker["metadata"]["ownerReferences"] = json!([{"uid": "ours"}]);
    speaker["metadata"]["creationTimestamp"] = json!(time);
    speaker
}

#[test]
fn refused_speaker_pod_is_an_error_although_another_speaker_runs() {
    // The second status is stale.
    for counts in [(1, 2), (2, 2)] {
        let cluster = with_refusal(counts, "ours", A_MINUTE_AGO);
        assert_eq!(
            cluster
                .run(&["status", "--ignore-applications"])
                .status
                .code(),
            Some(1)
        );
        assert!(message(&cluster.read(&["status"]), "no-speaker").contains(REFUSAL));
    }
}

#[test]
fn refusal_that_is_over_or_cannot_be_read_is_no_error() {
    let changed = |change: fn(&mut Cluster)| {
        let mut cluster = with_refusal((1, 2), "ours", A_MINUTE_AGO);
        change(&mut cluster);
        cluster
    };
    for (case, cluster) in [
        ("all pods exist", with_refusal((1, 1), "ours", JUST_NOW)),
        (
            "old Event",
            with_refusal((1, 2), "ours", "2001-01-01T11:30:00Z"),
        ),
        ("other DaemonSet", with_refusal((1, 2), "former", JUST_NOW)),
        (
            "ordinary rollout",
            changed(|cluster| cluster.objects.retain(|object| object["kind"] != "Event")),
        ),
        (
            "resumed rollout",
            changed(|cluster| cluster.add(&speaker_created_at(JUST_NOW))),
        ),
        (
            "forbidden Events",
            changed(|cluster| cluster.forbidden.push("events")),
        ),
        (
            "forbidden DaemonSets",
            changed(|cluster| cluster.forbidden.push("daemonsets")),
        ),
    ] {
        assert_eq!(cluster.run(&["status"]).status.code(), Some(0), "{case}");
    }
}
