//! Addresses that nodes and other hosts have.

use super::*;
use crate::ip_conflicts::Records;
use crate::reason::{self};

const ROUTER: MacAddr = MacAddr(2, 0, 0, 0, 0, 1);

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// The announced addresses of a speaker on node `a` after a Service got an address.
fn assigned(host: &mut Host, address: &str) -> BTreeSet<IpAddr> {
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &[address]));
    host.addresses.clone()
}

/// Node `a` announces it if both live.
const OURS: &str = "10.0.1.1";

fn entry(address: &str) -> Event {
    let records = Records {
        taken: [(ip(address), Reply::Device(ROUTER))].into(),
        ..Records::default()
    };
    Event::Change(Change::IpConflicts(Some(Box::new(records))))
}

fn requesting(address: &str) -> Event {
    let Event::Change(Change::Service(mut service)) = cluster("web", &[address]) else {
        panic!("no Service");
    };
    service.load_balancer_ip = address.to_owned();
    Event::Change(Change::Service(service))
}

#[test]
fn ip_of_a_device_is_announced_when_the_device_is_gone() {
    for service in [cluster("web", &[OURS]), requesting(OURS)] {
        let mut host = Host::running();
        host.hosts.insert(ip(OURS), ROUTER);
        host.handle(endpoints("web", &["a"]));
        host.handle(service);
        let problems: Vec<_> = host.problems().map(|problem| problem.reason).collect();
        let owners: Vec<_> = problems
            .iter()
            .map(|reason| {
                reason
                    .get::<reason::AddressTaken>()
                    .map(|taken| taken.owner)
            })
            .collect();
        assert_eq!(owners, [Some(Reply::Device(ROUTER))]);
        assert_eq!(host.addresses, [].into());
        assert!(host.speaker.conflicts.is_awaited(ip(OURS)));
        host.handle(Event::Probed(vec![(ip(OURS), ProbeResult::NoReply)]));
        assert_eq!(host.addresses, [ip(OURS)].into());
    }
}

#[test]
fn speaker_keeps_announcing_when_another_device_appears() {
    let mut host = Host::running();
    assert_eq!(assigned(&mut host, OURS), [ip(OURS)].into());
    host.hosts.insert(ip(OURS), ROUTER);
    for event in [
        endpoints("web", &["a", "b"]),
        speakers(&["a"]),
        Event::Probed(vec![(ip(OURS), ProbeResult::Reply(Reply::Device(ROUTER)))]),
        entry(OURS),
        // A second Service with the same IP does not make it new.
        cluster("shared", &[OURS]),
        endpoints("shared", &["a"]),
        Event::Change(Change::ServiceDeleted(ObjectKey::new("default", "web"))),
    ] {
        host.handle(event);
        assert_eq!(host.addresses, [ip(OURS)].into());
    }
}

#[test]
fn ip_with_an_entry_gets_no_reachability_probe() {
    let mut host = Host::running();
    assigned(&mut host, OURS);
    host.handle(speakers(&["b"]));
    let targets = |host: &Host| {
        crate::speaker::reporting::reachability_targets(
            &host.speaker.announcer,
            &host.speaker.conflicts,
        )
        .map(|(ip, _)| ip)
        .collect::<Vec<_>>()
    };
    assert_eq!(targets(&host), [ip(OURS)]);
    host.handle(entry(OURS));
    assert!(targets(&host).is_empty());
}

#[test]
fn update_does_not_announce_what_the_previous_release_withheld() {
    for is_device_there in [true, false] {
        let mut host = Host::new("a");
        host.hosts
            .extend(is_device_there.then_some((ip(OURS), ROUTER)));
        let objects = [config(POOLS), speakers(&["a"]), endpoints("web", &["a"])];
        for event in objects
            .into_iter()
            .chain([requesting(OURS), entry(OURS), Event::Start])
        {
            host.handle(event);
        }
        assert_eq!(host.addresses.is_empty(), is_device_there);
    }
}

/// The speaker that fails has asked before.
#[test]
fn takeover_does_not_ask() {
    let mut host = Host::running();
    let theirs = (1..50).map(|last| format!("10.0.1.{last}"));
    let theirs = theirs
        .into_iter()
        .find(|address| assigned(&mut host, address).is_empty())
        .unwrap();
    host.hosts.insert(ip(&theirs), ROUTER);
    host.handle(speakers(&["a"]));
    assert_eq!(host.addresses, [ip(&theirs)].into());
}

#[test]
fn takeover_probes_an_ip_that_has_an_entry() {
    for is_device_there in [true, false] {
        let mut host = Host::running();
        let theirs = (1..50)
            .map(|last| format!("10.0.1.{last}"))
            .find(|address| assigned(&mut host, address).is_empty())
            .unwrap();
        host.hosts
            .extend(is_device_there.then_some((ip(&theirs), ROUTER)));
        host.handle(entry(&theirs));
        host.handle(speakers(&["a"]));
        assert_eq!(host.addresses.is_empty(), is_device_there);
    }
}
