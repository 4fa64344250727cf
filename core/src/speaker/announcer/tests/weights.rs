//! The number of pods that routers know.

use std::time::Instant;

use super::bgp_peers::with_settings;
use super::bgp_routes::{PLAIN, running};
use super::*;

const SETTINGS: &str = "bgp: {weight-by-pods: true}";

fn known(host: &Host) -> u16 {
    let mut routes = host.routes.values();
    routes.next().unwrap().bandwidth
}

#[test]
fn routers_know_the_pods_of_this_node_if_only_they_serve() {
    for (service, settings, expected) in [
        (local("web", &["10.0.9.1"]), SETTINGS, 2),
        (cluster("web", &["10.0.9.1"]), SETTINGS, 0),
        (local("web", &["10.0.9.1"]), "", 0),
    ] {
        let mut host = running(PLAIN);
        host.handle(with_settings(PLAIN, settings));
        host.handle(endpoints("web", &["a", "b", "a", "!a"]));
        host.handle(service);
        assert_eq!(known(&host), expected);
        host.handle(with_settings(PLAIN, ""));
        assert_eq!(known(&host), 0);
    }
}

#[test]
fn shared_route_has_the_pods_of_the_larger_service() {
    let mut host = running(PLAIN);
    host.handle(with_settings(PLAIN, SETTINGS));
    host.handle(endpoints("web", &["a"]));
    host.handle(endpoints("api", &["a", "a"]));
    host.handle(local("web", &["10.0.9.1"]));
    host.handle(local("api", &["10.0.9.1"]));
    assert_eq!(known(&host), 2);
    // The node passes its connections on to others.
    host.handle(cluster("web", &["10.0.9.1"]));
    assert_eq!(known(&host), 0);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "only differences count")]
fn routers_hear_of_large_changes_after_a_minute() {
    let start = Instant::now();
    let mut host = running(PLAIN);
    host.handle(with_settings(PLAIN, SETTINGS));
    host.handle(endpoints("web", &["a"; 8]));
    host.handle(local("web", &["10.0.9.1"]));
    for (second, pods, expected) in [
        (0, 8, 8),
        (1, 7, 8),
        (100, 7, 8),
        (101, 6, 8),
        (160, 6, 8),
        (161, 6, 6),
        // An update replaces the pods.
        (200, 2, 6),
        (230, 5, 6),
        (231, 2, 6),
        (290, 9, 6),
        (291, 9, 9),
    ] {
        host.handle(endpoints("web", &vec!["a"; pods]));
        let now = start + Duration::from_secs(second);
        host.speaker.announcer.update_weights(now);
        // Any event sends the changed routes.
        host.handle(Event::Probed(Vec::new()));
        assert_eq!(known(&host), expected, "{second}");
    }
    // A new route has the current number.
    host.handle(endpoints("web", &[]));
    assert!(host.routes.is_empty());
    host.handle(endpoints("web", &["a"]));
    assert_eq!(known(&host), 1);
}
