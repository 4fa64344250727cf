//! Open connections while an IP moves: the table in `docs/handover.md`. `node_failure` has the rows of a crash and a reboot.

#![expect(clippy::print_stdout, reason = "the commands' output is of interest")]

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use super::echo::{self, wait_for_handover, wait_until_moved_from, wait_until_sent_to};
use super::long_lived::{self, Client};
use super::moves;
use super::{
    configure, ferrolb, ips_announced_by, judge, on_node, prepare, proxy_timeout,
    wait_until_served, worker,
};
use crate::lab::FERROLB;
use crate::namespace::{Namespace, ip as run_ip};
use crate::{
    LATER, get, kubectl, lab, lab_command, owner, problems, stack, wait_for, wait_for_rollout,
};

mod spare_ports;

const SPEAKERS: [&str; 5] = ["pods", "-n", "metallb-system", "-l", "component=speaker"];

/// The shortest and the longest fault that every connection must survive.
const SHORT_FAULTS: [Duration; 2] = [Duration::from_millis(700), Duration::from_secs(3)];

fn prepare_echo() {
    prepare();
    echo::start_servers();
    wait_for_handover(true);
}

fn name(node: usize) -> String {
    format!("node-{node}")
}

/// Speakers remember a node that has flapped, and a network that has dropped their packets.
fn restart_speakers() {
    kubectl(&[&["delete"], &SPEAKERS[..]].concat());
    wait_for_rollout();
}

/// Drops frames on the lab's switch while it exists.
struct SwitchFilter;

impl SwitchFilter {
    fn new(conditions: &[String]) -> Self {
        let rules: String = conditions
            .iter()
            .map(|condition| format!("{condition} drop;"))
            .collect();
        let chains = format!(
            "chain forward {{ type filter hook forward priority 0; {rules} }}; chain input {{ type filter hook input priority 0; {rules} }};"
        );
        lab::run("nft", &[&format!("table bridge faults {{ {chains} }}")]);
        Self
    }
}

impl Drop for SwitchFilter {
    fn drop(&mut self) {
        lab::run("nft", &["delete table bridge faults"]);
    }
}

fn signal_speaker(node: usize, signal: &str) {
    on_node(node, &["pkill", signal, "-x", "speaker"]).unwrap();
}

fn pause_speaker(node: usize, time: Duration) {
    signal_speaker(node, "-STOP");
    thread::sleep(time);
    signal_speaker(node, "-CONT");
}

pub(crate) fn drop_frames(node: usize, time: Duration) {
    let _filter =
        SwitchFilter::new(&["iifname", "oifname"].map(|side| format!("{side} lan-n{node}")));
    thread::sleep(time);
}

fn lose_carrier(node: usize, time: Duration) {
    run_ip(&format!("link set lan-n{node} down"));
    thread::sleep(time);
    run_ip(&format!("link set lan-n{node} up"));
}

fn drain_and_undo(client: &Client, ip: &str, node: usize) {
    ferrolb(&["drain", &name(node)]);
    let substitute = wait_until_moved_from(ip, &[node]);
    client.open_more();
    ferrolb(&["drain", "--undo", &name(node)]);
    wait_until_moved_from(ip, &[substitute]);
}

/// A namespace for which the lab's client is the router.
fn client_behind_a_router() -> Namespace {
    let far = Namespace::new("far");
    for command in [
        &format!("link add far0 type veth peer name eth0 netns {}", far.name),
        "address add 198.18.0.1/24 dev far0",
        "link set far0 up",
    ] {
        run_ip(&format!("-n labclient {command}"));
    }
    lab_command("client", &["sysctl", "-qw", "net.ipv4.ip_forward=1"]);
    for command in [
        "address add 198.18.0.2/24 dev eth0",
        "link set eth0 up",
        "route add default via 198.18.0.1",
    ] {
        far.ip(command);
    }
    for node in stack::nodes() {
        on_node(
            node,
            &[
                "ip",
                "route",
                "replace",
                "198.18.0.0/24",
                "via",
                "172.30.0.200",
            ],
        )
        .unwrap();
    }
    far
}

