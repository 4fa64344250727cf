//! The hold-down after a reboot, and its forwarding checks.

use super::*;
use crate::view::{InternalTraffic, Port};

/// A Service whose port identifies it in the checks.
fn with_port(port: u16) -> Service {
    Service {
        ports: vec![Port {
            protocol: "TCP".into(),
            port,
        }],
        ..service(&port.to_string(), &[&format!("10.0.1.{port}")])
    }
}

fn changed(service: Service) -> Event {
    Event::Change(Change::Service(Box::new(service)))
}

/// The running speaker of node `a` after a reboot. Each Service has pods on `nodes`.
fn rebooted(services: impl IntoIterator<Item = Service>, nodes: &[&str]) -> Speaker {
    let params = Params {
        node_name: "a".into(),
        has_just_booted: true,
        ..Params::default()
    };
    let mut speaker = Host::with(params).speaker;
    config(POOLS).apply(&mut speaker, start_of_time());
    speakers(&["a", "b"]).apply(&mut speaker, start_of_time());
    for service in services {
        endpoints(service.key.name(), nodes).apply(&mut speaker, start_of_time());
        changed(service).apply(&mut speaker, start_of_time());
    }
    Event::Start.apply(&mut speaker, start_of_time());
    speaker
}

fn is_held_down(speaker: &Speaker) -> bool {
    speaker.reboot.is_active(&speaker.announcer)
}

/// The port of the check that the speaker has requested.
fn requested_check(speaker: &mut Speaker) -> Option<u16> {
    std::iter::from_fn(|| speaker.outputs.pop_front()).find_map(|output| match output {
        Output::CheckForwarding(target) => Some(target.port()),
        _ => None,
    })
}

/// Lets every check fail after half a second, until the hold-down ends. Returns the time and the port of each check.
#[expect(clippy::disallowed_methods, reason = "the start of virtual time")]
fn fail_all_checks(speaker: &mut Speaker) -> Vec<(Duration, u16)> {
    let (start, mut elapsed) = (Instant::now(), Duration::ZERO);
    let mut checks = Vec::new();
    while is_held_down(speaker) {
        assert!(elapsed < Duration::from_secs(125), "{checks:?}");
        if elapsed.subsec_millis() == 0 {
            Event::Tick.apply(speaker, start + elapsed);
        }
        if let Some(port) = requested_check(speaker) {
            checks.push((elapsed, port));
            Event::ForwardingChecked(false).apply(speaker, start_of_time());
        }
        elapsed += Duration::from_millis(500);
    }
    checks
}

fn checked_ports(speaker: &mut Speaker) -> Vec<u16> {
    let checks = fail_all_checks(speaker).into_iter();
    let mut ports: Vec<u16> = checks.map(|(_, port)| port).collect();
    ports.sort_unstable();
    ports.dedup();
    ports
}

#[test]
fn backs_off_after_failed_checks() {
    let checks = fail_all_checks(&mut rebooted([with_port(1)], &["b"]));
    assert!((10..=25).contains(&checks.len()), "{checks:?}");
    // A node that starts to forward late still takes its IPs back soon.
    let longest = checks.windows(2).map(|pair| pair[1].0 - pair[0].0).max();
    assert!(longest <= Some(Duration::from_secs(10)), "{checks:?}");
}

#[test]
fn broken_services_do_not_delay_the_check_of_the_next() {
    let mut speaker = rebooted([1, 2, 3].map(with_port), &["b"]);
    for (port, works) in [(1, false), (2, false), (3, true)] {
        assert!(is_held_down(&speaker));
        assert_eq!(requested_check(&mut speaker), Some(port));
        Event::ForwardingChecked(works).apply(&mut speaker, start_of_time());
    }
    assert!(!is_held_down(&speaker));
    assert_eq!(requested_check(&mut speaker), None);
}

#[test]
fn never_checks_a_service_that_declines_probes() {
    let declining = |port| Service {
        declines_probes: true,
        ..with_port(port)
    };
    let mut speaker = rebooted([declining(1), with_port(2), with_port(3)], &["b"]);
    changed(declining(3)).apply(&mut speaker, start_of_time());
    assert_eq!(checked_ports(&mut speaker), [2]);

    assert!(!is_held_down(&rebooted([declining(1)], &["b"])));
}

#[test]
fn skips_services_whose_probes_may_not_leave_the_node() {
    use InternalTraffic::{Local, MayStayLocal, Spread};
    let services = [(1, Spread), (2, MayStayLocal), (3, Local)].map(|(port, traffic)| Service {
        internal_traffic: traffic,
        ..with_port(port)
    });
    let checked = |nodes| checked_ports(&mut rebooted(services.clone(), nodes));
    assert_eq!(checked(&["b"]), [1, 2]);
    assert_eq!(checked(&["a", "b"]), [1]);
    assert_eq!(checked(&["a"]), [0; 0]);
}
