//! Octets from a BGP peer, in each state of the session.
#![no_main]

use std::net::Ipv4Addr;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use ferrolb_protocols::bgp::session::{Input, Local, Output, Session, State};
use ferrolb_protocols::bgp::wire::{Capabilities, Open, keepalive};
use ferrolb_protocols::bgp::{Params, Password};
use ferrolb_protocols::random::Random;
use libfuzzer_sys::fuzz_target;

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

fn params() -> Params {
    Params {
        my_asn: 64512,
        peer_asn: 64513,
        peer_address: Ipv4Addr::LOCALHOST.into(),
        peer_port: 179,
        source_address: None,
        interface: None,
        vrf: None,
        hold_time: Duration::from_secs(90),
        keepalive_time: Duration::from_secs(30),
        connect_time: None,
        is_dual_stack: true,
        router_id: None,
        fallback_router_id: Ipv4Addr::LOCALHOST,
        password: Password::default(),
        ebgp_multihop: false,
        ttl_security: None,
        graceful_restart: None,
        graceful_shutdown: None,
    }
}

fuzz_target!(|octets: &[u8]| {
    let open = Open::new(64513, 90, Ipv4Addr::BROADCAST, Capabilities::default());
    let preamble = [open.encode(), keepalive()];
    for messages in 0..=preamble.len() {
        let mut session = Session::new(*START, Arc::new(params()), Random::seeded(1));
        let mut handle = |input| {
            session.handle(*START, input);
            let outputs: Vec<Output> = std::iter::from_fn(|| session.poll_output()).collect();
            (outputs, session.state())
        };
        handle(Input::Start);
        handle(Input::Connected(Local {
            address: Ipv4Addr::LOCALHOST.into(),
            interface: Vec::new(),
        }));
        for message in &preamble[..messages] {
            handle(Input::Received(message.clone()));
        }
        // In two pieces.
        let (first, second) = octets.split_at(octets.len() / 2);
        for piece in [first, second] {
            let (outputs, state) = handle(Input::Received(piece.to_vec()));
            let closed = outputs
                .iter()
                .any(|output| matches!(output, Output::Close(_)));
            assert!(!closed || state == State::Idle);
        }
    }
});
