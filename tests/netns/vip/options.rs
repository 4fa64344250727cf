//! One or two nodes with unusual options and hosts.

use std::io::{self, BufRead as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use super::{ApiServer, Running, VIP, key, start};
use crate::lan::Lan;
use crate::world::{Namespace, eventually};

/// Runs `ferrolb vip run` until it has read its key and checked the API server.
pub(super) fn started(node: &Namespace, secret: &str, options: &[&str]) -> Running {
    let folder = tempfile::tempdir().unwrap();
    ApiServer::start(node, 0);
    let mut running = start(node, &key(folder.path(), secret), options);
    let check = running.logs("apiServerReady", "info");
    assert!(
        check["check"]
            .as_str()
            .unwrap()
            .ends_with("/readyz: HTTP 200"),
        "{check}"
    );
    running
}

pub(super) const KEY: &str = "0123456789abcdef";

pub(super) fn connects(client: &Namespace, ip: &str, port: u16) -> bool {
    let address = SocketAddr::new(ip.parse().unwrap(), port);
    client.enter(|| TcpStream::connect_timeout(&address, Duration::from_millis(500)).is_ok())
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn only_the_configured_ports_and_sources_reach_the_node() {
    let lan = Lan::new(2, "");
    let [node, outsider] = [0, 1].map(|node| &lan.nodes[node].namespace);
    let _listeners =
        [9345, 22].map(|port| node.enter(|| TcpListener::bind(("0.0.0.0", port))).unwrap());
    let options = [
        "--address",
        VIP,
        "--extra-ports=9345,8443:6443",
        "--allowed-sources=10.0.0.0/8,172.31.0.128/25",
    ];
    let _running = started(node, KEY, &options);
    for port in [6443, 8443, 9345] {
        eventually("the client connects", || connects(&lan.client, VIP, port));
        eventually("the node's own processes connect without a range", || {
            connects(node, VIP, port)
        });
        assert!(!connects(outsider, VIP, port));
    }
    assert!(!connects(&lan.client, VIP, 22));
    eventually("the node's own IP is not affected", || {
        connects(outsider, "172.31.0.11", 6443)
    });
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn conflict_is_logged_with_the_address_and_the_interface() {
    let lan = Lan::new(1, "");
    let node = &lan.nodes[0].namespace;
    let mut running = started(node, KEY, &["--address", VIP]);
    node.ip(&format!("addr add {VIP}/32 dev eth0"));
    let warning = running.logs("addressConflict", "warn");
    assert_eq!(warning["address"], VIP);
    let problem = warning["problem"].as_str().unwrap();
    assert!(
        problem.contains("eth0") && !problem.contains('{'),
        "{problem}"
    );
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn two_clusters_in_one_subnet_do_not_complain_about_each_other() {
    let lan = Lan::new(2, "");
    let mut first = started(&lan.nodes[0].namespace, KEY, &["--address", VIP]);
    let _second = started(
        &lan.nodes[1].namespace,
        "fedcba9876543210",
        &["--address", "172.31.0.101"],
    );
    thread::sleep(Duration::from_secs(2));
    first.0.kill().unwrap();
    for line in io::BufReader::new(first.0.stdout.take().unwrap()).lines() {
        assert!(!line.unwrap().contains("keyDiffers"));
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn vip_uses_the_primary_ip_and_exits_when_that_changes() {
    let lan = Lan::new(1, "");
    let node = &lan.nodes[0].namespace;
    // As keepalived does.
    node.ip("addr add 172.31.0.99/24 dev eth0");
    let mut running = started(node, KEY, &["--address", VIP]);
    eventually("the metrics are served", || {
        connects(&lan.client, "172.31.0.11", 7474)
    });
    node.ip("addr flush dev eth0");
    node.ip("addr add 172.31.0.12/24 dev eth0");
    eventually("the process exits", || {
        running.0.try_wait().unwrap().is_some()
    });
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn vip_works_with_an_address_from_dhcpv6() {
    let lan = Lan::new(1, "");
    let node = &lan.nodes[0].namespace;
    node.ip("addr add fd00::10/128 dev eth0 nodad");
    node.ip("route add fd00::/64 dev eth0");
    lan.client.ip("addr add fd00::250/64 dev eth0 nodad");
    let _running = started(node, KEY, &["--address", "fd00::100"]);
    eventually("the client connects", || {
        connects(&lan.client, "fd00::100", 6443)
    });
}
