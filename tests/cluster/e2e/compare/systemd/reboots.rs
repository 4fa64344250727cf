//! Reboots with the procedures of `docs/maintenance.md`, and without any.

#![expect(clippy::print_stdout, reason = "the commands' output is of interest")]

use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::{boot, events, forget_the_past, run_on, use_services};
use crate::acceptance::echo;
use crate::compare::events::{CLIENTS_ARE_RESET, fail_back, wait_until_sent_to};
use crate::compare::outcome::{Cause, Outcome};
use crate::compare::products::{self, Product};
use crate::compare::rule::print_table;
use crate::compare::workload::{self, OWNER, POD_NODE, SUBSTITUTE};
use crate::compare::{Start, compare, nodes, observe, observe_after};
use crate::lab::{self, FERROLB};
use crate::manual::Section;
use crate::routers::{NODES, ROUTER, Router};
use crate::{LATER, SOON, apply, delete_services, kubectl, lab_command, stack};

/// How long a node is off, as while its firmware starts. Kubernetes does not notice that.
const DOWNTIME: Duration = Duration::from_secs(10);

/// systemd-networkd gives the lease up early in a shutdown, so the speaker cannot tell its clients.
const DHCP_HOSTS: [(usize, &str); 3] = [(1, "dhcp none"), (2, "dhcp none"), (3, "dhcp none")];

pub(super) fn reboot(node: usize) {
    lab_command("node", &["reboot", &node.to_string()]);
    nodes::close_orphaned_sockets(node);
    thread::sleep(DOWNTIME);
    boot(node);
}

/// The code blocks in one language of a section of the manual.
fn blocks(heading: &str, language: &str) -> Vec<String> {
    Section::of("docs/maintenance.md", heading).blocks(language)
}

/// Fails if a client hangs whose pod has not stopped.
#[track_caller]
fn assert_no_hang([ours, control]: &[Outcome; 2]) {
    print_table(ours, control);
    let hung: Vec<_> = ours
        .records
        .iter()
        .filter(|record| record.hang.is_some_and(|cause| cause != Cause::PodExit))
        .collect();
    assert!(hung.is_empty(), "{hung:#?}");
}

/// Runs the commands of "Drain a node". The clients never end their connections, so the wait is cut short.
fn follow_the_manual(node: usize) {
    let commands = blocks("Drain a node", "sh").concat();
    assert!(commands.contains("sudo reboot"), "{commands}");
    for line in commands.lines() {
        // A failed command fails the test, so no later one runs.
        let line = line
            .trim_end_matches("&&")
            .replace("node-2", &format!("node-{node}"))
            .replace("--wait=10m", "--wait=2s");
        println!("$ {line}");
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["ssh", _, "sudo", "reboot"] => reboot(node),
            ["ferrolb", ..] => print!("{}", lab::run(FERROLB, &words[1..])),
            _ => print!("{}", lab::run(words[0], &words[1..])),
        }
    }
}

#[test]
#[ignore = "needs the lab: tests/run stacks systemd"]
fn procedure_of_the_manual_leaves_no_client_hanging() {
    use_services(&DHCP_HOSTS);
    assert_no_hang(&observe("{}", Start::OnOwner, |ips| {
        follow_the_manual(OWNER);
        follow_the_manual(SUBSTITUTE);
        workload::run_servers_on(SUBSTITUTE);
        follow_the_manual(POD_NODE);
        wait_until_sent_to(ips, OWNER);
    }));
}

/// Does what kured does with the manual's values: it cordons and drains the node, waits, and reboots it. All times are a sixth as long.
#[test]
#[ignore = "needs the lab: tests/run stacks systemd"]
fn recipe_for_kured_leaves_no_client_hanging() {
    const SPEED: u32 = 6;

    let recipe: Vec<Value> = blocks("Automated reboots", "yaml")
        .into_iter()
        .map(|block| serde_yaml::from_str(&block).unwrap())
        .collect();
    let shorten = |time: &Value| {
        let time: jiff::SignedDuration = time.as_str().unwrap().parse().unwrap();
        time.unsigned_abs() / SPEED
    };
    let delay = shorten(&recipe[1]["configuration"]["rebootDelay"]);
    let mut settings = recipe[0].clone();
    let timeout = &mut settings["layer2.handover-timeout"];
    *timeout = format!("{}s", shorten(timeout).as_secs()).into();

    use_services(&[(OWNER, "dhcp none")]);
    assert_no_hang(&observe(&settings.to_string(), Start::OnOwner, |ips| {
        nodes::drain(OWNER);
        echo::wait_until_sent_to(ips[0], SUBSTITUTE);
        thread::sleep(delay);
        reboot(OWNER);
        nodes::admit_pods(OWNER);
        wait_until_sent_to(ips, OWNER);
    }));
}

