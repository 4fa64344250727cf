//! An isolated speaker on node `a`, and a node `b` that may be in another subnet.

use ferrolb_protocols::layer2::interfaces::LocalNetwork;

use super::*;
use crate::reason::NodeReason;
use crate::speaker::MoveCause;

const LAN: &str = "10.0.0.0/16";
const MANAGEMENT: &str = "192.0.2.0/24";
const NEAR: &str = "10.0.200.2";
const DISTANT: &str = "198.51.100.2";

/// Each subnet is on an interface of its own.
fn subnets(subnets: &[&str]) -> Event {
    let interface =
        |(index, subnet): (usize, &&str)| (format!("eth{index}"), [subnet.parse().unwrap()].into());
    Event::LocalNetwork(LocalNetwork {
        subnets: subnets.iter().enumerate().map(interface).collect(),
        ..LocalNetwork::default()
    })
}

/// Both pods are Ready. `ips` are those of the pods on `b`.
fn pods(ips: &[&str]) -> Event {
    let of_b = ips.iter().map(|address| ("b".into(), ip(address)));
    Event::Change(Change::Speakers(Some(SpeakerPods {
        ips: of_b.chain([("a".into(), ip("10.0.200.1"))]).collect(),
        ..SpeakerPods::ready_on(["a", "b"])
    })))
}

/// A speaker without memberlist, and a Service for which the hash elects `b`.
fn with_service(events: impl IntoIterator<Item = Event>) -> Host {
    let mut host = Host::running();
    host.handle(endpoints("web", &["a", "b"]));
    host.handle(cluster("web", &[&won_by("b", &["a"])]));
    for event in events {
        host.handle(event);
    }
    host
}

fn announces(host: &Host) -> bool {
    !host.addresses.is_empty()
}

#[test]
fn node_comes_last_only_if_its_pod_is_known_to_be_in_none_of_the_subnets() {
    for (own, pod_ips, is_distant) in [
        (&[LAN][..], &[DISTANT][..], true),
        (&[LAN, MANAGEMENT], &[DISTANT], true),
        (&[LAN, "2001:db8::/64"], &["2001:db8:1::2"], true),
        (&[LAN], &[NEAR], false),
        (&[LAN, MANAGEMENT], &["192.0.2.2"], false),
        (&[LAN], &[NEAR, "10.244.0.7"], false),
        (&[LAN], &["2001:db8:1::2"], false),
        (&[], &[DISTANT], false),
        (&[LAN], &[], false),
    ] {
        for first in 0..3 {
            let mut events = [subnets(own), pods(pod_ips), member_list(None)];
            events.rotate_left(first);
            let host = with_service(events);
            assert_eq!(announces(&host), is_distant, "{own:?} {pod_ips:?} {first}");
        }
    }
}

#[test]
fn speakers_in_one_subnet_share_the_ips_although_their_pods_are_in_another() {
    let mut host = with_service([subnets(&[MANAGEMENT]), pods(&["192.0.2.2"])]);
    host.handle(member_list(None));
    assert!(!announces(&host));
    host.handle(cluster("web", &[&won_by("a", &["b"])]));
    assert!(announces(&host), "a node is never distant from itself");
}

#[test]
fn no_node_is_distant_with_members_or_without_memberlist() {
    let mut host = with_service([subnets(&[LAN]), pods(&[DISTANT])]);
    assert!(!announces(&host));
    host.handle(member_list(None));
    assert!(announces(&host));
    host.handle(members(&["a", "b"]));
    assert!(!announces(&host));
}

#[test]
fn link_that_goes_down_makes_no_node_distant() {
    let mut host = with_service([subnets(&[LAN, MANAGEMENT]), pods(&[NEAR])]);
    for event in [
        member_list(None),
        subnets(&[MANAGEMENT]),
        // The pod is replaced meanwhile.
        pods(&[]),
        subnets(&[MANAGEMENT, "172.17.0.0/16"]),
        pods(&[NEAR]),
    ] {
        host.handle(event);
        assert!(!announces(&host));
    }
}

#[test]
fn former_subnet_without_a_speaker_is_forgotten() {
    let host = with_service([
        member_list(None),
        subnets(&[LAN, "198.51.100.0/24"]),
        subnets(&[LAN]),
        pods(&[DISTANT]),
    ]);
    assert!(announces(&host));
}

#[test]
fn distant_node_keeps_a_local_service_until_a_pod_is_ready_here() {
    let mut host = with_service([
        local("web", &[&won_by("b", &["a"])]),
        endpoints("web", &["b"]),
        subnets(&[LAN]),
        pods(&[DISTANT]),
        member_list(None),
    ]);
    assert!(!announces(&host));
    let explanation = host.speaker.explain(&key("web")).unwrap();
    assert_eq!(explanation.candidates, ["b".into()]);
    assert_eq!(explanation.others, [("a".into(), NodeReason::NoEndpoint)]);

    host.pass(10);
    host.handle(endpoints("web", &["a", "b"]));
    assert!(announces(&host));
    host.speaker.publish(host.now);
    let explanation = host.speaker.explain(&key("web")).unwrap();
    assert_eq!(explanation.others, [("b".into(), NodeReason::Distant)]);
    let (_, moves) = explanation.moves;
    let from = &moves.last().unwrap().from;
    assert_eq!(*from, Some(("b".into(), MoveCause::PodReady)));
}

#[test]
fn pool_is_not_blamed_while_a_distant_node_may_serve_the_ip() {
    let address = won_by("a", &["b"]);
    let mut host = with_service([subnets(&[MANAGEMENT]), pods(&[NEAR]), member_list(None)]);
    let own = [MANAGEMENT.parse().unwrap()].into();
    host.speaker.set_networks(host.now, &own);
    assert!(announces(&host));
    assert_eq!(host.problems().count(), 0);

    host.handle(local("web", &[&address]));
    host.handle(endpoints("web", &["a"]));
    let codes = host
        .problems()
        .map(|problem| problem.reason.code().as_str());
    assert_eq!(Vec::from_iter(codes), ["outside-networks"]);
}
