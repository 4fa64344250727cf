//! Announcements that custom resources ask for.

use std::time::Duration;

use ferrolb_compat::names::LABEL_EXCLUDED_NODE;
use ferrolb_compat::yaml::{Document, NodeRef, NodeValue};
use serde_json::{Value, json};

use super::*;
use crate::status::ResourceStatus;
use crate::view::Labels;

/// Two pools; the label `name` of each resource is its name.
const POOLS: [(&str, &str, &str); 2] = [
    (
        "IPAddressPool",
        "one",
        "addresses: [10.0.1.0/24, 'fd00:1::/64']",
    ),
    ("IPAddressPool", "two", "addresses: [10.0.2.0/24]"),
];

pub(super) const ALL_OF_LAYER2: (&str, &str, &str) = ("L2Advertisement", "all", "");

pub(super) fn configure(host: &mut Host, objects: &[(&str, &str, &str)]) {
    set(host, None, resources(objects));
    // Deleted ones no longer count.
    host.pass(45);
}

/// The two pools and these objects, each given by its kind, its name and the fields of its `spec`.
pub(super) fn resources(objects: &[(&str, &str, &str)]) -> Vec<Value> {
    let text = POOLS.iter().chain(objects).map(|(kind, name, spec)| {
        let version = if *kind == "BGPPeer" { "v1beta2" } else { "v1beta1" };
        format!(
            "---\napiVersion: metallb.io/{version}\nkind: {kind}\nmetadata: {{name: {name}, labels: {{name: {name}}}}}\n\
             spec: {{{spec}}}\n"
        )
    });
    let documents = Document::parse_all(&text.collect::<String>()).unwrap();
    let resources = documents.iter().filter_map(Document::root);
    resources.map(value).collect()
}

fn value(node: NodeRef<'_>) -> Value {
    match &node.document.node(node.id).unwrap().content {
        NodeValue::Scalar(text, _) => {
            serde_json::from_str(text).unwrap_or_else(|_| Value::String(text.to_string()))
        }
        NodeValue::Sequence(_) => node.items().map(value).collect(),
        NodeValue::Mapping(_) => {
            let pairs = node.pairs();
            pairs
                .map(|(key, child)| (key.to_owned(), value(child)))
                .collect()
        }
    }
}

/// Replaces the resources by [`super::POOLS`].
fn use_config_map(host: &mut Host) {
    set(host, Some(super::POOLS), Vec::new());
    host.pass(45);
}

/// A running speaker on node `a` with these resources, with speakers on `a` and `b`. The label `name` of each node is its name.
pub(super) fn running(objects: &[(&str, &str, &str)]) -> Host {
    let mut host = Host::new("a");
    configure(&mut host, objects);
    host.handle(speakers(&["a", "b"]));
    host.handle(labelled_node("a", "a"));
    host.handle(labelled_node("b", "b"));
    host.handle(Event::Start);
    host.clear();
    host
}

fn labels(name: &str) -> Labels {
    Labels::from([("name".to_owned(), name.to_owned())])
}

fn labelled_node(node: &str, label: &str) -> Event {
    Event::Change(Change::Node(Node {
        name: node.into(),
        labels: labels(label),
        ready: true,
        network: NetworkCondition::Available,
        pod_networks: Vec::new(),
        ..Default::default()
    }))
}

/// A Service with an endpoint on each node. Its label `name` is its name.
pub(super) fn serve(host: &mut Host, name: &str, address: &str) {
    host.handle(endpoints(name, &["a", "b"]));
    host.handle(Event::Change(Change::Service(Box::new(Service {
        labels: labels(name),
        ..service(name, &[address])
    }))));
}

#[test]
fn only_selected_nodes_announce() {
    let (ours, theirs) = (won_by("a", &["b"]), won_by("b", &["a"]));
    for (selectors, announced) in [
        ("", vec![&ours]),
        ("{matchLabels: {name: a}}", vec![&ours, &theirs]),
        ("{matchLabels: {name: b}}", vec![]),
        (
            "{matchLabels: {name: a}}, {matchLabels: {name: b}}",
            vec![&ours],
        ),
        (
            "{matchExpressions: [{key: name, operator: NotIn, values: [b]}]}",
            vec![&ours, &theirs],
        ),
    ] {
        let spec = format!("nodeSelectors: [{selectors}]");
        let mut host = running(&[("L2Advertisement", "some", &spec)]);
        serve(&mut host, "web", &ours);
        serve(&mut host, "dns", &theirs);
        let announced: BTreeSet<IpAddr> = announced.into_iter().map(|text| ip(text)).collect();
        assert_eq!(host.addresses, announced, "{selectors}");
    }
}

