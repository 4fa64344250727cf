//! Routes and their attributes.

use super::*;
use ferrolb_protocols::bgp::Origin;

/// One peer, a pool with one advertisement that has all defaults.
pub(super) const PLAIN: &str = "\
peers:
- {my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1}
address-pools:
- {name: far, protocol: bgp, addresses: [10.0.9.0/24, 'fd00:9::/64']}
";

/// Advertisements of the pool.
fn advertised(advertisements: &str) -> String {
    format!(
        "address-pools:\n- name: far\n  protocol: bgp\n  addresses: [10.0.9.0/24, 'fd00:9::/64']\n  \
         bgp-advertisements: {advertisements}\n"
    )
}

/// A speaker on `a` that runs with this configuration.
pub(super) fn running(text: &str) -> Host {
    running_as(text, BgpType::Native)
}

pub(super) fn running_as(text: &str, bgp_type: BgpType) -> Host {
    let mut host = Host::with(Params {
        node_name: "a".into(),
        bgp_type,
        ..Params::default()
    });
    host.handle(config(text));
    host.handle(speakers(&["a", "b"]));
    host.handle(Event::Start);
    host.clear();
    host
}

/// `prefix localpref communities` of each route.
fn routes(host: &Host) -> Vec<String> {
    host.routes
        .iter()
        .map(|(prefix, attributes)| {
            let communities = attributes
                .communities
                .iter()
                .map(|c| format!(" {}", c & 0xffff));
            format!(
                "{prefix} {}{}",
                attributes.local_pref,
                communities.collect::<String>()
            )
        })
        .collect()
}

fn prefixes(host: &Host) -> Vec<String> {
    host.routes.keys().map(ToString::to_string).collect()
}

#[test]
fn cluster_service_is_advertised_from_every_node() {
    let mut host = running(PLAIN);
    host.handle(cluster("web", &["10.0.9.1"]));
    host.assert_no_effects();
    host.handle(endpoints("web", &["b"]));
    assert_eq!(prefixes(&host), ["10.0.9.1/32"]);
    assert_eq!(host.commands, []);
    let [announced] = &host.logged("serviceAnnounced").collect::<Vec<_>>()[..] else {
        panic!("one line: {:?}", host.logs);
    };
    assert_eq!(announced["protocol"], "bgp");
    let [updated] = &host.logged("updatedAdvertisements").collect::<Vec<_>>()[..] else {
        panic!("one line: {:?}", host.logs);
    };
    assert_eq!(updated["numAds"], "1");
    assert_eq!(host.events[0].message, "announcing from node \"a\"");
    assert_eq!(
        host.speaker.announcements().collect::<Vec<_>>(),
        [Announcement {
            service: key("web"),
            ip: ip("10.0.9.1"),
            protocol: Protocol::Bgp,
            is_effective: false,
        }]
    );
    host.clear();
    for _ in 0..2 {
        host.handle(cluster("web", &["10.0.9.1"]));
        host.handle(endpoints("web", &["a", "b"]));
        host.handle(config(PLAIN));
        host.handle(speakers(&["b"]));
        host.handle(members(&["a", "b", "c"]));
        host.logs
            .retain(|line| test_log::name(line) != "speakersChanged");
        host.assert_no_effects();
    }
    host.handle(endpoints("web", &["!a", "!b"]));
    assert_eq!(prefixes(&host), [""; 0]);
    assert_eq!(host.withdrawals(), ["default/web noEndpoints"]);
}

#[test]
fn local_service_needs_an_endpoint_on_this_node() {
    let mut host = running(PLAIN);
    host.handle(local("web", &["10.0.9.1"]));
    host.handle(endpoints("web", &["b"]));
    host.assert_no_effects();
    host.handle(endpoints("web", &["b", "a"]));
    assert_eq!(prefixes(&host), ["10.0.9.1/32"]);
    host.handle(endpoints("web", &["b", "!a"]));
    assert_eq!(host.withdrawals(), ["default/web noLocalEndpoints"]);
    assert_eq!(prefixes(&host), [""; 0]);
    host.handle(cluster("web", &["10.0.9.1"]));
    assert_eq!(prefixes(&host), ["10.0.9.1/32"]);
    host.handle(Event::Change(Change::EndpointsDeleted(key("web"))));
    assert_eq!(host.withdrawals(), ["default/web noEndpoints"]);
}

