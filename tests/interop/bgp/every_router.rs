//! Tests that run with each router.

use std::net::SocketAddr;

use crate::bgp::lan::{Host, Lan, until};
use crate::bgp::routers::{Bird, Frr, GoBgp, Neighbour, Path, Peer, Router};
use crate::bgp::speaker::{Folder, Service, Speaker, config, peer};

struct Setup<P> {
    // Dropped before the LAN.
    speaker: Speaker,
    router: P,
    _lan: Lan,
}

/// A router of `asn` (host 250) and one speaker of `my_asn` (host 11), the session over IPv4.
fn setup<P: Peer>(my_asn: u32, asn: u32, services: &[Service]) -> Setup<P> {
    let lan = Lan::new();
    let (router, speaker) = (lan.host(250), lan.host(11));
    let config = config(&[peer(my_asn, asn, &router.ip4(), &[])]);
    let neighbour = Neighbour::new(speaker.ip4(), my_asn);
    let router = P::start(router, &Router::new(asn).neighbour(neighbour));
    let folder = Folder::new(&config, "");
    for service in services {
        folder.service(service);
    }
    let speaker = Speaker::start(speaker, folder);
    Setup {
        speaker,
        router,
        _lan: lan,
    }
}

fn ebgp<P: Peer>(my_asn: u32, asn: u32) {
    let setup: Setup<P> = setup(
        my_asn,
        asn,
        &[
            Service::new("web", "10.80.0.1"),
            Service::new("six", "fd80::1"),
        ],
    );
    let speaker = setup.speaker.ip4();
    setup.router.established(&speaker);
    let paths = setup.router.knows("10.80.0.1/32", &[&speaker]);
    let path = Path {
        peer: speaker.clone(),
        as_path: vec![my_asn],
        origin: "incomplete".to_owned(),
        local_pref: paths[0].local_pref,
        communities: Vec::new(),
        next_hop: speaker.clone(),
    };
    assert_eq!(paths, [path]);
    let paths = setup.router.knows("fd80::1/128", &[&speaker]);
    assert_eq!(paths[0].next_hop, setup.speaker.ip6());
    assert_eq!(paths[0].as_path, [my_asn]);
    setup.speaker.logs(&["sessionUp"]);
    setup
        .speaker
        .counts("metallb_bgp_session_up", "172.31.0.250:179", 1);

    setup.speaker.folder.no_service("web");
    setup.router.knows("10.80.0.1/32", &[]);
    setup.router.knows("fd80::1/128", &[&speaker]);
    setup.speaker.folder.no_service("six");
    setup.router.knows("fd80::1/128", &[]);
}

fn ibgp<P: Peer>() {
    let setup: Setup<P> = setup(64512, 64512, &[]);
    let speaker = setup.speaker.ip4();
    setup.router.established(&speaker);
    // Belongs to the pool at the end of the configuration.
    let advertisements = "  bgp-advertisements:
  - {aggregation-length: 32, localpref: 100, communities: [vpn, '65535:65281']}
  - {aggregation-length: 24, localpref: 4294967295}
bgp-communities: {vpn: '1234:2345'}
";
    let text = config(&[peer(64512, 64512, "172.31.0.250", &[])]) + advertisements;
    setup.speaker.folder.config(&text, "");
    setup
        .speaker
        .folder
        .service(&Service::new("web", "10.80.3.7"));
    let path = |local_pref, communities: &[&str]| Path {
        peer: speaker.clone(),
        as_path: Vec::new(),
        origin: "incomplete".to_owned(),
        local_pref: Some(local_pref),
        communities: communities.iter().map(|&text| text.to_owned()).collect(),
        next_hop: speaker.clone(),
    };
    let narrow = path(100, &["1234:2345", "65535:65281"]);
    setup.router.shows("10.80.3.7/32", &[narrow]);
    setup.router.shows("10.80.3.0/24", &[path(u32::MAX, &[])]);
}

fn refuses_another_as<P: Peer>() {
    let lan = Lan::new();
    let (router, speaker) = (lan.host(250), lan.host(11));
    // The ConfigMap has the wrong AS.
    let neighbour = Neighbour::new(speaker.ip4(), 64512);
    let router = P::start(router, &Router::new(64513).neighbour(neighbour));
    let folder = Folder::new(&config(&[peer(64512, 64999, "172.31.0.250", &[])]), "");
    let speaker = Speaker::start(speaker, folder);
    speaker.logs(&["172.31.0.250:179", "64513", "64999"]);
    assert!(!router.is_established(&speaker.ip4()));
    speaker
        .folder
        .config(&config(&[peer(64512, 64513, "172.31.0.250", &[])]), "");
    router.established(&speaker.ip4());
}

