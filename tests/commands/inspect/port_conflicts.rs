//! Speakers that cannot be scheduled, above all because those of a second installation have their host ports.

use super::*;

const WAY_OUT: &str = "troubleshooting.md#two-sets-of-speakers";

const NO_FREE_PORTS: &str =
    "0/1 nodes are available: 1 node(s) didn't have free ports for the requested pod ports.";

/// A Ready speaker on node-1, which belongs to this DaemonSet.
fn speaker(namespace: &str, daemon_set: &str, port: u16) -> Value {
    let mut pod = pod(namespace, "speaker");
    pod["metadata"]["name"] = json!(daemon_set);
    pod["metadata"]["ownerReferences"] = json!([{"kind": "DaemonSet", "name": daemon_set}]);
    pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": port}]);
    pod
}

/// The same pod, before it is scheduled on this node.
fn pending(mut pod: Value, node: &str, why: &str) -> Value {
    let term =
        json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
    pod["spec"]["affinity"] = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}});
    pod["spec"].as_object_mut().unwrap().remove("nodeName");
    let condition = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": why});
    pod["status"] = json!({"phase": "Pending", "conditions": [condition]});
    pod
}

/// Adds a pod and its DaemonSet, which have the same name.
fn install(cluster: &mut Cluster, pod: &Value) {
    let metadata = &pod["metadata"];
    cluster.add(pod);
    cluster.add(&json!({
        "kind": "DaemonSet",
        "metadata": {"namespace": metadata["namespace"], "name": metadata["name"]},
        "spec": {"template": {"spec": pod["spec"]}},
    }));
}

/// FerroLB's speaker has evicted that of MetalLB's DaemonSet `metallb-speaker` in this namespace.
fn evicted_in(namespace: &str) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    install(&mut cluster, &speaker(NAMESPACE, "speaker", 7472));
    let evicted = speaker(namespace, "metallb-speaker", 7472);
    install(&mut cluster, &pending(evicted, "node-1", NO_FREE_PORTS));
    let mut controller = pod(namespace, "controller");
    controller["metadata"]["name"] = json!("metallb-controller");
    controller["spec"]["containers"][0]["image"] = json!("metallb/controller:v0.12.1");
    cluster.add(&controller);
    cluster.run_metallb("metallb-controller");
    cluster
}

/// The first problem names both DaemonSets, and no other one is about a speaker.
fn assert_names_both(status: &Value, evicted_namespace: &str) {
    let problem = &status["problems"][0];
    assert_eq!(status["healthy"], false);
    assert_eq!(problem["code"], "no-speaker");
    let evicted = format!("DaemonSet {evicted_namespace}/metallb-speaker");
    assert_eq!(problem["objects"], json!([evicted]));
    let message = problem["message"].as_str().unwrap();
    for part in ["DaemonSet metallb-system/speaker", "node-1", "7472"] {
        assert!(message.contains(part), "{message}");
    }
    assert!(problem["fix"].as_str().unwrap().ends_with(WAY_OUT));
    assert!(!codes(status)[1..].contains(&"no-speaker"));
}

#[test]
fn both_daemon_sets_are_named_from_either_namespace() {
    for (evicted, inspected) in [(NAMESPACE, NAMESPACE), ("lb", NAMESPACE), ("lb", "lb")] {
        let cluster = evicted_in(evicted);
        assert_names_both(&cluster.read(&["status", "-n", inspected]), evicted);
    }
    assert_eq!(evicted_in("lb").run(&["preflight"]).status.code(), Some(1));
}

#[test]
fn no_finding_advises_to_go_on_with_the_switch() {
    let mut cluster = evicted_in(NAMESPACE);
    let mut failing = pod(NAMESPACE, "controller");
    failing["metadata"]["name"] = json!("controller-2");
    cluster.add(&pending(failing, "node-1", "1 Insufficient cpu."));
    cluster.not_permitted = "update services/status";
    let status = cluster.read(&["status"]);
    assert_eq!(
        codes(&status),
        ["no-speaker", "no-permission", "controller-cannot-start"]
    );
    for problem in status["problems"].as_array().unwrap() {
        let fix = problem["fix"].as_str().unwrap();
        assert!(fix.ends_with(WAY_OUT) && !fix.contains("repeat"), "{fix}");
    }
}

#[test]
fn missing_permissions_only_limit_what_is_found() {
    let mut cluster = evicted_in("lb");
    cluster.forbidden = vec!["/namespaces/metallb-system/"];
    assert_names_both(&cluster.read(&["status", "-n", "lb"]), "lb");

    cluster.forbidden = vec!["/namespaces/lb/"];
    assert_eq!(cluster.run(&["status"]).status.code(), Some(0));

    let mut cluster = evicted_in(NAMESPACE);
    cluster.forbidden = vec!["/daemonsets"];
    assert_names_both(&cluster.read(&["status"]), NAMESPACE);
}

#[test]
fn second_installation_on_other_ports_or_nodes_is_no_conflict() {
    let mut terminating = speaker(NAMESPACE, "speaker", 7472);
    terminating["metadata"]["deletionTimestamp"] = json!("2001-01-01T12:00:00Z");
    for (own, node) in [
        (speaker(NAMESPACE, "speaker", 7572), "node-1"),
        (speaker(NAMESPACE, "speaker", 7472), "node-2"),
        (terminating, "node-1"),
    ] {
        let mut cluster = Cluster::new(NAMESPACE);
        install(&mut cluster, &own);
        let other = speaker("lb", "metallb-speaker", 7472);
        install(&mut cluster, &pending(other, node, NO_FREE_PORTS));
        assert_eq!(codes(&cluster.read(&["status"])), [""; 0]);
    }
}

#[test]
fn pending_speaker_is_reported_with_its_node() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut pod = speaker(NAMESPACE, "speaker", 7472);
    pod["metadata"]["name"] = json!("speaker-2");
    let mut pod = pending(pod, "node-2", "1 Insufficient memory.");
    for expected in ["the speaker for node-2 is not", "the speaker is not"] {
        cluster.add(&pod);
        let status = cluster.read(&["status"]);
        assert_eq!(codes(&status), ["no-speaker"]);
        let message = status["problems"][0]["message"].as_str().unwrap();
        assert!(message.starts_with(expected) && message.contains("Insufficient memory"));
        pod["spec"]["affinity"].take();
    }
}