#[test]
fn address_listed_as_not_ready_does_not_count_for_bgp() {
    let mut host = running(PLAIN);
    host.handle(cluster("web", &["10.0.9.1"]));
    host.handle(local("dns", &["10.0.9.2"]));
    // The address is ready for one port and not for another.
    for name in ["web", "dns"] {
        host.handle(endpoints(name, &["a@1", "!a@1", "!b@2"]));
    }
    assert_eq!(prefixes(&host), [""; 0]);
    // Another address on another node is ready.
    for name in ["web", "dns"] {
        host.handle(endpoints(name, &["a@1", "!a@1", "b@2"]));
    }
    assert_eq!(prefixes(&host), ["10.0.9.1/32"]);
    // For layer 2 a ready entry is enough.
    let mut host = Host::running();
    let address = won_by("a", &["b"]);
    host.handle(cluster("web", &[&address]));
    host.handle(endpoints("web", &["a@1", "!a@1"]));
    assert_eq!(host.addresses, BTreeSet::from([ip(&address)]));
}

#[test]
fn each_advertisement_results_in_a_route() {
    let mut host = running(&advertised(
        "[{localpref: 200}, {aggregation-length: 28, aggregation-length-v6: 96, communities: ['1:5', '1:4']}]",
    ));
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.9.77", "fd00:9::1:2:3"]));
    assert_eq!(
        routes(&host),
        [
            "10.0.9.64/28 0 4 5",
            "10.0.9.77/32 200",
            "fd00:9::/96 0 4 5",
            "fd00:9::1:2:3/128 200"
        ]
        .map(|text| text.replace("fd00:9::/96", "fd00:9::1:0:0/96"))
    );
    let updated = host.logged("updatedAdvertisements").next().unwrap();
    assert_eq!(updated["numAds"], "4");
    host.clear();
    host.handle(cluster("web", &["10.0.9.78"]));
    // The aggregate does not change.
    assert_eq!(routes(&host), ["10.0.9.64/28 0 4 5", "10.0.9.78/32 200"]);
    assert_eq!(host.bgp.len(), 4, "{:?}", host.bgp);
}

#[test]
fn services_share_routes() {
    let mut host = running(&advertised(
        "[{aggregation-length: 24}, {aggregation-length: 32}]",
    ));
    for (name, address) in [
        ("web", "10.0.9.1"),
        ("dns", "10.0.9.1"),
        ("ntp", "10.0.9.2"),
    ] {
        host.handle(endpoints(name, &["a"]));
        host.handle(cluster(name, &[address]));
    }
    assert_eq!(
        prefixes(&host),
        ["10.0.9.0/24", "10.0.9.1/32", "10.0.9.2/32"]
    );
    assert_eq!(host.bgp.len(), 3);
    host.clear();
    host.handle(Event::Change(Change::ServiceDeleted(key("web"))));
    assert_eq!(host.bgp, []);
    host.handle(cluster("dns", &["10.0.9.1", "10.0.9.1"]));
    host.handle(cluster("dns", &["10.0.9.1"]));
    assert_eq!(host.bgp, []);
    host.handle(Event::Change(Change::ServiceDeleted(key("dns"))));
    assert_eq!(prefixes(&host), ["10.0.9.0/24", "10.0.9.2/32"]);
    host.handle(Event::Change(Change::ServiceDeleted(key("ntp"))));
    assert_eq!(prefixes(&host), [""; 0]);
}

#[test]
fn attributes_depend_on_the_bgp_type() {
    for (bgp_type, want) in [
        (BgpType::Native, (Origin::Incomplete, [0, 7])),
        (BgpType::Frr, (Origin::Igp, [100, 7])),
    ] {
        let mut host = running_as(
            &advertised("[{}, {aggregation-length: 24, localpref: 7}]"),
            bgp_type,
        );
        host.handle(endpoints("web", &["a"]));
        host.handle(cluster("web", &["10.0.9.1"]));
        let mut prefs: Vec<u32> = host.routes.values().map(|route| route.local_pref).collect();
        prefs.reverse();
        assert_eq!(
            (host.routes.values().next().unwrap().origin, &*prefs),
            (want.0, &want.1[..])
        );
    }
}

