use std::net::{IpAddr, Ipv4Addr};

use super::negotiation::our_open;
use super::*;
use crate::bgp::wire::update::end_of_rib;
use crate::bgp::wire::{
    Capabilities, Cease, Context, Family, GracefulRestart, HEADER, Message, Notification,
    RouteRefresh, decode, keepalive,
};
use crate::bgp::{Origin, Password};
use crate::interface::InterfaceAddress;
use crate::test_log::{Line, Log};

const SECOND: Duration = Duration::from_secs(1);

fn params() -> Params {
    Params {
        my_asn: 64512,
        peer_asn: 64513,
        peer_address: IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)),
        peer_port: 179,
        source_address: None,
        interface: None,
        vrf: None,
        hold_time: 90 * SECOND,
        keepalive_time: 30 * SECOND,
        connect_time: None,
        is_dual_stack: true,
        router_id: None,
        fallback_router_id: Ipv4Addr::new(1, 2, 3, 4),
        password: Password::default(),
        ebgp_multihop: false,
        ttl_security: None,
        graceful_restart: None,
        graceful_shutdown: None,
    }
}

fn local() -> Local {
    Local {
        address: "10.0.0.7".parse().unwrap(),
        interface: interface(&["10.0.0.7/24", "fd00::7/64", "fe80::7/64"]),
    }
}

/// Stable addresses.
fn interface(addresses: &[&str]) -> Vec<InterfaceAddress> {
    let address = |address: &&str| InterfaceAddress {
        net: address.parse().unwrap(),
        is_stable: true,
    };
    addresses.iter().map(address).collect()
}

fn their_open() -> Open {
    let capabilities = Capabilities {
        families: vec![Family::IPV4_UNICAST, Family::IPV6_UNICAST],
        route_refresh: true,
        four_octet_as: Some(64513),
        graceful_restart: Some(GracefulRestart {
            restarted: false,
            time: 120,
        }),
        ..Capabilities::default()
    };
    Open::new(64513, 90, Ipv4Addr::new(10, 0, 0, 1), capabilities)
}

fn route(number: u8) -> Input {
    let attributes = Attributes {
        origin: Origin::Incomplete,
        local_pref: 100,
        communities: Box::default(),
        large_communities: Box::default(),
        prepend: 0,
        bandwidth: 0,
    };
    let prefix = format!("192.0.2.{number}/32").parse().unwrap();
    Input::Route(prefix, Some(Arc::new(attributes)))
}

/// A session with a virtual clock, and its peer.
struct Test {
    now: Instant,
    session: Session,
    outputs: Vec<Output>,
    log: Log,
}

impl Test {
    #[expect(clippy::disallowed_methods, reason = "start of the virtual clock")]
    fn new(params: Params) -> Self {
        let now = Instant::now();
        let mut test = Self {
            now,
            session: Session::new(now, Arc::new(params), Random::seeded(7)),
            outputs: Vec::new(),
            log: Log::default(),
        };
        test.handle(Input::Start);
        test
    }

    fn handle(&mut self, input: Input) {
        self.session.handle(self.now, input);
        while let Some(output) = self.session.poll_output() {
            if let Output::Transmit(message) = &output {
                self.session.handle(self.now, Input::Written(message.len()));
            }
            self.outputs.push(output);
        }
    }

    fn receive(&mut self, message: Vec<u8>) {
        self.handle(Input::Received(message));
    }

    /// Lets the time pass, with a KEEPALIVE from the peer every 30 s if `keepalives`.
    fn pass(&mut self, time: Duration, keepalives: bool) {
        let end = self.now + time;
        let mut keepalive_at = self.now;
        loop {
            let next = self.session.next_deadline().unwrap_or(end);
            let next = if keepalives {
                next.min(keepalive_at)
            } else {
                next
            };
            if next > end {
                self.now = end;
                return;
            }
            self.now = self.now.max(next);
            if keepalives && keepalive_at <= self.now {
                keepalive_at += 30 * SECOND;
                self.receive(keepalive());
            }
            self.handle(Input::Tick);
            if self.now == end {
                return;
            }
        }
    }

