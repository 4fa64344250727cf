//! The Warning for a Service whose IP is replaced.

use super::*;

/// The messages of the Warnings `IPChanged` since the last call.
fn changes(fixture: &mut Fixture) -> Vec<String> {
    let events = fixture.events.drain(..);
    events
        .filter(|event| event.warning && event.reason == "IPChanged")
        .map(|event| event.message)
        .collect()
}

#[test]
fn warning_names_the_old_ip_the_new_one_and_the_reason() {
    type Edit = fn(&mut Service);
    let edits: [(Edit, &[&str]); 4] = [
        (
            |web| web.annotation_pool = Some("second".to_owned()),
            &["10.0.1.0", "pool"],
        ),
        (
            |web| web.load_balancer_ip = "10.0.2.1".to_owned(),
            &["10.0.2.1", "requests"],
        ),
        (
            |web| web.cluster_ips = vec!["fd96::1".to_owned()],
            &["fd00:1::", "families"],
        ),
        (
            |web| web.annotation_pool = Some("unknown".to_owned()),
            &["pool"],
        ),
    ];
    for (edit, parts) in edits {
        let mut fixture = Fixture::running(POOLS);
        let mut web = service("web");
        fixture.put(&mut web);
        assert_eq!(changes(&mut fixture), NONE);
        edit(&mut web);
        fixture.put(&mut web);
        fixture.put(&mut web);
        let [message] = &changes(&mut fixture)[..] else {
            panic!("not one Warning with {parts:?}");
        };
        for part in parts.iter().chain(&["10.0.0.0"]) {
            assert!(message.contains(part), "{part} in {message}");
        }
    }
}

#[test]
fn warning_names_the_service_that_no_longer_shares_the_ip() {
    let mut fixture = Fixture::running(POOLS);
    let mut services = [("tcp", 53), ("udp", 54)].map(|(name, number)| Service {
        sharing_key: "dns".to_owned(),
        ports: vec![port(number)],
        selector: [("app".to_owned(), "dns".to_owned())].into(),
        ..service(name)
    });
    for is_local in [false, true] {
        for service in &mut services {
            service.local_traffic_policy = is_local;
            fixture.put(service);
        }
    }
    let [message] = &changes(&mut fixture)[..] else {
        panic!("not one Warning");
    };
    for part in [
        "10.0.0.0",
        "10.0.0.1",
        "default/udp",
        "externalTrafficPolicy",
    ] {
        assert!(message.contains(part), "{part} in {message}");
    }
}
