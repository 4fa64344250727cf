//! The advice for nodes in several subnets or racks.

use super::drain::{announced_by, state};
use super::*;

fn report(cluster: &mut Cluster, number: u8, object: &Value, reason: impl reason::Describe) {
    let reason = Reason::new(reason);
    state(cluster, number)["problems"] = json!([{
        "object": object, "code": reason.code().as_str(), "severity": reason.severity().name(),
        "message": reason.to_string(), "fix": reason.fix(), "subject": reason.subject(), "facts": reason.facts(),
    }]);
}

#[test]
fn local_pod_in_another_subnet_explains_the_failed_probes() {
    let mut cluster = announced_by("layer2", &[1]);
    let service = json!({"kind": "Service", "namespace": "default", "name": "web"});
    let address = [192, 0, 2, 1].into();
    let outside = reason::OutsideNetworks {
        address,
        node: "node-1".into(),
        networks: vec!["198.51.100.0/24".parse().unwrap()],
        is_bound_to_pods: true,
    };
    report(&mut cluster, 1, &service, outside);
    assert_eq!(cluster.read(&["status"])["healthy"], true);

    let failed_probe = reason::NoAnswer {
        address,
        port: Some(80),
        node: "node-1".into(),
        why: Outcome::NoNeighbour,
        never: Some("node-2".into()),
    };
    report(&mut cluster, 2, &service, failed_probe);
    for command in [&["status"][..], &["explain", "web"]] {
        let output = cluster.read(command);
        assert_eq!(codes(&output), ["outside-networks"]);
        let problem = &output["problems"][0];
        assert_eq!(problem["severity"], "error");
        assert!(problem["fix"].as_str().unwrap().contains("move a pod"));
    }
}

#[test]
fn session_that_has_never_come_up_may_need_a_node_selector() {
    for (cause, was_up, is_advised) in [
        (Cause::UnknownNeighbor, false, true),
        (Cause::ConnectTimeout, false, true),
        (Cause::UnknownNeighbor, true, false),
        (Cause::PeerAs, false, false),
    ] {
        let mut cluster = announced_by("bgp", &[1]);
        let session = reason::BgpSessionDown {
            peer: "203.0.113.1:179".into(),
            was_up,
            why: SessionError::new(cause, "failed"),
        };
        let node = json!({"kind": "Node", "name": "node-2"});
        report(&mut cluster, 2, &node, session);
        let output = cluster.read(&["status"]);
        assert_eq!(codes(&output), ["bgp-session-down"]);
        let fix = output["problems"][0]["fix"].as_str().unwrap();
        assert_eq!(fix.contains("node-selectors"), is_advised, "{cause:?}");
    }
}

#[test]
fn reverse_path_filter_explains_only_connections_that_time_out() {
    let mut cluster = announced_by("layer2", &[1]);
    let service = json!({"kind": "Service", "namespace": "default", "name": "web"});
    let address = [192, 0, 2, 1].into();
    let dropped = reason::RequestsDropped {
        address,
        client: [192, 0, 2, 200].into(),
        interface: "eth1".into(),
        node: "node-1".into(),
        has_address: true,
        reply_interface: Some("eth0".into()),
    };
    report(&mut cluster, 1, &service, dropped);
    assert_eq!(cluster.read(&["status"])["healthy"], true);

    // The two interfaces can take turns in replying first.
    let some_timeouts = reason::IntermittentTimeouts {
        address,
        port: 80,
        node: "node-1".into(),
    };
    report(&mut cluster, 2, &service, some_timeouts);
    assert_eq!(codes(&cluster.read(&["status"]))[0], "requests-dropped");

    for (why, expected) in [
        (Outcome::NoConnection, &["requests-dropped"][..]),
        (Outcome::Refused, &["no-answer", "requests-dropped"]),
    ] {
        let failed_probe = reason::NoAnswer {
            address,
            port: Some(80),
            node: "node-1".into(),
            why,
            never: None,
        };
        report(&mut cluster, 2, &service, failed_probe);
        for command in [&["status"][..], &["explain", "web"]] {
            let output = cluster.read(command);
            assert_eq!(codes(&output), expected);
            assert_eq!(output["problems"][0]["severity"], "error");
        }
    }
}

#[test]
fn ip_on_an_interface_is_only_a_warning_while_it_is_routed() {
    let mut cluster = announced_by("layer2", &[2]);
    let service = json!({"kind": "Service", "namespace": "default", "name": "web"});
    let address = [192, 0, 2, 1].into();
    let on_host = reason::AddressOnHost {
        address,
        interface: "eth0".into(),
        node: "node-1".into(),
    };
    report(&mut cluster, 1, &service, on_host);
    let conflict = reason::AddressConflict {
        address,
        mac: "02:00:00:00:01:00".parse().unwrap(),
        node: Some("node-1".into()),
        interface: "eth0".into(),
    };
    report(&mut cluster, 2, &service, conflict);
    let names_the_path = |cluster: &Cluster| {
        details(&cluster.read(&["explain", "web"]), "node-2")[0].contains(", so ")
    };
    assert_eq!(cluster.read(&["status"])["healthy"], false);
    assert!(names_the_path(&cluster));

    state(&mut cluster, 2)["outsideSubnets"] = json!([address]);
    let status = cluster.read(&["status"]);
    assert_eq!(status["healthy"], true);
    assert_eq!(codes(&status), ["address-on-host", "address-conflict"]);
    assert!(!names_the_path(&cluster));

    state(&mut cluster, 2)["requests"] = json!({"192.0.2.1": 1});
    assert_eq!(cluster.read(&["status"])["healthy"], false);
}

#[test]
fn bgp_hints_name_the_pod_network_unless_the_policy_is_local() {
    for is_local in [false, true] {
        let mut cluster = announced_by("bgp", &[1]);
        let decision = json!({"usesBgp": true, "isLocal": is_local, "routers": {"203.0.113.1:179": ["node-1"]}});
        cluster
            .routes
            .insert("speaker-1/state/services/default/web".to_owned(), decision);
        let hints = details(&cluster.read(&["explain", "web"]), "not known").concat();
        assert_eq!(hints.contains("pod network"), !is_local);
    }
}

#[test]
fn isolated_speakers_are_two_announcers_only_if_both_may_reach_the_clients() {
    for (members, has_subnet, expected) in [
        (1, [Some(true), Some(false)], &["no-gossip"][..]),
        (1, [Some(false), Some(false)], &["no-gossip"]),
        (1, [Some(true), Some(true)], &["two-announcers"]),
        (1, [Some(true), None], &["two-announcers"]),
        (1, [None, None], &["two-announcers"]),
        (2, [Some(true), Some(false)], &["two-announcers"]),
    ] {
        let mut cluster = announced_by("layer2", &[1, 2]);
        for (number, has_subnet) in (1..).zip(has_subnet) {
            let state = state(&mut cluster, number);
            state["members"] = json!(members);
            if let Some(has_subnet) = has_subnet {
                state["connectedRanges"] =
                    json!({"192.0.2.0/28": has_subnet, "192.0.2.16/28": true});
            }
        }
        let status = cluster.read(&["status"]);
        assert_eq!(codes(&status), expected, "{members} {has_subnet:?}");
        assert_eq!(status["healthy"], expected[0] == "no-gossip");
        let output = cluster.run(&["explain", "web"]);
        let explanation = text(&output.stdout);
        let is_distant = |line: &str| line.contains("node-2") && line.contains("also announces it");
        assert_eq!(
            explanation.lines().any(is_distant),
            has_subnet == [Some(true), Some(false)],
            "{explanation}"
        );
    }
}