#[test]
fn address_moves_when_the_labels_of_a_node_change() {
    let theirs = won_by("b", &["a"]);
    let spec = "nodeSelectors: [{matchLabels: {name: a}}, {matchLabels: {name: edge}}]";
    let mut host = running(&[("L2Advertisement", "some", spec)]);
    serve(&mut host, "web", &theirs);
    assert_eq!(host.commands, [Command::Announce(ip(&theirs))]);
    host.clear();
    host.handle(labelled_node("b", "edge"));
    assert_eq!(host.withdrawals(), ["default/web notOwner"]);
    host.handle(Event::Change(Change::NodeDeleted("b".into())));
    assert_eq!(host.addresses.len(), 1);
    // With an advertisement for all nodes, labels do not matter.
    host.handle(labelled_node("b", "b"));
    configure(&mut host, &[ALL_OF_LAYER2]);
    assert_eq!(host.addresses.len(), 0);
}

#[test]
fn excluded_nodes_announce_nothing() {
    for network_unavailable in [false, true] {
        excluded_node_announces_nothing(&|node| {
            Event::Change(Change::Node(Node {
                name: node.into(),
                labels: if network_unavailable {
                    labels(node)
                } else {
                    Labels::from([(LABEL_EXCLUDED_NODE.to_owned(), String::new())])
                },
                ready: true,
                network: match network_unavailable {
                    true => NetworkCondition::Unavailable,
                    false => NetworkCondition::Available,
                },
                pod_networks: Vec::new(),
                ..Default::default()
            }))
        });
    }
}

fn excluded_node_announces_nothing(excluded: &dyn Fn(&str) -> Event) {
    let bgp = [
        (
            "BGPPeer",
            "tor",
            "myASN: 1, peerASN: 2, peerAddress: 10.0.0.9",
        ),
        ("BGPAdvertisement", "all", ""),
    ];
    let mut host = running(&[&[ALL_OF_LAYER2][..], &bgp].concat());
    let (ours, theirs) = (won_by("a", &["b"]), won_by("b", &["a"]));
    serve(&mut host, "web", &ours);
    serve(&mut host, "dns", &theirs);
    assert_eq!(host.addresses, BTreeSet::from([ip(&ours)]));
    host.handle(excluded("b"));
    assert_eq!(host.addresses, BTreeSet::from([ip(&ours), ip(&theirs)]));
    assert_eq!(host.routes.len(), 2);
    host.handle(excluded("a"));
    assert_eq!(host.addresses, BTreeSet::new());
    assert_eq!(host.routes.len(), 0);
    // With the ConfigMap neither has an effect, as in 0.12.
    use_config_map(&mut host);
    assert_eq!(host.addresses, BTreeSet::from([ip(&ours)]));

    let mut host = running(&bgp);
    serve(&mut host, "web", &ours);
    assert_eq!(host.routes.len(), 1);
    host.handle(excluded("a"));
    assert_eq!(host.routes.len(), 0);
}

#[test]
fn preferred_nodes_come_first_while_they_live() {
    let ours = won_by("a", &["b"]);
    let prefer = |a: u8, b: u8| {
        format!(
            "preferredNodeSelectors: [{{weight: {a}, preference: {{matchLabels: {{name: a}}}}}}, \
             {{weight: {b}, preference: {{matchLabels: {{name: b}}}}}}]"
        )
    };
    let (more, less) = (prefer(1, 2), prefer(2, 1));
    let mut host = running(&[("L2Advertisement", "b", &more)]);
    serve(&mut host, "web", &ours);
    assert_eq!(host.addresses.len(), 0);
    host.handle(speakers(&["a"]));
    assert_eq!(host.addresses.len(), 1);
    host.handle(speakers(&["a", "b"]));
    assert_eq!(host.addresses.len(), 0);
    // The weights of all advertisements are added; if they are equal, the hash decides.
    configure(
        &mut host,
        &[
            ("L2Advertisement", "a", &less),
            ("L2Advertisement", "b", &more),
        ],
    );
    assert_eq!(host.addresses.len(), 1);
}

#[test]
fn nodes_with_an_interface_of_the_advertisement_come_first() {
    let (ours, theirs) = (won_by("a", &["b"]), won_by("b", &["a"]));
    let mut host = running(&[("L2Advertisement", "some", "interfaces: [eth1, eth2]")]);
    serve(&mut host, "web", &ours);
    serve(&mut host, "dns", &theirs);
    for (missing, announced) in [
        ([("a", ""), ("b", "")], vec![&ours]),
        // b still has eth2.
        ([("a", ""), ("b", "eth1")], vec![&ours]),
        ([("a", ""), ("b", "eth1 eth2")], vec![&ours, &theirs]),
        ([("a", "eth1 eth2"), ("b", "")], vec![]),
        // The elected node reports that it has no interface.
        ([("a", "eth1 eth2"), ("b", "eth1 eth2")], vec![&ours]),
    ] {
        host.handle(members_without(&missing));
        let announced: BTreeSet<IpAddr> = announced.into_iter().map(|text| ip(text)).collect();
        assert_eq!(host.addresses, announced, "{missing:?}");
    }
}