/// These tests also run on two nodes.
mod continuity {
    use super::*;

    #[test]
    #[ignore = "needs the lab: tests/run stacks"]
    fn connections_survive_drains() {
        let node = worker();
        prepare_echo();
        let ip = echo::serve_from(node, "Cluster");
        let outcome = long_lived::during(&[&ip], |client| drain_and_undo(client, &ip, node));
        judge("drain and undo", outcome.all_survive());
        if !stack::guests().is_empty() {
            return;
        }

        if stack::nodes().count() > 2 {
            let outcome = long_lived::during(&[&ip], |client| {
                ferrolb(&["drain", &name(node)]);
                let second = wait_until_moved_from(&ip, &[node]);
                client.open_more();
                ferrolb(&["drain", &name(second)]);
                wait_until_moved_from(&ip, &[node, second]);
                client.open_more();
                ferrolb(&["drain", "--undo", &name(node)]);
                wait_until_sent_to(&ip, node);
                ferrolb(&["drain", "--undo", &name(second)]);
            });
            judge("from A to B to C to A", outcome.all_survive());
        }

        let far = client_behind_a_router();
        let outcome =
            long_lived::during_from(&far, &[&ip], |client| drain_and_undo(client, &ip, node));
        judge("a client behind a router", outcome.all_survive());

        if stack::setting("FAMILIES") == "dual" {
            let ip = echo::ipv6_announced_by(node);
            echo::serve(&ip, "Cluster");
            let outcome = long_lived::during(&[&ip], |client| drain_and_undo(client, &ip, node));
            judge("drain and undo with IPv6", outcome.all_survive());
        }
    }

    mod needs_fast_nodes {
        use super::*;

        #[test]
        #[ignore = "needs the lab: tests/run stacks"]
        fn connections_survive_an_update_and_a_killed_speaker() {
            let node = worker();
            prepare_echo();
            let ip = echo::serve_from(node, "Cluster");
            let outcome = long_lived::during(&[&ip], |_| {
                kubectl(&[
                    "rollout",
                    "restart",
                    "-n",
                    "metallb-system",
                    "daemonset/speaker",
                ]);
                wait_for_rollout();
                wait_until_sent_to(&ip, node);
            });
            judge("rolling update", outcome.all_survive());
            moves::wait_until_reported(&ip, &format!("to node-{node}"), "node-returned");

            let outcome = long_lived::during(&[&ip], |client| {
                // The kubelet restarts a killed speaker at once, so the speaker hangs first, until the IP has moved. A second kill would move it too,
                // but the kubelet's backoff of 10 to 15 s can outlast the time for which a node without a speaker keeps its connections.
                let signal = |signal| on_node(node, &["pkill", signal, "-x", "speaker"]).unwrap();
                signal("-STOP");
                wait_for("the IP moves", LATER, || {
                    echo::cached_node(&ip).filter(|cached| *cached != node)
                });
                signal("-KILL");
                client.open_more();
                wait_until_sent_to(&ip, node);
            });
            judge("killed speaker", outcome.all_survive());
        }

        #[test]
        #[ignore = "needs the lab: tests/run stacks"]
        fn connections_survive_until_a_local_pod_exits() {
            let node = worker();
            prepare_echo();
            let ip = echo::serve_from(node, "Local");
            let on_node = format!("--field-selector=spec.nodeName={}", name(node));
            let pod =
                get(&["pods", "-l", "app=echo", &on_node])["items"][0]["metadata"]["name"].take();
            let delete = |grace| {
                kubectl(&[
                    "delete",
                    "pod",
                    pod.as_str().unwrap(),
                    "--wait=false",
                    grace,
                ])
            };
            let outcome = long_lived::during(&[&ip], |client| {
                delete("--grace-period=300");
                wait_until_moved_from(&ip, &[node]);
                client.open_more();
            });
            // The kubelet may wait for the first grace period even if a later one is shorter, and the next tests need a new pod.
            delete("--force");
            judge("policy Local, terminating pod", outcome.all_survive());
        }