/// The kubelet delays the shutdown until the pods have stopped, so the speaker still has a network.
#[test]
#[ignore = "needs the lab: tests/run stacks systemd"]
fn graceful_node_shutdown_tells_the_clients_of_a_former_node() {
    let settings = blocks("Reboots without a drain", "yaml").concat();
    assert!(settings.contains("shutdownGracePeriod"), "{settings}");
    use_services(&[(SUBSTITUTE, "dhcp none")]);
    // The next boot writes the file anew.
    let script =
        format!("echo '{settings}' >>/var/lib/kubelet/config.yaml; systemctl restart kubelet");
    run_on(SUBSTITUTE, &script);
    compare(Start::OnSubstitute, &CLIENTS_ARE_RESET, |ips| {
        fail_back(ips);
        reboot(SUBSTITUTE);
    });
    for phase in ["Failed", "Succeeded"] {
        let selector = format!("--field-selector=status.phase={phase}");
        kubectl(&["delete", "pods", "-A", &selector]);
    }
}

#[test]
#[ignore = "needs the lab and FRR: tests/run stacks systemd"]
fn route_is_removed_in_a_shutdown_in_which_the_firewall_stops_first() {
    const IP: &str = "198.51.100.1";

    use_services(&[(SUBSTITUTE, "static nftables")]);
    let router = Router::start();
    let config = format!(
        "peers: [{{my-asn: 64512, peer-asn: 64513, peer-address: {ROUTER}}}]\n\
         address-pools: [{{name: routed, protocol: bgp, addresses: [{IP}/32]}}]\n"
    );
    // A route that disappears in this test has not just expired.
    let settings = "bgp.graceful-restart: 600s";
    products::install([config, "address-pools: []".to_owned()], settings);
    workload::create_service(IP, "Cluster");
    router.wait_for_next_hops(IP, LATER, &NODES);
    run_on(SUBSTITUTE, "systemctl daemon-reload");
    lab_command("node", &["reboot", &SUBSTITUTE.to_string()]);
    let mut others = NODES.to_vec();
    others.remove(SUBSTITUTE - 1);
    router.wait_for_next_hops(IP, SOON, &others);
    boot(SUBSTITUTE);
    delete_services();
}

/// Replaces the servers by one on each node for each product. FerroLB leaves the control's pods alone, as MetalLB would.
///
/// These servers exit on SIGTERM, because they are not process 1. systemd would wait 90 s for the others, while Kubernetes notices the reboot.
fn spread_servers() {
    kubectl(&["delete", "deployment/compare", "--cascade=foreground"]);
    for (service, is_marked) in [("compare", true), ("control", false)] {
        let app = format!("spread-{service}");
        for node in stack::nodes() {
            apply(&format!(
                "apiVersion: apps/v1
kind: Deployment
metadata: {{name: {app}-{node}, labels: {{app: spread}}}}
spec:
  selector: {{matchLabels: {{app: {app}, node: '{node}'}}}}
  template:
    metadata: {{labels: {{app: {app}, node: '{node}', ferrolb.io/dead-node-failover: '{is_marked}'}}}}
    spec:
      shareProcessNamespace: true
      nodeSelector: {{kubernetes.io/hostname: node-{node}}}
      containers: [{{name: server, image: '{}'}}]
",
                workload::IMAGE
            ));
        }
        kubectl(&["rollout", "status", "deployments", "-l", "app=spread"]);
        let patch = json!({"spec": {"selector": {"app": app}}}).to_string();
        kubectl(&["patch", "service", service, "-p", &patch]);
    }
}

/// With these network managers, the speaker exits in order, and the node replies until it is off.
#[test]
#[ignore = "needs the lab: tests/run stacks systemd"]
fn pods_are_marked_in_a_rolling_reboot_without_a_drain() {
    use_services(&[
        (1, "static none"),
        (2, "NetworkManager none"),
        (3, "static none"),
    ]);
    kubectl(&["delete", "deployments", "-l", "app=bystander"]);
    let [ours, control] = observe_after("{}", Start::OnOwner, spread_servers, |ips| {
        forget_the_past();
        for node in [OWNER, SUBSTITUTE, POD_NODE] {
            reboot(node);
            products::wait_until_ready();
            wait_until_sent_to(ips, OWNER);
        }
    });
    kubectl(&["delete", "deployments", "-l", "app=spread"]);
    print_table(&ours, &control);
    for (product, outcome) in Product::BOTH.into_iter().zip([&ours, &control]) {
        let new = outcome
            .records
            .iter()
            .filter(|record| record.kind.is_short());
        let failed = new.clone().filter(|record| {
            // The first retransmission of a SYN comes after a second.
            record.longest_pause >= Duration::from_secs(1) || !record.incidents.is_empty()
        });
        let (name, failed, all) = (product.name(), failed.count(), new.count());
        println!("{name}: {failed} of {all} short connections were lost, hung or waited for 1 s");
    }
    let marked = events("NodeDead");
    for node in stack::nodes() {
        let name = format!("node-{node}:");
        let is_marked = marked.iter().any(|event| event.starts_with(&name));
        assert!(is_marked, "{name} {marked:?}");
    }
}
