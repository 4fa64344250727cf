//! The setting `layer2.interfaces` and the interfaces of L2Advertisements, compared with the subnets of the node's interfaces.

use ferrolb_protocols::interface::{Interface, InterfaceAddress};
use ferrolb_protocols::layer2::interfaces::LocalNetwork;

use super::*;

const EXCLUDED: &str = "interface-missing";
const OUTSIDE: &str = "outside-networks";

/// The node's interfaces with their IPs. The Service's IP is in the subnet of `lan`.
const INTERFACES: [(&str, Option<&str>); 4] = [
    ("lan", Some("10.0.1.200/24")),
    ("storage", Some("192.0.2.1/24")),
    ("slaac", Some("2001:db8::1/64")),
    ("bare", None),
];

const ON_STORAGE: (&str, &str, &str) = ("L2Advertisement", "storage", "interfaces: [storage]");

fn interface(index: u32, name: &str, address: Option<&str>) -> Interface {
    let address = address.map(|net| InterfaceAddress {
        net: net.parse().unwrap(),
        is_stable: true,
    });
    Interface {
        index,
        name: name.to_owned(),
        mac: None,
        is_up: true,
        carrier: Some(1),
        is_loopback: false,
        has_broadcast: true,
        no_arp: false,
        is_port: false,
        is_bridge: false,
        uplink_of: None,
        is_bond_port: false,
        vrf: None,
        leads_to_namespace: false,
        addresses: address.into_iter().collect(),
        has_link_local: true,
        answers_for_host: false,
        drops_ipv4: false,
    }
}

/// Gives the node the interfaces `present`, of which layer 2 may use those in `permitted`.
fn connect(host: &mut Host, present: &[&str], permitted: &[&str]) {
    let interfaces: Vec<Interface> = (1..)
        .zip(INTERFACES)
        .filter(|(_, (name, _))| present.contains(name))
        .map(|(index, (name, address))| interface(index, name, address))
        .collect();
    let announced_in = interfaces
        .iter()
        .filter(|interface| permitted.contains(&&*interface.name))
        .flat_map(Interface::networks)
        .collect();
    let local = LocalNetwork::new(&interfaces, BTreeSet::new());
    host.handle(Event::LocalNetwork(local));
    host.speaker.set_networks(start_of_time(), &announced_in);
}

fn codes(host: &Host) -> Vec<&'static str> {
    host.problems()
        .map(|problem| problem.reason.code().as_str())
        .collect()
}

/// The problems of a node that has the interfaces `present`, with these values of `layer2.interfaces` and `layer2.on-link-subnets`.
fn problems(present: &[&str], named: &[&str], on_link: &[&str]) -> Vec<&'static str> {
    let mut host = Host::running();
    let mut source = config_map(Some(POOLS));
    let settings = format!("layer2: {{interfaces: {named:?}, on-link-subnets: {on_link:?}}}");
    source.settings = Some(settings.into());
    host.handle(Event::Change(Change::Config(source.into())));
    connect(&mut host, present, named);
    host.handle(endpoints("web", &["a"]));
    host.handle(local("web", &["10.0.1.1"]));
    codes(&host)
}

/// A node with all interfaces and these custom resources. It has won the election for `web`, whose IP is in the subnet of `lan`.
fn with_resources(objects: &[(&str, &str, &str)]) -> Host {
    let mut host = resources::running(objects);
    let all = INTERFACES.map(|(name, _)| name);
    connect(&mut host, &all, &all);
    resources::serve(&mut host, "web", &won_by("a", &["b"]));
    host
}

#[test]
fn excluding_the_interface_in_the_subnet_is_an_error_if_the_named_ones_have_other_subnets() {
    let all = INTERFACES.map(|(name, _)| name);
    for (named, expected) in [
        (&["storage"][..], &[EXCLUDED][..]),
        (&["storage", "slaac"], &[EXCLUDED]),
        (&["storage", "lan"], &[]),
        // This warning clears with the first request.
        (&["bare"], &[OUTSIDE]),
        (&["storage", "bare"], &[OUTSIDE]),
        (&["slaac"], &[OUTSIDE]),
    ] {
        assert_eq!(problems(&all, named, &[]), expected, "{named:?}");
    }
}

