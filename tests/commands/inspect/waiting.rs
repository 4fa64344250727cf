//! What `status --wait` waits for, besides the end of all errors.

use std::process::Stdio;

use super::*;

#[test]
fn waits_for_a_bgp_session_that_is_not_reported_yet() {
    let with_session = |is_up: bool| {
        let mut cluster = Cluster::new(NAMESPACE);
        cluster.state("speaker")["sessions"] = json!([{"peer": "10.0.0.9:179", "isUp": is_up}]);
        cluster
    };
    let mut cluster = with_session(false);
    let output = cluster.run(&["status"]);
    assert!(output.status.success() && !text(&output.stdout).contains("OK"));
    let output = cluster.run(&["status", "--wait=5s"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("10.0.0.9:179"));

    // Each reading ends with the webhooks.
    cluster.change_after("/mutatingwebhookconfigurations", with_session(true));
    let output = cluster.run(&["status", "--wait=1m"]);
    assert!(output.status.success() && text(&output.stdout).contains("1 of 1 sessions"));
}

#[test]
fn waits_for_a_node_that_is_down_but_not_for_a_closed_port() {
    let node_down = three_speakers([Some(2), Some(2), None]);
    assert_eq!(node_down.run(&["status"]).status.code(), Some(0));
    let output = node_down.run(&["status", "--wait=5s"]);
    assert_eq!(output.status.code(), Some(1));

    // A firewall can block a speaker's port, and the API server of some clusters has no route to the pod network.
    for pod in ["speaker", "controller"] {
        let mut cluster = Cluster::new(NAMESPACE);
        cluster.disconnect(pod);
        assert_eq!(cluster.run(&["status", "--wait=1m"]).status.code(), Some(0));
    }
}

#[test]
fn waits_for_an_api_server_that_is_not_back_yet() {
    let cluster = Cluster::new(NAMESPACE);
    // A socket that is bound and does not listen refuses connections, and no other test can take its port.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _context = runtime.enter();
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();

    let (mut command, _folder) = command_for(address, "default", &["status", "--wait=1s"]);
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stderr).contains("timed out"), "{output:?}");

    let (mut command, _folder) = command_for(address, "default", &["status", "--wait=1m"]);
    let mut child = command
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut progress = String::new();
    BufReader::new(child.stderr.as_mut().unwrap())
        .read_line(&mut progress)
        .unwrap();
    assert!(
        progress.starts_with("waiting") && progress.contains("cannot connect"),
        "{progress}"
    );
    let listener = socket.listen(128).unwrap().into_std().unwrap();
    listener.set_nonblocking(false).unwrap();
    cluster.serve_on(listener);
    assert!(child.wait().unwrap().success());
}

#[test]
fn does_not_wait_with_a_wrong_kubeconfig() {
    let output = Cluster::new(NAMESPACE).run(&["status", "--wait=1m", "--context=other"]);
    assert_eq!(output.status.code(), Some(2));
    let error = text(&output.stderr);
    assert!(!error.contains("waiting") && !error.contains("timed out"));
}

#[test]
fn timeout_without_an_equals_sign_gets_a_hint() {
    let cluster = Cluster::new(NAMESPACE);
    for args in [
        &["status", "--wait", "10m"][..],
        &["drain", "node-1", "--wait", "10m"],
        &["drain", "--wait", "10m", "node-1"],
    ] {
        let output = cluster.run(args);
        assert_eq!(output.status.code(), Some(2));
        assert!(text(&output.stderr).contains("--wait=10m"), "{args:?}");
    }
}

#[test]
fn ignores_only_the_named_nodes_and_only_while_they_are_off() {
    let code =
        |cluster: &Cluster, args: &[&str]| cluster.run(&[&["status"], args].concat()).status.code();
    let mut cluster = drain::with_node_off(drain::announced_by("layer2", &[1]), 3);
    assert_eq!(
        code(&cluster, &["--wait=1m", "--ignore-nodes=node-9,node-3"]),
        Some(0)
    );
    // The Ansible play passes an empty list.
    for others in ["--ignore-nodes=", "--ignore-nodes=node-2"] {
        assert_eq!(code(&cluster, &[others]), Some(1));
    }

    // Kubernetes has not noticed the failure yet.
    nodes::set_node(&mut cluster, 3, true, "192.0.2.103");
    assert_eq!(codes(&cluster.read(&["status"])), ["node-down"]);
    assert_eq!(
        code(&cluster, &["--wait=1m", "--ignore-nodes=node-3"]),
        Some(0)
    );

    // The node is back, and its speaker fails.
    let mut cluster = drain::with_node_off(cluster, 3);
    cluster.add(&nodes::node("node-3", "True", "192.0.2.103"));
    assert_eq!(code(&cluster, &["--ignore-nodes=node-3"]), Some(1));
}

/// node-1 announces a Service. The Ready speaker of node-2 is being deleted, with a grace period that ends at this time of the day.
fn with_terminating_speaker(time: &str) -> Cluster {
    let mut cluster = drain::announced_by("layer2", &[1]);
    let speaker = cluster
        .objects
        .iter_mut()
        .find(|object| object["metadata"]["name"] == "speaker-2");
    speaker.unwrap()["metadata"]["deletionTimestamp"] = json!(format!("2001-01-01T{time}Z"));
    cluster
}

#[test]
fn waits_for_a_speaker_that_is_being_deleted() {
    // The API server's clock shows 12:00:00.
    for time in ["12:00:02", "11:59:01"] {
        let cluster = with_terminating_speaker(time);
        assert_eq!(cluster.run(&["status"]).status.code(), Some(0));
        let output = cluster.run(&["status", "--wait=5s"]);
        assert_eq!(output.status.code(), Some(1), "{time}");
        assert!(text(&output.stderr).contains("speaker-2 on node-2"));
    }

    let mut cluster = with_terminating_speaker("12:00:02");
    let replaced = drain::announced_by("layer2", &[1]);
    cluster.change_after("/mutatingwebhookconfigurations", replaced);
    assert_eq!(cluster.run(&["status", "--wait=1m"]).status.code(), Some(0));
}

#[test]
fn does_not_wait_for_a_deletion_that_may_never_end() {
    let overdue = with_terminating_speaker("11:58:59");
    assert_eq!(overdue.run(&["status", "--wait=1m"]).status.code(), Some(0));

    let mut cluster = with_terminating_speaker("12:00:02");
    let output = cluster.run(&["status", "--wait=1m", "--ignore-nodes=node-2"]);
    assert_eq!(output.status.code(), Some(0));

    cluster.add(&nodes::node("node-2", "Unknown", "192.0.2.102"));
    assert_eq!(cluster.run(&["status", "--wait=1m"]).status.code(), Some(0));
}
