//! With graceful restart, the router keeps the routes if only the speaker stops, and removes them if its node shuts down.
//!
//! `ferrolb standalone` has no pod by which it could tell the two apart, so these tests run the speaker's sessions in their own process.

use std::sync::Arc;
use std::time::Duration;

use ferrolb::net::bgp::Bgp;
use ferrolb_protocols::bgp::{Attributes, Command, Origin, Params, Password, PeerId};
use tokio::sync::{mpsc, watch};

use crate::bgp::lan::{Host, Lan, holds_for};
use crate::bgp::routers::{Bird, Frr, Neighbour, Peer, Router};

const ROUTE: &str = "10.80.0.1/32";

/// Advertises [`ROUTE`] until the router has it, and closes the session.
fn advertise_and_exit(node: &Host, router: &(impl Peer + Sync), is_restart: bool) {
    let params = Params {
        my_asn: 64512,
        peer_asn: 64513,
        peer_address: router.host().ip4().parse().unwrap(),
        peer_port: 179,
        source_address: None,
        interface: None,
        vrf: None,
        hold_time: Duration::from_secs(90),
        keepalive_time: Duration::from_secs(30),
        connect_time: None,
        is_dual_stack: false,
        router_id: None,
        fallback_router_id: [1, 2, 3, 4].into(),
        password: Password::default(),
        ebgp_multihop: false,
        ttl_security: None,
        // Longer than the test waits for the removal of the route.
        graceful_restart: Some(Duration::from_secs(120)),
        graceful_shutdown: None,
    };
    let attributes = Attributes {
        origin: Origin::Incomplete,
        local_pref: 0,
        communities: Box::default(),
        large_communities: Box::default(),
        prepend: 0,
        bandwidth: 0,
    };
    node.namespace.enter(|| {
        // The runtime's threads inherit the namespace.
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _context = runtime.enter();
        let bgp = Bgp::start(mpsc::unbounded_channel().0, watch::channel(()).1);
        bgp.send(Command::SetRoute(
            ROUTE.parse().unwrap(),
            Some(Arc::new(attributes)),
        ));
        bgp.send(Command::SetPeer(PeerId(0), Arc::new(params)));
        router.established(&node.ip4());
        router.knows(ROUTE, &[&node.ip4()]);
        bgp.send(Command::Shutdown { is_restart });
        runtime.block_on(bgp.shutdown());
    });
    router.down(&node.ip4());
}

fn keeps_routes_only_in_a_restart<P: Peer + Sync>() {
    let lan = Lan::new();
    let node = lan.host(11);
    let router = Router::new(64513).neighbour(Neighbour::new(node.ip4(), 64512));
    let router = P::start(lan.host(250), &router);
    advertise_and_exit(&node, &router, true);
    holds_for(
        Duration::from_secs(2),
        "the router keeps the route",
        || !router.paths(ROUTE).is_empty(),
        || router.state(),
    );
    advertise_and_exit(&node, &router, false);
    router.knows(ROUTE, &[]);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn frr_keeps_routes_only_in_a_restart() {
    keeps_routes_only_in_a_restart::<Frr>();
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn bird_keeps_routes_only_in_a_restart() {
    keeps_routes_only_in_a_restart::<Bird>();
}
