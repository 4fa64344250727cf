//! BGP peers and their BFD sessions.

use std::time::Duration;

use super::bgp_routes::running;
use super::*;
use ferrolb_protocols::bgp::Password;

/// Peers with these further fields, at 192.0.2.1, .2 …
fn peers(fields: &[&str]) -> String {
    let mut text = String::from("peers:\n");
    for (index, fields) in fields.iter().enumerate() {
        let last = index + 1;
        text += &format!(
            "- {{my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.{last}, {fields}}}\n"
        );
    }
    text
}

fn bfd_down(session: bfd::Peer) -> Event {
    let reason = bfd::Reason::DetectionTimeExpired;
    Event::Bfd(bfd::Report::Down(session, reason))
}

pub(super) fn with_settings(text: &str, settings: &str) -> Event {
    Event::Change(Change::Config(
        ConfigSource {
            resources: None,
            settings: Some(settings.into()),
            ..config_map(Some(text))
        }
        .into(),
    ))
}

fn labelled(name: &str, labels: &[(&str, &str)]) -> Event {
    Event::Change(Change::Node(Node {
        name: name.into(),
        labels: labels
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect(),
        ready: true,
        network: NetworkCondition::Available,
        pod_networks: Vec::new(),
        ..Default::default()
    }))
}

/// `number name` of each peer.
fn known(host: &Host) -> Vec<String> {
    let peers = host.peers.iter();
    peers
        .map(|(id, params)| format!("{} {}", id.0, params.key()))
        .collect()
}

/// `event peer reason` of each log line about peers. Clears everything.
fn peer_changes(host: &mut Host) -> Vec<String> {
    let events = ["peerRemoved", "peerAdded"].map(|event| {
        let lines = host.logged(event);
        let changes: Vec<String> = lines
            .map(|record| {
                let reason = record.get("reason");
                let reason = reason.map_or(String::new(), |reason| format!(" {reason}"));
                format!("{event} {}{reason}", record["peer"])
            })
            .collect();
        changes
    });
    host.clear();
    events.concat()
}

#[test]
fn peer_uses_the_configured_parameters() {
    let host = running(
        "peers:\n- my-asn: 64512\n  peer-asn: 4200000000\n  peer-address: 192.0.2.1\n  peer-port: 1179\n  \
         source-address: 192.0.2.9\n  hold-time: 30s\n  keepalive-time: 5s\n  router-id: 10.0.0.1\n  password: hunter2\n  \
         ebgp-multihop: true\n",
    );
    let [params] = &host.peers.values().collect::<Vec<_>>()[..] else {
        panic!("one peer: {:?}", host.peers);
    };
    assert_eq!(
        ***params,
        bgp::Params {
            my_asn: 64512,
            peer_asn: 4_200_000_000,
            peer_address: ip("192.0.2.1"),
            peer_port: 1179,
            source_address: Some(ip("192.0.2.9")),
            interface: None,
            vrf: None,
            hold_time: Duration::from_secs(30),
            keepalive_time: Duration::from_secs(5),
            connect_time: None,
            is_dual_stack: true,
            router_id: Some([10, 0, 0, 1].into()),
            // The CRC-32 of `a` is e8b7be43.
            fallback_router_id: [0x43, 0xbe, 0xb7, 0xe8].into(),
            password: Password("hunter2".into()),
            ebgp_multihop: true,
            ttl_security: None,
            graceful_restart: None,
            graceful_shutdown: None,
        }
    );
}

/// FRR before 7.5 refuses 224.0.0.0 and above. The CRC-32 of `b` is 71beeff9.
#[test]
fn fallback_router_id_is_a_unicast_address() {
    let mut host = Host::new("b");
    host.handle(config(&peers(&["peer-port: 179"])));
    host.handle(Event::Start);
    let params = host.peers.values().next().unwrap();
    assert_eq!(params.fallback_router_id.octets(), [0x79, 0xef, 0xbe, 0x71]);
}