#[test]
fn announces_only_on_selected_interfaces() {
    let on = |host: &Host| {
        let names = host.announced_on.get(&ip("10.0.1.1"));
        names.map(|names| names.join(" "))
    };
    let eth0 = ("L2Advertisement", "first", "interfaces: [eth0]");
    let eth1 = ("L2Advertisement", "second", "interfaces: [eth1, eth0]");
    let of_b = (
        "L2Advertisement",
        "third",
        "interfaces: [eth2], nodeSelectors: [{matchLabels: {name: b}}]",
    );
    let mut host = running(&[eth0, of_b]);
    host.handle(speakers(&["a"]));
    serve(&mut host, "web", "10.0.1.1");
    assert_eq!(on(&host).as_deref(), Some("eth0"));
    configure(&mut host, &[eth0, eth1]);
    assert_eq!(on(&host).as_deref(), Some("eth0 eth1"));
    assert_eq!(host.logged("serviceWithdrawn").count(), 0);
    configure(&mut host, &[eth0, ALL_OF_LAYER2]);
    assert_eq!(host.addresses.len(), 1);
    assert_eq!(on(&host), None);
}

#[test]
fn services_with_one_address_use_the_interfaces_of_both() {
    let mut host = running(&[
        (
            "L2Advertisement",
            "web",
            "interfaces: [eth0], serviceSelectors: [{matchLabels: {name: web}}]",
        ),
        (
            "L2Advertisement",
            "dns",
            "interfaces: [eth1], serviceSelectors: [{matchLabels: {name: dns}}]",
        ),
    ]);
    host.handle(speakers(&["a"]));
    let names = |host: &Host| host.announced_on[&ip("10.0.1.1")].join(" ");
    serve(&mut host, "web", "10.0.1.1");
    serve(&mut host, "dns", "10.0.1.1");
    assert_eq!(names(&host), "eth0 eth1");
    host.handle(Event::Change(Change::ServiceDeleted(key("web"))));
    assert_eq!(names(&host), "eth1");
    assert_eq!(host.addresses.len(), 1);
}

#[test]
fn only_selected_services_and_pools_are_announced() {
    for (spec, announced) in [
        (
            "serviceSelectors: [{matchLabels: {name: web}}]",
            vec!["10.0.1.1"],
        ),
        ("ipAddressPools: [two, unknown]", vec!["10.0.2.1"]),
        (
            "ipAddressPoolSelectors: [{matchLabels: {name: one}}]",
            vec!["10.0.1.1"],
        ),
        (
            "ipAddressPools: [two], ipAddressPoolSelectors: [{matchLabels: {name: one}}]",
            vec!["10.0.1.1", "10.0.2.1"],
        ),
        (
            "ipAddressPoolSelectors: [{matchLabels: {name: none}}]",
            vec![],
        ),
    ] {
        let mut host = running(&[("L2Advertisement", "some", spec)]);
        host.handle(speakers(&["a"]));
        serve(&mut host, "web", "10.0.1.1");
        serve(&mut host, "dns", "10.0.2.1");
        let announced: BTreeSet<IpAddr> = announced.into_iter().map(ip).collect();
        assert_eq!(host.addresses, announced, "{spec}");
        // The Service changes its label.
        let renamed = Service {
            labels: labels("other"),
            ..service("web", &["10.0.1.1"])
        };
        host.clear();
        host.handle(Event::Change(Change::Service(Box::new(renamed))));
        let withdrawn = host.withdrawals();
        if spec.starts_with("serviceSelectors") {
            assert_eq!(withdrawn, ["default/web noMatchingAdvertisement"])
        } else {
            assert_eq!(withdrawn, [""; 0])
        }
    }
}

#[test]
fn announces_by_both_protocols() {
    let bgp = ("BGPAdvertisement", "all", "");
    let mut host = running(&[ALL_OF_LAYER2, bgp]);
    // Another node answers ARP requests, but each advertises the route.
    let theirs = won_by("b", &["a"]);
    serve(&mut host, "web", &theirs);
    assert_eq!((host.addresses.len(), host.routes.len()), (0, 1));
    host.handle(speakers(&["a"]));
    assert_eq!((host.addresses.len(), host.routes.len()), (1, 1));
    host.clear();
    configure(&mut host, &[bgp]);
    assert_eq!((host.addresses.len(), host.routes.len()), (0, 1));
    assert_eq!(host.withdrawals(), ["default/web protocolChanged"]);
    configure(&mut host, &[]);
    assert_eq!(host.withdrawals(), ["default/web noMatchingAdvertisement"]);
    assert_eq!(host.routes.len(), 0);
}

pub(super) const FIRST: (&str, &str, &str) = (
    "BGPPeer",
    "first",
    "myASN: 64512, peerASN: 64513, peerAddress: 192.0.2.1",
);
pub(super) const SECOND: (&str, &str, &str) = (
    "BGPPeer",
    "second",
    "myASN: 64512, peerASN: 64513, peerAddress: 192.0.2.2",
);