        #[test]
        #[ignore = "needs the lab: tests/run stacks"]
        fn connections_survive_short_faults() {
            prepare_echo();
            restart_speakers();
            let moves = survive_short_faults(SHORT_FAULTS[1]);
            assert_eq!(moves, ["dropped frames", "lost carrier"]);
        }
    }
}

/// A NAT router resets a tickle ACK that it finds invalid. IPVS would then close the connection, and forget it after 10 s of silence.
#[test]
#[ignore = "needs the lab: tests/run stacks"]
fn idle_connections_behind_nat_survive_a_drain_and_a_failback() {
    const SILENCE: Duration = Duration::from_secs(25);

    let node = worker();
    prepare_echo();
    let ip = echo::serve_from(node, "Cluster");
    let far = client_behind_a_router();
    let masquerade = "table ip far { chain out { type nat hook postrouting priority 100; iifname far0 masquerade; }; }";
    lab_command("client", &["nft", masquerade]);
    let connect = |_| TcpStream::connect((&*ip, long_lived::PORT)).unwrap();
    let mut connections: Vec<TcpStream> = far.enter(|| (0..5).map(connect).collect());
    let mut echo_on_each = || {
        connections.iter_mut().try_for_each(|connection| {
            connection.set_read_timeout(Some(proxy_timeout(LATER)))?;
            connection.write_all(b"x")?;
            connection.read_exact(&mut [0])
        })
    };
    echo_on_each().unwrap();
    ferrolb(&["drain", &name(node)]);
    wait_until_moved_from(&ip, &[node]);
    echo_on_each().unwrap();
    ferrolb(&["drain", "--undo", &name(node)]);
    wait_until_sent_to(&ip, node);
    thread::sleep(SILENCE);
    let verdict = echo_on_each().map_err(|error| error.to_string());
    lab_command("client", &["nft", "delete table ip far"]);
    judge("idle connections behind NAT", verdict);
}

/// Causes each kind of short fault on a node of its own: after one false alarm, the next is detected slowly. Returns the faults that have moved
/// the IP.
fn survive_short_faults(time: Duration) -> Vec<&'static str> {
    let mut moves = Vec::new();
    type Fault = fn(usize, Duration);
    let faults: [(&str, usize, Fault); 3] = [
        ("paused speaker", worker(), pause_speaker),
        ("dropped frames", worker(), drop_frames),
        ("lost carrier", worker() - 1, lose_carrier),
    ];
    for (case, node, fault) in faults {
        // Of two nodes, each has a false alarm about the other.
        if stack::nodes().count() == 2 {
            restart_speakers();
        }
        let ip = echo::serve_from(node, "Cluster");
        let mut has_moved = false;
        let outcome = long_lived::during(&[&ip], |client| {
            thread::scope(|scope| {
                let fault = scope.spawn(|| fault(node, time));
                while !fault.is_finished() {
                    has_moved |= echo::cached_node(&ip).is_some_and(|cached| cached != node);
                    thread::sleep(Duration::from_millis(100));
                }
            });
            client.open_more();
            // Only the owner's gratuitous ARP brings the client back.
            wait_until_sent_to(&ip, node);
        });
        judge(
            &format!("{case} for {time:?}"),
            outcome.survive_a_false_alarm(),
        );
        println!("{case} for {time:?}: the IP has moved: {has_moved}");
        moves.extend(has_moved.then_some(case));
    }
    moves
}

