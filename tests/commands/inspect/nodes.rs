//! Faults of a node that look like faults of the network.

use super::*;

pub(super) fn node(name: &str, ready: &str, ip: &str) -> Value {
    let status = json!({"conditions": [{"type": "Ready", "status": ready}], "addresses": [{"type": "InternalIP", "address": ip}]});
    json!({"kind": "Node", "metadata": {"name": name}, "status": status})
}

/// Three Ready nodes whose speakers serve their state. node-1 announces the Service `web`, and node-2 the Service `other`.
fn healthy() -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.remove(&pod(NAMESPACE, "speaker"));
    for number in 1..=3 {
        set_node(&mut cluster, number, true, &format!("192.0.2.10{number}"));
        let state = json!({
            "version": "0.1.0", "node": format!("node-{number}"), "hasConfig": true, "isDrained": false, "members": 3,
            "announced": [], "problems": [],
        });
        cluster
            .routes
            .insert(format!("speaker-{number}/state"), state);
    }
    for (number, service, ip) in [
        (1, "default/web", "192.0.2.1"),
        (2, "default/other", "192.0.2.2"),
    ] {
        cluster.serve(service, Some(ip));
        announce(&mut cluster, number, service, ip);
    }
    cluster
}

/// Kubernetes marks the pods of a NotReady node, too.
pub(super) fn set_node(cluster: &mut Cluster, number: u8, is_ready: bool, ip: &str) {
    let name = format!("node-{number}");
    cluster.add(&node(&name, if is_ready { "True" } else { "Unknown" }, ip));
    let mut speaker = pod(NAMESPACE, "speaker");
    speaker["metadata"]["name"] = json!(format!("speaker-{number}"));
    speaker["spec"]["nodeName"] = json!(name);
    speaker["status"]["podIP"] = json!(ip);
    speaker["status"]["conditions"][0]["status"] = json!(if is_ready { "True" } else { "False" });
    cluster.add(&speaker);
}

fn state(cluster: &mut Cluster, number: u8) -> &mut Value {
    cluster.state(&format!("speaker-{number}"))
}

fn announce(cluster: &mut Cluster, number: u8, service: &str, ip: &str) {
    cluster.announce(&format!("speaker-{number}"), service, ip, "layer2");
}

/// `object` is a Service as `NAMESPACE/NAME`, or a Node.
fn report(cluster: &mut Cluster, number: u8, object: &str, reason: impl reason::Describe) {
    cluster.report_reason(&format!("speaker-{number}"), object, &Reason::new(reason));
}

fn failed_probe(ip: &str, why: Outcome) -> reason::NoAnswer {
    reason::NoAnswer {
        address: ip.parse().unwrap(),
        port: Some(80),
        node: "node-1".into(),
        why,
        never: None,
    }
}

fn conflict_with(node: Option<&str>) -> reason::AddressConflict {
    reason::AddressConflict {
        address: [192, 0, 2, 1].into(),
        mac: "02:00:00:00:02:00".parse().unwrap(),
        node: node.map(Arc::from),
        interface: "eth0".into(),
    }
}

fn first_fix(output: &Value) -> &str {
    output["problems"][0]["fix"].as_str().unwrap()
}

/// node-1 is NotReady, and has missed that the Service `new` was created, and that the pod of `web` has moved to node-3.
fn with_outdated_speaker() -> Cluster {
    let mut cluster = healthy();
    set_node(&mut cluster, 1, false, "192.0.2.101");
    cluster.serve("default/new", Some("192.0.2.3"));
    report(
        &mut cluster,
        2,
        "default/new",
        failed_probe("192.0.2.3", Outcome::NoNeighbour),
    );
    announce(&mut cluster, 3, "default/web", "192.0.2.1");
    report(
        &mut cluster,
        3,
        "default/web",
        conflict_with(Some("node-1")),
    );
    cluster
}

#[test]
fn intermittent_timeouts_stay_a_warning_and_give_way_to_an_outage() {
    let mut cluster = healthy();
    let timeouts = reason::IntermittentTimeouts {
        address: [192, 0, 2, 1].into(),
        port: 80,
        node: "node-1".into(),
    };
    report(&mut cluster, 2, "default/web", timeouts);
    for command in [&["status"][..], &["explain", "web"]] {
        let output = cluster.read(command);
        assert_eq!(codes(&output), ["intermittent-timeouts"]);
        assert_eq!(output["problems"][0]["severity"], "warning");
        assert!(first_fix(&output).contains("pod network"));
    }
    report(
        &mut cluster,
        3,
        "default/web",
        failed_probe("192.0.2.1", Outcome::NoConnection),
    );
    assert_eq!(codes(&cluster.read(&["status"])), ["no-answer"]);
}

