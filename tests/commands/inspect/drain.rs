//! What `ferrolb drain` reports, by the states of the speakers before and after it has annotated the Node.

use super::nodes::{node, set_node};
use super::*;

/// The request that sets or removes the annotation.
pub(super) const ANNOTATION: &str = "/nodes/node-1";

const IP: &str = "192.0.2.1";

/// Two nodes whose speakers announce the Service `web` with a protocol, on the nodes with these numbers.
pub(super) fn announced_by(protocol: &str, announcers: &[u8]) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.remove(&pod(NAMESPACE, "speaker"));
    cluster.serve("default/web", Some(IP));
    for number in [1, 2] {
        let name = format!("node-{number}");
        cluster.add(&node(&name, "True", &format!("192.0.2.10{number}")));
        let mut speaker = pod(NAMESPACE, "speaker");
        speaker["metadata"]["name"] = json!(format!("speaker-{number}"));
        speaker["spec"]["nodeName"] = json!(name);
        speaker["status"]["podIP"] = json!(format!("192.0.2.10{number}"));
        cluster.add(&speaker);
        let announced = announcers.contains(&number).then(
            || json!({"service": "default/web", "ip": IP, "protocol": protocol, "isEffective": true}),
        );
        let state = json!({
            "version": "0.1.0", "node": name, "hasConfig": true, "isDrained": false, "members": 2,
            "announced": Vec::from_iter(announced), "handover": {"isNeeded": true},
        });
        cluster
            .routes
            .insert(format!("speaker-{number}/state"), state);
    }
    cluster
}

pub(super) fn state(cluster: &mut Cluster, number: u8) -> &mut Value {
    let route = format!("speaker-{number}/state");
    cluster.routes.get_mut(&route).unwrap()
}

/// A cluster that turns from `before` into `after` when node-1 is annotated.
pub(super) fn draining(mut before: Cluster, mut after: Cluster) -> Cluster {
    state(&mut after, 1)["isDrained"] = json!(true);
    before.change_after(ANNOTATION, after);
    before
}

/// A cluster that turns into the next of `steps` with each request to the speaker on node-1, and stays at the last.
pub(super) fn stepping(steps: impl DoubleEndedIterator<Item = Cluster>) -> Cluster {
    let chain = steps.rev().reduce(|later, mut earlier| {
        earlier.change_after("/speaker-1", later);
        earlier
    });
    chain.unwrap()
}

/// A cluster whose layer 2 IP moves in a drain of node-1. The speaker there then reports these numbers of connections, one after another.
pub(super) fn leaving_connections(counts: &[u32]) -> Cluster {
    let steps = counts.iter().map(|count| {
        let mut cluster = announced_by("layer2", &[2]);
        state(&mut cluster, 1)["isDrained"] = json!(true);
        state(&mut cluster, 1)["handover"]["moved"] = json!({IP: {"connections": count}});
        cluster
    });
    draining(announced_by("layer2", &[1]), stepping(steps))
}

fn with_closed_port(mut cluster: Cluster) -> Cluster {
    for number in [1, 2] {
        state(&mut cluster, number)["members"] = json!(1);
    }
    cluster
}

fn without_memberlist(mut cluster: Cluster) -> Cluster {
    for number in [1, 2] {
        state(&mut cluster, number)["members"] = Value::Null;
    }
    for object in &mut cluster.objects {
        if let Some(variables) = object.pointer_mut("/spec/containers/0/env") {
            *variables = json!([]);
        }
    }
    cluster
}

/// The exit code, and all that the command prints.
fn drain(cluster: &Cluster, args: &[&str]) -> (i32, String) {
    let output = cluster.run(&[&["drain"], args].concat());
    let printed = [text(&output.stdout), text(&output.stderr)].concat();
    (output.status.code().unwrap(), printed)
}

#[test]
fn succeeds_if_another_node_has_taken_over() {
    let (code, output) = drain(&leaving_connections(&[0]), &["node-1", "--wait"]);
    assert_eq!(code, 0);
    for part in ["node-1 -> node-2", "no open layer 2 TCP connections"] {
        assert!(output.contains(part), "{part}");
    }
}

