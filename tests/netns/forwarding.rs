//! The check with which a speaker finds out whether its node can forward after a reboot.

use std::net::{SocketAddr, TcpListener, TcpStream};

use ferrolb::net::forwarding::check;

use crate::world::{Lan, Namespace, TIMEOUT};

fn passes(node: &Namespace, cluster_ip: SocketAddr) -> bool {
    node.enter(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(check(cluster_ip))
    })
}

/// Routers know the cluster IPs if the CNI plugin advertises them by BGP, or from a static route.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn cluster_ip_that_works_only_through_the_router_does_not_count() {
    for (family, prefix, node_ip, pod_ip, cluster_ip) in [
        ("ip", 24, "172.31.0.2", "172.31.0.1", "10.96.0.10:80"),
        ("ip6", 64, "fd31::2", "fd31::1", "[fd00:96::10]:80"),
    ] {
        let cluster_ip: SocketAddr = cluster_ip.parse().unwrap();
        let lan = Lan::new();
        // One namespace stands for the router, the other node and its pod.
        let (node, router) = (&lan.host, &lan.client);
        node.ip(&format!("address add {node_ip}/{prefix} dev eth0"));
        node.ip(&format!("route add default via {pod_ip}"));
        router.ip(&format!("address add {pod_ip}/{prefix} dev eth0"));
        router.ip(&format!("address add {} dev lo", cluster_ip.ip()));
        let pod = router.enter(|| TcpListener::bind("[::]:80").unwrap());

        node.enter(|| TcpStream::connect_timeout(&cluster_ip, TIMEOUT).unwrap());
        assert!(!passes(node, cluster_ip), "{family}: before kube-proxy");

        let rules = format!(
            "add table {family} proxy;
            add chain {family} proxy output {{ type nat hook output priority -100; }};
            add rule {family} proxy output {family} daddr {} dnat to {pod_ip}",
            cluster_ip.ip()
        );
        let output = node.exec("nft", &[&rules]);
        assert!(output.status.success(), "{output:?}");
        // On a busy machine, one check can time out.
        let has_passed = (0..10).any(|_| passes(node, cluster_ip));
        assert!(has_passed, "{family}: with kube-proxy's rule");

        drop(pod);
        assert!(!passes(node, cluster_ip), "{family}: without the pod");
    }
}
