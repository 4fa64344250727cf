//! A node hands its addresses over before maintenance.

use super::bgp_routes::{PLAIN, running};
use super::*;

/// Members of memberlist: `node`, `node!` (drained) or `node?` (cannot drain).
fn speakers_with(nodes: &[&str]) -> Event {
    let members = nodes.iter().map(|text| {
        let metadata = Metadata {
            can_drain: !text.ends_with('?'),
            is_drained: text.ends_with('!'),
            ..Metadata::default()
        };
        (Arc::from(text.trim_end_matches(['!', '?'])), metadata)
    });
    member_list(Some(members.collect()))
}

#[test]
fn layer2_addresses_move_if_another_node_can_announce_them() {
    for (nodes, policy, is_moved) in [
        (
            &["a!", "b"][..],
            cluster as fn(&str, &[&str]) -> Event,
            true,
        ),
        (&["a!", "b"], local, false),
        (&["a!"], cluster, false),
        (&["a!", "b!"], cluster, false),
        (&["a!", "b?"], cluster, false),
    ] {
        let mut host = Host::running();
        let address = won_by("a", &["b"]);
        host.handle(endpoints("web", &["a"]));
        host.handle(policy("web", &[&address]));
        host.handle(speakers_with(nodes));
        host.handle(Event::Drain(Drain::Begun));
        assert!(
            host.addresses.contains(&ip(&address)),
            "answers until others do"
        );
        host.handle(Event::Drain(Drain::Layer2));
        assert_eq!(host.addresses.is_empty(), is_moved, "{nodes:?}");
        host.handle(speakers_with(&["a", "b"]));
        host.handle(Event::Drain(Drain::No));
        assert!(host.addresses.contains(&ip(&address)));
    }
}

#[test]
fn takes_the_addresses_of_a_drained_node() {
    let mut host = Host::running();
    let address = won_by("b", &["a"]);
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &[&address]));
    host.handle(speakers_with(&["a", "b"]));
    assert_eq!(host.addresses.len(), 0);
    host.handle(speakers_with(&["a", "b!"]));
    assert_eq!(host.addresses.len(), 1);
    // MetalLB's speaker would announce it, too.
    host.handle(speakers_with(&["a", "b!", "c?"]));
    assert_eq!(host.addresses.len(), 0);
}

#[test]
fn routes_are_withdrawn_after_routers_have_changed_to_others() {
    for (nodes, is_moved) in [(&["a!", "b"][..], true), (&["a!", "b!"], false)] {
        let mut host = running(PLAIN);
        host.handle(endpoints("far", &["a"]));
        host.handle(cluster("far", &["10.0.9.1"]));
        let communities = |host: &Host| -> Vec<Vec<u32>> {
            let routes = host.routes.values();
            routes
                .map(|attributes| attributes.communities.to_vec())
                .collect()
        };
        host.handle(speakers_with(nodes));
        host.handle(Event::Drain(Drain::Begun));
        host.handle(Event::Drain(Drain::Layer2));
        assert_eq!(communities(&host), [[0xffff_0000]]);
        host.handle(Event::Drain(Drain::Done));
        assert_eq!(host.routes.is_empty(), is_moved);
        host.handle(Event::Drain(Drain::No));
        assert_eq!(communities(&host), [[0; 0]]);
    }
}
