//! Reasons for withdrawals, and errors about Services.

use super::*;

/// An announced Service `web`, and its address.
fn announced() -> (Host, String) {
    let mut host = Host::running();
    let address = won_by("a", &["b", "c"]);
    host.handle(endpoints("web", &["a", "b"]));
    host.handle(cluster("web", &[&address]));
    assert_eq!(host.addresses, BTreeSet::from([ip(&address)]));
    host.clear();
    (host, address)
}

#[test]
fn withdraw_reasons_match_0_12() {
    let other_node = |address: &str| {
        (0..)
            .map(|number| format!("n{number}"))
            .find(|node| plain_hash(node, address) < plain_hash("a", address))
            .unwrap()
    };
    let (_, address) = announced();
    let cases = [
        (
            Event::Change(Change::ServiceDeleted(key("web"))),
            "serviceDeleted",
        ),
        (
            Event::Change(Change::Service(Box::new(Service {
                is_load_balancer: false,
                ..service("web", &[&address])
            }))),
            "notLoadBalancer",
        ),
        (cluster("web", &[]), "noIPAllocated"),
        (cluster("web", &[""]), "invalidIP"),
        (cluster("web", &["lb.example.com"]), "invalidIP"),
        (cluster("web", &[&address, "10.0.1.300"]), "invalidIP"),
        (cluster("web", &["192.0.2.1"]), "ipNotAllowed"),
        (cluster("web", &[&address, "10.0.2.1"]), "ipNotAllowed"),
        (cluster("web", &["10.0.3.9"]), "ipNotAllowed"),
        (cluster("web", &["fd00:2::1"]), "ipNotAllowed"),
        (
            config(
                &POOLS
                    .replacen("layer2", "bgp", 1)
                    .replace(", 'fd00:1::/64'", ""),
            ),
            "protocolChanged",
        ),
        (cluster("web", &["10.0.9.1"]), "protocolChanged"),
        (cluster("web", &["10.0.2.1"]), "loadBalancerIPChanged"),
        (speakers(&["a", &other_node(&address)]), "notOwner"),
        (endpoints("web", &["!a", "!b"]), "noEndpoints"),
        (endpoints("web", &[]), "noEndpoints"),
        (
            Event::Change(Change::EndpointsDeleted(key("web"))),
            "noEndpoints",
        ),
    ];
    for (event, reason) in cases {
        let (mut host, address) = announced();
        host.handle(node(&other_node(&address), true));
        host.handle(event.clone());
        assert!(!host.addresses.contains(&ip(&address)), "{event:?}");
        let withdrawn: Vec<_> = host.logged("serviceWithdrawn").collect();
        assert_eq!(withdrawn.len(), 1, "{event:?}");
        for (field, value) in [
            ("level", "info"),
            ("service", "default/web"),
            ("ips", &address),
            ("pool", "one"),
            ("protocol", "layer2"),
            ("reason", reason),
        ] {
            assert_eq!(withdrawn[0][field], value, "{event:?}");
        }
        host.clear();
        host.handle(event);
        assert_eq!(host.withdrawals(), [""; 0], "repeated: {reason}");
    }
}

#[test]
fn old_address_is_withdrawn_first() {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.1.1"]));
    host.clear();
    host.handle(cluster("web", &["10.0.2.1"]));
    assert_eq!(
        host.commands,
        [
            Command::Withdraw(ip("10.0.1.1")),
            Command::Announce(ip("10.0.2.1")),
        ]
    );
    let names: Vec<_> = host.logs.iter().map(test_log::name).collect();
    assert_eq!(names, ["serviceWithdrawn", "serviceAnnounced"]);
    assert_eq!(host.events.len(), 1);
}

#[test]
fn unchanged_address_of_a_dual_stack_service_stays() {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.1.1", "fd00:1::1"]));
    host.clear();
    host.handle(cluster("web", &["10.0.1.1", "fd00:1::2"]));
    assert_eq!(
        host.commands,
        [
            Command::Withdraw(ip("fd00:1::1")),
            Command::Announce(ip("fd00:1::2")),
        ]
    );
}

#[test]
fn order_of_addresses_only_affects_the_election() {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.1.1", "fd00:1::1"]));
    host.clear();
    host.handle(cluster("web", &["fd00:1::1", "10.0.1.1"]));
    host.assert_no_effects();

    let v4 = won_by("a", &["b"]);
    let v6 = (1..)
        .map(|last| format!("fd00:1::{last:x}"))
        .find(|ip| plain_hash("b", ip) < plain_hash("a", ip))
        .unwrap();
    let mut host = Host::running();
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &[&v4, &v6]));
    assert_eq!(host.addresses.len(), 2);
    host.clear();
    host.handle(cluster("web", &[&v6, &v4]));
    assert_eq!(host.withdrawals(), ["default/web notOwner"]);
}

#[test]
fn ipv4_mapped_address_is_ipv4() {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["::ffff:10.0.1.1"]));
    assert_eq!(host.commands, [Command::Announce(ip("10.0.1.1"))]);
}

#[test]
fn move_to_a_pod_that_became_ready_is_not_the_return_of_its_node() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["!a", "b"]));
    host.handle(local("web", &[&won_by("a", &["b"])]));
    host.handle(endpoints("web", &["a", "b"]));
    host.speaker.announcer.report_moves(&host.speaker.nodes);
    let (_, moves) = host.speaker.explain(&key("web")).unwrap().moves;
    let (from, cause) = moves[0].from.clone().unwrap();
    assert_eq!((&*from, cause.code()), ("b", "pod-ready"));
}

#[test]
fn rebooted_node_lacks_a_link_only_if_another_node_has_one() {
    use ferrolb_protocols::memberlist::{Forwarding, Networks, Reach};

    use crate::reason::NodeReason;

    for (networks_of_a, expected) in [
        (Networks::default(), NodeReason::Rebooted),
        (Networks::everywhere(Reach::Yes), NodeReason::NoLink),
    ] {
        let metadata = |networks, forwarding| Metadata {
            networks: Some(networks),
            forwarding: Some(forwarding),
            ..Metadata::default()
        };
        let (mut host, _) = announced();
        host.handle(member_list(Some(BTreeMap::from([
            ("a".into(), metadata(networks_of_a, Forwarding::Ready)),
            (
                "b".into(),
                metadata(Networks::default(), Forwarding::Pending),
            ),
        ]))));
        let others = host.speaker.explain(&key("web")).unwrap().others;
        assert_eq!(others, [("b".into(), expected)]);
    }
}