    fn open(params: Params, open: &Open) -> Self {
        let mut test = Self::new(params);
        test.handle(Input::Connected(local()));
        test.receive(open.encode());
        test
    }

    fn established(params: Params) -> Self {
        let mut test = Self::open(params, &their_open());
        test.receive(keepalive());
        assert_eq!(test.session.state(), State::Established);
        test.take();
        test
    }

    /// What the session has wanted since the last call, without the log.
    fn take(&mut self) -> Vec<String> {
        let name = |output| {
            Some(match output {
                Output::Connect(_) => "connect".to_owned(),
                Output::Transmit(message) => match decode(&message, &Context::default()).unwrap() {
                    Message::Open(_) => "OPEN".to_owned(),
                    Message::Update => "UPDATE".to_owned(),
                    Message::Keepalive => "KEEPALIVE".to_owned(),
                    Message::Notification(notification) => notification.to_string(),
                    Message::RouteRefresh(_) => "ROUTE-REFRESH".to_owned(),
                },
                Output::Close(Close::Flush) => "flush".to_owned(),
                Output::Close(Close::Abort) => "abort".to_owned(),
                Output::Up(_) => "up".to_owned(),
                Output::Down(_) => "down".to_owned(),
                Output::UnsupportedFamily => return None,
                Output::Ended => "ended".to_owned(),
            })
        };
        self.outputs.drain(..).filter_map(name).collect()
    }

    /// `level: error` or `level: reason` of each log line since the last call.
    fn logs(&self) -> Vec<String> {
        let lines = self.log.take().into_iter();
        let text = |line: Line| {
            let text = line.get("error").or_else(|| line.get("reason"))?;
            Some(format!("{}: {text}", line["level"]))
        };
        lines.filter_map(text).collect()
    }
}

#[test]
fn establishes_a_session_and_sends_routes() {
    let mut test = Test::new(params());
    test.handle(route(1));
    assert_eq!(test.take(), ["connect"]);
    test.handle(Input::Connected(local()));
    assert_eq!(test.take(), ["OPEN"]);
    test.receive(their_open().encode());
    assert_eq!(test.take(), ["KEEPALIVE"]);
    test.receive(keepalive());
    // Routes, and End-of-RIB for both families.
    assert_eq!(test.take(), ["up", "UPDATE", "UPDATE", "UPDATE"]);
    assert_eq!(test.session.stats().advertised, 1);
    test.pass(3600 * SECOND, true);
    let sent = test.take();
    assert!(sent.iter().all(|output| output == "KEEPALIVE"), "{sent:?}");
    assert!((120..=160).contains(&sent.len()), "{}", sent.len());
}

#[test]
fn sends_open_with_capabilities() {
    let mut params = params();
    let open = our_open(&params, &local(), true);
    assert_eq!(open.identifier, Ipv4Addr::new(10, 0, 0, 7));
    assert!(!open.capabilities.extended_next_hop);
    assert_eq!(open.capabilities.graceful_restart, None);
    params.peer_address = "fe80::1".parse().unwrap();
    params.graceful_restart = Some(120 * SECOND);
    params.my_asn = 4_200_000_000;
    let link_local = Local {
        address: "fe80::7".parse().unwrap(),
        interface: interface(&["fe80::7/64"]),
    };
    let open = our_open(&params, &link_local, false);
    assert_eq!(open.identifier, params.fallback_router_id);
    assert_eq!((open.my_as, open.asn()), (23_456, 4_200_000_000));
    assert!(open.capabilities.extended_next_hop);
    let restart = open.capabilities.graceful_restart.unwrap();
    assert_eq!((restart.time, restart.restarted), (120, false));
    assert_eq!(
        decode(&open.encode(), &Context::default()),
        Ok(Message::Open(open))
    );
}

