//! Whether any router has the routes of a Service, and why not.

use ferrolb_protocols::bgp::{Families, Sessions};
use serde_json::{Value, json};

use super::*;
use crate::reason::{self, ConfigLocation, NodeReason, PeerReason, Reason};

mod aggregates;

const ADDRESS: &str = "10.0.9.1";

const LEFT: &str = "192.0.2.1:179";
const RIGHT: &str = "192.0.2.2:179";

const IPV4: Families = Families {
    ipv4: true,
    ipv6: false,
};

fn object(kind: &str, name: &str, spec: Value) -> Value {
    let version = if kind == "BGPPeer" {
        "v1beta2"
    } else {
        "v1beta1"
    };
    json!({"apiVersion": format!("metallb.io/{version}"), "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// `field` is one more than the required ones.
fn peer(name: &str, address: &str, (field, value): (&str, Value)) -> Value {
    let mut spec = json!({"myASN": 64512, "peerASN": 64513, "peerAddress": address});
    spec[field] = value;
    object("BGPPeer", name, spec)
}

const PORT: (&str, Value) = ("peerPort", Value::Null);

/// A pool that is advertised by BGP, two peers `left` and `right`, and these objects.
fn resources(objects: Vec<Value>) -> Event {
    let pool = object(
        "IPAddressPool",
        "far",
        json!({"addresses": ["10.0.9.0/24", "fd00:9::/64"]}),
    );
    let mut all = vec![pool];
    all.extend(objects);
    Event::Change(Change::Config(
        ConfigSource {
            resources: Some(Arc::new(all)),
            ..config_map(None)
        }
        .into(),
    ))
}

fn both(advertisement: Value) -> Vec<Value> {
    vec![
        peer("left", "192.0.2.1", PORT),
        peer("right", "192.0.2.2", PORT),
        object("BGPAdvertisement", "all", advertisement),
    ]
}

/// A speaker on node `a`, the only one or with others, that announces `web`.
fn serving(configuration: Event, nodes: &[&str], addresses: &[&str]) -> Host {
    let mut host = Host::new("a");
    host.handle(configuration);
    host.handle(speakers(nodes));
    host.handle(Event::Start);
    host.handle(endpoints("web", nodes));
    host.handle(cluster("web", addresses));
    host
}

fn session_up(host: &mut Host, address: &str, families: Families) {
    let mut peers = host.peers.iter();
    let found = peers.find(|(_, params)| params.key() == address.into());
    let id = *found.unwrap().0;
    host.handle(Event::Bgp(bgp::Report::Up(id, families)));
}

/// The problem of the Service, if it has one.
#[track_caller]
fn problem(host: &Host) -> Option<Reason> {
    let mut problems: Vec<_> = host.problems().collect();
    problems.retain(|problem| problem.about.kind == "Service");
    assert!(problems.len() < 2, "{problems:?}");
    problems.pop().map(|problem| problem.reason)
}

/// Why each peer does not have the route.
#[track_caller]
fn reasons(host: &Host) -> Vec<(String, PeerReason)> {
    no_route(host).peers
}

#[track_caller]
fn no_route(host: &Host) -> reason::NoRoute {
    let reason = problem(host).unwrap();
    reason
        .get()
        .cloned()
        .unwrap_or_else(|| panic!("{reason:?}"))
}

fn named(name: &str, why: PeerReason) -> (String, PeerReason) {
    (name.to_owned(), why)
}

#[test]
fn advertisement_that_names_no_peer_is_a_problem() {
    let mut host = serving(
        resources(both(json!({"peers": ["192.0.2.1"]}))),
        &["a"],
        &[ADDRESS],
    );
    for peer in [LEFT, RIGHT] {
        session_up(&mut host, peer, Families::ALL);
    }
    let not_named = ["left", "right"].map(|name| named(name, PeerReason::NotNamed));
    assert_eq!(reasons(&host), not_named);
    host.handle(resources(both(json!({"peers": ["right"]}))));
    assert_eq!(problem(&host), None);
}

#[test]
fn peer_that_selects_no_node_is_a_problem() {
    let selector = ("nodeSelectors", json!([{"matchLabels": {"rack": "one"}}]));
    let advertisement = object("BGPAdvertisement", "all", json!({}));
    let from_resources = resources(vec![peer("left", "192.0.2.1", selector), advertisement]);
    let peers = "peers:\n- {my-asn: 1, peer-asn: 2, peer-address: 192.0.2.1, node-selectors: [{match-labels: {rack: one}}]}\n";
    let from_config_map = config(&format!("{peers}{POOLS}"));
    for (configuration, name) in [(from_resources, "left"), (from_config_map, LEFT)] {
        let mut host = serving(configuration, &["a"], &[ADDRESS]);
        assert_eq!(
            reasons(&host),
            [named(name, PeerReason::NoNode("rack=one".to_owned()))]
        );
        let labels = BTreeMap::from([("rack".to_owned(), "one".to_owned())]);
        host.handle(Event::Change(Change::Node(Node {
            name: "a".into(),
            labels,
            ready: true,
            network: NetworkCondition::Available,
            pod_networks: Vec::new(),
            ..Default::default()
        })));
        session_up(&mut host, LEFT, Families::ALL);
        assert_eq!(problem(&host), None);
    }
}

#[test]
fn refused_peer_is_a_problem_with_its_error() {
    let secret = ("passwordSecret", json!({"name": "missing"}));
    let advertisement = object("BGPAdvertisement", "all", json!({}));
    let peers = vec![peer("left", "192.0.2.1", secret), advertisement];
    let host = serving(resources(peers), &["a"], &[ADDRESS]);
    let reason = problem(&host).unwrap();
    let Some(ConfigLocation::Rejected(object)) = reason.location() else {
        panic!("{reason:?}");
    };
    assert_eq!(object.key.name(), "left");
    let peers = reasons(&host);
    let [(name, PeerReason::Refused(error))] = &peers[..] else {
        panic!("{peers:?}");
    };
    assert_eq!(name, "left");
    assert!(error.contains("missing"), "{error}");
}

#[test]
fn session_must_be_up_and_carry_the_family() {
    let addresses = &[ADDRESS, "fd00:9::1"];
    let mut host = serving(resources(both(json!({}))), &["a"], addresses);
    assert!(matches!(reasons(&host)[..], [(_, PeerReason::Down(_)), _]));
    session_up(&mut host, LEFT, IPV4);
    let reason::NoRoute { address, peers, .. } = no_route(&host);
    assert_eq!(address, ip("fd00:9::1"));
    let ipv6 = crate::ip::IpFamily::V6;
    assert!(peers.contains(&named("left", PeerReason::NoFamily(ipv6))));
    session_up(&mut host, RIGHT, Families::ALL);
    assert_eq!(problem(&host), None);
    let (id, _) = host.peers.iter().next().unwrap();
    for id in [*id, PeerId(id.0 + 1)] {
        host.handle(Event::Bgp(bgp::Report::Down(
            id,
            "hold timer expired".into(),
        )));
    }
    let down = PeerReason::Down("hold timer expired".into());
    assert_eq!(
        reasons(&host),
        ["left", "right"].map(|name| named(name, down.clone()))
    );
}

#[test]
fn disabled_peer_is_named_as_such() {
    let mut source = config_map(Some(&format!(
        "peers: [{{my-asn: 1, peer-asn: 2, peer-address: 192.0.2.1}}]\n{POOLS}"
    )));
    source.settings = Some("bgp: {peers: [{peer-address: 192.0.2.1, enabled: false}]}".into());
    let host = serving(
        Event::Change(Change::Config(source.into())),
        &["a"],
        &[ADDRESS],
    );
    assert_eq!(reasons(&host), [named(LEFT, PeerReason::Disabled)]);
}

/// What other speakers report about their sessions with the peer `left`.
fn others(sessions: &[(&str, Option<Families>)]) -> Event {
    let members = sessions.iter().map(|(node, families)| {
        let sessions = families.map(|families| Sessions::from([(LEFT.into(), families)]));
        let metadata = Metadata {
            can_drain: true,
            sessions,
            ..Metadata::default()
        };
        (Arc::from(*node), metadata)
    });
    member_list(Some(members.collect()))
}

#[test]
fn one_speaker_reports_what_all_nodes_have() {
    let down = Some(Families::default());
    // 10.0.9.0 is for the first of two speakers to report, 10.0.9.1 for the second.
    for (address, is_ours) in [("10.0.9.0", true), ("10.0.9.1", false)] {
        let mut host = serving(resources(both(json!({}))), &["a", "b"], &[address]);
        for (theirs, is_problem) in [
            (down, true),
            (Some(IPV4), false),
            (down, true),
            // A speaker of MetalLB.
            (None, false),
        ] {
            host.handle(others(&[("a", None), ("b", theirs)]));
            assert_eq!(
                problem(&host).is_some(),
                is_ours && is_problem,
                "{theirs:?}"
            );
        }
    }
}

#[test]
fn local_service_needs_a_session_of_a_node_with_an_endpoint() {
    let mut host = serving(resources(both(json!({}))), &["a", "b"], &["10.0.9.0"]);
    host.handle(local("web", &["10.0.9.0"]));
    host.handle(endpoints("web", &["a"]));
    host.handle(others(&[("a", None), ("b", Some(IPV4))]));
    assert!(problem(&host).unwrap().is::<reason::NoRoute>());
    host.handle(endpoints("web", &["a", "b"]));
    assert_eq!(problem(&host), None);
}

#[test]
fn service_with_layer_2_still_needs_a_route() {
    let mut objects = both(json!({"peers": ["other"]}));
    objects.push(object("L2Advertisement", "all", json!({})));
    let host = serving(resources(objects), &["a"], &[ADDRESS]);
    assert_eq!(host.addresses.len(), 1);
    let has_layer2 = |reason: Option<Reason>| {
        reason.is_some_and(|reason| {
            reason
                .get::<reason::NoRoute>()
                .is_some_and(|route| route.has_layer2)
        })
    };
    assert!(has_layer2(problem(&host)), "{:?}", problem(&host));
}

#[test]
fn advertisement_that_selects_no_node_is_a_problem() {
    let selector = json!({"nodeSelectors": [{"matchLabels": {"rack": "one"}}]});
    let host = serving(resources(both(selector)), &["a"], &[ADDRESS]);
    let nodes = vec![("a".into(), NodeReason::NotSelected)];
    let address = ip(ADDRESS);
    let selected = "rack=one".to_owned();
    let expected = Reason::new(reason::NoNode {
        address,
        nodes,
        selected,
    });
    assert_eq!(problem(&host), Some(expected));
}

#[test]
fn explains_which_peers_have_the_route() {
    let mut host = serving(resources(both(json!({}))), &["a", "b"], &[ADDRESS]);
    session_up(&mut host, RIGHT, IPV4);
    host.handle(others(&[("a", None), ("b", Some(IPV4))]));
    let explanation = host.speaker.explain(&key("web")).unwrap();
    let expected = [("left", "b"), ("right", "a")];
    let expected = expected.map(|(peer, node)| (peer.to_owned(), vec![Arc::from(node)]));
    assert_eq!(explanation.routers, expected);
    for (node, has_route) in [("a", true), ("b", true), ("c", true)] {
        assert_eq!(
            host.speaker.announcer.has_route(
                &host.speaker.nodes,
                &node.into(),
                &key("web"),
                ip(ADDRESS)
            ),
            has_route
        );
    }
    host.handle(others(&[("a", None), ("b", Some(Families::default()))]));
    assert!(!host.speaker.announcer.has_route(
        &host.speaker.nodes,
        &"b".into(),
        &key("web"),
        ip(ADDRESS)
    ));
}

/// The answer for one Service is used for others only if nothing that matters differs.
#[test]
fn each_service_has_its_own_reason() {
    let for_app = |app: &str, peer: &str| {
        let selector = json!([{"matchLabels": {"app": app}}]);
        let spec = json!({"serviceSelectors": selector, "peers": [peer]});
        object("BGPAdvertisement", app, spec)
    };
    let mut all = both(json!({"peers": ["left"]}));
    all.pop();
    all.extend([for_app("web", "left"), for_app("api", "right")]);
    let mut host = serving(resources(all), &["a"], &[]);
    session_up(&mut host, LEFT, IPV4);
    for (name, app, address, is_local) in [
        ("one", "web", "10.0.9.1", false),
        ("two", "web", "10.0.9.2", false),
        ("six", "web", "fd00:9::1", false),
        ("api", "api", "10.0.9.3", false),
        ("api-2", "api", "10.0.9.4", false),
        ("far", "web", "10.0.9.5", true),
    ] {
        host.handle(endpoints(name, if is_local { &["c"] } else { &["a"] }));
        host.handle(Event::Change(Change::Service(Box::new(Service {
            labels: [("app".to_owned(), app.to_owned())].into(),
            local_traffic_policy: is_local,
            ..service(name, &[address])
        }))));
    }
    let problems = host.problems();
    let problems = problems.filter(|problem| problem.about.kind == "Service");
    let found = problems.map(|problem| match problem.reason.get() {
        Some(reason::NoRoute { address, .. }) => format!("{} {address}", problem.about.key.name()),
        None => format!("{} {}", problem.about.key.name(), problem.reason.code()),
    });
    let mut found: Vec<String> = found.collect();
    found.sort();
    let expected = [
        "api 10.0.9.3",
        "api-2 10.0.9.4",
        "far no-node",
        "six fd00:9::1",
    ];
    assert_eq!(found, expected);
}

#[test]
fn failed_session_names_only_the_peers_of_the_advertisement() {
    let host = serving(
        resources(both(json!({"peers": ["right"]}))),
        &["a"],
        &[ADDRESS],
    );
    let reasons = reasons(&host);
    assert!(
        matches!(&reasons[..], [(name, PeerReason::Down(_))] if name == "right"),
        "{reasons:?}"
    );
}