#[test]
fn merges_advertisements_of_one_prefix() {
    let text = advertised(
        "[{localpref: 50, communities: ['1:1', '1:9']}, {localpref: 0, communities: ['1:2']}, \
         {aggregation-length: 24}, {localpref: 20, aggregation-length: 24, communities: ['1:3']}]",
    );
    for (bgp_type, four, six) in [
        (BgpType::Native, "10.0.9.1/32 0 2", "fd00:9::1/128 20 3"),
        (
            BgpType::Frr,
            "10.0.9.1/32 50 1 2 9",
            "fd00:9::1/128 50 1 2 3 9",
        ),
    ] {
        let mut host = running_as(&text, bgp_type);
        host.handle(endpoints("web", &["a"]));
        host.handle(cluster("web", &["10.0.9.1", "fd00:9::1"]));
        // For IPv6 all four result in one prefix.
        assert_eq!(routes(&host)[1..], [four, six]);
        host.clear();
        host.handle(Event::Change(Change::ServiceDeleted(key("web"))));
        assert_eq!(routes(&host), [""; 0]);
        assert_eq!(host.bgp.len(), 3);
    }
}

#[test]
fn configuration_updates_only_changed_routes() {
    let two = |first: &str, second: &str| {
        format!(
            "address-pools:\n- {{name: one, protocol: bgp, addresses: [10.0.8.0/24], bgp-advertisements: [{first}]}}\n\
             - {{name: two, protocol: bgp, addresses: [10.0.9.0/24], bgp-advertisements: [{second}]}}\n"
        )
    };
    let mut host = running(&two("{}", "{}"));
    for number in ["8", "9"] {
        host.handle(endpoints(number, &["a"]));
        host.handle(cluster(number, &[&format!("10.0.{number}.1")]));
    }
    host.clear();
    host.handle(config(&two("{}", "{localpref: 5}")));
    assert_eq!(routes(&host), ["10.0.8.1/32 0", "10.0.9.1/32 5"]);
    assert_eq!(host.bgp.len(), 1);
    assert_eq!(host.logged("updatedAdvertisements").count(), 1);
    assert_eq!(host.logged("serviceWithdrawn").count(), 0);
    assert_eq!(host.events, []);
    host.clear();
    // The position of an advertisement does not matter.
    host.handle(config(&two(
        "{}, {aggregation-length: 24}",
        "{localpref: 5}",
    )));
    assert_eq!(
        host.bgp,
        [bgp::Command::SetRoute(
            "10.0.8.0/24".parse().unwrap(),
            host.routes.values().next().cloned()
        )]
    );
    assert_eq!(host.logged("updatedAdvertisements").count(), 1);
    // New routes come before withdrawals.
    host.clear();
    host.handle(config(&two(
        "{aggregation-length: 24}",
        "{localpref: 5, aggregation-length: 24}",
    )));
    let order: Vec<bool> = host
        .bgp
        .iter()
        .map(|command| matches!(command, bgp::Command::SetRoute(_, Some(_))))
        .collect();
    assert_eq!(order, [true, false, false]);
    assert_eq!(routes(&host), ["10.0.8.0/24 0", "10.0.9.0/24 5"]);
}

#[test]
fn routes_precede_peers_at_start() {
    let mut host = Host::new("a");
    host.handle(config(PLAIN));
    host.handle(node("a", true));
    for number in 1..4 {
        let name = format!("s{number}");
        host.handle(endpoints(&name, &["b"]));
        host.handle(cluster(&name, &[&format!("10.0.9.{number}")]));
    }
    assert_eq!(host.bgp, []);
    host.handle(Event::Start);
    assert_eq!(host.bgp.len(), 4);
    assert!(
        matches!(host.bgp.last(), Some(bgp::Command::SetPeer(..))),
        "{:?}",
        host.bgp
    );
}

#[test]
fn shutdown_closes_sessions_without_withdrawing() {
    let mut host = running(PLAIN);
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.9.1"]));
    host.clear();
    host.handle(Event::CloseBgp { is_restart: true });
    assert_eq!(host.bgp, [bgp::Command::Shutdown { is_restart: true }]);
    assert_eq!(host.bfd, []);
    host.handle(Event::CloseBgp { is_restart: true });
    host.handle(Event::Shutdown);
    assert_eq!(host.bgp, [bgp::Command::Shutdown { is_restart: true }]);
    assert_eq!(host.bfd, [], "BFD stands until BGP has left");
    assert_eq!(host.speaker.announcements().count(), 0);
    let shutdown = host.logged("shutdown").next().unwrap();
    assert_eq!(shutdown["announcements"], "1");
}
