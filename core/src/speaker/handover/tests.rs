use ferrolb_protocols::memberlist::{Hosts, Metadata};

use super::holdings::{ANNOUNCED, HAS_RULE};
use super::*;

const IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 100));
const SECOND: Duration = Duration::from_secs(1);

fn name(node: u8) -> Name {
    format!("node-{node}").into()
}

fn address(node: u8) -> IpNet {
    IpNet::new([10, 0, 0, node].into(), 24).unwrap()
}

/// An active speaker of a cluster with one pool, which announces [`IP`].
struct Speaker {
    handover: Handover,
    nodes: NodeTable,
    now: Instant,
}

impl Speaker {
    fn new(node: u8) -> Self {
        #[expect(clippy::disallowed_methods, reason = "only the start of virtual time")]
        let now = Instant::now();
        let (mut handover, nodes) = (Handover::new(name(node)), NodeTable::new(name(node)));
        handover.timeout = Some(3600 * SECOND);
        handover.pools = vec!["10.0.0.96/28".parse().unwrap()];
        let link = Link {
            index: 2,
            has_carrier: true,
        };
        handover.set_links([(address(node), link)].into());
        handover.activate();
        handover.follow(now, &Command::Announce(IP), &nodes);
        Self {
            handover,
            nodes,
            now,
        }
    }

    fn set_members(&mut self, members: BTreeMap<Name, Metadata>) {
        self.nodes
            .set_members(self.now, Some(members), &Hosts::new());
    }

    fn next_hop(&mut self) -> Option<IpAddr> {
        self.handover.invalidate();
        self.handover.update_next_hops(self.now, &self.nodes);
        self.handover
            .successors
            .next_hops
            .values()
            .next()
            .map(|hop| hop.address)
    }

    fn gap(&self) -> Option<String> {
        self.handover.gap(self.now, &self.nodes)
    }
}

/// A member with these flags for [`IP`].
fn holder(node: u8, flags: u32) -> (Name, Metadata) {
    let report = HandoverReport {
        addresses: [address(node)].into(),
        holdings: Some(Arc::new([(IP, flags)].into())),
    };
    let metadata = Metadata {
        handover: Some(report),
        ..Metadata::default()
    };
    (name(node), metadata)
}

#[test]
fn ring_visits_all_other_holders_before_one_without_a_rule() {
    for (owner, absent) in (1..=4).flat_map(|owner| (1..=4).map(move |absent| (owner, absent))) {
        if owner == absent {
            continue;
        }
        let mut members: BTreeMap<_, _> = (1..=4)
            .map(|node| {
                let announced = u32::from(node == owner) * ANNOUNCED;
                holder(node, announced | (u32::from(node != absent) * HAS_RULE))
            })
            .collect();
        let all = members.clone();
        members.remove(&name(absent));
        let mut path = vec![owner];
        for _ in 0..3 {
            let node = *path.last().unwrap();
            let mut speaker = Speaker::new(node);
            if node != owner {
                speaker
                    .handover
                    .follow(speaker.now, &Command::Withdraw(IP), &speaker.nodes);
            }
            speaker.set_members(all.clone());
            speaker.set_members(members.clone());
            let next = speaker.next_hop().unwrap();
            path.extend((1..=4).find(|node| address(*node).addr() == next));
        }
        assert_eq!(path.last(), Some(&absent), "{path:?}");
        assert_eq!(BTreeSet::from_iter(&path).len(), 4, "{path:?}");
    }
}

#[test]
fn restart_of_a_speaker_without_handover_leaves_the_gap() {
    let mut speaker = Speaker::new(1);
    speaker.set_members([holder(2, 0), (name(3), Metadata::default())].into());
    speaker.set_members([holder(2, 0)].into());
    speaker.now += 30 * SECOND;
    speaker.nodes.expire(speaker.now, 3600 * SECOND);
    assert!(speaker.gap().is_some_and(|gap| gap.contains("node-3")));
    speaker.set_members([holder(2, 0), holder(3, 0)].into());
    assert_eq!(speaker.gap(), None);
}

#[test]
fn pool_outside_the_subnets_of_the_nodes_is_a_gap() {
    let mut speaker = Speaker::new(1);
    speaker.handover.pools = vec!["192.0.2.0/28".parse().unwrap()];
    assert!(speaker.gap().is_some_and(|gap| gap.contains("192.0.2.0")));
}

#[test]
fn only_packets_that_never_arrive_are_evidence_of_a_filter() {
    let mut speaker = Speaker::new(1);
    let mut observe = |flags, has_passed: bool| {
        speaker.set_members([holder(2, flags)].into());
        assert_eq!(speaker.next_hop(), Some(address(2).addr()));
        let traffic = Traffic {
            passed: has_passed.then_some(IP).into_iter().collect(),
            ..Traffic::default()
        };
        speaker
            .handover
            .compare_traffic(speaker.now, traffic, &speaker.nodes);
        speaker.handover.why_inactive().cloned()
    };
    for second in 0..60 {
        let received = if second % 8 == 7 { RECEIVED } else { 0 };
        assert_eq!(observe(HAS_RULE | received, true), None);
    }
    // While many speakers start, the successor can wait long for this node's holdings.
    for _ in 0..60 {
        assert_eq!(observe(0, true), None);
    }
    // A client waits longer and longer between its retransmissions.
    let verdict = (0..60).find_map(|second| observe(HAS_RULE, second % 20 < 5));
    assert_eq!(verdict, Some(Inactive::Dropped(name(2))));
}