#[test]
fn next_hops_are_addresses_of_the_session_or_its_interface() {
    let next_hops = |address: &str, extended_next_hop| {
        let context = Context {
            extended_next_hop,
            ..Context::default()
        };
        let address = address.parse().unwrap();
        let local = Local { address, ..local() };
        let session = local.rib_session(&params(), context);
        let text = |address: Option<IpAddr>| address.map(|ip| ip.to_string()).unwrap_or_default();
        let v6 = session.next_hop_v6;
        [
            text(session.next_hop_v4.map(IpAddr::V4)),
            text(v6.map(|next_hop| next_hop.global.into())),
            text(v6.and_then(|next_hop| Some(next_hop.link_local?.into()))),
        ]
    };
    assert_eq!(next_hops("10.0.0.7", false), ["10.0.0.7", "fd00::7", ""]);
    assert_eq!(next_hops("fd00::8", false), ["10.0.0.7", "fd00::8", ""]);
    assert_eq!(next_hops("fe80::7", true), ["", "fd00::7", "fe80::7"]);
}

#[test]
fn next_hop_is_the_most_stable_address_of_the_node() {
    let mut local = local();
    local.interface = interface(&[
        "10.0.0.7/24",
        "fd00::5/64",
        "fd00::4/64",
        "fd00::3/128",
        "fd00::2/64",
        "fd00::1/64",
        "fe80::7/64",
    ]);
    for unstable in &mut local.interface[4..=5] {
        unstable.is_stable = false;
    }
    // An address after the one before it has disappeared.
    for expected in [
        "fd00::4", "fd00::5", "fd00::3", "fd00::1", "fd00::2", "fe80::7",
    ] {
        let next_hop = local.rib_session(&params(), Context::default()).next_hop_v6;
        let next_hop = IpAddr::V6(next_hop.unwrap().global);
        assert_eq!(next_hop.to_string(), expected);
        local
            .interface
            .retain(|address| address.net.addr() != next_hop);
    }
}

#[test]
fn sends_routes_again_when_the_next_hop_disappears() {
    let mut test = Test::established(params());
    let prefix = "fd80::1/128".parse().unwrap();
    let Input::Route(_, attributes) = route(1) else {
        panic!("a route");
    };
    test.handle(route(1));
    test.handle(Input::Route(prefix, attributes));
    test.take();
    let mut changed = |addresses: &[&str]| {
        test.handle(Input::AddressesChanged(interface(addresses)));
        (test.take().len(), test.session.stats().advertised)
    };
    assert_eq!(
        changed(&["10.0.0.7/24", "fd00::7/64", "fd00::9/128"]),
        (0, 2)
    );
    assert_eq!(changed(&["10.0.0.7/24", "fd00::9/128"]), (1, 2));
    // Also reports that the session no longer carries IPv6 routes.
    assert_eq!(changed(&["10.0.0.7/24"]), (2, 1));
    assert_eq!(changed(&["10.0.0.7/24"]), (0, 1));
    assert_eq!(changed(&["10.0.0.7/24", "fd00::7/64"]), (2, 2));
}

/// RFC 5492 §3. An old router may be updated, so each session tries them first.
#[test]
fn tries_without_capabilities_after_the_peer_refused_them() {
    let mut test = Test::new(params());
    let old = Open::new(
        64513,
        90,
        Ipv4Addr::new(10, 0, 0, 1),
        Capabilities::default(),
    );
    for _ in 0..2 {
        test.handle(Input::Connected(local()));
        test.receive(Notification::new(2, 4).encode());
        test.pass(2 * SECOND, false);
        test.outputs.clear();
        test.handle(Input::Connected(local()));
        let Some(Output::Transmit(open)) = test.outputs.pop() else {
            panic!("an OPEN");
        };
        // Version, AS, hold time, identifier, and no optional parameters.
        assert_eq!(open.len(), HEADER + 10);
        test.receive([old.encode(), keepalive()].concat());
        assert_eq!(test.session.state(), State::Established);
        test.handle(Input::Disconnected("restart".into()));
        test.pass(2 * SECOND, false);
    }
}

