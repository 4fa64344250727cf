//! A router two hops away.

use std::time::Duration;

use crate::bgp::lan::{GATEWAY, Gateway, Host, Lan, holds_for, until};
use crate::bgp::routers::{Bird, Frr, GoBgp, Neighbour, Peer, Router};
use crate::bgp::speaker::{FAST, Folder, Service, Speaker, bfd_profile, config, peer};

/// Two networks, connected by a gateway.
pub(crate) struct Networks {
    near: Lan,
    far: Lan,
    _gateway: Gateway,
}

impl Networks {
    pub(crate) fn new() -> Self {
        let (near, far) = (Lan::new(), Lan::second());
        Self {
            _gateway: Gateway::between(&near, &far),
            near,
            far,
        }
    }

    /// The router's host and the speaker's.
    pub(crate) fn hosts(&self) -> (Host, Host) {
        let (router, speaker) = (self.far.host(250), self.near.host(11));
        router.route_to(&self.near);
        speaker.route_to(&self.far);
        (router, speaker)
    }
}

/// How to configure a neighbour in another network.
trait Far: Peer {
    const TWO_HOPS: &str;
    fn far(router: Router) -> Router {
        router
    }
}

impl Far for Frr {
    const TWO_HOPS: &str = "ebgp-multihop 2";
}

impl Far for Bird {
    const TWO_HOPS: &str = "multihop 2;";

    // To resolve next hops.
    fn far(router: Router) -> Router {
        router
            .more("protocol static { ipv4; route 172.31.0.0/24 via 172.31.1.1; }")
            .more("protocol static { ipv6; route fd31::/64 via fd31:0:0:1::1; }")
    }
}

impl Far for GoBgp {
    const TWO_HOPS: &str = "[neighbors.ebgp-multihop.config]\nenabled = true\nmultihop-ttl = 2";
}

