//! Changes of peers, Services and nodes, with FRR.

use std::time::{Duration, Instant};

use crate::bgp::lan::{Lan, until};
use crate::bgp::routers::{Frr, Neighbour, Peer as _, Router};
use crate::bgp::speaker::{Folder, Service, Speaker, config, peer};
use crate::latency;

const ROUTER: &str = "172.31.0.250";
const OTHER: &str = "172.31.0.251";

fn two_routers(lan: &Lan) -> (Frr, Frr) {
    let router = |number, asn| {
        let neighbour = Neighbour::new("172.31.0.11", 64512);
        Frr::start(lan.host(number), &Router::new(asn).neighbour(neighbour))
    };
    (router(250, 64513), router(251, 64514))
}

fn times_up(router: &Frr) -> u64 {
    router.neighbour("172.31.0.11")["connectionsEstablished"]
        .as_u64()
        .unwrap_or_default()
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn changes_of_one_peer_do_not_affect_others() {
    let lan = Lan::new();
    let (one, two) = two_routers(&lan);
    let first = peer(64512, 64513, ROUTER, &[]);
    let second = |more: &[&str]| peer(64512, 64514, OTHER, more);
    let folder = Folder::new(&config(std::slice::from_ref(&first)), "");
    folder.service(&Service::new("web", "10.80.0.1"));
    let speaker = Speaker::start(lan.host(11), folder);
    let ip = speaker.ip4();
    one.knows("10.80.0.1/32", &[&ip]);

    speaker
        .folder
        .config(&config(&[first.clone(), second(&[])]), "");
    speaker.logs(&["peerAdded", OTHER]);
    two.knows("10.80.0.1/32", &[&ip]);
    assert_eq!((times_up(&one), times_up(&two)), (1, 1));

    // The order does not matter.
    speaker
        .folder
        .config(&config(&[second(&[]), first.clone()]), "");
    speaker.folder.service(&Service::new("next", "10.80.0.2"));
    two.knows("10.80.0.2/32", &[&ip]);
    assert_eq!((times_up(&one), times_up(&two)), (1, 1));

    speaker
        .folder
        .config(&config(&[first.clone(), second(&["hold-time: 30s"])]), "");
    until(
        "the second session is up again",
        || times_up(&two) == 2,
        || speaker.state(),
    );
    let hold = &two.neighbour(&ip)["bgpTimerHoldTimeMsecs"];
    assert_eq!(hold, 30000);
    two.knows("10.80.0.2/32", &[&ip]);
    assert_eq!(times_up(&one), 1);

    speaker
        .folder
        .config(&config(std::slice::from_ref(&first)), "");
    speaker.logs(&["peerRemoved", OTHER]);
    two.knows("10.80.0.2/32", &[]);
    assert!(
        two.neighbour(&ip)["lastNotificationReason"]
            .as_str()
            .is_some_and(|reason| reason.contains("Peer De-configured")),
        "{}",
        two.neighbour(&ip)
    );
    assert_eq!(times_up(&one), 1);
    one.knows("10.80.0.1/32", &[&ip]);
    assert!(one.is_established(&ip));
    assert_eq!(
        speaker.metric("metallb_bgp_session_up", "172.31.0.251:179"),
        None
    );
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn node_selectors_choose_the_peers() {
    let lan = Lan::new();
    let (one, two) = two_routers(&lan);
    let selector = "node-selectors: [{match-labels: {rack: '7'}}]";
    let text = config(&[
        peer(64512, 64513, ROUTER, &[]),
        peer(64512, 64514, OTHER, &[selector]),
    ]);
    let folder = Folder::new(&text, "");
    folder.service(&Service::new("web", "10.80.0.1"));
    folder.node("node-1", &[("rack", "8")]);
    let speaker = Speaker::start(lan.host(11), folder);
    let ip = speaker.ip4();
    one.knows("10.80.0.1/32", &[&ip]);
    assert_eq!(times_up(&two), 0);
    speaker.folder.node("node-1", &[("rack", "7")]);
    two.knows("10.80.0.1/32", &[&ip]);
    speaker.folder.node("node-1", &[]);
    two.knows("10.80.0.1/32", &[]);
    two.down(&ip);
    assert_eq!((times_up(&one), times_up(&two)), (1, 1));
    assert!(one.is_established(&ip));
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn advertises_both_families_of_a_service() {
    let lan = Lan::new();
    let (one, _two) = two_routers(&lan);
    let folder = Folder::new(&config(&[peer(64512, 64513, ROUTER, &[])]), "");
    folder.service(&Service::new("web", "10.80.0.1").and("fd80::1"));
    let speaker = Speaker::start(lan.host(11), folder);
    let ip = speaker.ip4();
    let four = one.knows("10.80.0.1/32", &[&ip]);
    let six = one.knows("fd80::1/128", &[&ip]);
    assert_eq!(four[0].next_hop, ip);
    assert_eq!(six[0].next_hop, speaker.ip6());
    until(
        "the router forwards",
        || one.host().next_hops("10.80.0.1/32") == [ip.clone()],
        || one.state(),
    );
    speaker.folder.endpoints("web", &[], &["node-1"]);
    one.knows("10.80.0.1/32", &[]);
    one.knows("fd80::1/128", &[]);
}

/// With `delayopen`, FRR before 10.7 offers to receive messages of more than 4096 octets, but refuses them.
#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn many_routes_to_frr_with_delayopen() {
    let lan = Lan::new();
    let neighbour = Neighbour::new("172.31.0.11", 64512).more("timers delayopen 1");
    let router = Frr::start(lan.host(250), &Router::new(64513).neighbour(neighbour));
    let folder = Folder::new(&config(&[peer(64512, 64513, ROUTER, &[])]), "");
    let service = |number: u16| {
        let [high, low] = number.to_be_bytes();
        Service::new(&format!("s{number}"), &format!("10.80.{high}.{low}")).manifest()
    };
    let services: Vec<String> = (0..1000).map(service).collect();
    folder.write("services.yaml", &services.join("---\n"));
    let speaker = Speaker::start(lan.host(11), folder);
    until(
        "the router has all routes",
        || router.prefixes("ipv4").len() == 1000,
        || format!("{}\n{}", speaker.state(), router.state()),
    );
    assert_eq!(times_up(&router), 1);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn ipv6_next_hop_of_an_ipv4_session_follows_the_addresses_of_the_node() {
    let lan = Lan::new();
    let (router, _) = two_routers(&lan);
    let host = lan.host(11);
    // A second address, those of keepalived and kube-vip, and temporary ones.
    host.namespace.write("net/ipv6/conf/eth0/use_tempaddr", "2");
    for address in [
        "fd31::90/64 nodad",
        "fd31:0:0:9::1/64 nodad mngtmpaddr",
        "fd31::91/128 nodad",
        "fd31::92/64 nodad preferred_lft 0",
    ] {
        host.namespace
            .ip(&format!("address add {address} dev eth0"));
    }
    let folder = Folder::new(&config(&[peer(64512, 64513, ROUTER, &[])]), "");
    folder.service(&Service::new("web", "fd80::1"));
    let speaker = Speaker::start(host, folder);
    let mut next_hop = speaker.ip6();
    for other in ["fd31::90", "fd31:0:0:9::1"] {
        let next_hop_is = |expected: &str| {
            until(
                &format!("the next hop is {expected}"),
                || {
                    let paths = router.paths("fd80::1/128");
                    paths.len() == 1 && paths[0].next_hop == expected
                },
                || format!("{}\n{}", speaker.state(), router.state()),
            );
        };
        next_hop_is(&next_hop);
        speaker
            .host
            .namespace
            .ip(&format!("address delete {next_hop}/64 dev eth0"));
        next_hop_is(other);
        next_hop = other.to_owned();
    }
    assert_eq!(times_up(&router), 1);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn traffic_is_balanced_over_three_nodes() {
    let lan = Lan::new();
    let mut router = Router::new(64513);
    for number in 11..=13 {
        router = router.neighbour(Neighbour::new(format!("172.31.0.{number}"), 64512));
    }
    let router = Frr::start(lan.host(250), &router);
    let text = config(&[peer(64512, 64513, ROUTER, &[])]);
    let mut speakers: Vec<Speaker> = (11..=13)
        .map(|number| {
            let folder = Folder::new(&text, "");
            folder.service(&Service::new("web", "10.80.0.1"));
            folder.service(&Service::new("local", "10.80.0.2").local());
            folder.endpoints("local", &["node-2"], &["node-3"]);
            Speaker::start(lan.host(number), folder)
        })
        .collect();
    let all = ["172.31.0.11", "172.31.0.12", "172.31.0.13"];
    router.knows("10.80.0.1/32", &all);
    router.knows("10.80.0.2/32", &["172.31.0.12"]);
    let hops = |want: &[&str]| {
        until(
            &format!("the kernel's next hops are {want:?}"),
            || router.host().next_hops("10.80.0.1/32") == want,
            || router.state(),
        );
    };
    hops(&all);
    speakers[0].end(libc::SIGTERM);
    router.knows("10.80.0.1/32", &all[1..]);
    speakers[1].end(libc::SIGKILL);
    router.knows("10.80.0.1/32", &all[2..]);
    hops(&all[2..]);
    speakers[0].restart();
    hops(&["172.31.0.11", "172.31.0.13"]);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn ipv4_routes_over_an_ipv6_session() {
    let lan = Lan::new();
    let (can, cannot, speaker) = (lan.host(250), lan.host(251), lan.host(11));
    let text = config(&[
        peer(64512, 64513, &can.ip6(), &[]),
        peer(64512, 64514, &cannot.ip6(), &[]),
    ]);
    let neighbour = Neighbour::new(speaker.ip6(), 64512);
    let can = Frr::start(
        can,
        &Router::new(64513).neighbour(neighbour.clone().more("capability extended-nexthop")),
    );
    let cannot = Frr::start(cannot, &Router::new(64514).neighbour(neighbour));
    let folder = Folder::new(&text, "");
    folder.service(&Service::new("web", "10.80.0.1").and("fd80::1"));
    let speaker = Speaker::start(speaker, folder);
    let ip = speaker.ip6();
    // RFC 8950: the next hop of an IPv4 prefix is an IPv6 address.
    let paths = can.knows("10.80.0.1/32", &[&ip]);
    assert_eq!(paths[0].next_hop, ip);
    can.knows("fd80::1/128", &[&ip]);
    until(
        "the router's kernel forwards",
        || {
            !can.host()
                .namespace
                .output("ip", &["route", "show", "10.80.0.1"])
                .is_empty()
        },
        || can.state(),
    );
    // Without the capability the next hop is the node's IPv4 address.
    cannot.knows("fd80::1/128", &[&ip]);
    speaker.folder.service(&Service::new("next", "fd80::2"));
    cannot.knows("fd80::2/128", &[&ip]);
    let paths = cannot.knows("10.80.0.1/32", &[&ip]);
    assert_eq!(paths[0].next_hop, speaker.ip4());
    assert_eq!(cannot.neighbour(&ip)["connectionsEstablished"], 1);
}

/// FRR 10.3 marks the next hop of such a neighbour as inaccessible if the neighbour has opened the connection, also if that is another FRR.
mod link_local {
    use super::*;

    #[test]
    #[ignore = "needs root, FRR, BIRD and GoBGP"]
    fn link_local_peer() {
        let lan = Lan::new();
        let (router, speaker) = (lan.host(250), lan.host(11));
        let address = router.link_local();
        let text = config(&[peer(64512, 64513, &address, &[])]);
        let settings =
            format!("bgp:\n  peers:\n  - peer-address: '{address}'\n    interface: eth0\n");
        let neighbour = Neighbour::new(speaker.link_local(), 64512)
            .more("interface eth0")
            .more("capability extended-nexthop");
        let ip = speaker.link_local();
        let router = Frr::start(router, &Router::new(64513).neighbour(neighbour));
        let folder = Folder::new(&text, &settings);
        folder.service(&Service::new("web", "10.80.0.1").and("fd80::1"));
        let speaker = Speaker::start(speaker, folder);
        router.knows("fd80::1/128", &[&ip]);
        router.knows("10.80.0.1/32", &[&ip]);
        until(
            "the router's kernel forwards",
            || router.host().next_hops("fd80::1/128") == [ip.clone()],
            || format!("{}\n{}", router.state(), speaker.state()),
        );
    }
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn source_address_router_id_and_ttl_security() {
    let lan = Lan::new();
    let (router, speaker) = (lan.host(250), lan.host(11));
    speaker.namespace.ip("address add 172.31.0.111/24 dev eth0");
    let text = config(&[peer(
        64512,
        64513,
        ROUTER,
        &["source-address: 172.31.0.111", "router-id: 198.51.100.77"],
    )]);
    let neighbour = Neighbour::new("172.31.0.111", 64512).more("ttl-security hops 1");
    let router = Frr::start(router, &Router::new(64513).neighbour(neighbour));
    let folder = Folder::new(&text, "bgp: {ttl-security: 1}\n");
    folder.service(&Service::new("web", "10.80.0.1"));
    let _speaker = Speaker::start(speaker, folder);
    let paths = router.knows("10.80.0.1/32", &["172.31.0.111"]);
    assert_eq!(paths[0].next_hop, "172.31.0.111");
    assert_eq!(
        router.neighbour("172.31.0.111")["remoteRouterId"],
        "198.51.100.77"
    );
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn longer_as_path_makes_a_node_the_backup() {
    let lan = Lan::new();
    let mut router = Router::new(64513);
    for number in [11, 12] {
        router = router.neighbour(Neighbour::new(format!("172.31.0.{number}"), 64512));
    }
    let router = Frr::start(lan.host(250), &router);
    let text = config(&[peer(64512, 64513, ROUTER, &[])]);
    let start = |number, settings: &str| {
        let folder = Folder::new(&text, settings);
        folder.service(&Service::new("web", "10.80.0.1"));
        Speaker::start(lan.host(number), folder)
    };
    let mut main = start(11, "");
    let backup = start(12, "bgp: {as-path-prepend: 2}\n");
    let (main_ip, backup_ip) = (main.ip4(), backup.ip4());
    let paths = router.knows("10.80.0.1/32", &[&main_ip, &backup_ip]);
    assert_eq!(paths[0].as_path, [64512]);
    assert_eq!(paths[1].as_path, [64512; 3]);
    let forwards_to = |next_hops: &[&str]| {
        until(
            &format!("the router forwards to {next_hops:?}"),
            || router.host().next_hops("10.80.0.1/32") == next_hops,
            || router.state(),
        );
    };
    forwards_to(&[&main_ip]);
    main.end(libc::SIGTERM);
    forwards_to(&[&backup_ip]);
    main.restart();
    forwards_to(&[&main_ip]);
    // Without closing the session.
    backup.folder.config(&text, "");
    forwards_to(&[&main_ip, &backup_ip]);
    assert_eq!(router.neighbour(&backup_ip)["connectionsEstablished"], 1);
}

mod timed {
    use super::*;

    /// It loses its connections without closing them, as in a power failure.
    #[test]
    #[ignore = "needs root, FRR, BIRD and GoBGP"]
    fn router_that_was_away_has_the_routes_again() {
        let lan = Lan::new();
        let router = |lan: &Lan| {
            let neighbour = Neighbour::new("172.31.0.11", 64512);
            Frr::start(lan.host(250), &Router::new(64513).neighbour(neighbour))
        };
        let first = router(&lan);
        let folder = Folder::new(&config(&[peer(64512, 64513, ROUTER, &[])]), "");
        folder.service(&Service::new("web", "10.80.0.1"));
        let speaker = Speaker::start(lan.host(11), folder);
        first.knows("10.80.0.1/32", &[&speaker.ip4()]);
        lan.remove(250);
        drop(first);
        if latency::measured().is_some() {
            // The worst case: TCP has backed off while it retransmitted the speaker's KEEPALIVE.
            std::thread::sleep(Duration::from_secs(55));
        }
        let second = router(&lan);
        let back = Instant::now();
        second.knows("10.80.0.1/32", &[&speaker.ip4()]);
        let time = back.elapsed();
        // An older kernel takes longer to repeat a packet.
        let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
        let mut version = kernel
            .split('.')
            .map_while(|number| number.parse::<u32>().ok());
        let is_new = (version.next(), version.next()) >= (Some(6), Some(15));
        let limit = Duration::from_secs(if is_new { 12 } else { 35 });
        latency::check("routes after the router's return", time, limit);
    }
}
