//! Another BGP program on the node has the sessions with the routers.

use std::fs;

use crate::bgp::documented::example;
use crate::bgp::lan::{Host, Lan, Process, until};
use crate::bgp::routers::{Frr, Neighbour, Peer as _, Router};
use crate::bgp::speaker::{Folder, POOL, Service, Speaker};

const PAGE: &str = "docs/bgp.md";

/// Stands for the program of a CNI plugin.
fn start_bird(host: &Host, folder: &Folder, ferrolb: &str, routers: &[Frr]) -> Process {
    let mut conf = format!(
        "router id {};\nprotocol device {{ }}\nprotocol direct {{ ipv4; ipv6; }}\n{ferrolb}",
        host.ip4()
    );
    for (number, router) in routers.iter().enumerate() {
        let channel = "{ import none; export where proto = \"ferrolb\"; }";
        conf += &format!(
            "protocol bgp r{number} {{ local as 64512; neighbor {} as 64513; ipv4 {channel}; ipv6 {channel}; }}\n",
            router.host().ip4()
        );
    }
    let path = |name: &str| format!("{}/{name}", folder.path());
    fs::write(path("bird.conf"), conf).unwrap();
    let mut command = host.namespace.command("bird");
    command.args(["-f", "-c", &path("bird.conf")]);
    command.args(["-s", &path("bird.ctl"), "-P", &path("bird.pid")]);
    Process::new(command)
}

fn reaches_two_routers(address: &str) {
    let lan = Lan::new();
    let node = lan.host(11);
    let router = Router::new(64513).neighbour(Neighbour::new(node.ip4(), 64512));
    let routers = [250, 251].map(|number| Frr::start(lan.host(number), &router));
    let conf = example(PAGE, "protocol bgp ferrolb {").replace("127.0.0.1", address);
    let bird = Folder::empty();
    let _bird = start_bird(&node, &bird, &conf, &routers);
    let peers = example(PAGE, "peers:").replace("127.0.0.1", &format!("'{address}'"));
    let folder = Folder::new(&(peers + POOL), "");
    folder.service(&Service::new("web", "10.80.0.1").and("fd80::1"));
    let speaker = Speaker::start(node, folder);
    for (prefix, node) in [
        ("10.80.0.1/32", speaker.ip4()),
        ("fd80::1/128", speaker.host.link_local()),
    ] {
        for router in &routers {
            until(
                "the router forwards to the node",
                || router.host().next_hops(prefix) == [&*node],
                || format!("{}\n{}", router.state(), speaker.state()),
            );
        }
    }
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn bird_on_the_node_passes_routes_on() {
    reaches_two_routers("127.0.0.1");
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn bird_on_the_node_passes_routes_on_over_ipv6() {
    reaches_two_routers("::1");
}
