//! Restart of the speaker: graceful restart (RFC 4724), graceful shutdown (RFC 8326), and neither.

use std::time::{Duration, Instant};

use crate::bgp::lan::{Host, Lan, holds_for, until};
use crate::bgp::routers::{Bird, Frr, Neighbour, Peer, Router};
use crate::bgp::speaker::{FAST, Folder, Service, Speaker, bfd_profile, config, peer};
use crate::latency;

struct Setup<P> {
    // Dropped before the LAN.
    speaker: Speaker,
    router: P,
    lan: Lan,
}

/// The restart time is longer than [`until`] waits, so a route that disappears in a test has not just expired.
const GRACEFUL_RESTART: &str = "bgp: {graceful-restart: 120s}\n";

/// The configuration, with further fields of the peer.
fn with_peer(fields: &[&str]) -> String {
    config(&[peer(64512, 64513, "172.31.0.250", fields)])
}

fn setup(settings: &str) -> Setup<Frr> {
    Setup::new(&with_peer(&[]), settings, &[], Frr::start)
}

/// BIRD, which installs its routes in the kernel as FRR does.
fn start_bird(host: Host, router: &Router) -> Bird {
    let kernel = "protocol kernel { ipv4 { export where source = RTS_BGP; }; }";
    Bird::start(host, &router.clone().more(kernel))
}

/// Graceful restart together with BFD. `neighbour`: enables BFD on the router.
fn with_bfd<P: Peer>(neighbour: &[&str], start: impl FnOnce(Host, &Router) -> P) -> Setup<P> {
    let text = with_peer(&["bfd-profile: fast"]) + &bfd_profile(FAST);
    let setup = Setup::new(&text, GRACEFUL_RESTART, neighbour, start);
    until("BFD is up", || setup.bfd() == Some(1), || setup.state());
    setup
}

fn frr_with_bfd(neighbour: &[&str]) -> Setup<Frr> {
    let setup = with_bfd(neighbour, |host, router| Frr::with_bfd(host, router, FAST));
    setup.router.wait_until_bfd_can_close_the_session();
    setup
}

fn bird_with_bfd(neighbour: &[&str]) -> Setup<Bird> {
    with_bfd(neighbour, |host, router| {
        let bfd = "protocol bfd { interface \"eth0\" { interval 50 ms; multiplier 10; }; }";
        start_bird(host, &router.clone().more(bfd))
    })
}

impl<P: Peer> Setup<P> {
    fn new(
        text: &str,
        settings: &str,
        neighbour: &[&str],
        start: impl FnOnce(Host, &Router) -> P,
    ) -> Self {
        let lan = Lan::new();
        let (router, speaker) = (lan.host(250), lan.host(11));
        let mut configuration = Neighbour::new(speaker.ip4(), 64512);
        for line in neighbour {
            configuration = configuration.more(line);
        }
        let router = start(router, &Router::new(64513).neighbour(configuration));
        let folder = Folder::new(text, settings);
        folder.service(&Service::new("web", "10.80.0.1"));
        folder.service(&Service::new("old", "10.80.0.2"));
        let speaker = Speaker::start(speaker, folder);
        router.knows("10.80.0.1/32", &[&speaker.ip4()]);
        router.knows("10.80.0.2/32", &[&speaker.ip4()]);
        until(
            "the router forwards",
            || router.host().next_hops("10.80.0.1/32") == [speaker.ip4()],
            || router.state(),
        );
        Self {
            speaker,
            router,
            lan,
        }
    }

    fn bfd(&self) -> Option<u64> {
        self.speaker
            .metric("metallb_bfd_session_up", "172.31.0.250")
    }

    fn forwards(&self) -> bool {
        self.router.host().next_hops("10.80.0.1/32") == [self.speaker.ip4()]
    }

    fn state(&self) -> String {
        format!("{}\n{}", self.router.state(), self.speaker.state())
    }

