use ferrolb_protocols::memberlist::{Hosts, Metadata};

use super::holdings::{ANNOUNCED, HAS_RULE, RECEIVED};
use super::*;
use crate::config::settings::DEFAULT_HANDOVER_TIMEOUT;
use crate::view::{EndpointIps, ObjectKey};

mod counts;
mod other_interfaces;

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
        let (mut handover, nodes) = (Handover::new(now, name(node)), NodeTable::new(name(node)));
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

    fn set_cluster_size(&mut self, size: u8, successor: (Name, Metadata)) {
        let others = (3..=size).map(|node| (name(node), Metadata::default()));
        let members: BTreeMap<_, _> = others.chain([successor]).collect();
        self.nodes.set_speakers(members.clone());
        self.set_members(members);
        self.next_hop();
    }

    /// Lets a second pass in which the kernel has [`IP`] among the passed IPs or not. Returns whether handover has given up.
    fn gives_up(&mut self, has_passed: bool) -> bool {
        let traffic = Traffic {
            passed: has_passed.then_some(IP).into_iter().collect(),
            ..Traffic::default()
        };
        self.handover
            .compare_traffic(self.now, traffic, &self.nodes);
        self.handover.why_inactive().is_some()
    }

    /// Moves [`IP`] away or back after a pause. Returns whether this node then has a rule and gossips a holding, which must agree.
    fn move_after(&mut self, pause: Duration) -> bool {
        self.now += pause;
        self.handover.tick(self.now, &self.nodes, &OneService);
        let command = match self.handover.own.announces(IP) {
            true => Command::Withdraw(IP),
            false => Command::Announce(IP),
        };
        self.handover.follow(self.now, &command, &self.nodes);
        self.handover.update_next_hops(self.now, &self.nodes);
        let has_rule = !self.handover.successors.next_hops.is_empty();
        let holdings = self.handover.report().unwrap().holdings.unwrap();
        assert_eq!(holdings.contains_key(&IP), has_rule);
        has_rule
    }

    fn gap(&self) -> Option<String> {
        self.handover.gap(self.now, &self.nodes)
    }
}

/// A Service with [`IP`], and without EndpointSlices.
struct OneService;

impl Services for OneService {
    fn layer2_ips(&self) -> BTreeSet<IpAddr> {
        [IP].into()
    }

    fn is_assigned(&self, ip: IpAddr) -> bool {
        ip == IP
    }

    fn references(&self, is_wanted: impl Fn(IpAddr) -> bool) -> Vec<(IpAddr, ObjectReference)> {
        let service =
            ObjectReference::new("Service", &ObjectKey::new("default", "web"), &"".into());
        Vec::from_iter(is_wanted(IP).then_some((IP, service)))
    }

