//! BFD with FRR's bfdd.

use std::time::{Duration, Instant};

use crate::bgp::lan::{Host, Lan, holds_for, until};
use crate::bgp::routers::{Frr, Neighbour, Peer as _, Router};
use crate::bgp::speaker::{FAST, Folder, Service, Speaker, bfd_profile, config, peer};
use crate::latency;

struct Setup {
    // Dropped before the LAN.
    speaker: Speaker,
    router: Frr,
    lan: Lan,
    /// The router's address.
    address: String,
    /// How often BFD went down before the setup was complete. FRR can reset a session that has just come up.
    early_downs: Option<u64>,
}

impl Setup {
    /// `profile` and `frr_profile`: receive interval, transmit interval, detect multiplier.
    fn new(addresses: fn(&Host) -> String, profile: &str, frr_profile: [u32; 3]) -> Self {
        Self::with(addresses, profile, frr_profile, &[], "", &[])
    }

    /// `fields`: of our peer. `settings`: the key `ferrolb`. `more`: of FRR's neighbour.
    fn with(
        addresses: fn(&Host) -> String,
        profile: &str,
        frr_profile: [u32; 3],
        fields: &[&str],
        settings: &str,
        more: &[&str],
    ) -> Self {
        let lan = Lan::new();
        let (router, speaker) = (lan.host(250), lan.host(11));
        let address = addresses(&router);
        let fields = [&["bfd-profile: fast"], fields].concat();
        let text = config(&[peer(64512, 64513, &address, &fields)]) + profile;
        let settings = if address.starts_with("fe80") {
            format!("bgp:\n  peers:\n  - peer-address: '{address}'\n    interface: eth0\n")
        } else {
            settings.to_owned()
        };
        let mut neighbour = Neighbour::new(addresses(&speaker), 64512);
        if address.starts_with("fe80") {
            neighbour = neighbour.more("interface eth0");
        }
        for line in [&["bfd profile fast"], more].concat() {
            neighbour = neighbour.more(line);
        }
        let router = Frr::with_bfd(
            router,
            &Router::new(64513).neighbour(neighbour),
            frr_profile,
        );
        let folder = Folder::new(&text, &settings);
        folder.service(&Service::new("web", "fd80::1"));
        let mut setup = Self {
            speaker: Speaker::start(speaker, folder),
            router,
            lan,
            address,
            early_downs: None,
        };
        setup.wait_until_up();
        setup.router.wait_until_bfd_can_close_the_session();
        setup.early_downs = setup.bfd("session_down_events");
        assert!(setup.early_downs.is_some(), "{}", setup.state());
        setup
    }

    fn fast() -> Self {
        Self::new(Host::ip4, &bfd_profile(FAST), FAST)
    }

    fn bfd(&self, metric: &str) -> Option<u64> {
        self.speaker
            .metric(&format!("metallb_bfd_{metric}"), &self.address)
    }

    fn frr_session(&self) -> serde_json::Value {
        self.router.json("show bfd peers")[0].clone()
    }

    fn state(&self) -> String {
        format!(
            "{}\n{}\n{}",
            self.router.state(),
            self.speaker.state(),
            self.speaker.metrics()
        )
    }

    fn has_route(&self) -> bool {
        self.router.paths("fd80::1/128").len() == 1
    }

    fn wait_until_up(&self) {
        until(
            "BGP and BFD are up",
            || {
                self.has_route()
                    && self.bfd("session_up") == Some(1)
                    && self.frr_session()["status"] == "up"
            },
            || self.state(),
        );
    }

    fn route_disappears_soon(&self, since: Instant) {
        until("no route", || !self.has_route(), || self.state());
        latency::check("route removed", since.elapsed(), Duration::from_secs(2));
    }

    fn stays_up(&self) {
        holds_for(
            Duration::from_secs(3),
            "BFD is up",
            || self.bfd("session_down_events") == self.early_downs && self.has_route(),
            || self.state(),
        );
    }
}

mod timed {
    use super::*;

    #[test]
    #[ignore = "needs root, FRR, BIRD and GoBGP"]
    fn link_failure_closes_the_bgp_session() {
        for addresses in [Host::ip4, Host::ip6, Host::link_local] {
            let setup = Setup::new(addresses, &bfd_profile(FAST), FAST);
            let cut = Instant::now();
            setup.lan.plug(250, false);
            setup.speaker.logs(&["sessionDown", "BFD session down"]);
            setup.route_disappears_soon(cut);
            setup.lan.plug(250, true);
            setup.wait_until_up();
        }
    }