/// LOCAL_PREF and communities of the routes that each peer gets: `192.0.2.1: 10.0.1.1/32 100 1:2`.
fn routes(host: &Host) -> Vec<String> {
    let mut routes = Vec::new();
    for (id, peer) in &host.peers {
        let by_peer = host
            .routes_by_peer
            .iter()
            .filter_map(|(prefix, by_peer)| Some((prefix, by_peer.get(id)?)));
        for (prefix, attributes) in host.routes.iter().chain(by_peer) {
            let mut text = format!("{}: {prefix}", peer.peer_address);
            if attributes.local_pref != 0 {
                text.push_str(&format!(" {}", attributes.local_pref));
            }
            for value in &attributes.communities {
                text.push_str(&format!(" {}:{}", value >> 16, value & 0xffff));
            }
            for [a, b, c] in &attributes.large_communities {
                text.push_str(&format!(" large:{a}:{b}:{c}"));
            }
            routes.push(text);
        }
    }
    routes
}

#[test]
fn only_selected_nodes_and_services_use_bgp() {
    for (spec, announced) in [
        (
            "nodeSelectors: [{matchLabels: {name: a}}]",
            vec!["10.0.1.1/32", "10.0.2.1/32"],
        ),
        ("nodeSelectors: [{matchLabels: {name: b}}]", vec![]),
        (
            "serviceSelectors: [{matchLabels: {name: web}}]",
            vec!["10.0.1.1/32"],
        ),
        (
            "ipAddressPoolSelectors: [{matchLabels: {name: two}}]",
            vec!["10.0.2.1/32"],
        ),
    ] {
        let mut host = running(&[("BGPAdvertisement", "some", spec)]);
        serve(&mut host, "web", "10.0.1.1");
        serve(&mut host, "dns", "10.0.2.1");
        let prefixes: Vec<String> = host.routes.keys().map(ToString::to_string).collect();
        assert_eq!(prefixes, announced, "{spec}");
        host.handle(labelled_node("a", "b"));
        let expected = if spec.contains("nodeSelectors") {
            2 - announced.len()
        } else {
            announced.len()
        };
        assert_eq!(host.routes.len(), expected, "{spec}");
    }
}

#[test]
fn each_peer_gets_the_routes_that_are_advertised_to_it() {
    let all = ("BGPAdvertisement", "all", "communities: ['1:2']");
    let to_first = (
        "BGPAdvertisement",
        "to-first",
        "peers: [first], localPref: 100, communities: ['large:1:2:4294967295']",
    );
    let to_second = (
        "BGPAdvertisement",
        "to-second",
        "peers: [second], localPref: 200",
    );
    let mut host = running(&[FIRST, SECOND, all, to_first]);
    serve(&mut host, "web", "10.0.1.1");
    assert_eq!(
        routes(&host),
        [
            "192.0.2.1: 10.0.1.1/32 100 1:2 large:1:2:4294967295",
            "192.0.2.2: 10.0.1.1/32 1:2",
        ]
    );
    configure(&mut host, &[FIRST, SECOND, to_first]);
    assert_eq!(
        routes(&host),
        ["192.0.2.1: 10.0.1.1/32 100 large:1:2:4294967295"]
    );
    // The peer of an advertisement is created later.
    configure(&mut host, &[FIRST, to_second]);
    assert_eq!(routes(&host), [""; 0]);
    host.clear();
    configure(&mut host, &[FIRST, SECOND, to_second]);
    assert_eq!(routes(&host), ["192.0.2.2: 10.0.1.1/32 200"]);
    let [bgp::Command::SetRouteByPeer(..), bgp::Command::SetPeer(..)] = &host.bgp[..] else {
        panic!("the route comes before its peer: {:?}", host.bgp);
    };
    host.handle(Event::Change(Change::ServiceDeleted(key("web"))));
    assert_eq!(host.routes_by_peer.len(), 0);
}