    fn backends(
        &self,
        is_wanted: impl Fn(IpAddr) -> bool,
        keep: Keep,
    ) -> BTreeMap<IpAddr, Arc<[IpAddr]>> {
        let kept = Backends::kept(None, keep, false).filter(|_| is_wanted(IP));
        kept.map(|kept| (IP, kept)).into_iter().collect()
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
    for (size, expected_seconds) in [(3, 15), (100, 19)] {
        let mut speaker = Speaker::new(1);
        speaker.set_cluster_size(size, holder(2, HAS_RULE));
        let seconds = (1..60).find(|_| speaker.gives_up(true));
        assert_eq!(seconds, Some(expected_seconds), "{size} nodes");
    }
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
        let next = speaker.next_hop().unwrap();
        assert!(speaker.handover.depends_on_link(address(2).addr()));
        assert_eq!(speaker.gap(), None);
        next
    };
    assert_eq!(probe(0, false), address(2).addr());
    assert_eq!(probe(4, false), address(2).addr());
    assert_eq!(probe(2, false), address(3).addr());
    assert_eq!(probe(1, false), address(3).addr());
    assert_eq!(probe(1, true), address(2).addr());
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

/// The drops begin at second 0. If packets have arrived until then, the successor confirms them for a while longer.
#[test]
fn single_client_with_backoff_is_reset_within_75_seconds_of_the_first_drop() {
    let small = (200..=3000).step_by(10).map(|timeout| (3, timeout));
    for (size, milliseconds) in small.chain([(100, 204)]) {
        let timeout = Duration::from_millis(milliseconds);
        let packets: Vec<Duration> = (0..12).map(|count| timeout * ((1 << count) - 1)).collect();
        for confirmed_for in [Duration::ZERO, TRAFFIC_TIMEOUT + 2 * SECOND] {
            let mut speaker = Speaker::new(1);
            let verdict_at = (0..300).map(|second| second * SECOND).find(|now| {
                let received = if *now < confirmed_for { RECEIVED } else { 0 };
                speaker.set_cluster_size(size, holder(2, HAS_RULE | received));
                let is_recent = |at: &Duration| (*at..*at + TRAFFIC_TIMEOUT).contains(now);
                speaker.gives_up(packets.iter().any(is_recent))
            });
            let reset_at = packets
                .iter()
                .find(|at| **at > verdict_at.unwrap())
                .unwrap();
            assert!(
                *reset_at <= 75 * SECOND,
                "{size} nodes, {timeout:?}: {reset_at:?}"
            );
        }
    }
}

#[test]
fn one_lost_packet_or_a_paused_speaker_is_no_evidence_of_a_filter() {
    let mut speaker = Speaker::new(1);
    speaker.set_cluster_size(3, holder(2, HAS_RULE));
    for second in 0..100 {
        // A pause of this speaker counts as one second.
        speaker.now += 20 * SECOND;
        assert!(!speaker.gives_up(second < TRAFFIC_TIMEOUT.as_secs()));
    }
    // Memberlist declares a paused successor dead after 8 s at the latest.
    for _ in 0..3 {
        speaker.set_cluster_size(3, holder(2, HAS_RULE | RECEIVED));
        assert!(!speaker.gives_up(true));
        speaker.set_cluster_size(3, holder(2, HAS_RULE));
        assert!((0..9).all(|_| !speaker.gives_up(true)));
    }
}

#[test]
fn packet_that_went_to_an_earlier_successor_is_no_evidence_of_a_filter() {
    let mut speaker = Speaker::new(1);
    speaker.set_cluster_size(2, holder(3, HAS_RULE | RECEIVED));
    assert!(!speaker.gives_up(true));
    speaker.set_cluster_size(2, holder(2, HAS_RULE));
    for second in 0..60 {
        assert!(!speaker.gives_up(second < TRAFFIC_TIMEOUT.as_secs()));
    }
    // The next packet arrives, and its report takes a while.
    assert!((0..3).all(|_| !speaker.gives_up(true)));
}

#[test]
fn ip_that_keeps_moving_has_no_rule_and_no_holding_until_it_rests() {
    let mut speaker = Speaker::new(1);
    speaker.set_members([holder(2, HAS_RULE)].into());
    let with_rule = (0..1000)
        .filter(|_| speaker.move_after(SECOND / 12))
        .count();
    assert_eq!(with_rule, 19);
    assert!((0..100).all(|_| !speaker.gives_up(true)));
    assert!(!speaker.move_after(55 * SECOND));
    assert!(speaker.move_after(60 * SECOND));
}

#[test]
fn ip_that_moves_every_two_seconds_keeps_its_handover() {
    let mut speaker = Speaker::new(1);
    speaker.set_members([holder(2, HAS_RULE)].into());
    assert!((0..10).all(|_| speaker.move_after(Duration::ZERO)));
    assert!((0..1000).all(|_| speaker.move_after(2 * SECOND)));
}

#[test]
fn overloaded_node_hands_a_thousand_ips_over_in_a_drain_its_undo_and_an_update() {
    let Speaker {
        mut handover, now, ..
    } = Speaker::new(1);
    let mut move_all = |is_announced| {
        for number in 0..1000 {
            let ip = std::net::Ipv4Addr::from_bits(0x0a01_0000 + number).into();
            handover.own.flapping.record_transaction(now);
            handover.own.set_announced(now, ip, is_announced);
        }
        handover.own.ips().filter(|ip| *ip != IP).count()
    };
    // The last two moves are those of a false alarm.
    for is_announced in [true, false].repeat(3) {
        assert_eq!(move_all(is_announced), 1000);
    }
    move_all(true);
    assert_eq!(move_all(false), 0);
}

#[test]
fn unready_pod_is_stuck_only_with_policy_local_and_current_endpoints() {
    let Speaker {
        mut handover,
        now: start,
        ..
    } = Speaker::new(1);
    let [stuck, later] = [1, 2].map(|host| IpAddr::from([10, 244, 0, host]));
    let unready = |ips: &[IpAddr]| EndpointIps {
        unready: ips.into(),
        ..EndpointIps::default()
    };
    let first = Backends::new(start, unready(&[stuck]), None);
    let backends = Backends::new(start + 20 * SECOND, unready(&[stuck, later]), Some(&first));
    let kept = |handover: &Handover, seconds: u32, is_local| {
        let keep = handover.keep(start + seconds * SECOND);
        Backends::kept(Some(&backends), keep, is_local)
            .unwrap()
            .to_vec()
    };

    assert_eq!(kept(&handover, 29, true), [stuck, later]);
    assert_eq!(kept(&handover, 30, true), [later]);
    assert_eq!(kept(&handover, 600, false), [stuck, later]);

    handover.set_endpoints_current(start + 10 * SECOND, false);
    assert_eq!(kept(&handover, 600, true), [stuck, later]);
    handover.set_endpoints_current(start + 600 * SECOND, true);
    assert_eq!(kept(&handover, 629, true), [stuck, later]);
    assert!(kept(&handover, 630, true).is_empty());
}
