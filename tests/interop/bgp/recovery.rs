//! For each mistake on the router that `docs/bgp.md` lists, the speaker logs the documented error, and connects once it is corrected.
//!
//! The unit tests of the state machine show in virtual time that this takes at most 10 s.

use crate::bgp::lan::{Host, Lan};
use crate::bgp::multihop::Networks;
use crate::bgp::routers::{Frr, Neighbour, Peer as _, Router};
use crate::bgp::speaker::{Folder, Service, Speaker, config, peer};

const NODE: &str = "172.31.0.11";

/// `correct` runs after the speaker has logged the error.
fn recovers(
    (router, node): (Host, Host),
    neighbour: Option<Neighbour>,
    error: &str,
    correct: impl FnOnce(&Frr),
) {
    let folder = Folder::new(&config(&[peer(64512, 64513, &router.ip4(), &[])]), "");
    folder.service(&Service::new("web", "10.80.0.1"));
    // Without any neighbour, FRR does not listen.
    let other = Router::new(64513).neighbour(Neighbour::new("172.31.0.99", 64512));
    let frr = Frr::start(
        router,
        &neighbour.into_iter().fold(other, Router::neighbour),
    );
    let speaker = Speaker::start(node, folder);
    speaker.logs(&[error]);
    correct(&frr);
    frr.knows("10.80.0.1/32", &[NODE]);
}

fn hosts(lan: &Lan) -> (Host, Host) {
    (lan.host(250), lan.host(11))
}

fn node() -> Neighbour {
    Neighbour::new(NODE, 64512)
}

fn command(line: &str) -> impl FnOnce(&Frr) {
    move |frr| frr.configure(&["router bgp 64513", &line.replace("NODE", NODE)])
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn after_missing_multihop() {
    let correct = command("neighbor NODE ebgp-multihop 2");
    let networks = Networks::new();
    recovers(networks.hosts(), Some(node()), "no OPEN received", correct);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn after_ttl_security_on_the_router_only() {
    let (lan, neighbour) = (Lan::new(), node().more("ttl-security hops 1"));
    let correct = command("no neighbor NODE ttl-security hops 1");
    // The error depends on whether FRR reads the node's OPEN before it turns TTL security on.
    recovers(hosts(&lan), Some(neighbour), "check ttl-security", correct);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn after_a_password_on_the_router_only() {
    let (lan, neighbour) = (Lan::new(), node().password("secret"));
    recovers(
        hosts(&lan),
        Some(neighbour),
        "no answer within 10 s",
        command("no neighbor NODE password"),
    );
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn after_a_wrong_remote_as() {
    let (lan, neighbour) = (Lan::new(), Neighbour::new(NODE, 64999));
    recovers(
        hosts(&lan),
        Some(neighbour),
        "Bad Peer AS",
        command("neighbor NODE remote-as 64512"),
    );
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn after_a_shutdown() {
    let (lan, neighbour) = (Lan::new(), node().more("shutdown"));
    recovers(
        hosts(&lan),
        Some(neighbour),
        "before sending OPEN",
        command("no neighbor NODE shutdown"),
    );
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn after_a_missing_neighbour() {
    let lan = Lan::new();
    recovers(hosts(&lan), None, "before sending OPEN", |frr| {
        let (add, activate) = (
            format!("neighbor {NODE} remote-as 64512"),
            format!("neighbor {NODE} activate"),
        );
        frr.configure(&[
            "router bgp 64513",
            &add,
            "address-family ipv4 unicast",
            &activate,
        ]);
    });
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn after_a_firewall() {
    let (lan, rule) = (Lan::new(), "ipproto 6 sport 179 blackhole");
    let (router, speaker) = hosts(&lan);
    router.namespace.ip(&format!("rule add {rule}"));
    recovers(
        (router, speaker),
        Some(node()),
        "no answer within 10 s",
        |frr| {
            frr.host().namespace.ip(&format!("rule delete {rule}"));
        },
    );
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn after_the_router_was_unreachable() {
    let lan = Lan::new();
    let hosts = hosts(&lan);
    lan.plug(250, false);
    recovers(hosts, Some(node()), "No route to host", |_| {
        lan.plug(250, true)
    });
}
