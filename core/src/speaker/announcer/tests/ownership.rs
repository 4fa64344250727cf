//! Sticky ownership, from the view of one node. `core/tests/decisions/ownership.rs` simulates clusters.

use ferrolb_protocols::memberlist::Held;

use super::*;

fn sticky(setting: &str) -> Event {
    let mut source = config_map(Some(POOLS));
    source.settings = Some(format!("layer2: {{ownership: {setting}}}").into());
    Event::Change(Change::Config(source.into()))
}

/// With their numbers.
type Addresses<'a> = Option<&'a [(&'a str, u32)]>;

/// Members that hold these addresses. `None`: does not keep its addresses, like MetalLB's speakers.
fn holding(members: &[(&str, Addresses<'_>)]) -> Event {
    let members = members.iter().map(|(node, held)| {
        let address = |(address, number): &(&str, u32)| (ip(address), *number);
        let held = held.map(|held| held.iter().map(address).collect::<Held>());
        let metadata = Metadata {
            can_drain: true,
            held: held.map(Arc::new),
            ..Metadata::default()
        };
        (Arc::from(*node), metadata)
    });
    member_list(Some(members.collect()))
}

const NOTHING: Addresses<'_> = Some(&[]);

/// Node `a`, which the hash chooses for the returned address.
fn preferred() -> (Host, String) {
    let mut host = Host::running();
    host.handle(sticky("Sticky"));
    let address = won_by("a", &["b"]);
    host.handle(endpoints("web", &["b"]));
    (host, address)
}

#[test]
fn node_leaves_an_address_to_the_one_that_holds_it() {
    let (mut host, address) = preferred();
    host.handle(holding(&[("a", NOTHING), ("b", Some(&[(&address, 7)]))]));
    host.handle(cluster("web", &[&address]));
    assert_eq!(host.addresses, BTreeSet::new());
    host.handle(holding(&[("a", NOTHING)]));
    assert!(
        host.addresses.contains(&ip(&address)),
        "the other one failed"
    );
    assert!(host.speaker.announcer.held().unwrap()[&ip(&address)] > 7);
    host.handle(holding(&[("a", NOTHING), ("b", NOTHING)]));
    assert!(
        host.addresses.contains(&ip(&address)),
        "the other one returned"
    );
}

#[test]
fn longer_ownership_wins() {
    for (theirs, is_ours) in [(1, false), (u32::MAX / 4, true)] {
        let (mut host, address) = preferred();
        host.handle(holding(&[
            ("a", NOTHING),
            ("b", Some(&[("10.0.1.250", 50)])),
        ]));
        host.handle(cluster("web", &[&address]));
        host.handle(holding(&[
            ("a", NOTHING),
            ("b", Some(&[(&address, theirs)])),
        ]));
        assert_eq!(host.addresses.contains(&ip(&address)), is_ours, "{theirs}");
    }
}

#[test]
fn node_that_was_cut_off_loses_its_addresses() {
    let (mut host, address) = preferred();
    host.handle(speakers(&["a", "b", "c"]));
    let all = [("a", NOTHING), ("b", NOTHING), ("c", NOTHING)];
    host.handle(holding(&all));
    host.handle(cluster("web", &[&address]));
    host.handle(holding(&[("a", NOTHING)]));
    assert_eq!(host.addresses.len(), 1, "clients may be on this side");
    host.handle(holding(&[
        ("a", NOTHING),
        ("b", Some(&[(&address, 9)])),
        ("c", NOTHING),
    ]));
    assert_eq!(host.addresses, BTreeSet::new());
}

#[test]
fn partition_stops_counting_after_five_seconds_whatever_the_time_of_day() {
    for time_of_day in [0, 2000] {
        let (mut host, address) = preferred();
        let number = |host: &Host| host.speaker.announcer.held().unwrap()[&ip(&address)];
        host.handle(speakers(&["a", "b", "c"]));
        host.handle(holding(&[("a", NOTHING)]));
        host.speaker.announcer.set_time(1000);
        host.handle(cluster("web", &[&address]));
        let while_partitioned = number(&host);
        let all = [("a", NOTHING), ("b", NOTHING), ("c", NOTHING)];
        host.handle(holding(&all));
        host.speaker.announcer.set_time(time_of_day);
        host.pass(4);
        assert_eq!(number(&host), while_partitioned, "{time_of_day}");
        host.pass(1);
        assert!(number(&host) < while_partitioned, "{time_of_day}");
    }
}

#[test]
fn hash_decides_if_one_speaker_does_not_keep_addresses() {
    for (setting, b) in [("sticky", None), ("hash", NOTHING)] {
        let (mut host, address) = preferred();
        host.handle(sticky(setting));
        host.handle(cluster("web", &[&address]));
        let held: &[(&str, u32)] = &[(&address, 1)];
        host.handle(holding(&[("a", NOTHING), ("b", b), ("c", Some(held))]));
        let others = ["b", "c"].map(|node| plain_hash(node, &address));
        let is_first = others
            .iter()
            .all(|other| plain_hash("a", &address) < *other);
        assert_eq!(
            host.addresses.contains(&ip(&address)),
            is_first,
            "{setting}"
        );
        assert_eq!(host.speaker.announcer.held().is_some(), setting == "sticky");
    }
}

#[test]
fn address_moves_to_the_node_that_the_annotation_names() {
    let (mut host, address) = preferred();
    let theirs: &[(&str, u32)] = &[(&address, 3)];
    host.handle(holding(&[("a", NOTHING), ("b", Some(theirs))]));
    let moved = |node: Option<&str>| {
        let service = Service {
            move_to: node.map(Into::into),
            ..service("web", &[&address])
        };
        Event::Change(Change::Service(Box::new(service)))
    };
    host.handle(moved(Some("b")));
    assert_eq!(host.addresses, BTreeSet::new());
    host.handle(moved(Some("a")));
    assert_eq!(host.speaker.announcer.held().unwrap()[&ip(&address)], 2);
    host.handle(moved(None));
    assert_eq!(host.addresses.len(), 1, "stays without the annotation");
}

#[test]
fn shared_address_moves_only_if_all_its_services_ask() {
    let (mut host, address) = preferred();
    let theirs: &[(&str, u32)] = &[(&address, 3)];
    host.handle(holding(&[("a", NOTHING), ("b", Some(theirs))]));
    for (name, node, is_here) in [
        ("web", None, false),
        ("more", None, false),
        ("web", Some("a"), false),
        ("more", Some("b"), false),
        ("more", Some("a"), true),
        ("web", None, true),
        ("more", None, true),
    ] {
        let service = Service {
            move_to: node.map(Into::into),
            ..service(name, &[&address])
        };
        host.handle(endpoints(name, &["b"]));
        host.handle(Event::Change(Change::Service(Box::new(service))));
        let is_announced = host.addresses.contains(&ip(&address));
        assert_eq!(is_announced, is_here, "{name} {node:?}");
    }
}

/// The first address of a Service decides for both.
#[test]
fn address_stays_if_another_service_has_the_second_one() {
    let (mut host, address) = preferred();
    let theirs: &[(&str, u32)] = &[(&address, 3), ("10.0.1.250", 3)];
    host.handle(holding(&[("a", NOTHING), ("b", Some(theirs))]));
    host.handle(endpoints("more", &["b"]));
    host.handle(cluster("more", &["10.0.1.250"]));
    let both = Service {
        move_to: Some("a".into()),
        ..service("web", &[&address, "10.0.1.250"])
    };
    host.handle(Event::Change(Change::Service(Box::new(both))));
    assert_eq!(host.addresses, BTreeSet::new());
    host.handle(Event::Change(Change::ServiceDeleted(key("more"))));
    assert_eq!(host.addresses.len(), 2);
}

#[test]
fn shared_address_is_held_until_the_last_service_is_gone() {
    let (mut host, address) = preferred();
    host.handle(holding(&[("a", NOTHING)]));
    for name in ["web", "more"] {
        host.handle(endpoints(name, &["a"]));
        host.handle(cluster(name, &[&address]));
    }
    for (name, held) in [("web", 1), ("more", 0)] {
        host.handle(Event::Change(Change::ServiceDeleted(key(name))));
        assert_eq!(host.speaker.announcer.held().unwrap().len(), held);
    }
}
