//! Addresses that nodes and other hosts have.

use super::*;
use crate::reason::Reason;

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

#[test]
fn does_not_announce_address_of_a_host() {
    let mut host = Host::running();
    host.hosts.insert(ip(OURS), ROUTER);
    assert_eq!(assigned(&mut host, OURS), [].into());
    assert_eq!(
        host.speaker.news_of_hosts(),
        [(ip(OURS), Some(ROUTER))].into()
    );
    let problems: Vec<_> = host.speaker.problems().map(|it| it.reason).collect();
    assert!(
        matches!(problems[..], [Reason::AddressTaken { mac: ROUTER, .. }]),
        "{problems:?}"
    );
    // Until the host is gone.
    host.hosts.clear();
    for _ in 0..2 {
        host.handle(Event::AskAgain);
    }
    assert_eq!(host.addresses, [ip(OURS)].into());
    assert_eq!(host.speaker.news_of_hosts(), [].into());
}

#[test]
fn speaker_keeps_announcing_when_another_device_appears() {
    let mut host = Host::running();
    assert_eq!(assigned(&mut host, OURS), [ip(OURS)].into());
    host.hosts.insert(ip(OURS), ROUTER);
    for event in [
        endpoints("web", &["a", "b"]),
        speakers(&["a"]),
        Event::AskAgain,
    ] {
        host.handle(event);
        assert_eq!(host.addresses, [ip(OURS)].into());
    }
    let taken = Change::TakenAddresses([(ip(OURS), ROUTER)].into());
    host.handle(Event::Change(taken));
    assert_eq!(host.addresses, [ip(OURS)].into());
}

#[test]
fn address_of_a_host_is_not_tested() {
    let mut host = Host::running();
    assigned(&mut host, OURS);
    host.handle(speakers(&["b"]));
    let targets = |host: &Host| host.speaker.targets().map(|it| it.0).collect::<Vec<_>>();
    assert_eq!(targets(&host), [ip(OURS)]);
    let taken = Change::TakenAddresses([(ip(OURS), ROUTER)].into());
    host.handle(Event::Change(taken));
    assert!(targets(&host).is_empty());
}

/// The speaker that fails has asked before.
#[test]
fn takeover_does_not_ask() {
    let mut host = Host::running();
    let theirs = (1..50).map(|last| format!("10.0.1.{last}"));
    let theirs = theirs
        .into_iter()
        .find(|it| assigned(&mut host, it).is_empty())
        .unwrap();
    host.hosts.insert(ip(&theirs), ROUTER);
    host.handle(speakers(&["a"]));
    assert_eq!(host.addresses, [ip(&theirs)].into());
}

/// kube-proxy takes the ports of the address on all nodes, also if no node announces it.
#[test]
fn asks_for_service_without_endpoints() {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    host.hosts.insert(ip(OURS), ROUTER);
    host.handle(cluster("web", &[OURS]));
    assert_eq!(
        host.speaker.news_of_hosts(),
        [(ip(OURS), Some(ROUTER))].into()
    );
}

#[test]
fn only_the_node_with_an_address_announces_it() {
    for (node, announced) in [("a", true), ("b", false)] {
        for address in ["10.0.1.1", "10.0.1.2", "10.0.1.3", "10.0.1.4"] {
            let mut host = Host::running();
            let hosts = [(ip(address), node.into())];
            if node == "b" {
                host.handle(Event::Hosts(hosts.into()));
            } else {
                let Event::Change(Change::Node(mut own)) = super::node("a", true) else {
                    panic!("no Node");
                };
                own.addresses = vec![ip(address)];
                host.handle(Event::Change(Change::Node(own)));
            }
            assert_eq!(
                !assigned(&mut host, address).is_empty(),
                announced,
                "{address}"
            );
        }
    }
}
