//! The examples of `docs/routers.md` and `docs/bgp.md`, as they stand there.

use std::fs;
use std::io::Read as _;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::bgp::lan::{Host, Lan, TIMEOUT, holds_for, until};
use crate::bgp::multihop::Networks;
use crate::bgp::routers::{Bird, Frr, Peer};
use crate::bgp::speaker::{Folder, Service, Speaker, config, peer};

const NODE: &str = "192.0.2.11";
const ROUTE: &str = "198.51.100.1/32";
const ROUTE6: &str = "2001:db8:80::1/128";

/// The example that begins with this line.
pub(crate) fn example(page: &str, first: &str) -> String {
    let page = fs::read_to_string(page).unwrap();
    let lines = page.lines().map(|line| line.strip_prefix("    "));
    let example: String = lines
        .skip_while(|line| *line != Some(first))
        .map_while(|line| Some(format!("{}\n", line?)))
        .collect();
    assert!(!example.is_empty(), "no example begins with {first:?}");
    example
}

const POOL: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: web, namespace: metallb-system}
spec: {addresses: [198.51.100.0/24, '2001:db8:80::/64']}
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata: {name: all, namespace: metallb-system}
";

const ROUTERS: &str = "docs/routers.md";

fn example_host(lan: &Lan, number: u8) -> Host {
    let host = lan.host(number);
    host.namespace
        .ip(&format!("address add 192.0.2.{number}/24 dev eth0"));
    host
}

/// A speaker with the example of the ConfigMap and with IPv6 addresses. `more`: further lines of the pool.
fn example_speaker(lan: &Lan, number: u8, more: &str) -> Speaker {
    let config = example(ROUTERS, "peers:") + "  - 2001:db8:80::/64\n" + more;
    let folder = Folder::new(&config, "");
    folder.service(&Service::new("web", "198.51.100.1").and("2001:db8:80::1"));
    Speaker::start(example_host(lan, number), folder)
}

/// The router's host, and the speaker.
fn setup(lan: &Lan) -> (Host, Speaker) {
    (example_host(lan, 1), example_speaker(lan, 11, ""))
}

/// A second node gets no traffic while its routes have the community that a speaker adds during the reboot hold-down.
fn honours_graceful_shutdown(lan: &Lan, router: &impl Peer, speaker: &Speaker) {
    let advertisements = "  bgp-advertisements: [{communities: ['65535:0']}]\n";
    let _rebooted = example_speaker(lan, 12, advertisements);
    until(
        "the router has the routes of both nodes",
        || router.paths(ROUTE).len() == 2 && router.paths(ROUTE6).len() == 2,
        || router.state(),
    );
    let host = router.host();
    holds_for(
        Duration::from_secs(2),
        "the router forwards only to the first node",
        || host.next_hops(ROUTE) == [NODE] && host.next_hops(ROUTE6) == [speaker.ip6()],
        || router.state(),
    );
}