    fn keeps_routes_during_restart(&mut self, signal: i32) {
        let ip = self.speaker.ip4();
        self.speaker.end(signal);
        self.router.down(&ip);
        holds_for(
            Duration::from_secs(2),
            "the router keeps the route",
            || self.forwards(),
            || self.state(),
        );
        self.speaker.folder.no_service("old");
        self.speaker
            .folder
            .service(&Service::new("new", "10.80.0.3"));
        self.speaker.restart();
        until(
            "the session is up again",
            || {
                assert!(self.forwards(), "route removed\n{}", self.state());
                self.router.is_established(&ip)
            },
            || self.state(),
        );
        // After End-of-RIB the router removes what was not sent again.
        until(
            "the old route is removed",
            || {
                assert!(self.forwards(), "route removed\n{}", self.state());
                self.router.paths("10.80.0.2/32").is_empty()
            },
            || self.state(),
        );
        self.router.knows("10.80.0.3/32", &[&ip]);
        self.router.knows("10.80.0.1/32", &[&ip]);
        assert!(self.forwards());
    }
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn graceful_restart_keeps_routes_after_sigterm() {
    setup(GRACEFUL_RESTART).keeps_routes_during_restart(libc::SIGTERM);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn graceful_restart_keeps_routes_after_sigkill() {
    setup(GRACEFUL_RESTART).keeps_routes_during_restart(libc::SIGKILL);
}

mod timed {
    use super::*;

    /// FRR 10.4.2 and later close the new connection until the restart time is over, and then remove the routes.
    #[test]
    #[ignore = "needs root, FRR, BIRD and GoBGP"]
    fn returns_soon_to_a_router_with_listen_range() {
        let lan = Lan::new();
        let (router, speaker) = (lan.host(250), lan.host(11));
        let group = Router::new(64513)
            .more("neighbor NODES peer-group")
            .more("neighbor NODES remote-as 64512")
            .more("bgp listen range 172.31.0.0/24 peer-group NODES")
            .neighbour(Neighbour::new("NODES", 64512));
        let router = Frr::start(router, &group);
        let folder = Folder::new(&with_peer(&[]), "bgp: {graceful-restart: 16s}\n");
        folder.service(&Service::new("web", "10.80.0.1"));
        let mut speaker = Speaker::start(speaker, folder);
        let ip = speaker.ip4();
        router.knows("10.80.0.1/32", &[&ip]);
        speaker.end(libc::SIGTERM);
        speaker.restart();
        let mut without_route = Duration::ZERO;
        let mut last = Instant::now();
        until(
            "the session is up again",
            || {
                let now = Instant::now();
                if router.host().next_hops("10.80.0.1/32").is_empty() {
                    without_route += now - last;
                }
                last = now;
                !speaker.lines(&["sessionUp"]).is_empty()
            },
            || format!("{}\n{}", router.state(), speaker.state()),
        );
        latency::check("without a route", without_route, Duration::from_secs(5));
        router.knows("10.80.0.1/32", &[&ip]);
    }
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn graceful_restart_ends_after_the_restart_time() {
    let mut setup = setup("bgp: {graceful-restart: 4s}\n");
    setup.speaker.end(libc::SIGTERM);
    setup.router.down(&setup.speaker.ip4());
    assert!(setup.forwards(), "{}", setup.state());
    setup.router.knows("10.80.0.1/32", &[]);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn without_graceful_restart_routes_are_removed() {
    for signal in [libc::SIGTERM, libc::SIGKILL] {
        let mut setup = setup("");
        setup.speaker.end(signal);
        setup.router.knows("10.80.0.1/32", &[]);
        if signal == libc::SIGTERM {
            let neighbour = setup.router.neighbour(&setup.speaker.ip4());
            let reason = neighbour["lastNotificationReason"]
                .as_str()
                .unwrap_or_default();
            assert!(reason.contains("Administrat"), "{neighbour}");
        }
    }
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn graceful_shutdown_is_announced() {
    let mut setup = setup("bgp: {graceful-shutdown: 1s}\n");
    let ip = setup.speaker.ip4();
    setup.speaker.signal(libc::SIGTERM);
    until(
        "GRACEFUL_SHUTDOWN",
        || {
            setup
                .router
                .paths("10.80.0.1/32")
                .iter()
                .any(|path| path.communities == ["65535:0"])
        },
        || setup.state(),
    );
    setup.router.knows("10.80.0.1/32", &[]);
    setup.router.down(&ip);
    setup.speaker.end(libc::SIGTERM);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn frr_with_bfd_keeps_routes_after_sigterm() {
    frr_with_bfd(&["bfd profile fast"]).keeps_routes_during_restart(libc::SIGTERM);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn frr_with_bfd_keeps_routes_after_sigkill() {
    frr_with_bfd(&["bfd profile fast"]).keeps_routes_during_restart(libc::SIGKILL);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn bird_keeps_routes_with_bfd_graceful() {
    for signal in [libc::SIGTERM, libc::SIGKILL] {
        bird_with_bfd(&["bfd graceful;"]).keeps_routes_during_restart(signal);
    }
}

fn cut<P: Peer>(setup: Setup<P>) -> Setup<P> {
    setup.lan.plug(250, false);
    setup.speaker.logs(&["sessionDown", "BFD"]);
    setup
}

fn loses_route<P: Peer>(setup: &Setup<P>) {
    until(
        "the route is removed",
        || !setup.forwards(),
        || setup.state(),
    );
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn link_failure_removes_routes_except_with_bfd_graceful() {
    loses_route(&cut(frr_with_bfd(&["bfd profile fast"])));
    loses_route(&cut(bird_with_bfd(&["bfd on;"])));
    let graceful = cut(bird_with_bfd(&["bfd graceful;"]));
    holds_for(
        Duration::from_secs(5),
        "the route stays",
        || graceful.forwards(),
        || graceful.state(),
    );
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn bird_without_bfd_graceful_removes_routes() {
    let mut setup = bird_with_bfd(&["bfd on;"]);
    setup.speaker.end(libc::SIGKILL);
    loses_route(&setup);
}

fn hold_timer_removes_routes<P: Peer>(start: impl FnOnce(Host, &Router) -> P) {
    let setup = Setup::new(&with_peer(&["hold-time: 9s"]), GRACEFUL_RESTART, &[], start);
    setup.lan.plug(11, false);
    loses_route(&setup);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn frr_removes_the_routes_of_a_crashed_node_after_the_hold_time() {
    hold_timer_removes_routes(Frr::start);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn bird_removes_the_routes_of_a_crashed_node_after_the_hold_time() {
    hold_timer_removes_routes(start_bird);
}

fn changed_peer_keeps_routes<P: Peer>(start: impl FnOnce(Host, &Router) -> P) {
    let setup = Setup::new(&with_peer(&[]), GRACEFUL_RESTART, &[], start);
    let change = |field: &str| {
        let text = with_peer(&[field]);
        setup.speaker.folder.config(&text, GRACEFUL_RESTART);
    };
    let change_hold_time = |time: &str| {
        change(&format!("hold-time: {time}"));
        until(
            "the session is up with the new hold time",
            || {
                assert!(setup.forwards(), "route removed\n{}", setup.state());
                let hold_time = format!("\"holdTime\":\"{time}\"");
                !setup.speaker.lines(&["sessionUp", &hold_time]).is_empty()
            },
            || setup.state(),
        );
        setup.router.established(&setup.speaker.ip4());
    };
    change_hold_time("60s");
    // The router does not have this password, so the session stays down.
    change("password: new");
    setup.router.down(&setup.speaker.ip4());
    holds_for(
        Duration::from_secs(2),
        "the router keeps the route",
        || setup.forwards(),
        || setup.state(),
    );
    change_hold_time("45s");
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn frr_keeps_routes_when_hold_time_or_password_change() {
    changed_peer_keeps_routes(Frr::start);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn bird_keeps_routes_when_hold_time_or_password_change() {
    changed_peer_keeps_routes(start_bird);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn warns_if_the_router_has_graceful_restart_off() {
    for (line, warnings) in [
        ("graceful-restart-helper", 0),
        ("graceful-restart-disable", 1),
    ] {
        let setup = Setup::new(&with_peer(&[]), GRACEFUL_RESTART, &[line], Frr::start);
        setup.speaker.logs(&["sessionUp"]);
        let logged = || setup.speaker.lines(&["gracefulRestartNotNegotiated"]).len();
        until("the warning", || logged() >= warnings, || setup.state());
        assert_eq!(logged().min(1), warnings, "{}", setup.state());
    }
}