#[test]
fn rejects_peer_with_wrong_as_or_same_identifier() {
    let mut open = their_open();
    open.capabilities.four_octet_as = Some(65_000);
    let mut test = Test::open(params(), &open);
    let sent = test.take();
    assert!(
        sent.contains(&"OPEN Message Error/Bad Peer AS".to_owned()),
        "{sent:?}"
    );
    assert_eq!(test.session.state(), State::Idle);

    let internal = Params {
        my_asn: 64513,
        ..params()
    };
    let mut open = their_open();
    open.identifier = Ipv4Addr::new(10, 0, 0, 7);
    assert_eq!(Test::open(internal, &open).session.state(), State::Idle);
    assert_eq!(
        Test::open(params(), &open).session.state(),
        State::OpenConfirm
    );
}

#[test]
fn hold_and_keepalive_times_are_negotiated() {
    let times = |ours: u32, theirs: u16, keepalive: u32| {
        let params = Params {
            hold_time: ours * SECOND,
            keepalive_time: keepalive * SECOND,
            ..params()
        };
        let mut open = their_open();
        open.hold_time = theirs;
        let test = Test::open(params, &open);
        let negotiated = test.session.negotiated().unwrap();
        (
            negotiated.hold_time.as_secs(),
            negotiated.keepalive_time.as_secs(),
        )
    };
    assert_eq!(times(90, 90, 30), (90, 30));
    assert_eq!(times(90, 9, 30), (9, 3));
    assert_eq!(times(90, 180, 5), (90, 5));
    assert_eq!(times(90, 0, 30), (0, 0));
    assert_eq!(times(0, 90, 0), (0, 0));
}

#[test]
fn closes_the_session_after_the_hold_time() {
    let mut test = Test::established(params());
    test.pass(89 * SECOND, false);
    assert_eq!(test.session.state(), State::Established);
    test.take();
    test.pass(SECOND, false);
    assert_eq!(test.take()[..3], ["Hold Timer Expired", "flush", "down"]);
}

/// A router that was corrected accepts the next connection, whatever it did with the last one.
#[test]
fn every_failed_handshake_has_its_cause_and_is_retried_within_ten_seconds() {
    let notification = |code, subcode| Input::Received(Notification::new(code, subcode).encode());
    let reset = Input::Disconnected("peer reset the connection".into());
    let other_as = Open::new(64999, 90, [192, 0, 2, 1].into(), Capabilities::default());
    for (reply, cause) in [
        (Input::Tick, Cause::NoOpen),
        (Input::Received(their_open().encode()), Cause::NoKeepalive),
        (Input::Received(other_as.encode()), Cause::PeerAs),
        (reset, Cause::UnknownNeighbor),
        (notification(2, 2), Cause::OwnAs),
        (notification(2, 3), Cause::Identifier),
        (notification(6, 2), Cause::Shutdown),
        (notification(6, 5), Cause::UnknownNeighbor),
    ] {
        let mut test = Test::new(params());
        for _ in 0..10 {
            let attempt = test.now;
            test.handle(Input::Connected(local()));
            test.handle(reply.clone());
            while test.session.state() != State::Connect {
                test.now = test.session.next_deadline().unwrap();
                test.handle(Input::Tick);
            }
            assert!(test.now - attempt <= 10 * SECOND, "{cause:?}");
            let error = test.outputs.drain(..).find_map(|output| match output {
                Output::Down(error) => Some((error.cause, error.source)),
                _ => None,
            });
            assert_eq!(error, Some((cause, Some(local().address))));
        }
    }
}

