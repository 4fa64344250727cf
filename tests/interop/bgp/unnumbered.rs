//! Peers without an address: FRR's `neighbor eth0 interface`.

use std::fs;
use std::thread;
use std::time::Duration;

use crate::bgp::lan::{Host, Lan, until};
use crate::bgp::routers::{Frr, Neighbour, Peer as _, Router};
use crate::bgp::speaker::{FAST, Folder, Service, Speaker};

const RESOURCES: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: web, namespace: metallb-system}
spec: {addresses: [10.80.0.0/16, 'fd80::/64']}
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata: {name: all, namespace: metallb-system}
---
apiVersion: metallb.io/v1beta1
kind: BFDProfile
metadata: {name: fast, namespace: metallb-system}
spec: {receiveInterval: 50, transmitInterval: 50, detectMultiplier: 10}
";

fn peer(more: &str) -> String {
    format!(
        "apiVersion: metallb.io/v1beta2\nkind: BGPPeer\nmetadata: {{name: router, namespace: metallb-system}}\n\
         spec: {{myASN: 64512, peerASN: 64513, interface: eth0{more}}}\n"
    )
}

/// A host that only has a link-local address.
fn host(lan: &Lan, number: u8) -> Host {
    let host = lan.host(number);
    host.namespace.ip("address flush dev eth0 scope global");
    host
}

fn speaker(lan: &Lan, more: &str) -> Speaker {
    let folder = Folder::empty();
    folder.write("resources.yaml", RESOURCES);
    folder.write("peer.yaml", &peer(more));
    folder.service(&Service::new("web", "10.80.0.1").and("fd80::1"));
    Speaker::start(host(lan, 11), folder)
}

fn router() -> Router {
    Router::new(64513).neighbour(Neighbour::new("eth0", 64512))
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn routes_of_both_families_without_addresses() {
    let lan = Lan::new();
    let router_host = host(&lan, 250);
    // It uses each router that advertises itself as such.
    router_host
        .namespace
        .write("net/ipv6/conf/eth0/accept_ra", "2");
    let router = Frr::start(router_host, &router());
    let speaker = speaker(&lan, "");
    let node = speaker.host.link_local();
    for prefix in ["10.80.0.1/32", "fd80::1/128"] {
        let paths = router.knows(prefix, &[&node]);
        assert_eq!(paths[0].next_hop, node);
        until(
            "the router's kernel forwards",
            || {
                let family = if prefix.contains(':') { "-6" } else { "-4" };
                let routes = router
                    .host()
                    .namespace
                    .output("ip", &[family, "route", "show"]);
                routes.lines().any(|route| {
                    route.starts_with(prefix.split_once('/').unwrap().0) && route.contains(&node)
                })
            },
            || format!("{}\n{}", router.state(), speaker.state()),
        );
    }
    speaker.counts("metallb_bgp_session_up", "eth0", 1);
    let default = ["-6", "route", "show", "default"];
    assert_eq!(router.host().namespace.output("ip", &default), "");

    // Without the peer, the node is silent.
    let advertisements = || {
        let counters = router
            .host()
            .namespace
            .enter(|| fs::read_to_string("/proc/thread-self/net/dev_snmp6/eth0"));
        let counters = counters.unwrap();
        let line = counters
            .lines()
            .find(|line| line.starts_with("Icmp6InRouterAdvertisements"));
        line.unwrap()
            .split_whitespace()
            .last()
            .unwrap()
            .parse::<u32>()
            .unwrap()
    };
    assert!(advertisements() > 0);
    let elsewhere = ", nodeSelectors: [{matchLabels: {rack: other}}]";
    speaker.folder.write("peer.yaml", &peer(elsewhere));
    router.knows("10.80.0.1/32", &[]);
    let before = advertisements();
    thread::sleep(Duration::from_secs(12));
    assert_eq!(advertisements(), before);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn bfd_detects_the_failure_of_a_router_without_address() {
    let lan = Lan::new();
    let neighbour = Neighbour::new("eth0", 64512).more("bfd profile fast");
    let router = Router::new(64513).neighbour(neighbour);
    let router = Frr::with_bfd(host(&lan, 250), &router, FAST);
    let speaker = speaker(&lan, ", bfdProfile: fast");
    router.knows("10.80.0.1/32", &[&speaker.host.link_local()]);
    speaker.counts("metallb_bfd_session_up", "eth0", 1);
    lan.plug(250, false);
    speaker.logs(&["sessionDown", "eth0", "BFD session down"]);
    lan.plug(250, true);
    speaker.counts("metallb_bgp_session_up", "eth0", 1);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn follows_the_router_to_another_address() {
    let lan = Lan::new();
    // Both ends keep the old connection until the hold time is over.
    let neighbour = Neighbour::new("eth0", 64512).hold_time(9);
    let router = Frr::start(host(&lan, 250), &Router::new(64513).neighbour(neighbour));
    let speaker = speaker(&lan, "");
    let node = speaker.host.link_local();
    router.knows("10.80.0.1/32", &[&node]);
    let before = router.host().link_local();
    let namespace = &router.host().namespace;
    namespace.ip("address add fe80::99/64 dev eth0 nodad");
    namespace.ip(&format!("address delete {before}/64 dev eth0"));
    speaker.logs(&["sessionDown", "eth0"]);
    speaker.counts("metallb_bgp_session_up", "eth0", 1);
    router.knows("10.80.0.1/32", &[&node]);
}
