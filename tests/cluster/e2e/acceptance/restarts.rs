//! kube-proxy or the CNI agent restarts on the announcing node, as in each of their upgrades. The kernel keeps forwarding meanwhile.

use std::thread;
use std::time::Duration;

use super::connections::open_connections_survive;
use super::{judge, on_node, prepare, worker};
use crate::{LATER, get, is_ready, kubectl, stack, wait_for};

/// Deletes the pods with a label in `kube-system` on a node, and waits for their successors.
fn replace_pods(node: usize, label: &str) {
    let on_node = format!("--field-selector=spec.nodeName=node-{node}");
    let pods = ["pods", "-n", "kube-system", "-l", label, &on_node];
    let count = kubectl(&[&["delete"], &pods[..]].concat()).lines().count();
    assert!(count > 0, "no pod has the label {label}");
    wait_for("the new pods are ready", LATER, || {
        let pods = get(&pods);
        let ready = pods["items"].as_array()?.iter().filter(|pod| is_ready(pod));
        (ready.count() == count).then_some(())
    });
}

pub(crate) fn restart_kube_proxy(node: usize) {
    if stack::setting("PROXY_AS") == "daemonset" {
        replace_pods(node, "k8s-app=kube-proxy");
    } else {
        on_node(node, &["systemctl", "restart", "kube-proxy"]).unwrap();
    }
    wait_for("the new kube-proxy has synced its rules", LATER, || {
        let metrics = on_node(node, &["curl", "-s", "http://127.0.0.1:10249/metrics"]).ok()?;
        let has_synced = |line: &str| {
            line.starts_with("kubeproxy_sync_proxy_rules_duration_seconds_count")
                && !line.ends_with(" 0")
        };
        metrics.lines().any(has_synced).then_some(())
    });
}

/// The agent is away for a minute.
pub(crate) fn restart_cni_agent(node: usize) {
    on_node(node, &["touch", "/run/cni-on-hold"]).unwrap();
    replace_pods(node, "role=cni");
    // An emulated agent needs 45 s to start, and Calico's peers keep a node's routes for only two minutes.
    let hold = if stack::has_only_guests() { 15 } else { 60 };
    thread::sleep(Duration::from_secs(hold));
    on_node(node, &["rm", "/run/cni-on-hold"]).unwrap();
    if stack::setting("CNI") == "calico" {
        wait_for("Felix has written its rules", LATER, || {
            on_node(node, &["curl", "-sf", "http://127.0.0.1:9099/readiness"]).ok()
        });
    }
    // The pods have no readiness probe, and an agent needs some seconds to rewrite its rules.
    thread::sleep(Duration::from_secs(15));
}

#[test]
#[ignore = "needs the lab: tests/run stacks"]
fn open_connections_survive_restarts_of_kube_proxy_and_cni_agent() {
    let node = worker();
    let ip = prepare();
    if stack::setting("PROXY") != "none" {
        let verdict = open_connections_survive(&ip, || restart_kube_proxy(node));
        judge("restart of kube-proxy", verdict);
    }
    // The bridge plugin has no agent.
    if stack::setting("CNI") != "bridge" {
        let verdict = open_connections_survive(&ip, || restart_cni_agent(node));
        judge("restart of the CNI agent", verdict);
    }
}