#[test]
fn missing_and_invalid_times_get_defaults() {
    let times = |fields: &str| {
        let host = running(&peers(&[fields]));
        let params = host.peers.values().next().unwrap();
        (params.hold_time.as_secs(), params.keepalive_time.as_secs())
    };
    assert_eq!(times("peer-port: 179"), (90, 30));
    assert_eq!(times("hold-time: 0"), (0, 0));
    assert_eq!(times("hold-time: 9s, keepalive-time: 9s"), (9, 9));
    assert_eq!(
        times("hold-time: 9s, keepalive-time: 0"),
        (9, 3),
        "else the peer hangs up"
    );
    assert_eq!(
        times("hold-time: 48h"),
        (65_535, 21_845 + 35_755),
        "16 bits"
    );
    let host = running(&peers(&["router-id: 'fd00::1'"]));
    assert_eq!(host.peers.values().next().unwrap().router_id, None);
    let host = running(&peers(&["router-id: '::ffff:10.0.0.1'"]));
    assert_eq!(
        host.peers.values().next().unwrap().router_id,
        Some([10, 0, 0, 1].into())
    );
}

#[test]
fn settings_apply_to_their_peers() {
    let text = peers(&["peer-port: 179", "peer-port: 179", "peer-port: 179"]);
    let mut host = running(&text);
    assert_eq!(host.peers.len(), 3);
    host.handle(with_settings(
        &text,
        "bgp: {graceful-restart: 120s, peers: [{peer-address: 192.0.2.2, graceful-restart: 0, graceful-shutdown: 200ms, \
         ttl-security: 3}, {peer-address: 192.0.2.3, enabled: no}]}",
    ));
    let found: Vec<_> = host
        .peers
        .values()
        .map(|params| {
            (
                params.graceful_restart.map(|time| time.as_secs()),
                params.graceful_shutdown.map(|time| time.as_millis()),
                params.ttl_security,
            )
        })
        .collect();
    assert_eq!(found, [(Some(120), None, None), (None, Some(200), Some(3))]);
    assert_eq!(
        peer_changes(&mut host),
        [
            "peerRemoved 192.0.2.1:179 removedFromConfig",
            "peerRemoved 192.0.2.2:179 removedFromConfig",
            "peerRemoved 192.0.2.3:179 disabled",
            "peerAdded 192.0.2.1:179",
            "peerAdded 192.0.2.2:179",
        ]
    );
    let link = "peers:\n- {my-asn: 1, peer-asn: 2, peer-address: 'fe80::1'}\n";
    host.handle(with_settings(
        link,
        "bgp: {peers: [{peer-address: 'fe80::1', interface: eth7}]}",
    ));
    let params = host.peers.values().next().unwrap();
    assert_eq!(params.interface.as_deref(), Some("eth7"));
}

#[test]
fn longer_as_path_does_not_close_the_session() {
    let text = peers(&["peer-port: 179", "peer-port: 179"]) + POOLS;
    let mut host = running(&text);
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.9.1"]));
    for (settings, expected) in [
        ("{}", [0, 0]),
        ("{as-path-prepend: 3}", [3, 3]),
        (
            "{as-path-prepend: 3, peers: [{peer-address: 192.0.2.2, as-path-prepend: 0}]}",
            [3, 0],
        ),
    ] {
        host.clear();
        host.handle(with_settings(&text, &format!("bgp: {settings}")));
        let is_route = |command: &bgp::Command| {
            matches!(
                command,
                bgp::Command::SetRoute(..) | bgp::Command::SetRouteByPeer(..)
            )
        };
        assert!(host.bgp.iter().all(is_route), "{:?}", host.bgp);
        let prepended = host.peers.keys().map(|id| {
            let by_peer = host.routes_by_peer.values().next();
            let attributes = match by_peer {
                Some(by_peer) => by_peer.get(id),
                None => host.routes.values().next(),
            };
            attributes.unwrap().prepend
        });
        assert!(prepended.eq(expected), "{settings}");
    }
}