/// The policy exempts administrators, as many do.
fn preflight_finds_a_policy_against_net_admin() {
    lab::apply(
        "apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: no-net-admin}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods]}]}
  validations:
  - expression: >-
      !request.userInfo.username.startsWith('system:serviceaccount:') ||
      !object.spec.containers.exists(c, c.name == 'speaker' && 'NET_ADMIN' in c.securityContext.capabilities.add)
    message: NET_ADMIN is forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: no-net-admin}
spec: {policyName: no-net-admin, validationActions: [Deny]}
",
    );
    let output = wait_for("preflight reports the policy", LATER, || {
        let output = lab::run(FERROLB, &["preflight"]);
        output.contains("capability-rejected").then_some(output)
    });
    let kinds = "validatingadmissionpolicybinding,validatingadmissionpolicy";
    kubectl(&["delete", kinds, "no-net-admin"]);
    println!("{output}");
    assert!(output.contains("NET_ADMIN is forbidden"), "{output}");
}

/// An account that may only read and review permissions must get neither a false warning nor a false confirmation.
fn preflight_says_when_it_may_not_check_net_admin() {
    lab::apply(
        "apiVersion: v1
kind: ServiceAccount
metadata: {name: reader, namespace: default}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: reader}
rules:
- {apiGroups: ['*'], resources: ['*'], verbs: [get, list]}
- {apiGroups: [authorization.k8s.io], resources: [subjectaccessreviews], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reader}
subjects: [{kind: ServiceAccount, name: reader, namespace: default}]
",
    );
    let token = lab_command("token", &["default", "reader"]);
    let config = kubectl(&["config", "view", "--raw", "--minify", "-o", "json"]);
    let mut config: serde_json::Value = serde_json::from_str(&config).unwrap();
    config["users"][0]["user"] = serde_json::json!({"token": token.trim()});
    let file = lab::run_dir().join("reader.kubeconfig");
    std::fs::write(&file, config.to_string()).unwrap();

    let arguments = ["preflight", "--kubeconfig", file.to_str().unwrap()];
    let output = lab::run(FERROLB, &arguments);
    println!("{output}");
    let verdict = "not checked: this account may not impersonate the DaemonSet controller";
    assert!(output.contains(verdict), "{output}");
    assert!(!output.contains("capability-rejected"), "{output}");
}

/// Expects that `end` makes the connections through a drained node end with a reset, and leaves the later ones alone.
fn resets_connections_of_drained_node(
    case: &str,
    before_drain: impl FnOnce(),
    after_drain: impl FnOnce(),
) {
    let node = worker();
    let ip = echo::serve_from(node, "Local");
    let (mut drained_at, mut moved_at) = (Instant::now(), Instant::now());
    let outcome = long_lived::during(&[&ip], |client| {
        before_drain();
        drained_at = Instant::now();
        ferrolb(&["drain", &name(node)]);
        wait_until_moved_from(&ip, &[node]);
        client.open_more();
        moved_at = Instant::now();
        after_drain();
        client.wait_for_a_loss();
        println!(
            "{case}: the first reset came after {:?}",
            moved_at.elapsed()
        );
    });
    judge(
        &format!("{case}: old connections"),
        outcome.are_reset_until(drained_at),
    );
    judge(
        &format!("{case}: new connections"),
        outcome.survive_from(moved_at),
    );
}

/// A node confirms passed packets for 10 s, also those of an earlier test. Until then, the other nodes do not notice drops.
fn wait_until_passed_packets_are_forgotten(node: usize) {
    let started = Instant::now();
    let list = ["nft", "list set ip ferrolb-handover received"];
    wait_for("the node confirms no passed packets", LATER, || {
        (!on_node(node, &list).unwrap().contains("elements")).then_some(())
    });
    println!(
        "passed packets were forgotten after {:?}",
        started.elapsed()
    );
}

mod needs_fast_nodes {
    use super::*;

