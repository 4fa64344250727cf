//! The field `asPathPrepend` of BGPAdvertisements, alone and beside the setting `as-path-prepend`.

use super::resources::{FIRST, SECOND, configure, resources, running, serve};
use super::*;
use crate::view::ConfigSource;

/// For each peer, how often the AS number is added to the route to an IP.
fn prepended(host: &Host, address: &str) -> Vec<u8> {
    let prefix = ip(address).into();
    host.peers
        .keys()
        .map(|id| match host.routes_by_peer.get(&prefix) {
            Some(by_peer) => by_peer[id].prepend,
            None => host.routes[&prefix].prepend,
        })
        .collect()
}

#[test]
fn field_overrides_the_setting_and_the_highest_value_counts() {
    let for_second_peer = "{peers: [{peer-address: 192.0.2.2, as-path-prepend: 7}]}";
    // The expected values are for the two peers, first in the pool `one` and then in the pool `two`.
    for (settings, specs, expected) in [
        (
            "{}",
            ["", "ipAddressPools: [one], asPathPrepend: 3"],
            [[3, 3], [0, 0]],
        ),
        (
            "{}",
            ["", "peers: [second], asPathPrepend: 3"],
            [[0, 3], [0, 3]],
        ),
        (
            "{}",
            ["asPathPrepend: 4", "asPathPrepend: 2, localPref: 9"],
            [[4, 4], [4, 4]],
        ),
        (
            "{}",
            ["asPathPrepend: 2", "asPathPrepend: 4"],
            [[4, 4], [4, 4]],
        ),
        (
            "{as-path-prepend: 5}",
            ["", "ipAddressPools: [one], asPathPrepend: 2"],
            [[2, 2], [5, 5]],
        ),
        (
            for_second_peer,
            ["", "ipAddressPools: [one], asPathPrepend: 2"],
            [[2, 2], [0, 7]],
        ),
    ] {
        let objects = [
            FIRST,
            SECOND,
            ("BGPAdvertisement", "a", specs[0]),
            ("BGPAdvertisement", "b", specs[1]),
        ];
        let mut host = running(&objects);
        let source = ConfigSource {
            resources: Some(resources(&objects).into()),
            settings: Some(format!("bgp: {settings}").into()),
            ..ConfigSource::default()
        };
        host.handle(Event::Change(Change::Config(source.into())));
        host.pass(45);
        serve(&mut host, "web", "10.0.1.1");
        serve(&mut host, "dns", "10.0.2.1");
        let found = ["10.0.1.1", "10.0.2.1"].map(|address| prepended(&host, address));
        assert_eq!(found, expected, "{settings} {specs:?}");
    }
}

#[test]
fn change_of_the_field_only_replaces_the_route() {
    let mut host = running(&[FIRST, ("BGPAdvertisement", "all", "")]);
    serve(&mut host, "web", "10.0.1.1");
    for (spec, expected) in [("asPathPrepend: 10", 10), ("asPathPrepend: 1", 1), ("", 0)] {
        host.clear();
        configure(&mut host, &[FIRST, ("BGPAdvertisement", "all", spec)]);
        assert!(
            matches!(host.bgp[..], [bgp::Command::SetRoute(_, Some(_))]),
            "{:?}",
            host.bgp
        );
        assert_eq!(prepended(&host, "10.0.1.1"), [expected]);
    }
}