#[test]
fn unchanged_peer_keeps_its_session() {
    let mut host = running(&peers(&[
        "hold-time: 90s",
        "hold-time: 90s",
        "hold-time: 90s",
    ]));
    assert_eq!(
        known(&host),
        ["0 192.0.2.1:179", "1 192.0.2.2:179", "2 192.0.2.3:179"]
    );
    // Another order.
    let backwards = "peers:\n\
         - {my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.3}\n\
         - {my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.9}\n\
         - {my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1, hold-time: 9s}\n";
    host.handle(config(backwards));
    assert_eq!(
        known(&host),
        ["0 192.0.2.1:179", "2 192.0.2.3:179", "3 192.0.2.9:179"]
    );
    assert_eq!(host.bgp.len(), 3, "gone, new, changed: {:?}", host.bgp);
    assert_eq!(host.bgp[0], bgp::Command::RemovePeer(PeerId(1)));
    assert_eq!(
        peer_changes(&mut host),
        [
            "peerRemoved 192.0.2.1:179 removedFromConfig",
            "peerRemoved 192.0.2.2:179 removedFromConfig",
            "peerAdded 192.0.2.9:179",
            "peerAdded 192.0.2.1:179",
        ]
    );
    host.handle(config(
        &backwards.replace("peers:", "address-pools: []\npeers:"),
    ));
    assert_eq!(host.bgp, []);
    // Invalid configurations change nothing.
    host.handle(config("peers: 5"));
    host.handle(Event::Change(Change::Config(Default::default())));
    assert_eq!(host.bgp, []);
}

#[test]
fn equal_peers_are_one_session() {
    let text = "peers:
- {my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1}
- {my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1, peer-port: 1179}
- {my-asn: 64512, peer-asn: 64514, peer-address: 192.0.2.1}
- {my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1, node-selectors: [{match-labels: {a: b}}]}
";
    let mut host = running(text);
    assert_eq!(
        known(&host),
        ["0 192.0.2.1:179", "1 192.0.2.1:1179", "2 192.0.2.1:179"]
    );
    // The last peer equals the first one.
    host.handle(labelled("a", &[("a", "b")]));
    assert_eq!(host.bgp, []);
    host.handle(config(&text.replace(
        "peer-asn: 64513, peer-address: 192.0.2.1}\n",
        "peer-asn: 64515, peer-address: 192.0.2.1}\n",
    )));
    assert_eq!(host.peers[&PeerId(2)].peer_asn, 64514);
    let asns: BTreeSet<u32> = host.peers.values().map(|params| params.peer_asn).collect();
    assert_eq!(asns, BTreeSet::from([64513, 64514, 64515]));
}

#[test]
fn node_labels_select_peers() {
    let select = |selector: &str| format!("node-selectors: [{selector}]");
    let text = peers(&[
        &select("{match-labels: {edge: 'true'}}, {match-labels: {rack: r1}}"),
        &select(
            "{match-expressions: [{key: edge, operator: Exists}, {key: rack, operator: NotIn, values: [r1, r2]}]}",
        ),
        &select("{match-expressions: [{key: edge, operator: DoesNotExist}]}"),
        &select("{match-expressions: [{key: rack, operator: In, values: [r2, r3]}]}"),
    ]);
    let mut host = running(&text);
    let names = |host: &Host| -> Vec<u8> {
        let mut last: Vec<u8> = host
            .peers
            .values()
            .map(|params| match params.peer_address {
                IpAddr::V4(ip) => ip.octets()[3],
                IpAddr::V6(_) => 0,
            })
            .collect();
        last.sort_unstable();
        last
    };
    assert_eq!(names(&host), [3]);
    for (labels, want) in [
        (&[("edge", "true")][..], &[1, 2][..]),
        (&[("edge", "")], &[2]),
        (&[("rack", "r1")], &[1, 3]),
        (&[("rack", "r2"), ("edge", "x")], &[4]),
        (&[("rack", "r3"), ("edge", "true")], &[1, 2, 4]),
        (&[], &[3]),
    ] {
        host.clear();
        host.handle(labelled("a", labels));
        assert_eq!(names(&host), want, "{labels:?}");
        assert_eq!(host.logged("nodeLabelsChanged").count(), 1);
        host.clear();
        host.handle(labelled("a", labels));
        host.handle(labelled("b", &[("edge", "true"), ("rack", "r2")]));
        host.assert_no_effects();
    }
    // A deleted Node keeps its labels.
    host.handle(labelled("a", &[("edge", "true")]));
    host.clear();
    host.handle(Event::Change(Change::NodeDeleted("a".into())));
    assert_eq!(host.bgp, []);
    assert_eq!(names(&host), [1, 2]);
    host.handle(labelled("a", &[("edge", "no"), ("rack", "r9")]));
    assert_eq!(
        peer_changes(&mut host),
        ["peerRemoved 192.0.2.1:179 filteredByNodeSelector"]
    );
}

