//! Routine work on hosts with systemd, a network manager and a firewall. `tests/run stacks systemd` runs these tests.
//!
//! `lab/host` describes the nodes. They restart with `systemctl reboot`, so systemd decides in which order everything stops.

use std::thread;
use std::time::Duration;

use super::events::{CLIENTS_ARE_RESET, fail_back, wait_until_sent_to};
use super::exceptions::UDP_REBALANCED;
use super::products::{self, Product};
use super::rule::{Promise, Rule};
use super::workload::{OWNER, POD_NODE, SUBSTITUTE};
use super::{Start, compare, nodes};
use crate::acceptance::on_node;
use crate::{LATER, apply, get, kubectl, lab_command, stack, wait_for};

mod reboots;

const UNHARMED: Rule = Rule::new(Promise::NoHangOrLoss, &[UDP_REBALANCED]);

/// Longer than the speakers need to declare a silent node dead, and the controller to mark its pods.
const ALL_VERDICTS: Duration = Duration::from_secs(8);

fn run_on(node: usize, script: &str) -> String {
    on_node(node, &["sh", "-ec", script]).unwrap_or_else(|output| panic!("{script}: {output}"))
}

/// Starts a node that is off, and waits until its pods from before the reboot run again.
fn boot(node: usize) {
    let booted_at = jiff::Timestamp::now() - Duration::from_secs(1);
    lab_command("node", &["start", &node.to_string()]);
    lab_command("node", &["wait", &node.to_string()]);
    let on_node = format!("--field-selector=spec.nodeName=node-{node}");
    wait_for("the node's pods run again", 2 * LATER, || {
        let pods = get(&["pods", "-A", &on_node]);
        let runs_again = |pod: &serde_json::Value| {
            let state = &pod["status"]["containerStatuses"][0]["state"];
            let started_at = state["running"]["startedAt"].as_str();
            started_at.is_some_and(|time| time.parse::<jiff::Timestamp>().unwrap() >= booted_at)
        };
        // A graceful node shutdown leaves terminated pods behind.
        let has_ended = |pod: &serde_json::Value| {
            ["Failed", "Succeeded"].contains(&pod["status"]["phase"].as_str().unwrap())
        };
        let mut pods = pods["items"].as_array()?.iter();
        pods.all(|pod| runs_again(pod) || has_ended(pod))
            .then_some(())
    });
}

/// Reboots those nodes that do not use this network manager and firewall yet. The names are those of `lab/host set`.
fn use_services(services: &[(usize, &str)]) {
    for (node, services) in services {
        if run_on(*node, "cat /run/lab-services").trim() != *services {
            let number = node.to_string();
            let names: Vec<&str> = services.split(' ').collect();
            lab_command("host", &[&["set", &number], &names[..]].concat());
            lab_command("node", &["reboot", &number]);
            boot(*node);
        }
    }
    expire_closed_connections_early(POD_NODE);
}

/// Makes conntrack forget a closed connection before its client reuses the port. The setting lasts until the node's next boot.
///
/// That reuse frees the masquerade port on the announcing node, which can then pick it for the packet of a lost connection. If the pods' node
/// still had the old entry, it would drop that packet as invalid, so chance would decide which product has a hang.
fn expire_closed_connections_early(node: usize) {
    run_on(
        node,
        "sysctl -w net.netfilter.nf_conntrack_tcp_timeout_time_wait=1",
    );
}

/// Runs a pod of one Service on each node, which FerroLB marks NotReady if it finds the node dead.
fn start_bystanders() {
    for node in stack::nodes() {
        apply(&format!(
            "apiVersion: apps/v1
kind: Deployment
metadata: {{name: bystander-{node}, labels: {{app: bystander}}}}
spec:
  selector: {{matchLabels: {{app: bystander, node: '{node}'}}}}
  template:
    metadata: {{labels: {{app: bystander, node: '{node}'}}}}
    spec:
      nodeSelector: {{kubernetes.io/hostname: node-{node}}}
      containers: [{{name: pause, image: 'k8s.gcr.io/pause:3.2'}}]
"
        ));
    }
    apply(
        "apiVersion: v1
kind: Service
metadata: {name: bystander}
spec: {selector: {app: bystander}, ports: [{port: 80}]}
",
    );
    kubectl(&["rollout", "status", "deployments", "-l", "app=bystander"]);
}

/// Deletes the Events of earlier steps, and the hold-downs that would keep the controller from marking pods.
fn forget_the_past() {
    // The Event of a move follows it by a moment.
    thread::sleep(Duration::from_secs(3));
    crate::acceptance::remove_hold_downs();
    kubectl(&["delete", "--raw", "/api/v1/namespaces/default/events"]);
}

/// The objects and messages of the Events with this reason, except for those about the control's Service.
fn events(reason: &str) -> Vec<String> {
    let events = get(&["events", &format!("--field-selector=reason={reason}")]);
    let events = events["items"].as_array().unwrap().iter();
    events
        .map(|event| (&event["involvedObject"]["name"], &event["message"]))
        .filter(|(name, _)| *name != "control")
        .map(|(name, message)| format!("{}: {message}", name.as_str().unwrap()))
        .collect()
}

#[track_caller]
fn assert_no_event(reasons: &[&str], step: &str) {
    thread::sleep(ALL_VERDICTS);
    for reason in reasons {
        assert_eq!(events(reason), [""; 0], "{reason} after {step}");
    }
}