#[test]
fn closes_the_session_after_the_send_hold_time() {
    let mut test = Test::established(params());
    let mut passed = 0;
    test.session.handle(test.now, route(1));
    while test.session.state() == State::Established && passed < 1000 {
        // Nothing is written.
        while test.session.poll_output().is_some() {}
        test.now += SECOND;
        test.session.handle(test.now, Input::Received(keepalive()));
        test.session.handle(test.now, Input::Tick);
        passed += 1;
    }
    assert_eq!(passed, 480);
}

#[test]
fn stops_updates_while_send_buffer_is_full() {
    let mut test = Test::established(params());
    for number in 0..10_000_u32 {
        let attributes = Attributes {
            origin: Origin::Igp,
            local_pref: 0,
            communities: (number..number + 100).collect(),
            large_communities: Box::default(),
            prepend: 0,
            bandwidth: 0,
        };
        let prefix = IpAddr::V4(Ipv4Addr::from_bits(number)).into();
        let input = Input::Route(prefix, Some(Arc::new(attributes)));
        test.session.handle(test.now, input);
    }
    let mut unwritten = 0;
    while let Some(output) = test.session.poll_output() {
        if let Output::Transmit(message) = output {
            unwritten += message.len();
        }
    }
    assert!((MAX_UNSENT..MAX_UNSENT + 4096).contains(&unwritten));
    test.handle(Input::Written(unwritten));
    assert_eq!(test.session.stats().advertised, 10_000);
}

/// The delays are exact, so that all nodes return to a restarted router together.
#[test]
fn retries_with_increasing_delays() {
    let mut test = Test::new(params());
    let mut delays = Vec::new();
    for _ in 0..10 {
        test.handle(Input::ConnectFailed("refused".into()));
        let delay = test.session.next_deadline().unwrap() - test.now;
        delays.push(delay);
        test.now += delay;
        test.handle(Input::Tick);
    }
    let expected = [0, 1, 2, 4, 8, 10, 10, 10, 10, 10];
    assert_eq!(delays, expected.map(Duration::from_secs));
    assert_eq!(test.session.stats().connect_failures, 10);
    let logs = test.logs().into_iter();
    let errors = logs.filter(|line| line.starts_with("error")).count();
    assert_eq!(errors, 1, "one in five minutes");
}

/// FRR 10.4.2 refuses a neighbour of a `listen range` until the restart time is over.
#[test]
fn retries_every_two_seconds_while_the_peer_keeps_the_routes() {
    let params = Params {
        graceful_restart: Some(120 * SECOND),
        ..params()
    };
    let longest_delay = |test: &mut Test, time| {
        let mut longest = Duration::ZERO;
        let end = test.now + time;
        while test.now < end {
            test.handle(Input::ConnectFailed("refused".into()));
            let delay = test.session.next_deadline().unwrap() - test.now;
            longest = longest.max(delay);
            test.now += delay;
            test.handle(Input::Tick);
        }
        longest
    };
    // The program or only the session has restarted.
    let mut closed = Test::established(params.clone());
    closed.handle(Input::Disconnected("peer closed the connection".into()));
    closed.pass(SECOND, false);
    for mut test in [Test::new(params), closed] {
        assert!(longest_delay(&mut test, 150 * SECOND) <= 2 * SECOND);
        assert!(longest_delay(&mut test, 400 * SECOND) > 7 * SECOND);
    }
}

/// An attempt to reach a router that is away can itself take 10 s.
#[test]
fn tries_an_unreachable_router_every_ten_seconds() {
    let mut test = Test::new(params());
    let mut attempts = vec![test.now];
    for _ in 0..40 {
        test.now = test.session.next_deadline().unwrap();
        test.handle(Input::Tick);
        let begun = |output| matches!(output, Output::Connect(_));
        if test.outputs.drain(..).any(begun) {
            attempts.push(test.now);
        }
    }
    assert!(attempts.len() > 10);
    for pair in attempts.windows(2) {
        assert!(pair[1] - pair[0] <= 10 * SECOND, "{:?}", pair[1] - pair[0]);
    }
}