const PROFILES: &str = "bfd-profiles:
- {name: fast, receive-interval: 50, transmit-interval: 60, detect-multiplier: 5, echo-interval: 70, echo-mode: true, passive-mode: true, minimum-ttl: 250}
- {name: plain}
";

fn session(last: u8) -> bfd::Peer {
    bfd::Peer {
        address: IpAddr::from([192, 0, 2, last]),
        source: None,
        interface: None,
        vrf: None,
        multihop: None,
    }
}

#[test]
fn bfd_profile_has_the_defaults_of_frr() {
    let host = running(&format!(
        "{}{PROFILES}",
        peers(&["bfd-profile: fast", "bfd-profile: plain", "hold-time: 90s"])
    ));
    let millis = Duration::from_millis;
    assert_eq!(
        host.bfd_sessions.into_iter().collect::<Vec<_>>(),
        [
            (
                session(1),
                bfd::Params {
                    receive_interval: millis(50),
                    transmit_interval: millis(60),
                    detect_multiplier: 5,
                    passive_mode: true,
                    minimum_ttl: 250,
                }
            ),
            (
                session(2),
                bfd::Params {
                    receive_interval: millis(300),
                    transmit_interval: millis(300),
                    detect_multiplier: 3,
                    passive_mode: false,
                    minimum_ttl: 254,
                }
            ),
        ]
    );
}

#[test]
fn changed_bfd_profile_keeps_the_bgp_session() {
    let text = format!("{}{PROFILES}", peers(&["bfd-profile: fast"]));
    let mut host = running(&text);
    host.handle(config(
        &text.replace("detect-multiplier: 5", "detect-multiplier: 9"),
    ));
    assert_eq!(host.bgp, []);
    assert_eq!(host.bfd_sessions[&session(1)].detect_multiplier, 9);
    assert_eq!(host.bfd.len(), 1);
    host.clear();
    host.handle(config(&peers(&["hold-time: 90s"])));
    assert_eq!(host.bgp, []);
    assert_eq!(host.bfd, [bfd::Command::RemoveSession(session(1))]);
}

#[test]
fn peers_with_one_address_share_a_bfd_session() {
    let text = format!(
        "peers:
- {{my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1, bfd-profile: plain}}
- {{my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1, peer-port: 1179, bfd-profile: fast}}
- {{my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1, peer-port: 2179}}
{PROFILES}"
    );
    let mut host = running(&text);
    assert_eq!(host.bfd_sessions.len(), 1);
    assert_eq!(
        host.bfd_sessions[&session(1)].detect_multiplier,
        3,
        "the first one's profile"
    );
    host.handle(bfd_down(session(1)));
    assert_eq!(
        host.bgp,
        [
            bgp::Command::BfdDown(PeerId(0)),
            bgp::Command::BfdDown(PeerId(1))
        ]
    );
    host.clear();
    host.handle(bfd_down(session(2)));
    assert_eq!(host.bgp, []);
    let second: String = text
        .lines()
        .filter(|line| !line.contains("plain}"))
        .map(|line| format!("{line}\n"))
        .collect();
    host.handle(config(&format!("{second}- {{name: plain}}\n")));
    assert_eq!(host.bfd_sessions[&session(1)].detect_multiplier, 5);
    assert_eq!(host.bfd.len(), 1);
}