/// A controller does not reply if it runs on a node that has stopped forwarding packets.
#[test]
fn sends_no_request_to_a_controller() {
    let mut cluster = announced_by("layer2", &[2]);
    state(&mut cluster, 1)["handover"] =
        json!({"resetsConnections": true, "moved": {IP: {"connections": 0}}});
    cluster.change_after("/pods/controller", cluster.clone());
    let has_request = &cluster.successor.as_ref().unwrap().is_active;
    for flag in ["--wait", "--reset"] {
        let (code, output) = drain(&cluster, &["node-1", flag]);
        assert_eq!(code, 0, "{output}");
        assert!(!has_request.load(Ordering::Relaxed), "{flag}");
    }
    cluster.run(&["status"]);
    assert!(has_request.load(Ordering::Relaxed));
}

#[test]
fn without_gossip_names_the_cause_and_fails_unless_routers_prefer_another_node() {
    let closed_port: fn(Cluster) -> Cluster = with_closed_port;
    let cases = [
        (closed_port, "7946", "layer2", &[1][..], 1),
        (closed_port, "7946", "bgp", &[1, 2], 0),
        (closed_port, "7946", "bgp", &[1], 1),
        (without_memberlist, "disabled", "layer2", &[1], 1),
        (without_memberlist, "disabled", "bgp", &[1, 2], 0),
    ];
    // Each run waits for withdrawals that never come.
    std::thread::scope(|scope| {
        for (environment, cause, protocol, announcers, expected) in cases {
            scope.spawn(move || {
                let cluster = environment(announced_by(protocol, announcers));
                let (code, output) = drain(&draining(cluster.clone(), cluster), &["node-1"]);
                assert_eq!(code, expected, "{output}");
                assert!(output.contains("stays on node-1"), "{output}");
                assert!(output.contains(cause), "{output}");
            });
        }
    });
}

/// The command does not rely on a speaker to keep its IPs while the others cannot learn of the drain.
#[test]
fn is_undone_if_an_ip_has_lost_its_last_announcer() {
    for protocol in ["layer2", "bgp"] {
        let before = with_closed_port(announced_by(protocol, &[1]));
        let mut after = with_closed_port(announced_by(protocol, &[]));
        after.change_after(ANNOTATION, before.clone());
        let undo = after.successor.clone().unwrap();
        let (code, output) = drain(&draining(before, after), &["node-1"]);
        assert_eq!(code, 2);
        assert!(output.contains("7946"));
        assert!(undo.is_active.load(Ordering::Relaxed));
    }
}

#[test]
fn service_that_is_deleted_meanwhile_is_no_failure() {
    let mut after = announced_by("layer2", &[]);
    after.objects.retain(|object| object["kind"] != "Service");
    let cluster = draining(announced_by("layer2", &[1]), after);
    assert_eq!(drain(&cluster, &["node-1"]).0, 0);
}

#[test]
fn never_reports_no_connections_while_an_ip_stays() {
    std::thread::scope(|scope| {
        for args in [&["node-1"][..], &["node-1", "--wait=1s", "--reset"]] {
            scope.spawn(move || {
                let mut cluster = announced_by("layer2", &[1]);
                state(&mut cluster, 1)["handover"]["resetsConnections"] = json!(true);
                let (code, output) = drain(&draining(cluster.clone(), cluster), args);
                assert_eq!(code, 1);
                assert!(output.contains("not counted"), "{output}");
                assert!(!output.contains("no open"), "{output}");
            });
        }
    });
}

#[test]
fn ends_with_an_error_line_only_if_an_ip_stays() {
    std::thread::scope(|scope| {
        for (announcer, stays) in [(2, false), (1, true)] {
            for options in [&[][..], &["--wait=1s"], &["--wait=1s", "--reset"]] {
                scope.spawn(move || {
                    let mut after = announced_by("layer2", &[announcer]);
                    state(&mut after, 1)["handover"] =
                        json!({"resetsConnections": true, "moved": {IP: {"connections": 0}}});
                    let cluster = draining(announced_by("layer2", &[1]), after);
                    let (code, output) = drain(&cluster, &[&["node-1"], options].concat());
                    assert_eq!(code, i32::from(stays), "{output}");
                    let last = output.lines().last().unwrap();
                    assert_eq!(last.starts_with("error: "), stays, "{output}");
                    assert_eq!(last.contains("192.0.2.1 (default/web)"), stays, "{output}");
                });
            }
        }
    });
}

#[test]
fn reset_fails_if_the_speaker_cannot_send_tickle_acks() {
    for (failed_rounds, expected) in [(3, 0), (4, 2)] {
        let drained = |handover| {
            let mut cluster = announced_by("layer2", &[2]);
            state(&mut cluster, 1)["handover"] = handover;
            cluster
        };
        let before = drained(json!({"failedTickleRounds": 3, "moved": {IP: {"connections": 5}}}));
        let after =
            drained(json!({"failedTickleRounds": failed_rounds, "resetsConnections": true}));
        let cluster = draining(announced_by("layer2", &[1]), draining(before, after));
        let (code, output) = drain(&cluster, &["node-1", "--reset"]);
        assert_eq!(code, expected, "{output}");
    }
}