fn refused_by_the_router<P: Peer>() {
    let lan = Lan::new();
    let (router, speaker) = (lan.host(250), lan.host(11));
    // The router expects 64999.
    let neighbour = Neighbour::new(speaker.ip4(), 64999);
    let _router = P::start(router, &Router::new(64513).neighbour(neighbour));
    let folder = Folder::new(&config(&[peer(64512, 64513, "172.31.0.250", &[])]), "");
    let speaker = Speaker::start(speaker, folder);
    speaker.logs(&["172.31.0.250:179", "Bad Peer AS"]);
}

fn administrative_shutdown<P: Peer>(shows_message: bool) {
    let setup: Setup<P> = setup(64512, 64513, &[Service::new("web", "10.80.0.1")]);
    let speaker = setup.speaker.ip4();
    setup.router.knows("10.80.0.1/32", &[&speaker]);
    setup.router.shut_down(&speaker, "cables");
    let line = setup
        .speaker
        .logs(&["sessionDown", "172.31.0.250:179", "Administrative Shutdown"]);
    if shows_message {
        assert!(line.contains("cables"), "{line}");
    }
    setup
        .speaker
        .counts("metallb_bgp_session_up", "172.31.0.250:179", 0);
}

/// With a hold time of 3 s.
fn with_short_hold_time<P: Peer>() -> Setup<P> {
    let lan = Lan::new();
    let (router, speaker) = (lan.host(250), lan.host(11));
    let neighbour = Neighbour::new(speaker.ip4(), 64512).hold_time(3);
    let router = P::start(router, &Router::new(64513).neighbour(neighbour));
    let folder = Folder::new(&config(&[peer(64512, 64513, "172.31.0.250", &[])]), "");
    folder.service(&Service::new("web", "10.80.0.1"));
    let speaker = Speaker::start(speaker, folder);
    router.knows("10.80.0.1/32", &[&speaker.ip4()]);
    Setup {
        speaker,
        router,
        _lan: lan,
    }
}

fn reconnects_after_the_router_was_frozen<P: Peer>() {
    let Setup {
        speaker,
        router,
        _lan,
    } = with_short_hold_time::<P>();
    router.freeze(true);
    speaker.logs(&["sessionDown", "172.31.0.250:179", "Hold Timer Expired"]);
    router.freeze(false);
    speaker.counts("metallb_bgp_session_up", "172.31.0.250:179", 1);
    router.knows("10.80.0.1/32", &[&speaker.ip4()]);
}

fn over_ipv6<P: Peer>() {
    let lan = Lan::new();
    let (router, speaker) = (lan.host(250), lan.host(11));
    let config = config(&[peer(64512, 64513, &router.ip6(), &[])]);
    let neighbour = Neighbour::new(speaker.ip6(), 64512);
    let router = P::start(router, &Router::new(64513).neighbour(neighbour));
    let folder = Folder::new(&config, "");
    folder.service(&Service::new("six", "fd80::1"));
    let speaker = Speaker::start(speaker, folder);
    let paths = router.knows("fd80::1/128", &[&speaker.ip6()]);
    assert_eq!(paths[0].next_hop, speaker.ip6());
    assert_eq!(paths[0].as_path, [64512]);
}