/// `addresses` selects the addresses that the session uses.
fn two_hops<P: Far>(addresses: impl Fn(&Host) -> String) {
    let networks = Networks::new();
    let (router, speaker) = networks.hosts();
    let (at, from) = (addresses(&router), addresses(&speaker));
    let with = |more: &[&str]| config(&[peer(64512, 64513, &at, more)]);
    let neighbour = Neighbour::new(&from, 64512).more(P::TWO_HOPS);
    let router = P::start(router, &P::far(Router::new(64513).neighbour(neighbour)));
    // Like 0.12's native mode, without `ebgp-multihop`.
    let folder = Folder::new(&with(&[]), "");
    folder.service(&Service::new("web", "10.80.0.1").and("fd80::1"));
    let speaker = Speaker::start(speaker, folder);
    let wait_until_up = || {
        let paths = router.knows("10.80.0.1/32", &[&from]);
        assert!([speaker.ip4(), speaker.ip6()].contains(&paths[0].next_hop));
        let paths = router.knows("fd80::1/128", &[&from]);
        assert_eq!(paths[0].next_hop, speaker.ip6());
    };
    wait_until_up();
    let before = speaker.lines(&["sessionUp"]).len();
    speaker.folder.config(&with(&["ebgp-multihop: true"]), "");
    until(
        "another session",
        || speaker.lines(&["sessionUp"]).len() > before,
        || speaker.state(),
    );
    wait_until_up();
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn frr_two_hops_away() {
    two_hops::<Frr>(Host::ip4);
    two_hops::<Frr>(Host::ip6);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn bird_two_hops_away() {
    two_hops::<Bird>(Host::ip4);
    two_hops::<Bird>(Host::ip6);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn gobgp_two_hops_away() {
    two_hops::<GoBgp>(Host::ip4);
    two_hops::<GoBgp>(Host::ip6);
}

fn fails_without_multihop_on_router<P: Far>(error: &str) {
    let networks = Networks::new();
    let (router, speaker) = networks.hosts();
    let text = config(&[peer(64512, 64513, &router.ip4(), &["ebgp-multihop: true"])]);
    let neighbour = Neighbour::new(speaker.ip4(), 64512);
    let router = P::start(router, &P::far(Router::new(64513).neighbour(neighbour)));
    let folder = Folder::new(&text, "");
    folder.service(&Service::new("web", "10.80.0.1"));
    let speaker = Speaker::start(speaker, folder);
    speaker.logs(&["failed to connect", "172.31.1.250:179", error]);
    assert!(!router.is_established(&speaker.ip4()));
    assert_eq!(speaker.lines(&["sessionUp"]).len(), 0);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn logs_a_hint_if_the_router_does_not_expect_multihop() {
    fails_without_multihop_on_router::<Frr>("check ebgp-multihop");
    fails_without_multihop_on_router::<Bird>("cannot connect");
}

fn ttl_security<P: Far>(neighbour: &[&str]) {
    let networks = Networks::new();
    let (router, speaker) = networks.hosts();
    let text = config(&[peer(64512, 64513, &router.ip4(), &[])]);
    let mut configuration = Neighbour::new(speaker.ip4(), 64512);
    for line in neighbour {
        configuration = configuration.more(line);
    }
    let router = P::start(router, &P::far(Router::new(64513).neighbour(configuration)));
    let folder = Folder::new(&text, "bgp: {ttl-security: 1}\n");
    folder.service(&Service::new("web", "10.80.0.1"));
    let speaker = Speaker::start(speaker, folder);
    // The speaker drops the router's packets.
    speaker.logs(&["failed to connect", "and ttl-security on both sides"]);
    assert_eq!(speaker.lines(&["sessionUp"]).len(), 0);
    speaker.folder.config(&text, "bgp: {ttl-security: 2}\n");
    router.knows("10.80.0.1/32", &[&speaker.ip4()]);
    // The router drops the speaker's packets, which have TTL 64.
    speaker.folder.config(&text, "");
    router.down(&speaker.ip4());
    holds_for(
        Duration::from_secs(3),
        "no session",
        || !router.is_established(&speaker.ip4()),
        || router.state(),
    );
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn ttl_security_with_frr() {
    ttl_security::<Frr>(&["ttl-security hops 2"]);
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn ttl_security_with_bird() {
    ttl_security::<Bird>(&["multihop 2;", "ttl security on;"]);
}

struct BfdSetup<P> {
    // Dropped before the networks.
    speaker: Speaker,
    router: P,
    networks: Networks,
}

impl<P: Far> BfdSetup<P> {
    /// `asn`: the router's. `profile`: lines to add to our BFD profile. `neighbour`: enables BFD on the router.
    fn new(
        asn: u32,
        profile: &str,
        neighbour: &str,
        start: impl FnOnce(Host, &Router) -> P,
    ) -> Self {
        let networks = Networks::new();
        let (router, speaker) = networks.hosts();
        let multihop = format!("ebgp-multihop: {}", asn != 64512);
        let fields = [&multihop, "bfd-profile: fast"];
        let text =
            config(&[peer(64512, asn, &router.ip4(), &fields)]) + &bfd_profile(FAST) + profile;
        let neighbour = Neighbour::new(speaker.ip4(), 64512)
            .more(P::TWO_HOPS)
            .more(neighbour);
        let router = start(router, &P::far(Router::new(asn).neighbour(neighbour)));
        let folder = Folder::new(&text, "");
        folder.service(&Service::new("web", "10.80.0.1"));
        let speaker = Speaker::start(speaker, folder);
        Self {
            speaker,
            router,
            networks,
        }
    }

    fn state(&self) -> String {
        format!(
            "{}\n{}\n{}",
            self.router.state(),
            self.speaker.state(),
            self.speaker.metrics()
        )
    }

    fn wait_until_up(&self, is_up: &impl Fn(&P) -> bool) {
        let ip = self.speaker.ip4();
        self.router.knows("10.80.0.1/32", &[&ip]);
        until(
            "BFD is up on both sides",
            || {
                self.speaker
                    .metric("metallb_bfd_session_up", "172.31.1.250")
                    == Some(1)
                    && is_up(&self.router)
            },
            || self.state(),
        );
        self.speaker
            .counts("metallb_bgp_session_up", "172.31.1.250:179", 1);
    }

    fn test_cut(&self, is_up: impl Fn(&P) -> bool) {
        self.wait_until_up(&is_up);
        holds_for(
            Duration::from_secs(2),
            "the session stays up",
            || self.router.is_established(&self.speaker.ip4()),
            || self.state(),
        );
        // The links of speaker and router stay up.
        self.networks.far.plug(GATEWAY, false);
        self.speaker
            .logs(&["sessionDown", "172.31.1.250:179", "BFD session down"]);
        self.router.knows("10.80.0.1/32", &[]);
        self.networks.far.plug(GATEWAY, true);
        self.wait_until_up(&is_up);
    }
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn bfd_over_two_hops_with_frr() {
    let start = |host, router: &Router| Frr::with_bfd(host, router, FAST);
    // An internal peer needs no `ebgp-multihop`.
    for asn in [64513, 64512] {
        BfdSetup::new(asn, "", "bfd profile fast", start).test_cut(|router: &Frr| {
            let session = &router.json("show bfd peers")[0];
            session["multihop"] == true && session["status"] == "up"
        });
    }
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn bfd_over_two_hops_with_bird() {
    let start = |host, router: &Router| {
        let bfd = "protocol bfd { multihop { interval 50 ms; multiplier 10; }; }";
        Bird::start(host, &router.clone().more(bfd))
    };
    // BIRD sends with TTL 64.
    BfdSetup::new(64513, "  minimum-ttl: 60\n", "bfd on;", start)
        .test_cut(|router: &Bird| router.birdc("show bfd sessions").contains("Up"));
}