fn is_forwarded(host: &Host, speaker: &Speaker, state: impl Fn() -> String) {
    until(
        "BFD is up, and the router forwards to the node",
        || {
            speaker.metric("metallb_bfd_session_up", "192.0.2.1") == Some(1)
                && host.next_hops(ROUTE) == [NODE]
                && host.next_hops(ROUTE6) == [speaker.ip6()]
        },
        || format!("{}\n{}", state(), speaker.state()),
    );
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn example_for_frr_works() {
    let lan = Lan::new();
    let (host, speaker) = setup(&lan);
    let ipv6 = example(
        ROUTERS,
        "ipv6 prefix-list SERVICES6 permit 2001:db8:80::/64 ge 128",
    );
    let conf = example(ROUTERS, "! /etc/frr/frr.conf") + &ipv6;
    let frr = Frr::with_file(host, &conf);
    is_forwarded(frr.host(), &speaker, || frr.state());
    honours_graceful_shutdown(&lan, &frr, &speaker);
    // As the page says about a missing filter.
    frr.configure(&[
        "router bgp 64513",
        "address-family ipv4 unicast",
        "no neighbor NODES prefix-list SERVICES in",
    ]);
    until(
        "the router has no route",
        || {
            frr.host().next_hops(ROUTE).is_empty()
                && frr.vtysh(&["show bgp summary"]).contains("(Policy)")
        },
        || frr.state(),
    );
    assert!(frr.is_established(NODE));
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn example_for_bird_works() {
    let lan = Lan::new();
    let (host, speaker) = setup(&lan);
    let page = fs::read_to_string(ROUTERS).unwrap();
    let mut code = page.split('`');
    let accept = code.find(|snippet| snippet.starts_with("if net")).unwrap();
    let channel = code.find(|snippet| snippet.starts_with("ipv6 {")).unwrap();
    let conf =
        example(ROUTERS, "# /etc/bird/bird.conf").replace("reject;", &format!("{accept} reject;"));
    let nodes = conf.strip_suffix("}\n").unwrap();
    let kernel = example(ROUTERS, "protocol kernel kernel6 {");
    let conf = format!("{nodes}  {channel}\n}}\n{kernel}");
    let bird = Bird::with_file(host, &conf);
    is_forwarded(bird.host(), &speaker, || bird.state());
    honours_graceful_shutdown(&lan, &bird, &speaker);
    // As the page says about a missing filter.
    let lines = conf.lines().filter(|line| !line.contains("import"));
    let file = format!("{}/bird.conf", speaker.folder.path());
    fs::write(&file, lines.collect::<Vec<_>>().join("\n")).unwrap();
    let output = bird.host().namespace.output("bird", &["-p", "-c", &file]);
    assert!(
        output.contains("requires explicit import policy"),
        "{output}"
    );
}

/// Without `error wait time`, BIRD refuses the node for 60 s after a BFD failure.
#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn example_for_bird_accepts_a_node_soon_after_a_bfd_failure() {
    let lan = Lan::new();
    let (host, speaker) = setup(&lan);
    let bird = Bird::with_file(host, &example(ROUTERS, "# /etc/bird/bird.conf"));
    let forwards = || bird.host().next_hops(ROUTE) == [NODE];
    let state = || format!("{}\n{}", bird.state(), speaker.state());
    let has_bfd = || bird.birdc("show bfd sessions").contains(" Up ");
    until("BFD is up", || forwards() && has_bfd(), state);

    speaker.freeze(true);
    until("BFD removes the route", || !forwards(), || bird.state());
    let failed_at = Instant::now();
    speaker.freeze(false);
    until("the route is back", forwards, state);
    let took = failed_at.elapsed();
    assert!(took < Duration::from_secs(45), "{took:?}: {}", state());
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn example_for_unnumbered_frr_works() {
    const PAGE: &str = "docs/bgp.md";
    let lan = Lan::new();
    // Where FRR would wait for an IPv4 neighbour.
    let host = |number: u8, address: &str| {
        let host = lan.host(number);
        host.namespace.ip("address flush dev eth0 scope global");
        host.namespace
            .ip(&format!("address add {address} dev eth0"));
        host
    };
    let router = host(1, "192.0.2.0/31");
    for change in ["eth0 down", "eth0 name swp1", "swp1 up"] {
        router.namespace.ip(&format!("link set {change}"));
    }
    let frr = Frr::with_file(
        router,
        &example(PAGE, "ip prefix-list SERVICES permit 198.51.100.0/24 ge 32"),
    );
    let folder = Folder::empty();
    folder.write(
        "peer.yaml",
        &example(PAGE, "apiVersion: metallb.io/v1beta2"),
    );
    folder.write("pool.yaml", POOL);
    folder.service(&Service::new("web", "198.51.100.1").and("2001:db8:80::1"));
    let speaker = Speaker::start(host(11, "192.0.2.1/31"), folder);
    let node = speaker.host.link_local();
    for prefix in [ROUTE, ROUTE6] {
        until(
            "the router forwards to the node",
            || frr.host().next_hops(prefix) == [&*node],
            || format!("{}\n{}", frr.state(), speaker.state()),
        );
    }
}

/// Without `disable-connected-check`, FRR before 9.0 treats the node as an unreachable next hop from accepting its connection until the
/// session is established. Whether the route leaves the kernel in that time is a race, so the test stalls a handshake.
#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn example_for_multihop_frr_keeps_routes_during_graceful_restart() {
    let networks = Networks::new();
    let (router, node) = networks.hosts();
    let (router_ip, node_ip) = (router.ip4(), node.ip4());
    let multihop = example("docs/bgp.md", "neighbor NODES ebgp-multihop 2");
    let conf = format!(
        "router bgp 64513\nno bgp ebgp-requires-policy\nneighbor NODES peer-group\nneighbor NODES remote-as 64512\n\
         {multihop}neighbor {node_ip} peer-group NODES\nexit\n"
    );
    let frr = Frr::with_file(router, &conf);
    let peers = [peer(64512, 64513, &router_ip, &["ebgp-multihop: true"])];
    let folder = Folder::new(&config(&peers), "bgp: {graceful-restart: 120s}\n");
    folder.service(&Service::new("web", "10.80.0.1"));
    let mut speaker = Speaker::start(node, folder);
    let forwards = || !frr.host().next_hops("10.80.0.1/32").is_empty();
    until("the router forwards", forwards, || frr.state());

    speaker.end(libc::SIGTERM);
    // FRR rejects connections while it clears the old session.
    until(
        "the router waits for a connection",
        || frr.neighbour(&node_ip)["bgpState"] == "Active",
        || frr.state(),
    );
    let connect = || TcpStream::connect((&*router_ip, 179)).unwrap();
    let mut stalled = speaker.host.namespace.enter(connect);
    stalled.set_read_timeout(Some(TIMEOUT)).unwrap();
    // The first byte of FRR's OPEN shows that FRR has accepted the connection.
    stalled.read_exact(&mut [0]).unwrap();
    holds_for(
        Duration::from_secs(2),
        "the router keeps the route",
        forwards,
        || frr.state(),
    );

    drop(stalled);
    speaker.restart();
    frr.established(&node_ip);
    assert!(forwards(), "{}", frr.state());
}
