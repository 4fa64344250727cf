//! Whether an aggregate attracts the traffic of a Service with externalTrafficPolicy Local to other nodes.

use super::*;

/// A pool with one peer, and a BGPAdvertisement for each of these specs.
fn advertised(specs: &[Value]) -> Event {
    let advertisements = specs
        .iter()
        .enumerate()
        .map(|(index, spec)| object("BGPAdvertisement", &format!("number-{index}"), spec.clone()));
    let peers = [peer("left", "192.0.2.1", PORT)];
    resources(peers.into_iter().chain(advertisements).collect())
}

/// The problems that the speakers on the nodes `a`, `b` and `c` report, if `web` has its only pod on `a`.
fn misrouted(specs: &[Value], web: &str, others: impl Fn() -> Vec<Event>) -> Vec<String> {
    let mut found = Vec::new();
    for name in ["a", "b", "c"] {
        let mut host = Host::new(name);
        host.handle(advertised(specs));
        host.handle(speakers(&["a", "b", "c"]));
        host.handle(Event::Start);
        host.handle(endpoints("web", &["a"]));
        host.handle(local("web", &[web]));
        for event in others() {
            host.handle(event);
        }
        session_up(&mut host, LEFT, Families::ALL);
        found.extend(host.problems().filter_map(|problem| {
            let route: &reason::AggregateRoute = problem.reason.get()?;
            let (service, nodes) = (problem.about.key.name(), route.nodes.join(","));
            Some(format!("{service}: {} from {nodes}", route.aggregate))
        }));
    }
    found.sort();
    found
}

fn local_on(node: &'static str, ip: &'static str) -> impl Fn() -> Vec<Event> {
    move || vec![endpoints("mail", &[node]), local("mail", &[ip])]
}

const NONE: [&str; 0] = [];

#[test]
fn aggregate_of_another_service_attracts_traffic() {
    let wide = [json!({"aggregationLength": 24, "aggregationLengthV6": 64})];
    assert_eq!(
        misrouted(&wide, ADDRESS, local_on("b", "10.0.9.2")),
        ["mail: 10.0.9.0/24 from a", "web: 10.0.9.0/24 from b"]
    );
    assert_eq!(
        misrouted(&wide, "fd00:9::1", local_on("b", "fd00:9::2")),
        ["mail: fd00:9::/64 from a", "web: fd00:9::/64 from b"]
    );
    let everywhere = || vec![endpoints("mail", &["a"]), cluster("mail", &["10.0.9.2"])];
    assert_eq!(
        misrouted(&wide, ADDRESS, everywhere),
        ["web: 10.0.9.0/24 from b,c"]
    );
}

#[test]
fn aggregate_that_only_the_right_nodes_send_is_no_problem() {
    let wide = [json!({"aggregationLength": 25})];
    assert_eq!(misrouted(&wide, ADDRESS, Vec::new), NONE);
    assert_eq!(misrouted(&wide, ADDRESS, local_on("a", "10.0.9.2")), NONE);
    assert_eq!(misrouted(&wide, ADDRESS, local_on("!b", "10.0.9.2")), NONE);
    assert_eq!(misrouted(&wide, ADDRESS, local_on("b", "10.0.9.200")), NONE);
    let selectors = json!([{"matchLabels": {"rack": "one"}}]);
    let nowhere = [json!({"aggregationLength": 25, "nodeSelectors": selectors})];
    assert_eq!(
        misrouted(&nowhere, ADDRESS, local_on("b", "10.0.9.2")),
        NONE
    );
}

#[test]
fn host_route_helps_if_the_same_peer_gets_it() {
    let with_host_route = |spec| {
        let specs = [json!({"aggregationLength": 24}), spec];
        misrouted(&specs, ADDRESS, local_on("b", "10.0.9.2"))
    };
    assert_eq!(with_host_route(json!({"aggregationLength": 32})), NONE);
    assert_eq!(with_host_route(json!({"peers": ["right"]})).len(), 2);
}