#[test]
fn connect_time_replaces_the_increasing_delay() {
    let mut test = Test::new(Params {
        connect_time: Some(10 * SECOND),
        ..params()
    });
    for number in 0..5 {
        test.handle(Input::ConnectFailed("refused".into()));
        let delay = test.session.next_deadline().unwrap() - test.now;
        assert_eq!(delay, if number == 0 { 0 } else { 10 } * SECOND);
        test.now += delay;
        test.handle(Input::Tick);
    }
}

#[test]
fn zero_accepts_any_external_as() {
    for (my_asn, state) in [(64512, State::OpenConfirm), (64513, State::Idle)] {
        let params = Params {
            my_asn,
            peer_asn: 0,
            ..params()
        };
        assert_eq!(Test::open(params, &their_open()).session.state(), state);
    }
}

#[test]
fn advertises_only_its_own_family_unless_dual_stack() {
    let ipv6 = "2001:db8::1/128".parse().unwrap();
    for is_dual_stack in [true, false] {
        let mut test = Test::open(
            Params {
                is_dual_stack,
                ..params()
            },
            &their_open(),
        );
        let Input::Route(_, attributes) = route(1) else {
            panic!("a route");
        };
        test.handle(Input::Route(ipv6, attributes));
        test.handle(route(1));
        test.receive(keepalive());
        test.pass(60 * SECOND, true);
        let stats = test.session.stats();
        let expected = 1 + usize::from(is_dual_stack);
        assert_eq!((stats.advertised, stats.unsendable), (expected, 0));
    }
}

#[test]
fn each_session_resets_the_delay() {
    let mut test = Test::new(params());
    for _ in 0..5 {
        test.handle(Input::Connected(local()));
        test.receive([their_open().encode(), keepalive()].concat());
        test.pass(2 * SECOND, true);
        test.handle(Input::Disconnected("peer reset the connection".into()));
        assert_eq!(test.session.next_deadline(), Some(test.now));
        test.handle(Input::Tick);
        // FRR refuses connections for a moment.
        test.handle(Input::ConnectFailed("refused".into()));
        assert_eq!(test.session.next_deadline(), Some(test.now + SECOND));
        test.pass(SECOND, false);
    }
}

#[test]
fn peer_that_closes_each_session_at_once_gets_one_attempt_per_second() {
    let mut test = Test::new(params());
    for _ in 0..5 {
        test.handle(Input::Connected(local()));
        test.receive([their_open().encode(), keepalive()].concat());
        // Maximum Number of Prefixes Reached.
        test.receive(Notification::new(6, 1).encode());
        assert_eq!(test.session.next_deadline(), Some(test.now + SECOND));
        test.pass(SECOND, false);
    }
    assert_eq!(test.session.stats().established, 5);
}

#[test]
fn logs_why_a_session_ended() {
    let mut test = Test::new(params());
    test.handle(Input::Connected(local()));
    test.handle(Input::Disconnected("peer closed the connection".into()));
    let expected = "error: peer closed the connection before sending OPEN";
    assert_eq!(test.logs(), [expected]);

    let mut test = Test::established(params());
    test.receive(Notification::cease(Cease::AdministrativeShutdown).encode());
    let expected = "warn: received NOTIFICATION Cease/Administrative Shutdown";
    assert_eq!(test.logs(), [expected]);
    // The peer may refuse the next connection for a moment.
    test.pass(SECOND, false);
    test.handle(Input::ConnectFailed("refused".into()));
    assert_eq!(test.logs(), ["debug: refused"]);
}