#[test]
fn age_of_a_probe_does_not_depend_on_the_clocks_of_the_nodes() {
    let mut cluster = healthy();
    for (number, time, age) in [(2, 1_000_000_000, 7), (3, 4_000_000_000_u64, 900)] {
        state(&mut cluster, number)["probeReplies"] = json!({"192.0.2.1": time});
        state(&mut cluster, number)["probeReplyAges"] = json!({"192.0.2.1": age});
    }
    let explanation = cluster.read(&["explain", "web"]);
    let answer = details(&explanation, "answer").concat();
    assert!(answer.contains("node-2 7 s ago"), "{answer}");
}

#[test]
fn announcing_node_that_is_not_ready_is_to_be_drained() {
    let mut cluster = healthy();
    assert_eq!(codes(&cluster.read(&["status"])), [""; 0]);
    set_node(&mut cluster, 1, false, "192.0.2.101");
    report(
        &mut cluster,
        2,
        "default/web",
        failed_probe("192.0.2.1", Outcome::NoConnection),
    );
    for command in [&["status"][..], &["explain", "web"]] {
        let output = cluster.read(command);
        assert_eq!(codes(&output), ["node-not-ready"]);
        assert!(first_fix(&output).contains("ferrolb drain node-1"));
        assert!(message(&output, "node-not-ready").contains("default/web"));
        assert_eq!(cluster.run(command).status.code(), Some(1));
    }
    assert_eq!(codes(&cluster.read(&["explain", "other"])), [""; 0]);

    // The node's fault explains nothing about an IP of another node, and comes first.
    report(
        &mut cluster,
        3,
        "default/other",
        failed_probe("192.0.2.2", Outcome::NoNeighbour),
    );
    assert_eq!(
        codes(&cluster.read(&["status"])),
        ["node-not-ready", "no-answer"]
    );
}

#[test]
fn drained_node_that_is_not_ready_is_only_a_warning() {
    let mut cluster = healthy();
    set_node(&mut cluster, 3, false, "192.0.2.103");
    for is_drained in [false, true] {
        state(&mut cluster, 3)["isDrained"] = json!(is_drained);
        let status = cluster.read(&["status"]);
        assert_eq!(codes(&status), ["node-not-ready"]);
        assert_eq!(status["healthy"], is_drained);
        assert_eq!(first_fix(&status).contains("--undo"), is_drained);
    }
}

#[test]
fn speaker_without_the_api_server_replaces_the_advice_about_the_network() {
    for is_ready in [false, true] {
        let mut cluster = with_outdated_speaker();
        set_node(&mut cluster, 1, is_ready, "192.0.2.101");
        report(&mut cluster, 1, "node-1", reason::NoApiServer);
        for command in [&["status"][..], &["explain", "new"], &["explain", "web"]] {
            let output = cluster.read(command);
            assert_eq!(codes(&output), ["no-api-server"]);
            assert_eq!(
                message(&output, "no-api-server").contains("NotReady"),
                !is_ready
            );
            assert!(!output["problems"].to_string().contains("drain"));
        }
        assert_eq!(codes(&cluster.read(&["explain", "other"])), [""; 0]);
        let drain = cluster.run(&["drain", "node-1"]);
        assert_eq!(drain.status.code(), Some(2));
        assert!(text(&drain.stderr).contains("cannot reach the API server"));
    }
}

#[test]
fn unreachable_speaker_runs_only_if_memberlist_still_counts_it() {
    let mut cluster = with_outdated_speaker();
    cluster.routes.remove("speaker-1/state");
    for command in [&["status"][..], &["explain", "new"]] {
        let output = cluster.read(command);
        assert_eq!(codes(&output), ["node-not-ready"]);
        assert!(!first_fix(&output).contains("drain"));
    }
    for number in [2, 3] {
        state(&mut cluster, number)["members"] = json!(2);
    }
    let status = cluster.read(&["status"]);
    assert!(!codes(&status).contains(&"node-not-ready"));
    assert!(message(&status, "no-speaker").contains("Node node-1 is NotReady"));
}

