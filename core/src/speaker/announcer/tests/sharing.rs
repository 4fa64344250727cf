//! Services that share an address.

use super::*;

fn two_that_share() -> Host {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    for name in ["tcp", "udp"] {
        host.handle(endpoints(name, &["a"]));
        host.handle(cluster(name, &["10.0.1.1"]));
    }
    host
}

#[test]
fn shared_address_is_withdrawn_with_the_last_service() {
    let mut host = two_that_share();
    assert_eq!(host.commands, [Command::Announce(ip("10.0.1.1"))]);
    assert_eq!(host.logged("serviceAnnounced").count(), 2);
    assert_eq!(host.speaker.announcements().count(), 2);
    host.clear();
    host.handle(Event::Change(Change::ServiceDeleted(key("tcp"))));
    assert_eq!(host.commands, []);
    assert_eq!(host.withdrawals(), ["default/tcp serviceDeleted"]);
    host.handle(endpoints("udp", &["!a"]));
    assert_eq!(host.commands, [Command::Withdraw(ip("10.0.1.1"))]);
}

#[test]
fn repeated_updates_do_not_count_twice() {
    let mut host = two_that_share();
    for _ in 0..5 {
        host.handle(cluster("tcp", &["10.0.1.1"]));
        host.handle(endpoints("udp", &["a", "b"]));
        host.handle(endpoints("udp", &["a"]));
    }
    host.handle(Event::Change(Change::ServiceDeleted(key("tcp"))));
    host.handle(Event::Change(Change::ServiceDeleted(key("udp"))));
    assert_eq!(host.addresses, BTreeSet::new());
}

#[test]
fn address_listed_twice_counts_once() {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.1.1", "10.0.1.1"]));
    assert_eq!(host.commands, [Command::Announce(ip("10.0.1.1"))]);
    host.handle(cluster("web", &[]));
    assert_eq!(host.addresses, BTreeSet::new());
}

#[test]
fn address_changes_protocol_without_flapping() {
    // While the pool is of protocol bgp layer 2 is silent; both come back at once with the next configuration.
    let mut host = two_that_share();
    let bgp = POOLS.replacen("layer2", "bgp", 1);
    host.clear();
    host.handle(config(&bgp));
    assert_eq!(host.commands, [Command::Withdraw(ip("10.0.1.1"))]);
    host.clear();
    host.handle(config(POOLS));
    assert_eq!(host.commands, [Command::Announce(ip("10.0.1.1"))]);
    assert_eq!(host.logged("serviceAnnounced").count(), 2);
}

#[test]
fn dual_stack_service_shares_one_address() {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    for (name, addresses) in [
        ("both", &["10.0.1.1", "fd00:1::1"][..]),
        ("six", &["fd00:1::1"]),
    ] {
        host.handle(endpoints(name, &["a"]));
        host.handle(cluster(name, addresses));
    }
    host.clear();
    host.handle(Event::Change(Change::ServiceDeleted(key("both"))));
    assert_eq!(host.commands, [Command::Withdraw(ip("10.0.1.1"))]);
}

/// Handover gives up the connections to any other backend.
#[test]
fn backends_are_known_only_from_the_slices_of_all_services_and_without_bgp() {
    use crate::speaker::handover::{Keep, Services as _};
    use crate::view::EndpointIps;

    let bgp = ("BGPAdvertisement", "two", "ipAddressPools: [two]");
    let mut host = resources::running(&[resources::ALL_OF_LAYER2, bgp]);
    for (name, address, pod) in [
        ("tcp", "10.0.1.1", Some("10.244.0.1")),
        ("udp", "10.0.1.1", Some("10.244.0.2")),
        ("with-slices", "10.0.1.2", Some("10.244.0.3")),
        ("without-slices", "10.0.1.2", None),
        ("routed", "10.0.2.1", Some("10.244.0.4")),
    ] {
        host.handle(cluster(name, &[address]));
        host.handle(Event::Change(Change::Endpoints(Endpoints {
            service: key(name),
            ips: pod.map(|pod| EndpointIps {
                working: [ip(pod)].into(),
                ..EndpointIps::default()
            }),
            ..Endpoints::default()
        })));
    }
    let pods = [ip("10.244.0.1"), ip("10.244.0.2")].into();
    assert_eq!(
        host.speaker.announcer.backends(|_| true, Keep::ListedPods),
        [(ip("10.0.1.1"), pods)].into()
    );
    // A reset needs no EndpointSlices.
    assert_eq!(
        host.speaker.announcer.backends(|_| true, Keep::Nothing),
        ["10.0.1.1", "10.0.1.2"]
            .map(|address| (ip(address), [].into()))
            .into()
    );
}

#[test]
fn node_of_a_dual_stack_service_announces_its_shared_second_ip() {
    let candidates = (1..100).map(|last| format!("fd00:1::{last}"));
    let mut won_by_b = candidates.filter(|ip| plain_hash("b", ip) < plain_hash("a", ip));
    let (first, second) = (won_by("a", &["b"]), won_by_b.next().unwrap());
    for (node, expected) in [("a", 2), ("b", 0)] {
        let mut host = Host::new(node);
        for event in [config(POOLS), members(&["a", "b"]), Event::Start] {
            host.handle(event);
        }
        for (name, addresses) in [("six", &[&*second][..]), ("both", &[&*first, &*second])] {
            host.handle(endpoints(name, &["a"]));
            host.handle(cluster(name, addresses));
        }
        assert_eq!(host.addresses.len(), expected, "{node}");
    }
}
