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

/// A node, and one namespace that stands for the router, another node and its pod.
struct Cluster {
    lan: Lan,
    /// The family in nftables.
    family: &'static str,
    pod_ip: &'static str,
    prefix: u8,
    cluster_ip: SocketAddr,
    pod: TcpListener,
}

impl Cluster {
    fn of_each_family() -> impl Iterator<Item = Self> {
        let families = [
            ("ip", 24, "172.31.0.2", "172.31.0.1", "10.96.0.10:80"),
            ("ip6", 64, "fd31::2", "fd31::1", "[fd00:96::10]:80"),
        ];
        families
            .into_iter()
            .map(|(family, prefix, node_ip, pod_ip, cluster_ip)| {
                let lan = Lan::new();
                let (node, router) = (&lan.host, &lan.client);
                node.ip(&format!("address add {node_ip}/{prefix} dev eth0"));
                node.ip(&format!("route add default via {pod_ip}"));
                router.ip(&format!("address add {pod_ip}/{prefix} dev eth0"));
                Self {
                    pod: router.enter(|| TcpListener::bind("[::]:80").unwrap()),
                    cluster_ip: cluster_ip.parse().unwrap(),
                    lan,
                    family,
                    pod_ip,
                    prefix,
                }
            })
    }

    fn start_kube_proxy(&self) {
        let (family, cluster_ip, pod_ip) = (self.family, self.cluster_ip.ip(), self.pod_ip);
        let rules = format!(
            "add table {family} proxy;
            add chain {family} proxy output {{ type nat hook output priority -100; }};
            add rule {family} proxy output {family} daddr {cluster_ip} dnat to {pod_ip}"
        );
        let output = self.lan.host.exec("nft", &[&rules]);
        assert!(output.status.success(), "{output:?}");
    }

    fn passes(&self) -> bool {
        passes(&self.lan.host, self.cluster_ip)
    }

    /// On a busy machine, one check can time out.
    fn passes_eventually(&self) -> bool {
        (0..10).any(|_| self.passes())
    }
}

/// Routers know the cluster IPs if the CNI plugin advertises them by BGP, or from a static route.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn cluster_ip_that_works_only_through_the_router_does_not_count() {
    for cluster in Cluster::of_each_family() {
        let (family, cluster_ip) = (cluster.family, cluster.cluster_ip);
        let (node, router) = (&cluster.lan.host, &cluster.lan.client);
        router.ip(&format!("address add {} dev lo", cluster_ip.ip()));
        node.enter(|| TcpStream::connect_timeout(&cluster_ip, TIMEOUT).unwrap());
        assert!(!cluster.passes(), "{family}: before kube-proxy");

        cluster.start_kube_proxy();
        assert!(cluster.passes_eventually(), "{family}: with kube-proxy");

        let (pod_ip, prefix) = (cluster.pod_ip, cluster.prefix);
        router.ip(&format!("address delete {pod_ip}/{prefix} dev eth0"));
        assert!(!cluster.passes(), "{family}: without the pod");
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn application_sees_no_connection() {
    for cluster in Cluster::of_each_family() {
        cluster.start_kube_proxy();
        assert!(cluster.passes_eventually(), "{}", cluster.family);

        // The pod accepts connections in order, so those of the check would come before this one.
        let connect = || TcpStream::connect_timeout(&cluster.cluster_ip, TIMEOUT).unwrap();
        let client = cluster.lan.host.enter(connect);
        let (_, first) = cluster.pod.accept().unwrap();
        assert_eq!(first.port(), client.local_addr().unwrap().port());
    }
}