#[test]
fn session_follows_the_fields_of_its_peer() {
    let default = running(&[FIRST]).peers.into_values().next().unwrap();
    assert!(!default.is_dual_stack);
    let seconds = Duration::from_secs;
    for (spec, expected) in [
        (
            "dualStackAddressFamily: true",
            bgp::Params {
                is_dual_stack: true,
                ..(*default).clone()
            },
        ),
        ("disableMP: true", (*default).clone()),
        (
            "connectTime: 7s",
            bgp::Params {
                connect_time: Some(seconds(7)),
                ..(*default).clone()
            },
        ),
        (
            "enableGracefulRestart: true",
            bgp::Params {
                graceful_restart: Some(seconds(120)),
                ..(*default).clone()
            },
        ),
        (
            "localASN: 64999",
            bgp::Params {
                my_asn: 64999,
                ..(*default).clone()
            },
        ),
        (
            "peerASN: 64512, localASN: 64999",
            bgp::Params {
                my_asn: 64999,
                peer_asn: 64512,
                ..(*default).clone()
            },
        ),
        (
            "localASN: 64513",
            bgp::Params {
                my_asn: 64513,
                ..(*default).clone()
            },
        ),
        (
            "peerASN: 0, dynamicASN: external",
            bgp::Params {
                peer_asn: 0,
                ..(*default).clone()
            },
        ),
        (
            "peerASN: 0, dynamicASN: internal",
            bgp::Params {
                peer_asn: 64512,
                ..(*default).clone()
            },
        ),
        (
            "peerASN: 0, dynamicASN: internal, ebgpMultiHop: true",
            bgp::Params {
                peer_asn: 64512,
                ..(*default).clone()
            },
        ),
        (
            "peerASN: 0, dynamicASN: external, ebgpMultiHop: true",
            bgp::Params {
                peer_asn: 0,
                ebgp_multihop: true,
                ..(*default).clone()
            },
        ),
        (
            "keepaliveTime: 5s",
            bgp::Params {
                hold_time: seconds(15),
                keepalive_time: seconds(5),
                ..(*default).clone()
            },
        ),
    ] {
        let asn = if spec.starts_with("peerASN") {
            ""
        } else {
            "peerASN: 64513, "
        };
        let spec = format!("myASN: 64512, {asn}peerAddress: 192.0.2.1, {spec}");
        let host = running(&[("BGPPeer", "first", &spec)]);
        let peers: Vec<_> = host.peers.into_values().collect();
        assert_eq!(peers, [Arc::new(expected)], "{spec}");
    }
}

#[test]
fn wrong_as_number_names_the_field_that_the_peer_has() {
    for (asn, received, field, other_field) in [
        ("peerASN: 64513", 64514, "peerASN", "dynamicASN"),
        ("peerASN: 64512", 64514, "peerASN", "dynamicASN"),
        ("dynamicASN: internal", 64514, "dynamicASN", "peerASN"),
        ("dynamicASN: external", 64512, "dynamicASN", "peerASN"),
    ] {
        let spec = format!("myASN: 64512, peerAddress: 192.0.2.1, {asn}");
        let mut host = running(&[("BGPPeer", "first", &spec)]);
        let (id, params) = host.peers.first_key_value().unwrap();
        let error = bgp::wire::Error::PeerAs {
            received,
            expected: params.peer_asn,
        };
        host.handle(Event::Bgp(bgp::Report::Down(*id, (&error).into())));
        let reason = host.problems().next().unwrap().reason;
        let text = format!("{reason}: {:?}", reason.fix());
        assert!(text.contains(field), "{text}");
        assert!(
            !text.contains(other_field) && !text.contains("AS 0"),
            "{text}"
        );
    }
}

#[test]
fn peer_without_an_address_is_on_its_interface() {
    let peer = |name, interface| {
        let spec =
            format!("myASN: 64512, peerASN: 64513, interface: {interface}, bfdProfile: fast");
        (name, spec)
    };
    let [(first, one), (second, two)] = [peer("first", "eth0"), peer("second", "eth1")];
    let host = running(&[
        ("BFDProfile", "fast", ""),
        ("BGPPeer", first, &one),
        ("BGPPeer", second, &two),
    ]);
    let found: Vec<_> = host
        .peers
        .values()
        .map(|params| params.key().to_string())
        .collect();
    assert_eq!(found, ["eth0", "eth1"]);
    // Neither family is that of the session.
    assert!(host.peers.values().all(|params| params.is_dual_stack));
    let sessions: Vec<_> = host.bfd_sessions.keys().map(bfd::Peer::name).collect();
    assert_eq!(sessions, ["eth0", "eth1"]);
}

fn resource(kind: &str, name: &str, spec: Value) -> Value {
    let metadata = json!({"name": name, "namespace": "metallb-system"});
    json!({"kind": kind, "metadata": metadata, "spec": spec, "apiVersion": match kind {
        "BGPPeer" => "metallb.io/v1beta2",
        _ => "metallb.io/v1beta1",
    }})
}

pub(super) fn set(host: &mut Host, config: Option<&str>, resources: Vec<Value>) {
    host.handle(Event::Change(Change::Config(
        ConfigSource {
            key: ObjectKey::new("metallb-system", "config"),
            uid: "".into(),
            config: config.map(Into::into),
            resources: Some(Arc::new(resources)),
            settings: None,
            ..ConfigSource::default()
        }
        .into(),
    )));
}