#[test]
fn bfd_session_ends_after_its_bgp_session() {
    let text = |fields: &[&str]| format!("{}{PROFILES}", peers(fields));
    let both = text(&["bfd-profile: fast", "bfd-profile: plain"]);
    let mut host = running(&both);
    // One is removed. The other gets another source address, and so another BFD session.
    host.handle(config(&format!(
        "peers:\n- {{my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.2, source-address: 192.0.2.77, \
         bfd-profile: plain}}\n{PROFILES}"
    )));
    let other = bfd::Peer {
        source: Some(ip("192.0.2.77")),
        ..session(2)
    };
    let [gone, changed] = &host.bgp[..] else {
        panic!("{:?}", host.bgp);
    };
    assert_eq!(*gone, bgp::Command::RemovePeer(PeerId(0)));
    assert!(matches!(changed, bgp::Command::SetPeer(PeerId(1), _)));
    let begun = bfd::Command::SetSession(other.clone(), bfd::Params::default());
    assert_eq!(host.bfd, [begun]);
    host.clear();
    host.handle(Event::Bgp(bgp::Report::Closed(PeerId(7))));
    host.assert_no_effects();
    host.handle(Event::Bgp(bgp::Report::Closed(PeerId(0))));
    assert_eq!(host.bfd, [bfd::Command::RemoveSession(session(1))]);
    host.clear();
    host.handle(bfd_down(session(2)));
    assert_eq!(host.bgp, []);
    host.clear();
    host.handle(Event::Bgp(bgp::Report::Closed(PeerId(0))));
    host.assert_no_effects();
    host.handle(Event::Bgp(bgp::Report::Closed(PeerId(1))));
    assert_eq!(host.bfd, [bfd::Command::RemoveSession(session(2))]);
    assert_eq!(host.bfd_sessions.into_keys().collect::<Vec<_>>(), [other]);
}

#[test]
fn bfd_is_multihop_for_distant_peers() {
    let text = format!(
        "{}- {{my-asn: 64512, peer-asn: 64512, peer-address: 192.0.2.9, bfd-profile: plain}}\n{PROFILES}",
        peers(&[
            "bfd-profile: plain",
            "bfd-profile: plain, ebgp-multihop: true",
            "bfd-profile: plain, source-address: 192.0.2.77",
        ])
    );
    let multihop = |host: &Host| -> Vec<Option<bool>> {
        host.bfd_sessions
            .keys()
            .map(|session| session.multihop)
            .collect()
    };
    let mut host = running(&text);
    assert_eq!(multihop(&host), [None, Some(true), None, None]);
    assert_eq!(
        host.bfd_sessions.keys().nth(2).unwrap().source,
        Some(ip("192.0.2.77"))
    );
    host.handle(with_settings(
        &text,
        "bgp: {peers: [{peer-address: 192.0.2.1, ttl-security: 2}, {peer-address: 192.0.2.2, bfd-multihop: false}, \
         {peer-address: 192.0.2.3, ttl-security: 1}, {peer-address: 192.0.2.9, bfd-multihop: true}]}",
    ));
    host.handle(Event::Bgp(bgp::Report::Closed(PeerId(0))));
    host.handle(Event::Bgp(bgp::Report::Closed(PeerId(2))));
    assert_eq!(
        multihop(&host),
        [Some(true), Some(false), Some(true), Some(true)]
    );
    let ttl = |index| host.bfd_sessions.values().nth(index).unwrap().minimum_ttl;
    assert_eq!([0, 1, 2, 3].map(ttl), [254, 254, 255, 254]);
}