#[test]
#[ignore = "needs the lab: tests/run stacks systemd"]
fn a_node_cannot_change_the_machine() {
    // The numbers of CAP_SYS_MODULE, CAP_SYS_RAWIO, CAP_SYS_BOOT and CAP_SYS_TIME.
    const FORBIDDEN: [u32; 4] = [16, 17, 22, 25];

    assert_eq!(run_on(OWNER, "cat /proc/1/comm").trim(), "systemd");
    let bounding_sets = run_on(
        OWNER,
        "sed -n 's/^CapBnd:.//p' /proc/1/status /proc/self/status",
    );
    assert_eq!(bounding_sets.lines().count(), 2);
    for set in bounding_sets.lines() {
        let set = u64::from_str_radix(set, 16).unwrap();
        assert_eq!(FORBIDDEN.map(|number| set >> number & 1), [0; 4]);
    }
    assert_eq!(run_on(OWNER, "find /dev -type b"), "");
    // The files that stand in for the kubelet's sysctls are on another file system.
    let writable = "find /proc/sys /sys -xdev -path /proc/sys/net -prune -o -type f -writable -printf '%F %p\\n'";
    let files = run_on(OWNER, writable);
    assert!(
        files.lines().all(|line| line.starts_with("tmpfs ")),
        "{files}"
    );
}

/// FerroLB's connections pass through all three nodes: the announcing one, the former one, and that of the pods.
#[test]
#[ignore = "needs the lab: tests/run stacks systemd"]
fn restarts_of_services_mark_move_and_reset_nothing() {
    let nodes = [
        (POD_NODE, "static none", "systemd-networkd"),
        (SUBSTITUTE, "NetworkManager none", "NetworkManager"),
        (OWNER, "dhcp none", "systemd-networkd"),
    ];
    use_services(&nodes.map(|(node, services, _)| (node, services)));
    compare(Start::OnSubstitute, &UNHARMED, |ips| {
        fail_back(ips);
        start_bystanders();
        forget_the_past();
        for (node, _, network_manager) in nodes {
            for unit in ["containerd", "kubelet", network_manager] {
                run_on(node, &format!("systemctl restart {unit}"));
                thread::sleep(Duration::from_secs(2));
            }
            assert_no_event(&["IPMoved", "NodeDead"], &format!("restarts on {node}"));
        }
    });
}

/// Speakers reach the API server by its cluster IP, and the kubelet does not.
#[test]
#[ignore = "needs the lab: tests/run stacks systemd"]
fn update_marks_no_pod_and_loses_nothing_even_if_the_api_server_is_slow() {
    let delay = "nft 'table ip slow { chain out { type filter hook output priority raw; ip daddr 10.96.0.1 drop; }; }'";
    compare(Start::OnOwner, &UNHARMED, |ips| {
        start_bystanders();
        forget_the_past();
        Product::BOTH.into_iter().for_each(Product::update_speakers);
        products::wait_until_ready();
        wait_until_sent_to(ips, OWNER);

        run_on(OWNER, delay);
        let on_node = format!("--field-selector=spec.nodeName=node-{OWNER}");
        let speaker = ["-n", "metallb-system", "-l", "component=speaker", &on_node];
        kubectl(&[&["delete", "pods"], &speaker[..]].concat());
        run_on(OWNER, "nft delete table ip slow");
        products::wait_until_ready();
        wait_until_sent_to(ips, OWNER);
        assert_no_event(&["NodeDead"], "the update");
    });
}

/// An idle `ufw reload` takes about as long as heartbeats need for their verdict, so a longer fault follows.
#[test]
#[ignore = "needs the lab: tests/run stacks systemd"]
fn firewall_that_drops_all_ip_packets_for_a_moment_moves_and_marks_nothing() {
    // The kernel ends the fault, so that a busy machine does not prolong it.
    let drop_all = "nft 'table inet reload {
        set dropped { type nf_proto; flags timeout; elements = { ipv4 timeout 1500ms }; }
        chain in { type filter hook input priority 0; meta nfproto @dropped drop; }
        chain out { type filter hook output priority 0; meta nfproto @dropped drop; }
    }'; sleep 2; nft delete table inet reload";
    use_services(&[(OWNER, "dhcp ufw")]);
    compare(Start::OnOwner, &UNHARMED, |_| {
        start_bystanders();
        forget_the_past();
        for step in [drop_all, "ufw reload", "ufw reload", "ufw reload"] {
            run_on(OWNER, step);
            assert_no_event(&["IPMoved", "NodeDead"], step);
        }
    });
}

/// After a `daemon-reload`, as in each upgrade of a package, systemd stops the pods last. The firewall service has removed kube-proxy's
/// rules by then, so the speaker's request for its own pod gets no reply.
#[test]
#[ignore = "needs the lab: tests/run stacks systemd"]
fn clients_are_told_of_a_shutdown_in_which_the_firewall_stops_first() {
    for services in ["static nftables", "static firewalld"] {
        use_services(&[(SUBSTITUTE, services)]);
        compare(Start::OnSubstitute, &CLIENTS_ARE_RESET, |ips| {
            fail_back(ips);
            run_on(SUBSTITUTE, "systemctl daemon-reload");
            reboots::reboot(SUBSTITUTE);
            nodes::admit_pods(SUBSTITUTE);
        });
    }
}