#[test]
fn shows_the_interfaces_and_peers_of_each_service() {
    let peer = |name: &str, address: &str| {
        let spec = json!({"myASN": 64512, "peerASN": 64513, "peerAddress": address});
        resource("BGPPeer", name, spec)
    };
    let all = vec![
        resource(
            "IPAddressPool",
            "one",
            json!({"addresses": ["10.0.1.0/24"]}),
        ),
        resource(
            "L2Advertisement",
            "all",
            json!({"interfaces": ["eth1", "eth0"]}),
        ),
        resource(
            "BGPAdvertisement",
            "all",
            json!({"peers": ["second", "first"]}),
        ),
        peer("second", "192.0.2.2"),
        peer("first", "192.0.2.1"),
        peer("third", "192.0.2.3"),
    ];
    let mut host = Host::new("a");
    set(&mut host, None, all.clone());
    host.handle(speakers(&["a"]));
    host.handle(labelled_node("a", "a"));
    serve(&mut host, "web", "10.0.1.1");
    assert_eq!(host.speaker.resource_statuses(), None);
    host.handle(Event::Start);
    let web = ObjectKey::new("default", "web");
    let names = |names: [&str; 2]| -> Arc<[String]> { names.map(str::to_owned).into() };
    let mut expected = [
        ResourceStatus::Configuration(None),
        ResourceStatus::Bgp(web.clone(), names(["first", "second"])),
        ResourceStatus::Layer2(web, names(["eth0", "eth1"])),
    ];
    assert_eq!(host.speaker.resource_statuses().unwrap(), expected);
    set(
        &mut host,
        None,
        vec![resource("Community", "one", json!({"communities": 5}))],
    );
    let statuses = host.speaker.resource_statuses().unwrap();
    assert!(matches!(
        &statuses[0],
        ResourceStatus::Configuration(Some(_))
    ));
    expected[0] = statuses[0].clone();
    assert_eq!(
        statuses, expected,
        "an invalid configuration changes nothing"
    );
    use_config_map(&mut host);
    assert_eq!(host.speaker.resource_statuses().unwrap(), []);
}

#[test]
fn endpoints_count_while_they_serve() {
    let bgp = ("BGPAdvertisement", "all", "");
    for (endpoints, with_resources, with_config_map) in [
        (&["a"][..], (1, 1), (1, 1)),
        // The last pod is terminating.
        (&["~a"], (1, 1), (0, 0)),
        (&["!a"], (0, 0), (0, 0)),
        // The old pod of a migrated VM has the same address.
        (&["a@7", "!b@7"], (1, 1), (1, 0)),
    ] {
        let mut host = running(&[ALL_OF_LAYER2, bgp]);
        host.handle(speakers(&["a"]));
        host.handle(super::endpoints("web", endpoints));
        host.handle(local("web", &["10.0.1.1"]));
        host.handle(local("far", &["10.0.9.1"]));
        host.handle(super::endpoints("far", endpoints));
        let announced = |host: &Host| (host.addresses.len(), host.routes.len());
        assert_eq!(announced(&host), with_resources, "{endpoints:?}");
        use_config_map(&mut host);
        assert_eq!(announced(&host), with_config_map, "{endpoints:?}");
    }
}

#[test]
fn invalid_peer_is_reported_by_its_nodes_and_does_not_hold_back_new_pools() {
    let pool = |address: &str| resource("IPAddressPool", "one", json!({"addresses": [address]}));
    let layer2 = resource("L2Advertisement", "all", json!({}));
    // Its Secret has no password.
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "tor"},
        "type": "kubernetes.io/basic-auth",
        "data": {"username": "YQ=="},
    });
    let peer = |selectors: Value| {
        let spec = json!({
            "myASN": 1, "peerASN": 2, "peerAddress": "192.0.2.1", "passwordSecret": {"name": "tor"},
            "nodeSelectors": selectors,
        });
        resource("BGPPeer", "tor", spec)
    };
    let only_b = json!([{"matchLabels": {"name": "b"}}]);
    let config = |peer| vec![pool("10.0.1.0/24"), layer2.clone(), secret.clone(), peer];
    // After a restart.
    for (selectors, label, is_stale) in [
        (&only_b, "a", false),
        (&only_b, "b", true),
        (&json!([]), "a", true),
    ] {
        let mut host = Host::new("a");
        set(&mut host, None, config(peer(selectors.clone())));
        host.handle(speakers(&["a"]));
        host.handle(labelled_node("a", label));
        serve(&mut host, "web", "10.0.1.1");
        host.handle(Event::Start);
        let stats = host.speaker.stats();
        assert_eq!((host.addresses.len(), stats.config_stale), (1, is_stale));
    }
    let mut host = running(&[ALL_OF_LAYER2]);
    host.handle(speakers(&["a"]));
    host.handle(labelled_node("a", "b"));
    serve(&mut host, "web", "10.0.1.1");
    serve(&mut host, "new", "10.0.7.1");
    let mut all = config(peer(only_b));
    all.push(resource(
        "IPAddressPool",
        "new",
        json!({"addresses": ["10.0.7.0/24"]}),
    ));
    set(&mut host, None, all);
    for label in ["b", "a", "b", "a"] {
        host.handle(labelled_node("a", label));
        let stats = host.speaker.stats();
        assert_eq!(
            (host.addresses.len(), stats.config_stale),
            (2, label == "b")
        );
    }
}