#[test]
fn ready_nodes_with_one_ip_need_node_ip_and_are_not_to_be_deleted() {
    let mut cluster = healthy();
    announce(&mut cluster, 1, "default/other", "192.0.2.2");
    state(&mut cluster, 1)["members"] = json!(1);
    report(&mut cluster, 1, "default/web", conflict_with(None));
    let taken = json!({"object": {"kind": "Service", "namespace": "default", "name": "web"}, "code": "address-taken"});
    cluster.routes.insert(
        "controller/state".to_owned(),
        json!({"version": "0.1.0", "hasConfig": true, "problems": [taken]}),
    );
    // Every request reaches the speaker of node-1.
    let first = state(&mut cluster, 1).clone();
    for number in 1..=3 {
        set_node(&mut cluster, number, true, "10.0.2.15");
        *state(&mut cluster, number) = first.clone();
    }
    for command in [&["status"][..], &["explain", "web"]] {
        let output = cluster.read(command);
        assert_eq!(
            BTreeSet::from_iter(codes(&output)),
            ["duplicate-node-ip"].into()
        );
        assert!(first_fix(&output).contains("--node-ip"));
    }
    assert_eq!(
        cluster.read(&["status"])["speakers"],
        json!({"ready": 3, "total": 3})
    );
    let verdict = cluster.read(&["explain", "web"])["verdict"].to_string();
    assert!(verdict.contains("node-2, node-3"), "{verdict}");
    for command in ["status", "preflight"] {
        let output = cluster.run(&[command]);
        assert_eq!(output.status.code(), Some(1));
        let output = text(&output.stdout);
        assert!(!output.contains("delete") && !output.contains("new speakers"));
    }
}

#[test]
fn nodes_with_the_ip_of_docker0_are_not_down() {
    let mut cluster = healthy();
    state(&mut cluster, 1)["members"] = json!(1);
    for number in [2, 3] {
        set_node(&mut cluster, number, true, "172.17.0.1");
        cluster.routes.remove(&format!("speaker-{number}/state"));
    }
    assert_eq!(codes(&cluster.read(&["status"])), ["duplicate-node-ip"]);
}

/// The first problem of a speaker as a later release may word it.
fn reworded(mut cluster: Cluster, number: u8) -> Cluster {
    state(&mut cluster, number)["problems"][0]["message"] = json!("reworded");
    cluster
}

#[test]
fn verdicts_do_not_depend_on_the_wording_of_a_release() {
    let verdict = |cluster: &Cluster| {
        let status = cluster.read(&["status", "--ignore-applications"]);
        let mentions_policies = message(&status, "no-answer").contains("NetworkPolicy");
        (
            status["healthy"].clone(),
            first_fix(&status).to_owned(),
            mentions_policies,
        )
    };
    for why in [
        Outcome::Refused,
        Outcome::NoConnection,
        Outcome::NoNeighbour,
    ] {
        let mut cluster = healthy();
        let mut service = cluster.serve("default/web", Some("192.0.2.1"));
        service["spec"]["selector"] = json!({"component": "web"});
        cluster.add(&service);
        cluster.add(&pod("default", "web"));
        report(
            &mut cluster,
            2,
            "default/web",
            failed_probe("192.0.2.1", why),
        );
        let expected = verdict(&cluster);
        assert_eq!(verdict(&reworded(cluster, 2)), expected, "{why:?}");
    }

    let mut cluster = with_outdated_speaker();
    cluster.routes.remove("speaker-1/state");
    let status = reworded(cluster, 3).read(&["status"]);
    assert_eq!(codes(&status), ["node-not-ready"]);
}

#[test]
fn announcing_speaker_without_a_node_is_to_be_shut_down() {
    for why in [Outcome::NoNeighbour, Outcome::NoConnection] {
        let mut cluster = healthy();
        report(
            &mut cluster,
            2,
            "default/web",
            failed_probe("192.0.2.1", why),
        );
        let other = reason::NoAnswer {
            node: "node-2".into(),
            ..failed_probe("192.0.2.2", why)
        };
        report(&mut cluster, 3, "default/other", other);
        cluster.decisions.get_mut("default/other").unwrap()["candidates"] =
            json!(["node-2", "node-1"]);
        let advises_shutdown = |cluster: &Cluster, command: &[&str]| {
            let output = cluster.read(command);
            assert!(codes(&output).contains(&"no-answer"), "{output}");
            let problems = output["problems"].to_string();
            let advises = problems.contains("shut the machine node-1 down");
            assert_eq!(problems.contains("Node does not exist"), advises);
            advises
        };
        assert!(!advises_shutdown(&cluster, &["status"]));

        // The other speakers still elect node-1, whose speaker stays in memberlist.
        cluster.remove(&node("node-1", "True", ""));
        cluster.remove(&pod(NAMESPACE, "speaker-1"));
        assert!(advises_shutdown(&cluster, &["status"]));
        assert!(advises_shutdown(&cluster, &["explain", "web"]));
        assert!(!advises_shutdown(&cluster, &["explain", "other"]));
    }
}