    #[test]
    #[ignore = "needs the lab: tests/run stacks"]
    fn drain_counts_connections_and_waits_for_them() {
        let node = worker();
        prepare_echo();
        let ip = echo::serve_from(node, "Cluster");
        let drain =
            |flags: &[&str]| lab::try_run(FERROLB, &[&["drain", &name(node)], flags].concat());
        let outcome = long_lived::during(&[&ip], |client| {
            let before = client.opened();
            let output = drain(&["--wait=2s"]).unwrap_err();
            println!("{output}");
            let (_, rest) = output.split_once(" still has ").unwrap();
            let count: usize = rest.split(' ').next().unwrap().parse().unwrap();
            assert!((before..=client.opened()).contains(&count), "{output}");

            let service = format!("echo-{}", ip.replace('.', "-"));
            let explanation = lab::run(FERROLB, &["explain", &service]);
            println!("{explanation}");
            for text in [
                format!("on to {}", name(node)),
                format!("{} announced {ip} before", name(node)),
            ] {
                assert!(explanation.contains(&text), "{explanation}");
            }
            let url = format!("http://172.30.0.{}:7472/metrics", 10 + node);
            let metrics = lab::run("curl", &["-s", &url]);
            let series = format!("ferrolb_handover_connections{{ip=\"{ip}\"}} {count}");
            assert!(metrics.contains(&series), "{metrics}");
        });
        judge("drain --wait", outcome.all_survive());
        moves::wait_until_reported(&ip, &format!("from node-{node}"), "drained");
        // The clients' FIN packets have reached the drained node, too.
        println!("{}", drain(&["--wait=2m"]).unwrap());
        for node in stack::nodes() {
            wait_for("the node passes nothing on any more", LATER, || {
                let map = on_node(node, &["nft", "list map ip ferrolb-handover next"]).unwrap();
                (!map.contains(&format!("{ip} "))).then_some(())
            });
        }
        ferrolb(&["drain", "--undo", &name(node)]);
    }

    #[test]
    #[ignore = "needs the lab: tests/run stacks"]
    fn drain_counts_and_resets_the_connections_of_a_node_that_does_not_forward() {
        let node = worker();
        prepare_echo();
        let set_forwarding = |value| {
            on_node(
                node,
                &["sysctl", "-qw", &format!("net.ipv4.ip_forward={value}")],
            )
            .unwrap()
        };
        resets_connections_of_drained_node(
            "drain --reset",
            || {},
            || {
                set_forwarding(0);
                let drain = |flags: &[&str]| {
                    lab::try_run(FERROLB, &[&["drain", &name(node)], flags].concat())
                };
                let (timed_out, reset) = (drain(&["--wait=1s"]), drain(&["--wait=1s", "--reset"]));
                set_forwarding(1);
                let (timed_out, reset) = (timed_out.unwrap_err(), reset.unwrap());
                println!("{timed_out}\n{reset}");
                assert!(timed_out.contains("--reset") && reset.contains("has reset"));
            },
        );
        ferrolb(&["drain", "--undo", &name(node)]);
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "needs the lab: tests/run stacks"]
    fn connections_survive_the_shortest_faults() {
        prepare_echo();
        restart_speakers();
        // A busy machine may miss so short a fault, so the IP need not move.
        survive_short_faults(SHORT_FAULTS[0]);
    }

    #[test]
    #[ignore = "needs the lab: tests/run stacks"]
    fn without_net_admin_short_faults_move_no_ip() {
        prepare_echo();
        let remove = r#"[{"op": "replace", "path": "/spec/template/spec/containers/0/securityContext/capabilities/add", "value": ["NET_RAW"]}]"#;
        kubectl(&[
            "patch",
            "-n",
            "metallb-system",
            "daemonset/speaker",
            "--type=json",
            "-p",
            remove,
        ]);
        restart_speakers();
        wait_for_handover(false);
        let status = lab::run(FERROLB, &["status"]);
        let preflight = lab::run(FERROLB, &["preflight"]);
        println!("{status}{preflight}");
        for output in [&status, &preflight] {
            assert!(
                output.contains("NET_ADMIN") && output.contains("fast-detection: true"),
                "{output}"
            );
        }
        assert!(preflight.contains("accepts a speaker"), "{preflight}");
        preflight_says_when_it_may_not_check_net_admin();
        if stack::minor_version() >= 30 {
            preflight_finds_a_policy_against_net_admin();
        }
        for time in SHORT_FAULTS {
            assert_eq!(survive_short_faults(time), [""; 0]);
        }
    }

