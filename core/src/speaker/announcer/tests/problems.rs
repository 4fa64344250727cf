use ferrolb_protocols::layer2::{self, MacAddr};

use super::*;
use crate::reason::Problem;

/// The problems as `object code`.
fn problems(host: &Host) -> Vec<String> {
    let problems = host.problems();
    let text = |problem: Problem| format!("{} {}", problem.about, problem.reason.code());
    problems.map(text).collect()
}

#[track_caller]
fn assert_problems(host: &Host, expected: &[&str]) {
    assert_eq!(problems(host), expected);
}

#[test]
fn endpoints_must_have_the_ports_of_the_service() {
    for (wanted, names, expected) in [
        ("", Some(""), false),
        ("https", Some("https"), false),
        ("https", None, false),
        ("https", Some("http"), true),
        ("", Some("postgresql"), true),
    ] {
        let mut host = Host::running();
        let Event::Change(Change::Endpoints(mut found)) = endpoints("web", &["a"]) else {
            unreachable!();
        };
        found.port_names = names.map(|name| [name.to_owned()].into_iter().collect());
        host.handle(Event::Change(Change::Endpoints(found)));
        let Event::Change(Change::Service(mut service)) = local("web", &["10.0.1.1"]) else {
            unreachable!();
        };
        service.port_names = vec![wanted.to_owned()];
        host.handle(Event::Change(Change::Service(service)));
        let expected: &[&str] = if expected {
            &["Service default/web no-port"]
        } else {
            &[]
        };
        assert_problems(&host, expected);
    }
}

#[test]
fn problems_of_the_network_last_until_they_are_solved() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.1.1"]));
    assert_problems(&host, &[]);
    let address = ip("10.0.1.1");
    let mac = MacAddr::new(2, 0, 0, 0, 0, 1);
    let interface = "eth0".to_owned();
    let conflict = layer2::Problem::AddressConflict {
        address,
        mac,
        interface: interface.clone(),
    };
    let on_host = layer2::Problem::AddressOnHost {
        address,
        interface: interface.clone(),
    };
    let strict_arp_off = layer2::Problem::StrictArpOff {
        addresses: vec![address],
        interfaces: vec![interface],
    };
    let no_carrier = |network: &str| layer2::Problem::NoCarrier {
        interface: "eth0".to_owned(),
        networks: [network.parse().unwrap()].into(),
    };
    host.handle(Event::Layer2(vec![no_carrier("172.17.0.0/16")]));
    assert_problems(&host, &[]);
    for (found, problem) in [
        (no_carrier("10.0.0.0/8"), "Node a no-carrier"),
        (conflict, "Service default/web address-conflict"),
        (on_host, "Service default/web address-on-host"),
        (strict_arp_off, "Node a strict-arp-off"),
    ] {
        host.handle(Event::Layer2(vec![found]));
        assert_problems(&host, &[problem]);
        host.handle(Event::Layer2(Vec::new()));
        assert_problems(&host, &[]);
    }
}

#[test]
fn service_with_policy_local_gets_the_event_about_strict_arp() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["a"]));
    host.handle(local("web", &["10.0.1.1"]));
    host.handle(Event::Layer2(vec![layer2::Problem::StrictArpOff {
        addresses: vec![ip("10.0.1.1")],
        interfaces: vec!["eth0".to_owned()],
    }]));
    assert_problems(
        &host,
        &[
            "Node a strict-arp-off",
            "Service default/web strict-arp-off",
        ],
    );
}

#[test]
fn only_node_may_use_its_own_address() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.1.1"]));
    host.handle(Event::Layer2(vec![layer2::Problem::AddressOnHost {
        address: ip("10.0.1.1"),
        interface: "eth0".to_owned(),
    }]));
    for (nodes, expected) in [
        (&["a"][..], &[][..]),
        (&["a", "b"], &["Service default/web address-on-host"]),
    ] {
        host.handle(speakers(nodes));
        assert_problems(&host, expected);
    }
}

#[test]
fn one_speaker_says_why_no_node_announces() {
    let problem = |code: &str| vec![format!("Service default/web {code}")];
    let mut host = Host::running();
    // 10.0.1.0 is this speaker's to report, 10.0.1.1 is b's.
    host.handle(speakers(&["a", "b"]));
    for (address, is_ours) in [("10.0.1.0", true), ("10.0.1.1", false)] {
        let mut expect = |event: Event, code: &str| {
            host.handle(event);
            let expected = if is_ours { problem(code) } else { Vec::new() };
            assert_eq!(problems(&host), expected, "{code}");
        };
        expect(cluster("web", &[address]), "no-endpoint");
        expect(endpoints("web", &["!a", "!b"]), "no-endpoint");
        expect(local("web", &[address]), "no-endpoint");
        expect(endpoints("web", &["c"]), "no-node");
        host.handle(endpoints("web", &["b"]));
        assert_problems(&host, &[]);
        host.handle(Event::Change(Change::ServiceDeleted(key("web"))));
        host.handle(Event::Change(Change::EndpointsDeleted(key("web"))));
    }
}

#[test]
fn status_that_the_configuration_does_not_allow_is_a_problem() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["a"]));
    for status in ["lb.example.com", "192.0.2.1"] {
        host.handle(cluster("web", &[status]));
        assert_problems(&host, &["Service default/web address-outside-pools"]);
    }
    host.handle(cluster("web", &["10.0.1.1"]));
    assert_problems(&host, &[]);
}

#[test]
fn terminating_pod_is_told_from_one_that_is_not_ready() {
    for (pods, is_terminating) in [(&["!a"][..], false), (&["~a"], true), (&["!a", "~b"], true)] {
        let mut host = Host::running();
        host.handle(speakers(&["a"]));
        host.handle(endpoints("web", pods));
        host.handle(cluster("web", &["10.0.1.1"]));
        assert_problems(&host, &["Service default/web no-endpoint"]);
        let message = host.problems().next().unwrap().message();
        assert_eq!(message.contains("terminating"), is_terminating, "{message}");
    }
}