fn password<P: Peer>(addresses: impl Fn(&Host) -> String) {
    let lan = Lan::new();
    let (router, speaker) = (lan.host(250), lan.host(11));
    let (at, from) = (addresses(&router), addresses(&speaker));
    let name = SocketAddr::new(at.parse().unwrap(), 179).to_string();
    let with = |password| {
        let password = format!("password: {password}");
        config(&[peer(64512, 64513, &at, &[&password])])
    };
    let neighbour = Neighbour::new(&from, 64512).password("s3cret");
    let router = P::start(router, &Router::new(64513).neighbour(neighbour));
    let folder = Folder::new(&with("wr0ng"), "");
    folder.service(&Service::new("web", "10.80.0.1"));
    let speaker = Speaker::start(speaker, folder);
    // The kernel drops packets with a wrong signature, so there is only a timeout.
    let line = speaker.logs(&[&name, "password"]);
    assert!(!line.contains("wr0ng"), "a secret in the log: {line}");
    assert!(!router.is_established(&from));
    speaker.folder.config(&with("s3cret"), "");
    router.knows("10.80.0.1/32", &[&from]);
    if P::LISTENS_BEFORE_SETTING_KEY {
        // Otherwise the unsigned session could come up at once.
        speaker.folder.config(&with("wr0ng"), "");
        router.down(&from);
    }
    // Without a password.
    speaker
        .folder
        .config(&config(&[peer(64512, 64513, &at, &[])]), "");
    router.down(&from);
    speaker.logs(&[&name, "expects a password"]);
    assert!(!router.is_established(&from));
    speaker.folder.config(&with("s3cret"), "");
    router.knows("10.80.0.1/32", &[&from]);
}

/// The router has the routes before and after, so look at the number of UPDATEs.
fn route_refresh<P: Peer>() {
    let setup: Setup<P> = setup(
        64512,
        64513,
        &[
            Service::new("web", "10.80.0.1"),
            Service::new("six", "fd80::1"),
        ],
    );
    let speaker = setup.speaker.ip4();
    setup.router.knows("10.80.0.1/32", &[&speaker]);
    setup.router.knows("fd80::1/128", &[&speaker]);
    let updates = || {
        setup
            .speaker
            .metric("metallb_bgp_updates_total", "172.31.0.250:179")
            .unwrap()
    };
    let before = updates();
    setup.router.request_refresh(&speaker);
    until(
        "the routes are sent again",
        || updates() >= before + 2,
        || {
            format!(
                "{} {} {}",
                setup.speaker.state(),
                setup.router.state(),
                setup.speaker.metrics()
            )
        },
    );
    setup.router.knows("10.80.0.1/32", &[&speaker]);
    setup.router.knows("fd80::1/128", &[&speaker]);
    assert!(setup.router.is_established(&speaker));
}

macro_rules! tests_with {
    ($module:ident, $router:ident, shows_message: $shows_message:expr) => {
        mod $module {
            use super::{Host, $router as Router};

            #[test]
            #[ignore = "needs root, FRR, BIRD and GoBGP"]
            fn routes_of_both_families_over_ipv4() {
                super::ebgp::<Router>(64512, 64513);
            }

            #[test]
            #[ignore = "needs root, FRR, BIRD and GoBGP"]
            fn four_octet_as_numbers() {
                super::ebgp::<Router>(4_200_000_001, 4_200_000_002);
            }

            #[test]
            #[ignore = "needs root, FRR, BIRD and GoBGP"]
            fn internal_peer_gets_all_attributes() {
                super::ibgp::<Router>();
            }

            #[test]
            #[ignore = "needs root, FRR, BIRD and GoBGP"]
            fn refuses_a_router_with_another_as() {
                super::refuses_another_as::<Router>();
            }

            #[test]
            #[ignore = "needs root, FRR, BIRD and GoBGP"]
            fn logs_why_the_router_refuses_the_session() {
                super::refused_by_the_router::<Router>();
            }

            #[test]
            #[ignore = "needs root, FRR, BIRD and GoBGP"]
            fn logs_the_administrators_message() {
                super::administrative_shutdown::<Router>($shows_message);
            }

            #[test]
            #[ignore = "needs root, FRR, BIRD and GoBGP"]
            fn reconnects_after_the_router_was_frozen() {
                super::reconnects_after_the_router_was_frozen::<Router>();
            }

            #[test]
            #[ignore = "needs root, FRR, BIRD and GoBGP"]
            fn routes_over_ipv6() {
                super::over_ipv6::<Router>();
            }

            #[test]
            #[ignore = "needs root, FRR, BIRD and GoBGP"]
            fn needs_the_right_password() {
                super::password::<Router>(Host::ip4);
            }
        }
    };
}

tests_with!(frr, Frr, shows_message: true);
tests_with!(bird, Bird, shows_message: true);
// GoBGP does not send the message.
tests_with!(gobgp, GoBgp, shows_message: false);

// GoBGP cannot request a refresh.
#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn answers_route_refresh_of_frr() {
    route_refresh::<Frr>();
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn answers_route_refresh_of_bird() {
    route_refresh::<Bird>();
}