#[test]
fn subnet_that_is_declared_on_link_needs_no_interface() {
    let found = problems(&["lan", "storage"], &["storage"], &["10.0.1.0/24"]);
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn setting_is_not_blamed_if_no_interface_is_in_the_subnet() {
    assert_eq!(problems(&["storage"], &["storage"], &[]), [OUTSIDE]);
}

#[test]
fn advertisement_is_an_error_if_it_names_only_interfaces_in_other_subnets() {
    for (named, expected) in [
        ("storage", &[EXCLUDED][..]),
        ("storage, slaac", &[EXCLUDED]),
        ("", &[]),
        ("lan", &[]),
        ("storage, lan", &[]),
        ("bare", &[]),
        ("storage, bare", &[]),
        ("slaac", &[]),
    ] {
        let spec = format!("interfaces: [{named}]");
        let host = with_resources(&[("L2Advertisement", "some", &spec)]);
        assert_eq!(codes(&host), expected, "{named}");
    }
}

#[test]
fn advertisement_is_no_error_while_another_one_serves_the_ip() {
    let peer = "myASN: 64512, peerASN: 64513, peerAddress: 192.0.2.2";
    let only_b = "nodeSelectors: [{matchLabels: {name: b}}]";
    for (others, is_error) in [
        (&[resources::ALL_OF_LAYER2][..], false),
        (&[("L2Advertisement", "lan", "interfaces: [lan]")], false),
        (
            &[
                ("BGPPeer", "router", peer),
                ("BGPAdvertisement", "b", only_b),
            ],
            false,
        ),
        // Node `b` could serve the IP, but has not won the election.
        (&[("L2Advertisement", "b", only_b)], true),
    ] {
        let host = with_resources(&[&[ON_STORAGE], others].concat());
        assert_eq!(codes(&host).contains(&EXCLUDED), is_error, "{others:?}");
    }
}

#[test]
fn advertisement_is_no_error_while_another_node_serves_the_ip() {
    let mut host = with_resources(&[ON_STORAGE]);
    assert_eq!(codes(&host), [EXCLUDED]);
    resources::serve(&mut host, "web", &won_by("b", &["a"]));
    assert!(codes(&host).is_empty(), "{:?}", codes(&host));
}

#[test]
fn advertisement_is_no_error_while_another_service_has_the_ip_announced_in_its_subnet() {
    let for_dns = "serviceSelectors: [{matchLabels: {name: dns}}]";
    let mut host = with_resources(&[ON_STORAGE, ("L2Advertisement", "dns", for_dns)]);
    assert_eq!(codes(&host), [EXCLUDED]);
    resources::serve(&mut host, "dns", &won_by("a", &["b"]));
    assert!(codes(&host).is_empty(), "{:?}", codes(&host));
}

/// The IP is announced on all interfaces, so its own command has no names.
#[test]
fn spare_port_is_used_while_any_advertisement_names_it() {
    let mut host = with_resources(&[resources::ALL_OF_LAYER2, ON_STORAGE]);
    assert_eq!(host.used_spare_ports, Some(["storage".to_owned()].into()));
    resources::configure(&mut host, &[resources::ALL_OF_LAYER2]);
    assert_eq!(host.used_spare_ports, Some([].into()));
}

#[test]
fn all_spare_ports_are_used_with_the_defaults_of_metallb() {
    let mut host = Host::running();
    for (defaults, expected) in [("metallb", None), ("ferrolb", Some([].into()))] {
        let mut source = config_map(Some(POOLS));
        source.settings = Some(format!("defaults: {defaults}").into());
        host.handle(Event::Change(Change::Config(source.into())));
        assert_eq!(host.used_spare_ports, expected);
    }
}