#[test]
fn answers_unexpected_and_malformed_messages() {
    let mut test = Test::new(params());
    test.handle(Input::Connected(local()));
    test.take();
    test.receive(end_of_rib(Family::IPV4_UNICAST));
    let error = "Finite State Machine Error/Receive Unexpected Message in OpenSent State";
    assert_eq!(test.take(), [error, "flush", "down"]);

    let mut test = Test::established(params());
    test.receive(vec![0; 19]);
    let error = "Message Header Error/Connection Not Synchronized";
    assert_eq!(test.take(), [error, "flush", "down"]);

    // RFC 4271 §6.4: no answer to a malformed NOTIFICATION.
    let mut test = Test::established(params());
    let mut message = Notification::cease(Cease::AdministrativeShutdown).encode();
    message[17] = 20;
    test.receive(message);
    assert_eq!(test.take(), ["flush", "down"]);
}

#[test]
fn bfd_failure_closes_without_notification() {
    let mut test = Test::established(params());
    test.handle(Input::BfdDown);
    assert_eq!(test.take(), ["abort", "down"]);
    test.pass(SECOND, false);
    assert_eq!(test.take(), ["connect"]);
    test.handle(Input::BfdDown);
    assert_eq!(test.take(), Vec::<String>::new());
}

#[test]
fn connects_at_once_when_bfd_is_up_again() {
    let mut test = Test::established(params());
    test.handle(Input::BfdUp);
    assert_eq!(test.take(), Vec::<String>::new());
    test.handle(Input::BfdDown);
    for _ in 0..5 {
        test.pass(SECOND * 30, false);
        test.handle(Input::ConnectFailed("unreachable".into()));
    }
    test.take();
    test.handle(Input::BfdUp);
    assert_eq!(test.take(), ["connect"]);
}

#[test]
fn changed_parameters_restart_the_session() {
    let mut test = Test::established(params());
    test.handle(route(1));
    test.take();
    test.handle(Input::Reconfigure(Arc::new(params())));
    let cease = "Cease/Other Configuration Change";
    assert_eq!(test.take(), [cease, "flush", "down", "connect"]);
    test.handle(Input::Connected(local()));
    test.receive(their_open().encode());
    test.receive(keepalive());
    assert_eq!(test.session.stats().advertised, 1);
}

/// RFC 4724 §4.2: a NOTIFICATION would make the peer remove the routes.
#[test]
fn changed_parameters_keep_the_routes_with_graceful_restart() {
    let mut test = Test::established(Params {
        graceful_restart: Some(120 * SECOND),
        ..params()
    });
    test.handle(Input::Reconfigure(Arc::new(params())));
    assert_eq!(test.take(), ["flush", "down", "connect"]);
}

#[test]
fn removed_peer_receives_cease() {
    let mut test = Test::established(params());
    test.handle(Input::Stop);
    assert_eq!(
        test.take(),
        ["Cease/Peer De-configured", "flush", "down", "ended"]
    );
    test.handle(Input::Start);
    test.handle(Input::Stop);
    test.handle(Input::Reconfigure(Arc::new(params())));
    assert_eq!(test.take(), Vec::<String>::new());
    // Before there is a session.
    let mut test = Test::new(params());
    test.handle(Input::Stop);
    assert_eq!(test.take(), ["connect", "abort", "ended"]);
}