#[test]
fn verdict_about_a_filter_waits_longer_than_memberlist_in_a_cluster_of_any_size() {
    for (size, expected_seconds) in [(3, 11), (100, 19)] {
        let mut speaker = Speaker::new(1);
        let others = (3..=size).map(|node| (name(node), Metadata::default()));
        let members: BTreeMap<_, _> = others.chain([holder(2, HAS_RULE)]).collect();
        speaker.nodes.set_speakers(members.clone());
        speaker.set_members(members);
        speaker.next_hop();
        let seconds = (1..60).find(|_| {
            let traffic = Traffic {
                passed: [IP].into_iter().collect(),
                ..Traffic::default()
            };
            speaker
                .handover
                .compare_traffic(speaker.now, traffic, &speaker.nodes);
            speaker.handover.why_inactive().is_some()
        });
        assert_eq!(seconds, Some(expected_seconds), "{size} nodes");
    }
}

#[test]
fn announcing_node_counts_only_for_a_while_after_another_holder_has_appeared() {
    let mut speaker = Speaker::new(1);
    let mut count = |members: BTreeMap<Name, Metadata>| {
        speaker.now += 5 * SECOND;
        speaker.set_members(members);
        speaker.next_hop();
        speaker.handover.own.take_ips_to_count(speaker.now)
    };
    assert_eq!(count([].into()), None);
    assert_eq!(count([holder(2, 0)].into()), Some([IP].into()));
    assert_eq!(count([holder(2, HAS_RULE)].into()), Some([IP].into()));
    assert_eq!(count([holder(2, HAS_RULE)].into()), None);
}

#[test]
fn handover_is_inactive_if_its_addresses_do_not_fit_into_the_metadata() {
    let pools = "address-pools: [{name: all, protocol: layer2, addresses: [10.0.0.0/16]}]";
    let config = crate::config::parse::parse(pools).unwrap();
    let Speaker {
        mut handover, now, ..
    } = Speaker::new(1);
    for (vlans, expected) in [(20, None), (40, Some(&Inactive::MetadataFull))] {
        let link = |vlan: u8| {
            let address = IpNet::new([10, 0, vlan, 1].into(), 24).unwrap();
            (
                address,
                Link {
                    index: vlan.into(),
                    has_carrier: true,
                },
            )
        };
        handover.set_links((1..=vlans).map(link).collect());
        handover.configure(now, &config, Some(Metadata::default()));
        assert_eq!(handover.why_inactive(), expected);
    }
}

#[test]
fn rebooted_node_waits_for_the_holdings_of_members_with_handover() {
    let mut speaker = Speaker::new(1);
    let without_handover = (name(3), Metadata::default());
    let (holder_name, arrived) = holder(2, ANNOUNCED);
    let mut awaited = arrived.clone();
    awaited.handover.as_mut().unwrap().holdings = None;
    for (metadata, may_return) in [(awaited, false), (arrived, true)] {
        speaker.set_members([(holder_name.clone(), metadata), without_handover.clone()].into());
        let verdict = speaker
            .handover
            .prepare_for_return(speaker.now, &speaker.nodes);
        assert_eq!(verdict, may_return);
    }
}

#[test]
fn silent_holder_leaves_the_ring_until_it_replies_again() {
    let mut speaker = Speaker::new(1);
    speaker.set_members([holder(2, HAS_RULE), holder(3, HAS_RULE)].into());
    let mut probe = |seconds: u32, has_replied| {
        speaker.now += seconds * SECOND;
        speaker
            .nodes
            .link_probed(speaker.now, address(2).addr(), has_replied);
        speaker.handover.take_requests();
        let next = speaker.next_hop().unwrap();
        assert!(speaker.handover.depends_on_link(address(2).addr()));
        assert_eq!(speaker.gap(), None);
        let tickle = Request::TicklePassed(Passed::To([IP].into()));
        (next, speaker.handover.take_requests().contains(&tickle))
    };
    assert_eq!(probe(0, false), (address(2).addr(), false));
    assert_eq!(probe(4, false), (address(2).addr(), false));
    assert_eq!(probe(2, false), (address(3).addr(), true));
    assert_eq!(probe(1, false), (address(3).addr(), false));
    assert_eq!(probe(1, true), (address(2).addr(), true));
}

#[test]
fn backoff_starts_anew_after_a_success() {
    let Speaker {
        mut handover, now, ..
    } = Speaker::new(1);
    for _ in 0..10 {
        handover.fail(now, Inactive::NoTranslation);
    }
    handover.activate();
    handover.fail(now, Inactive::NoTranslation);
    assert!(matches!(handover.phase, Phase::Failed(_, at) if at == now + MIN_ACTIVATION_BACKOFF));
}
