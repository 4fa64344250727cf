//! How soon sessions return after the router has closed them.
//!
//! The unit tests of the state machine check the exact delays in virtual time.

use std::time::{Duration, Instant};

use crate::bgp::lan::{Lan, until};
use crate::bgp::routers::{Bird, Frr, Neighbour, Peer, Router};
use crate::bgp::speaker::{Folder, Service, Speaker, config, peer};
use crate::latency;

const ROUTE: &str = "10.80.0.1/32";

/// A router that has the route from each of these hosts.
fn setup<P: Peer>(lan: &Lan, hosts: &[u8]) -> (P, Vec<Speaker>) {
    let nodes: Vec<_> = hosts.iter().map(|number| lan.host(*number)).collect();
    let router = nodes
        .iter()
        .map(|node| Neighbour::new(node.ip4(), 64512))
        .fold(Router::new(64513), Router::neighbour);
    let router = P::start(lan.host(250), &router);
    let text = config(&[peer(64512, 64513, &router.host().ip4(), &[])]);
    let speakers = nodes
        .into_iter()
        .map(|node| {
            let folder = Folder::new(&text, "");
            folder.service(&Service::new("web", "10.80.0.1"));
            Speaker::start(node, folder)
        })
        .collect();
    wait_for_paths(&router, hosts.len());
    (router, speakers)
}

fn wait_for_paths(router: &impl Peer, count: usize) {
    until(
        &format!("the router has at least {count} paths"),
        || router.paths(ROUTE).len() >= count,
        || router.state(),
    );
}

fn route_returns_after_each_reset<P: Peer>(reset: impl Fn(&P) -> String) {
    let lan = Lan::new();
    let (router, speakers) = setup::<P>(&lan, &[11]);
    let speaker = &speakers[0];
    let sessions = || speaker.lines(&["sessionUp"]).len();
    speaker.logs(&["sessionUp"]);
    for _ in 0..5 {
        let before = sessions();
        reset(&router);
        let since = Instant::now();
        until(
            "the session is up again",
            || sessions() > before,
            || speaker.state(),
        );
        wait_for_paths(&router, 1);
        // The router may refuse the first attempt, and the second one comes a second later.
        let limit = Duration::from_millis(2500);
        latency::check("the route after a reset", since.elapsed(), limit);
    }
}

mod timed {
    use super::*;

    #[test]
    #[ignore = "needs root, FRR, BIRD and GoBGP"]
    fn route_returns_after_each_reset_by_frr() {
        route_returns_after_each_reset(|frr: &Frr| frr.vtysh(&["clear bgp *"]));
    }

    #[test]
    #[ignore = "needs root, FRR, BIRD and GoBGP"]
    fn route_returns_after_each_reset_by_bird() {
        route_returns_after_each_reset(|bird: &Bird| bird.birdc("restart b0"));
    }

    /// A node that returns before the others gets their connections, and resets them.
    #[test]
    #[ignore = "needs root, FRR, BIRD and GoBGP"]
    fn nodes_return_together_to_a_restarted_router() {
        let lan = Lan::new();
        let (mut frr, speakers) = setup::<Frr>(&lan, &[11, 12, 13, 14]);
        // FRR is back halfway between the attempts after 7 s and 15 s.
        frr.restart_bgpd(Duration::from_secs(10));
        wait_for_paths(&frr, 1);
        let first = Instant::now();
        wait_for_paths(&frr, speakers.len());
        let limit = Duration::from_millis(300);
        latency::check("from the first route to the last", first.elapsed(), limit);
    }
}