#[test]
fn shutdown_keeps_or_withdraws_routes_as_configured() {
    let mut test = Test::established(params());
    test.handle(Input::Shutdown { is_restart: true });
    assert_eq!(
        test.take(),
        ["Cease/Administrative Shutdown", "flush", "down", "ended"]
    );

    // RFC 4724: the peer keeps the routes if there is no NOTIFICATION; it must not if the node shuts down, or the peer is removed.
    let restart = || {
        Test::established(Params {
            graceful_restart: Some(120 * SECOND),
            ..params()
        })
    };
    let mut test = restart();
    test.handle(Input::Shutdown { is_restart: true });
    assert_eq!(test.take(), ["flush", "down", "ended"]);
    let mut test = restart();
    test.handle(Input::Shutdown { is_restart: false });
    assert_eq!(test.take()[0], "Cease/Administrative Shutdown");
    let mut test = restart();
    test.handle(Input::Stop);
    assert_eq!(test.take()[0], "Cease/Peer De-configured");

    // RFC 8326: announces GRACEFUL_SHUTDOWN first.
    let mut test = Test::established(Params {
        graceful_shutdown: Some(SECOND),
        ..params()
    });
    test.handle(route(1));
    test.take();
    test.handle(Input::Shutdown { is_restart: true });
    assert_eq!(test.take(), ["UPDATE"]);
    test.pass(SECOND, false);
    assert_eq!(
        test.take(),
        ["Cease/Administrative Shutdown", "flush", "down", "ended"]
    );
}

#[test]
fn answers_one_route_refresh_per_second() {
    let mut test = Test::established(params());
    test.handle(route(1));
    test.take();
    let refresh = RouteRefresh {
        family: Family::IPV4_UNICAST,
        subtype: RouteRefresh::REQUEST,
    };
    for _ in 0..10 {
        test.receive(refresh.encode().repeat(100_000));
        test.pass(SECOND / 2, false);
    }
    assert_eq!(test.take(), vec!["UPDATE"; 6]);
}

#[test]
fn logs_routes_that_the_peer_does_not_accept() {
    let mut open = their_open();
    open.capabilities.families = vec![Family::IPV6_UNICAST];
    let mut test = Test::open(params(), &open);
    test.receive(keepalive());
    test.handle(route(1));
    let warnings = |test: &mut Test| {
        let outputs = test.outputs.drain(..);
        outputs
            .filter(|output| *output == Output::UnsupportedFamily)
            .count()
    };
    assert_eq!(warnings(&mut test), 0);
    test.pass(200 * SECOND, true);
    assert_eq!(warnings(&mut test), 1);
    test.log.take();
    test.session.log_unsupported_family();
    assert_eq!(test.log.take_names(), ["routesNotAdvertised"]);
}

/// RFC 8654 §4: a peer may send them, because we offer to receive them. FRR before 10.7 may offer the same and refuse them.
#[test]
fn receives_extended_messages_and_sends_none() {
    let mut open = their_open();
    for extended_message in [false, true] {
        open.capabilities.extended_message = extended_message;
        let mut test = Test::open(params(), &open);
        test.receive(keepalive());
        let mut update = end_of_rib(Family::IPV4_UNICAST);
        update.resize(65_535, 0);
        update[16..18].copy_from_slice(&[0xff, 0xff]);
        test.receive(update);
        assert_eq!(test.session.state(), State::Established);
        for number in 0..2000 {
            let prefix = IpAddr::V4(Ipv4Addr::from_bits(number)).into();
            let Input::Route(_, attributes) = route(1) else {
                panic!("a route");
            };
            test.session
                .handle(test.now, Input::Route(prefix, attributes));
        }
        test.handle(Input::Tick);
        assert_eq!(test.session.stats().advertised, 2000);
        let longest = test.outputs.iter().map(|output| match output {
            Output::Transmit(message) => message.len(),
            _ => 0,
        });
        assert!(longest.max() <= Some(4096));
    }
}

#[test]
fn warns_if_the_peer_does_not_negotiate_graceful_restart() {
    for (ours, theirs) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut open = their_open();
        open.capabilities.graceful_restart = open.capabilities.graceful_restart.filter(|_| theirs);
        let params = Params {
            graceful_restart: ours.then_some(30 * SECOND),
            ..params()
        };
        let mut test = Test::open(params, &open);
        test.receive(keepalive());
        let warning = test.log.find("gracefulRestartNotNegotiated", "");
        assert_eq!(warning.is_some(), ours && !theirs, "{ours} {theirs}");
    }
}
