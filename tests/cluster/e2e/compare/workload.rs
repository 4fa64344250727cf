//! The Service and the pods that the clients use, and the roles of the three nodes.

use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::server::{DISCARD_PORT, DOWNLOAD_PORT, ECHO_PORT, FEED_PORT, SUBSCRIPTION_PORT};
use crate::acceptance::{election_order, on_node};
use crate::{LATER, apply, get, kubectl, lab, lab_command, stack, wait_for};

/// With policy `Cluster`, the nodes win the election in this order. The pods run on the last one, so that they outlive the events.
pub(super) const OWNER: usize = 3;
pub(super) const SUBSTITUTE: usize = 2;
pub(crate) const POD_NODE: usize = 1;

pub(super) const IMAGE: &str = "localhost/compare-server:1";

/// An IP of the LAN for which no earlier run has left conntrack entries or sockets.
pub(super) fn unused_ip() -> String {
    static USED: AtomicUsize = AtomicUsize::new(0);

    (20..200)
        .map(|host| format!("172.30.0.{host}"))
        .filter(|ip| election_order(ip) == [OWNER, SUBSTITUTE, POD_NODE])
        .nth(USED.fetch_add(1, Ordering::Relaxed))
        .expect("the LAN has an IP for each run")
}

pub(super) fn load_image() {
    static IMAGE_LOADED: Once = Once::new();

    IMAGE_LOADED.call_once(make_image);
}

fn make_image() {
    let source = lab::root().join("tests/cluster/e2e/compare/server.rs");
    let binary = lab::run_dir().join("compare-server");
    let (source, binary) = (source.to_str().unwrap(), binary.to_str().unwrap());
    lab::run(
        "rustc",
        &["--edition=2024", "-Cstrip=symbols", "-o", binary, source],
    );
    lab_command("image", &[IMAGE, "/server", &format!("{binary}=/server")]);
}

/// Rolls the servers out to a node, and waits until the old pods are gone.
pub(crate) fn run_servers_on(node: usize) {
    // With two pods, a UDP flow can reach another one.
    const REPLICAS: usize = 2;

    load_image();
    apply(&format!(
        "apiVersion: apps/v1
kind: Deployment
metadata: {{name: compare}}
spec:
  replicas: {REPLICAS}
  strategy: {{rollingUpdate: {{maxSurge: 100%, maxUnavailable: 0}}}}
  selector: {{matchLabels: {{app: compare}}}}
  template:
    metadata: {{labels: {{app: compare}}}}
    spec:
      terminationGracePeriodSeconds: 5
      nodeSelector: {{kubernetes.io/hostname: node-{node}}}
      containers: [{{name: server, image: '{IMAGE}'}}]
"
    ));
    kubectl(&["rollout", "status", "deployment/compare", "--timeout=180s"]);
    wait_for("the old pods are gone", LATER, || {
        let pods = get(&["pods", "-l", "app=compare"]);
        (pods["items"].as_array()?.len() == REPLICAS).then_some(())
    });
}

/// Creates the Service, and waits until kube-proxy has its rules on all nodes.
pub(crate) fn create_service(ip: &str, policy: &str) {
    apply_service("compare", None, ip, policy);
    wait_for_kube_proxy(ip);
}

pub(crate) fn apply_service(name: &str, class: Option<&str>, ip: &str, policy: &str) {
    let class = class.unwrap_or("null");
    apply(&format!(
        "apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec:
  type: LoadBalancer
  loadBalancerClass: {class}
  loadBalancerIP: {ip}
  externalTrafficPolicy: {policy}
  selector: {{app: compare}}
  ports:
  - {{name: echo, port: {ECHO_PORT}}}
  - {{name: feed, port: {FEED_PORT}}}
  - {{name: discard, port: {DISCARD_PORT}}}
  - {{name: download, port: {DOWNLOAD_PORT}}}
  - {{name: subscription, port: {SUBSCRIPTION_PORT}}}
  - {{name: udp, port: {ECHO_PORT}, protocol: UDP}}
"
    ));
}

pub(crate) fn wait_for_kube_proxy(ip: &str) {
    let has_rule = format!("{{ iptables-save; nft list table ip kube-proxy; }} | grep -Fw {ip}");
    for node in stack::nodes() {
        wait_for("kube-proxy has rules for the IP", LATER, || {
            on_node(node, &["sh", "-c", &has_rule]).ok()
        });
    }
}