#[test]
fn timeout_says_that_connections_may_be_dead() {
    let (code, output) = drain(&leaving_connections(&[12]), &["node-1", "--wait=1s"]);
    assert_eq!(code, 1);
    for part in ["still has 12", "may be dead", "--reset node-1"] {
        assert!(output.contains(part), "{part}");
    }
}

#[test]
fn names_the_port_of_speakers_that_it_cannot_read() {
    let mut cluster = announced_by("layer2", &[1]);
    cluster.routes.remove("speaker-2/state");
    let (code, output) = drain(&cluster, &["node-1"]);
    assert_eq!(code, 2);
    assert!(output.contains("node-2") && output.contains("7472"));
}

#[test]
fn tells_a_node_that_does_not_exist_from_one_without_a_speaker() {
    let mut cluster = announced_by("layer2", &[1]);
    cluster.add(&node("storage", "True", "192.0.2.103"));
    for (args, expected) in [
        (&["node2"][..], "does not exist"),
        (&["node2", "--undo"], "does not exist"),
        (&["storage"], "has no speaker"),
    ] {
        let (code, output) = drain(&cluster, args);
        assert_eq!(code, 2);
        assert!(output.contains(expected), "{args:?}");
    }
}

pub(super) fn with_node_off(mut cluster: Cluster, number: u8) -> Cluster {
    set_node(&mut cluster, number, false, &format!("192.0.2.10{number}"));
    cluster.routes.remove(&format!("speaker-{number}/state"));
    cluster
}

#[test]
fn node_that_is_off_is_no_obstacle_but_a_partitioned_one_is() {
    let [mut before, after] = [1, 2].map(|owner| with_node_off(announced_by("bgp", &[owner]), 3));
    let (code, output) = drain(&draining(before.clone(), after), &["node-1"]);
    assert!(code == 0 && output.contains("node-1 -> node-2"));

    let (code, output) = drain(&before, &["node-3"]);
    assert!(code == 2 && output.contains("NotReady"));

    state(&mut before, 1)["members"] = json!(3);
    let (code, output) = drain(&before, &["node-1"]);
    assert!(code == 2 && output.contains("node-3 still run"));
}

#[test]
fn last_running_node_keeps_its_ips_without_blaming_the_firewall() {
    let mut cluster = with_node_off(announced_by("layer2", &[1]), 2);
    state(&mut cluster, 1)["members"] = json!(1);
    let (code, output) = drain(&draining(cluster.clone(), cluster), &["node-1"]);
    assert_eq!(code, 1);
    assert!(output.contains("stays on node-1") && !output.contains("7946"));
}

#[test]
fn says_that_the_speaker_has_not_seen_the_drain() {
    let (code, output) = drain(&announced_by("layer2", &[1]), &["node-1"]);
    assert_eq!(code, 1);
    assert!(output.contains("has not seen the drain"));
}

#[test]
fn printed_uncordon_has_the_same_context() {
    let mut cluster = announced_by("layer2", &[2]);
    state(&mut cluster, 1)["isDrainedByCordon"] = json!(true);
    let (_, output) = drain(&cluster, &["node-1", "--undo", "--context=test"]);
    assert!(output.contains("kubectl uncordon --context=test node-1"));
}

#[test]
fn names_the_ips_that_handover_does_not_cover() {
    for outside in [vec![], vec![IP]] {
        let mut cluster = leaving_connections(&[0]);
        state(&mut cluster, 1)["outsideSubnets"] = json!(outside);
        let (_, output) = drain(&cluster, &["node-1"]);
        assert_eq!(output.contains("may have been reset"), !outside.is_empty());
    }
}

#[test]
fn unreachable_speaker_gets_the_command_that_sets_the_annotation() {
    let mut cluster = announced_by("layer2", &[1]);
    cluster.routes.remove("speaker-1/state");
    let output = cluster.run(&["drain", "node-1", "--context=test"]);
    assert_eq!(output.status.code(), Some(2));
    let command = "kubectl --context=test annotate --overwrite node node-1 ferrolb.io/drain=true";
    assert!(text(&output.stderr).contains(command));
}
