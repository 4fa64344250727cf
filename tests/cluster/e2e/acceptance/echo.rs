//! The echo servers for [`long_lived`](super::long_lived), and the nodes through which the client reaches them.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};

use super::long_lived::PORT;
use super::{has_old_ipvs, ips_announced_by, lowest_hash, on_node, proxy_timeout};
use crate::{LATER, apply, client, kubectl, problems, stack, wait_for};

/// Starts an echo server on each node. As process 1 it ignores SIGTERM, like a server that waits for its clients.
pub(super) fn start_servers() {
    apply(&format!(
        "apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: echo}}
spec:
  selector: {{matchLabels: {{app: echo}}}}
  template:
    metadata: {{labels: {{app: echo}}}}
    spec:
      tolerations: [{{operator: Exists}}]
      terminationGracePeriodSeconds: 0
      containers: [{{name: echo, image: 'nginx:1', command: [/bin/busybox, nc, -ll, -p, '{PORT}', -e, /bin/busybox, cat]}}]
"
    ));
    kubectl(&["rollout", "status", "daemonset/echo", "--timeout=300s"]);
}

/// Creates a Service for the echo servers with this IP, and waits until all nodes can serve it.
pub(super) fn serve(ip: &str, policy: &str) {
    let name = format!("echo-{}", ip.replace(['.', ':'], "-"));
    let family = if ip.contains(':') { "IPv6" } else { "IPv4" };
    apply(&format!(
        "apiVersion: v1
kind: Service
metadata: {{name: {name}, labels: {{app: echo}}}}
spec: {{type: LoadBalancer, loadBalancerIP: '{ip}', ipFamilies: [{family}], externalTrafficPolicy: {policy}, selector: {{app: echo}}, ports: [{{port: {PORT}}}]}}
"
    ));
    for guest in stack::guests() {
        wait_for_ipvs(guest, ip);
    }
    wait_until_reachable(ip);
}

/// Waits until the node's IPVS has servers for the IP.
///
/// A reply to the client does not show that. An emulated node announces the IP long before its kube-proxy has synced, and meanwhile
/// routes the packets to the node in its neighbour cache, which announced the IP in an earlier test.
pub(crate) fn wait_for_ipvs(node: usize, ip: &str) {
    let service = SocketAddr::new(ip.parse().unwrap(), PORT).to_string();
    let list = ["ipvsadm", "--list", "--numeric", "--tcp-service", &service];
    wait_for("IPVS has the echo servers", proxy_timeout(LATER), || {
        on_node(node, &list)
            .ok()
            .filter(|servers| servers.contains("Masq"))
    });
}

pub(super) fn wait_until_reachable(ip: &str) {
    let script = format!(
        "for _ in $(seq 20); do timeout 5 bash -c ': </dev/tcp/{ip}/{PORT}' || exit 1; done"
    );
    wait_for(
        "the echo servers are reachable",
        proxy_timeout(LATER),
        || client(&["bash", "-c", &script]),
    );
}

/// Creates a Service whose IP this node announces, and returns the IP.
pub(super) fn serve_from(node: usize, policy: &str) -> String {
    static CREATED: AtomicUsize = AtomicUsize::new(0);

    // The first IP belongs to the Service `web-N`. An old kube-proxy removes the servers of a deleted Service from IPVS up to a minute
    // later, even if a new Service has the IP by then.
    let index = if has_old_ipvs() {
        2 + CREATED.fetch_add(1, Ordering::Relaxed)
    } else {
        1
    };
    let ip = ips_announced_by(node).nth(index).unwrap();
    serve(&ip, policy);
    wait_until_sent_to(&ip, node);
    ip
}

pub(super) fn ipv6_announced_by(node: usize) -> String {
    (0x1000..0x1100)
        .map(|host| format!("fd30::{host:x}"))
        .find(|ip| lowest_hash(ip) == node)
        .unwrap()
}

/// The node in the client's neighbour cache. Unlike an ARP request, this shows where gratuitous packets have sent the client.
pub(super) fn cached_node(ip: &str) -> Option<usize> {
    let family = if ip.parse::<IpAddr>().unwrap().is_ipv4() {
        "-4"
    } else {
        "-6"
    };
    let entry = client(&["ip", family, "neighbour", "show", ip])?;
    entry.split_whitespace().find_map(stack::node_of)
}

pub(crate) fn wait_until_sent_to(ip: &str, node: usize) {
    wait_for(&format!("the client sends to node {node}"), LATER, || {
        cached_node(ip).filter(|cached| *cached == node)
    });
}

/// Waits until the client sends to none of these nodes, and returns the new one.
pub(super) fn wait_until_moved_from(ip: &str, nodes: &[usize]) -> usize {
    wait_for("the client sends to another node", LATER, || {
        cached_node(ip).filter(|cached| !nodes.contains(cached))
    })
}

/// Waits until `ferrolb status` shows that all speakers have the same state of handover, and have drawn their conclusion.
pub(crate) fn wait_for_handover(is_active: bool) {
    wait_for("status shows the state of handover", 2 * LATER, || {
        let status = problems::ferrolb(&["status", "-o", "json"]);
        let (handover, speakers) = (&status["handover"], &status["speakers"]);
        let is_settled = if is_active {
            handover["active"] == true && handover["whySlowFailover"].is_null()
        } else {
            handover["whySlowFailover"].is_string()
        };
        (is_settled && speakers["ready"] == stack::nodes().count()).then_some(())
    });
}

/// Whether handover can work on this stack. It needs kube-proxy.
pub(super) fn has_handover() -> bool {
    stack::setting("PROXY") != "none"
}