    #[test]
    #[ignore = "needs root, FRR, BIRD and GoBGP"]
    fn router_removes_routes_of_a_stopped_speaker() {
        let setup = Setup::fast();
        let frozen = Instant::now();
        setup.speaker.freeze(true);
        setup.route_disappears_soon(frozen);
        setup.speaker.freeze(false);
        setup.wait_until_up();
    }
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn admin_down_of_the_router_keeps_the_bgp_session() {
    let setup = Setup::fast();
    setup.router.configure(&["bfd", "profile fast", "shutdown"]);
    let is_down = || setup.bfd("session_up") == Some(0);
    until("BFD is down", is_down, || setup.state());
    holds_for(
        Duration::from_secs(2),
        "the route stays",
        || setup.has_route(),
        || setup.state(),
    );
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn intervals_are_negotiated_and_change_without_interruption() {
    let setup = Setup::new(Host::ip4, &bfd_profile([160, 180, 9]), [200, 170, 8]);
    let frr_knows = |receive: u32, transmit: u32, multiplier: u32| {
        until(
            "FRR knows the intervals",
            || {
                let session = setup.frr_session();
                session["remote-receive-interval"] == receive
                    && session["remote-transmit-interval"] == transmit
                    && session["remote-detect-multiplier"] == multiplier
            },
            || setup.state(),
        );
    };
    frr_knows(160, 180, 9);
    let peers = [peer(64512, 64513, &setup.address, &["bfd-profile: fast"])];
    let text = config(&peers) + &bfd_profile([300, 60, 10]);
    setup.speaker.folder.config(&text, "");
    frr_knows(300, 60, 10);
    setup.stays_up();
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn follows_the_router_to_multihop_and_back() {
    for (field, settings, line, is_multihop) in [
        // FRR regards every `ttl-security` as multihop.
        ("", "bgp: {ttl-security: 1}", "ttl-security hops 1", true),
        ("", "", "ebgp-multihop", true),
        ("ebgp-multihop: true", "", "bfd", false),
    ] {
        let profile = bfd_profile(FAST);
        let setup = Setup::with(Host::ip4, &profile, FAST, &[field], settings, &[line]);
        assert_eq!(setup.frr_session()["multihop"], is_multihop, "{line}");
    }
}

/// The current FRR opens the port of BFD with the first session, and does not return echo packets.
mod needs_older_frr {
    use super::*;

    #[test]
    #[ignore = "needs root, FRR, BIRD and GoBGP"]
    fn router_in_echo_mode_sends_no_echo_packets() {
        let setup = Setup::fast();
        let commands = ["configure terminal", "bfd", "profile fast", "echo-mode"];
        setup.router.vtysh(&commands);
        until(
            "echo mode is on",
            || setup.frr_session()["echo-transmit-interval"] == 50,
            || setup.state(),
        );
        setup.stays_up();
        let counters = &setup.router.json("show bfd peers counters")[0];
        assert_eq!(counters["echo-packet-output"], 0, "{counters}");
    }

    /// As with MetalLB's FRR manifest, which starts a bfdd in the speaker's Pod.
    #[test]
    #[ignore = "needs root, FRR, BIRD and GoBGP"]
    fn works_beside_another_bfdd() {
        let lan = Lan::new();
        let (router, speaker) = (lan.host(250), lan.host(11));
        let neighbour = Neighbour::new(speaker.ip4(), 64512).more("bfd profile fast");
        let router = Frr::with_bfd(router, &Router::new(64513).neighbour(neighbour), FAST);
        let (speaker, _bfdd) = Frr::with_idle_bfdd(speaker);
        let peers = [peer(64512, 64513, "172.31.0.250", &["bfd-profile: fast"])];
        let folder = Folder::new(&(config(&peers) + &bfd_profile(FAST)), "");
        let speaker = Speaker::start(speaker, folder);
        speaker.logs(&["bfdPortShared"]);
        speaker.counts("metallb_bfd_session_up", "172.31.0.250", 1);
        until(
            "BFD is up",
            || router.json("show bfd peers")[0]["status"] == "up",
            || router.state(),
        );
    }
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn router_receives_the_notification_before_bfd_closes() {
    // FRR must not detect a failure before it has read the NOTIFICATION.
    let mut setup = Setup::new(Host::ip4, &bfd_profile([400, 400, 20]), [400, 400, 20]);
    let ip = setup.speaker.ip4();
    let config_map = setup.speaker.folder.read("config.yaml");
    for _ in 0..5 {
        let before = setup.router.received(&ip, "notificationsRecv");
        setup.speaker.folder.config(&config(&[]), "");
        until(
            "BFD has ended",
            || setup.bfd("session_up").is_none() && setup.frr_session()["status"] == "down",
            || setup.state(),
        );
        assert!(!setup.has_route());
        let after = setup.router.received(&ip, "notificationsRecv");
        assert!(after > before, "{}", setup.state());
        // FRR would send one if BFD had closed the session.
        let sent = setup.router.received(&ip, "notificationsSent");
        assert_eq!(sent, 0, "{}", setup.state());
        setup.speaker.folder.write("config.yaml", &config_map);
        setup.wait_until_up();
    }
    let before = setup.router.received(&ip, "notificationsRecv");
    setup.speaker.end(libc::SIGTERM);
    until("no route", || !setup.has_route(), || setup.state());
    assert!(setup.router.received(&ip, "notificationsRecv") > before);
}
