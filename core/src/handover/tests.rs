use super::holdings::HAS_RULE;
use super::*;

const IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 100));
const SECOND: Duration = Duration::from_secs(1);

fn name(node: u8) -> Name {
    format!("node-{node}").into()
}

fn address(node: u8) -> IpNet {
    IpNet::new([10, 0, 0, node].into(), 24).unwrap()
}

/// An active speaker of a cluster with one pool.
fn speaker(node: u8, pool: &str) -> (Handover, Instant) {
    #[expect(clippy::disallowed_methods, reason = "only the start of virtual time")]
    let now = Instant::now();
    let mut handover = Handover::new(name(node));
    handover.timeout = Some(3600 * SECOND);
    handover.pools = vec![pool.parse().unwrap()];
    let link = Link {
        index: 2,
        has_carrier: true,
    };
    handover.set_links([(address(node), link)].into());
    handover.activate(now, &ConnectionCounts::new());
    (handover, now)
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

fn next_hop(handover: &mut Handover) -> Option<IpAddr> {
    handover.update_next_hops();
    handover.next_hops().values().next().copied()
}

#[test]
fn ring_visits_all_live_holders_before_one_whose_rules_have_expired() {
    for (owner, absent) in (1..=4).flat_map(|owner| (1..=4).map(move |absent| (owner, absent))) {
        if owner == absent {
            continue;
        }
        let mut members: BTreeMap<_, _> = (1..=4)
            .map(|node| holder(node, (u32::from(node == owner) * ANNOUNCED) | HAS_RULE))
            .collect();
        let all = members.clone();
        members.remove(&name(absent));
        let mut path = vec![owner];
        for _ in 0..3 {
            let node = *path.last().unwrap();
            let (mut handover, now) = speaker(node, "10.0.0.96/28");
            handover.follow(now, &Command::Announce(IP));
            if node != owner {
                handover.follow(now, &Command::Withdraw(IP));
            }
            handover.set_members(now, Some(&all));
            handover.set_members(now, Some(&members));
            handover.kernel_replied(now + RULE_TIMEOUT, address(absent).addr());
            handover.tick(now + RULE_TIMEOUT);
            let next = next_hop(&mut handover).unwrap();
            path.extend((1..=4).find(|node| address(*node).addr() == next));
        }
        assert_eq!(path.last(), Some(&absent), "{path:?}");
        assert_eq!(BTreeSet::from_iter(&path).len(), 4, "{path:?}");
    }
}

#[test]
fn restart_of_a_speaker_without_handover_leaves_the_gap() {
    let (mut handover, now) = speaker(1, "10.0.0.96/28");
    let others = BTreeMap::from([holder(2, 0)]);
    let mut all = others.clone();
    all.insert(name(3), Metadata::default());
    handover.set_members(now, Some(&all));
    handover.set_members(now, Some(&others));
    handover.tick(now + 30 * SECOND);
    assert!(handover.gap().is_some_and(|gap| gap.contains("node-3")));
    all.extend([holder(3, 0)]);
    handover.set_members(now + 31 * SECOND, Some(&all));
    assert_eq!(handover.gap(), None);
}

#[test]
fn pool_outside_the_subnets_of_the_nodes_is_a_gap() {
    let (handover, _) = speaker(1, "192.0.2.0/28");
    assert!(handover.gap().is_some_and(|gap| gap.contains("192.0.2.0")));
}

#[test]
fn only_packets_that_never_arrive_are_evidence_of_a_filter() {
    let (mut handover, now) = speaker(1, "10.0.0.96/28");
    handover.follow(now, &Command::Announce(IP));
    let mut observe = |flags, has_passed: bool| {
        handover.set_members(now, Some(&[holder(2, flags)].into()));
        assert_eq!(next_hop(&mut handover), Some(address(2).addr()));
        handover.observe(Traffic {
            passed: has_passed.then_some(IP).into_iter().collect(),
            ..Traffic::default()
        })
    };
    for second in 0..60 {
        let flags = if second % 8 == 7 { RECEIVED } else { 0 };
        assert_eq!(observe(flags, true), Ok(()));
    }
    // A client waits longer and longer between its retransmissions.
    let verdict = (0..60).find_map(|second| observe(0, second % 20 < 5).err());
    assert_eq!(verdict, Some(Inactive::Dropped(name(2))));
}

#[test]
fn announcing_node_counts_once_when_another_holder_appears() {
    let (mut handover, now) = speaker(1, "10.0.0.96/28");
    handover.follow(now, &Command::Announce(IP));
    let mut count = |members: BTreeMap<Name, Metadata>| {
        handover.set_members(now, Some(&members));
        handover.update_next_hops();
        handover.take_ips_to_count(now)
    };
    assert_eq!(count([].into()), None);
    assert_eq!(count([holder(2, 0)].into()), Some([IP].into()));
    assert_eq!(count([holder(2, HAS_RULE)].into()), None);
}