    #[test]
    #[ignore = "needs the lab: tests/run stacks"]
    fn connections_survive_a_rebalance_of_shared_ips() {
        prepare_echo();
        configure("layer2: {ownership: sticky}");
        let ips: Vec<String> = ips_announced_by(worker()).skip(1).take(4).collect();
        for ip in &ips {
            echo::serve(ip, "Cluster");
        }
        let shared = "metallb.universe.tf/allow-shared-ip=echo";
        kubectl(&["annotate", "services", "-l", "app=echo", shared]);
        lab::apply(&format!(
        "apiVersion: v1
kind: Service
metadata: {{name: echo-web, labels: {{app: echo}}, annotations: {{metallb.universe.tf/allow-shared-ip: echo}}}}
spec: {{type: LoadBalancer, loadBalancerIP: {}, selector: {{app: nginx}}, ports: [{{port: 80}}]}}
",
        ips[0]
    ));
        wait_until_served(&ips[0]);
        let ips: Vec<&str> = ips.iter().map(String::as_str).collect();
        let outcome = long_lived::during(&ips, |client| {
            ferrolb(&["rebalance"]);
            wait_for("an IP has moved", LATER, || {
                ips.iter()
                    .find(|ip| echo::cached_node(ip) != Some(worker()))
            });
            client.open_more();
            // This moves the shared IP for certain.
            let node = owner(ips[0]).unwrap();
            ferrolb(&["drain", &name(node)]);
            wait_until_moved_from(ips[0], &[node]);
            ferrolb(&["drain", "--undo", &name(node)]);
        });
        judge("rebalance", outcome.all_survive());
    }

    #[test]
    #[ignore = "needs the lab: tests/run stacks"]
    fn source_guard_causes_resets_and_a_report() {
        prepare_echo();
        wait_until_passed_packets_are_forgotten(worker());
        let mut filter = None;
        let guard = || {
            filter = Some(SwitchFilter::new(&[
                "iifname \"lan-n*\" ip saddr 172.30.0.200".to_owned(),
            ]))
        };
        resets_connections_of_drained_node("source guard", guard, || {});
        wait_for("status names the cause", LATER, || {
            let status = problems::ferrolb(&["status", "-o", "json"]);
            let mut problems = status["problems"].as_array()?.iter();
            problems
                .any(|problem| problem["code"] == "handover-dropped")
                .then_some(())
        });
        println!("{}", lab::run(FERROLB, &["status"]));
        drop(filter);
        restart_speakers();
    }

    #[test]
    #[ignore = "needs the lab: tests/run stacks"]
    fn unreachable_or_deleted_node_causes_resets() {
        let node = worker();
        prepare_echo();
        let port = node.to_string();
        resets_connections_of_drained_node(
            "link down",
            || {},
            || drop(lab_command("node", &["disconnect", &port])),
        );
        lab_command("node", &["connect", &port]);

        prepare_echo();
        let spec = kubectl(&["get", "node", &name(node), "-o", "jsonpath={.spec}"]);
        resets_connections_of_drained_node(
            "Node deleted",
            || {},
            || drop(kubectl(&["delete", "node", &name(node)])),
        );
        // A Node that the kubelet registers gets another subnet than the one of its running pods.
        lab::apply(&format!(
            "apiVersion: v1\nkind: Node\nmetadata: {{name: {}}}\nspec: {spec}",
            name(node)
        ));
        on_node(node, &["systemctl", "restart", "kubelet"]).unwrap();
        kubectl(&[
            "wait",
            "--for=condition=Ready",
            "--timeout=2m",
            "node",
            &name(node),
        ]);
        // Calico's agent writes the node's BGP address into the Node only when it starts.
        let on_node = format!("--field-selector=spec.nodeName={}", name(node));
        kubectl(&[
            "delete",
            "pods",
            "-n",
            "kube-system",
            "-l",
            "role=cni",
            &on_node,
        ]);
    }
}