#[test]
fn peer_with_a_mistake_keeps_its_session_until_it_is_deleted() {
    let pool = resource(
        "IPAddressPool",
        "one",
        json!({"addresses": ["10.0.1.0/24"]}),
    );
    let peer = |name, address: &str, profile: &str| {
        let spec = json!({"myASN": 1, "peerASN": 2, "peerAddress": address, "bfdProfile": profile});
        resource("BGPPeer", name, spec)
    };
    let (valid, broken) = (
        peer("left", "192.0.2.1", ""),
        peer("left", "192.0.2.9", "missing"),
    );
    let other = peer("right", "192.0.2.2", "");
    let mut host = Host::running();
    for (peers, expected) in [
        (vec![valid], vec!["192.0.2.1"]),
        (vec![broken.clone()], vec!["192.0.2.1"]),
        (vec![broken, other.clone()], vec!["192.0.2.1", "192.0.2.2"]),
        (vec![other], vec!["192.0.2.2"]),
    ] {
        set(&mut host, None, [peers, vec![pool.clone()]].concat());
        host.pass(60);
        let sessions = host
            .peers
            .values()
            .map(|peer| peer.peer_address.to_string());
        assert_eq!(sessions.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn secrets_that_no_peer_names_have_no_effect() {
    let secret = |kind: &str, data: Value| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": kind}, "type": "kubernetes.io/basic-auth", "data": data});
    let mut host = Host::new("a");
    set(
        &mut host,
        None,
        vec![
            resource(
                "IPAddressPool",
                "one",
                json!({"addresses": ["10.0.1.0/24"]}),
            ),
            secret("git-login", json!({"username": "YQ=="})),
            secret("not-base64", json!({"password": "!"})),
            secret("not-utf8", json!({"password": "/w=="})),
        ],
    );
    assert!(host.speaker.stats().config_loaded);
}

#[test]
fn ignores_services_of_other_load_balancers() {
    let mut host = running(&[ALL_OF_LAYER2]);
    host.handle(speakers(&["a"]));
    host.handle(endpoints("web", &["a"]));
    let other = Service {
        load_balancer_class: Some("example.com/other".to_owned()),
        ..service("web", &["10.0.1.1"])
    };
    host.handle(Event::Change(Change::Service(Box::new(other))));
    assert_eq!(host.addresses.len(), 0);
    // 0.12 does not know the field.
    use_config_map(&mut host);
    assert_eq!(host.addresses.len(), 1);
    configure(&mut host, &[ALL_OF_LAYER2]);
    assert_eq!(host.addresses.len(), 0);
}

#[test]
fn announces_addresses_of_a_deleted_pool_until_the_service_gets_others() {
    let (ours, theirs) = (won_by("a", &["b"]), won_by("b", &["a"]));
    let mut host = running(&[ALL_OF_LAYER2]);
    serve(&mut host, "web", &ours);
    serve(&mut host, "dns", &theirs);
    host.clear();
    let resources = || {
        vec![
            resource(
                "IPAddressPool",
                "new",
                json!({"addresses": ["10.0.7.0/24"]}),
            ),
            resource("L2Advertisement", "all", json!({})),
        ]
    };
    set(&mut host, None, resources());
    assert!(!host.speaker.stats().config_stale);
    assert_eq!(host.addresses, BTreeSet::from([ip(&ours)]));
    assert_eq!(host.withdrawals(), [""; 0]);
    // Both survive another change, and the failure of the other node.
    set(
        &mut host,
        None,
        resources()
            .into_iter()
            .chain([resource("Community", "x", json!({}))])
            .collect(),
    );
    host.handle(speakers(&["a"]));
    assert_eq!(host.addresses, BTreeSet::from([ip(&ours), ip(&theirs)]));
    serve(&mut host, "web", "10.0.7.1");
    serve(&mut host, "dns", "10.0.7.2");
    assert_eq!(
        host.addresses,
        BTreeSet::from([ip("10.0.7.1"), ip("10.0.7.2")])
    );
}

#[test]
fn control_plane_announces_if_no_other_node_has_a_speaker() {
    let node = |name: &str, labels: &[&str]| {
        Event::Change(Change::Node(Node {
            name: name.into(),
            labels: labels
                .iter()
                .map(|label| ((*label).to_owned(), String::new()))
                .collect(),
            ready: true,
            network: NetworkCondition::Available,
            pod_networks: Vec::new(),
            ..Default::default()
        }))
    };
    let (ours, theirs) = (won_by("a", &["b"]), won_by("b", &["a"]));
    let bgp = ("BGPAdvertisement", "all", "");
    let control_plane = [LABEL_EXCLUDED_NODE, "node-role.kubernetes.io/control-plane"];
    let old = [LABEL_EXCLUDED_NODE, "node-role.kubernetes.io/master"];
    for is_memberlist in [true, false] {
        let live = |nodes: &[&str]| {
            if is_memberlist {
                members(nodes)
            } else {
                speakers(nodes)
            }
        };
        let mut host = running(&[ALL_OF_LAYER2, bgp]);
        host.handle(live(&["a", "b", "worker"]));
        host.handle(node("a", &control_plane));
        host.handle(node("b", &old));
        serve(&mut host, "web", &ours);
        serve(&mut host, "dns", &theirs);
        assert_eq!((host.addresses.len(), host.routes.len()), (0, 0));
        host.handle(live(&["a", "b"]));
        assert_eq!(host.addresses, BTreeSet::from([ip(&ours)]));
        assert_eq!(host.routes.len(), 2);
        let reasons: Vec<_> = host
            .events
            .iter()
            .map(|event| (event.about.kind, event.reason, event.warning))
            .collect();
        assert!(
            reasons.contains(&("Node", "ExcludeLabelIgnored", true)),
            "{reasons:?}"
        );
        // On nodes that are not of the control plane the label counts.
        host.handle(node("b", &[LABEL_EXCLUDED_NODE]));
        assert_eq!(host.addresses, BTreeSet::from([ip(&ours), ip(&theirs)]));
        host.handle(node("a", &[LABEL_EXCLUDED_NODE]));
        assert_eq!((host.addresses.len(), host.routes.len()), (0, 0));
    }
}

#[test]
fn multihop_bfd_ignores_minimum_ttl() {
    let host = running(&[
        ("BFDProfile", "fast", "minimumTtl: 250"),
        (
            "BGPPeer",
            "far",
            "myASN: 64512, peerASN: 64513, peerAddress: 192.0.2.1, ebgpMultiHop: true, bfdProfile: fast",
        ),
    ]);
    let mut sessions = host.bfd_sessions.values();
    assert_eq!(sessions.next().unwrap().minimum_ttl, 1);
}

/// Advertisements `red` and `blue` for the Services of these names, with these node selectors.
fn by_colour(node: &str, nodes: [&str; 2]) -> Host {
    let specs = [("red", nodes[0]), ("blue", nodes[1])].map(|(name, nodes)| {
        format!("serviceSelectors: [{{matchLabels: {{name: {name}}}}}], nodeSelectors: [{nodes}]")
    });
    let mut host = Host::new(node);
    let advertisement = |name, spec| ("L2Advertisement", name, spec);
    configure(
        &mut host,
        &[
            advertisement("red", &*specs[0]),
            advertisement("blue", &*specs[1]),
        ],
    );
    host.handle(speakers(&["a", "b"]));
    host.handle(labelled_node("a", "a"));
    host.handle(labelled_node("b", "b"));
    host.handle(Event::Start);
    host
}

#[test]
fn shared_ip_has_one_announcer_although_its_advertisements_select_different_nodes() {
    let (only_a, only_b) = ("{matchLabels: {name: a}}", "{matchLabels: {name: b}}");
    for (nodes, hash_winner, expected) in [
        ([only_a, only_b], ["a", "b"], "a"),
        ([only_a, only_b], ["b", "a"], "b"),
        // Node `a` suits both Services.
        ([only_a, ""], ["b", "a"], "a"),
    ] {
        let address = won_by(hash_winner[0], &hash_winner[1..]);
        for node in ["a", "b"] {
            let mut host = by_colour(node, nodes);
            serve(&mut host, "red", &address);
            serve(&mut host, "blue", &address);
            let services = if node == expected { 2 } else { 0 };
            assert_eq!(host.speaker.announcements().count(), services, "{nodes:?}");
            for name in ["red", "blue"] {
                let explanation = host.speaker.explain(&key(name)).unwrap();
                assert_eq!(&*explanation.candidates[0], expected);
            }
            assert!(
                crate::speaker::reporting::reachability_targets(
                    &host.speaker.announcer,
                    &host.speaker.conflicts
                )
                .all(|(_, to)| *to.node == *expected)
            );
        }
    }
}

#[test]
fn other_winner_announces_a_shared_ip_when_the_first_cannot() {
    let address = won_by("b", &["a"]);
    for (loss, repair) in [
        (endpoints("blue", &["!b"]), endpoints("blue", &["b"])),
        (speakers(&["a"]), speakers(&["a", "b"])),
        (node("b", false), labelled_node("b", "b")),
        (
            Event::Change(Change::ServiceDeleted(key("blue"))),
            Event::Change(Change::Service(Box::new(Service {
                labels: labels("blue"),
                ..service("blue", &[&address])
            }))),
        ),
    ] {
        let mut host = by_colour(
            "a",
            ["{matchLabels: {name: a}}", "{matchLabels: {name: b}}"],
        );
        serve(&mut host, "blue", &address);
        serve(&mut host, "red", &address);
        assert_eq!(host.addresses, BTreeSet::new());
        host.handle(loss);
        assert_eq!(host.addresses, [ip(&address)].into());
        host.handle(repair);
        assert_eq!(host.addresses, BTreeSet::new());
    }
}
