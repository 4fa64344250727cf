use ferrolb_protocols::memberlist::{Host, State};
use ferrolb_protocols::random::Random;

use super::*;

const GOSSIP_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
const THIRD_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 3));
const EXTERNAL_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(198, 51, 100, 1));

#[derive(Clone, Copy)]
struct Settings {
    reports_dead_nodes: bool,
    has_pool: bool,
    is_on_link: bool,
}

impl Interest for Settings {
    fn reports_dead_nodes(&self) -> bool {
        self.reports_dead_nodes
    }

    fn depends_on_link(&self, _: IpAddr) -> bool {
        false
    }

    fn is_on_link(&self, _: IpAddr) -> bool {
        self.is_on_link
    }

    fn is_in_pool(&self, ip: IpAddr) -> bool {
        self.has_pool && ip == EXTERNAL_IP
    }
}

/// The table of node `a`, and how node `b` behaves.
struct Test {
    now: Instant,
    table: NodeTable,
    checks: Checks,
    settings: Settings,
    replies_to_ping: bool,
    has_open_kubelet: bool,
    /// Also while it does not reply to ping.
    replies_to_arp: bool,
    has_node: bool,
    /// Whether the speakers on `a` and `b` take part in heartbeats.
    fast_detection: [bool; 2],
    /// Whether a third node, `c`, replies to probes, or `None` if the cluster has only two nodes.
    third_node_replies: Option<bool>,
    started_checks: usize,
    link_probes: usize,
    kubelet_probes: usize,
}

impl Test {
    /// Node `b` has been a member for a while.
    #[expect(clippy::disallowed_methods, reason = "the start of virtual time")]
    fn new(replies_to_ping: bool) -> Self {
        let mut test = Self {
            now: Instant::now(),
            table: NodeTable::new("a".into()),
            checks: Checks::new(Random::seeded(1)),
            settings: Settings {
                reports_dead_nodes: true,
                has_pool: false,
                is_on_link: true,
            },
            replies_to_ping,
            has_open_kubelet: false,
            replies_to_arp: false,
            has_node: true,
            fast_detection: [true; 2],
            third_node_replies: None,
            started_checks: 0,
            link_probes: 0,
            kubelet_probes: 0,
        };
        test.set_state(State::Alive);
        test.pass(30_000);
        test
    }

    fn set_state(&mut self, state: State) {
        let metadata = Metadata {
            gossip_ip: Some(GOSSIP_IP),
            node_ips: Some([EXTERNAL_IP].into()),
            fast_detection: self.fast_detection[1],
            ..Metadata::default()
        };
        let own = Metadata {
            fast_detection: self.fast_detection[0],
            ..Metadata::default()
        };
        let member = (state == State::Alive).then(|| ("b".into(), metadata));
        let third = Metadata {
            gossip_ip: Some(THIRD_IP),
            ..Metadata::default()
        };
        let third = self.third_node_replies.map(|_| ("c".into(), third));
        let members = [("a".into(), own)]
            .into_iter()
            .chain(member)
            .chain(third)
            .collect();
        let host = Host {
            ip: GOSSIP_IP,
            state,
            suspected_for: Duration::ZERO,
            holdings: None,
        };
        let hosts = [("b".into(), host)].into();
        self.table.set_members(self.now, Some(members), &hosts);
    }

    fn pass(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds / 100 {
            for check in self.checks.poll(self.now, &self.table, &self.settings) {
                self.started_checks += 1;
                match check {
                    Check::Kernel(probe) if probe.ip == THIRD_IP => {
                        let has_replied = self.third_node_replies == Some(true);
                        self.table.kernel_probed(self.now, probe, has_replied);
                    }
                    Check::Kernel(probe) => {
                        let has_replied =
                            self.replies_to_ping || probe.is_full_set && self.has_open_kubelet;
                        self.table.kernel_probed(self.now, probe, has_replied);
                    }
                    Check::Node(name) if !self.has_node => self.table.node_is_gone(&name),
                    Check::Node(_) => {}
                    Check::Link(probe) => {
                        self.link_probes += 1;
                        let has_replied = self.replies_to_ping || self.replies_to_arp;
                        self.table.link_probed(self.now, probe.ip, has_replied);
                    }
                    Check::Kubelet(ip) => {
                        self.kubelet_probes += 1;
                        self.table.kubelet_probed(ip, self.has_open_kubelet);
                    }
                }
            }
            self.now += Duration::from_millis(100);
            self.table.expire(self.now, Duration::ZERO);
        }
    }

    fn is_dead_after(&mut self, milliseconds: u64) -> bool {
        self.pass(milliseconds);
        !self.checks.dead_nodes(self.now, &self.table).is_empty()
    }

    fn lacks_ping_after(&mut self, milliseconds: u64) -> bool {
        self.pass(milliseconds);
        !self
            .checks
            .nodes_without_ping(self.now, &self.table)
            .is_empty()
    }

    fn is_protected_after(&mut self, milliseconds: u64) -> bool {
        self.pass(milliseconds);
        self.table.ips_without_speaker().any(|ip| ip == EXTERNAL_IP)
    }
}

#[test]
fn node_is_dead_while_its_speaker_has_failed_and_its_kernel_is_silent() {
    let mut test = Test::new(true);
    test.replies_to_ping = false;
    assert!(!test.is_dead_after(60_000), "its speaker is alive");
    test.replies_to_ping = true;
    test.pass(20_000);

    test.replies_to_ping = false;
    test.set_state(State::Dead);
    assert!(!test.is_dead_after(0), "no probe has failed yet");
    assert!(test.is_dead_after(100) && test.is_dead_after(20_000));
    test.replies_to_ping = true;
    assert!(!test.is_dead_after(600));
    test.replies_to_ping = false;
    assert!(test.is_dead_after(600));
    test.set_state(State::Alive);
    assert!(!test.is_dead_after(0));
    test.set_state(State::Dead);
    assert!(!test.is_dead_after(0), "the earlier probe does not count");
}

#[test]
fn speaker_that_reaches_no_other_node_reports_none() {
    let mut test = Test::new(true);
    test.third_node_replies = Some(true);
    test.set_state(State::Alive);
    test.pass(30_000);

    (test.replies_to_ping, test.third_node_replies) = (false, Some(false));
    test.set_state(State::Dead);
    assert!(!test.is_dead_after(5_000));
    test.third_node_replies = Some(true);
    assert!(test.is_dead_after(600), "sooner than the next regular ping");
    test.third_node_replies = Some(false);
    assert!(test.is_dead_after(20_000), "one reply is enough");
}

#[test]
fn silence_counts_only_after_a_reply_and_if_the_kubelet_is_silent_too() {
    let mut test = Test::new(false);
    test.set_state(State::Dead);
    assert!(!test.is_dead_after(10_000));

    let mut test = Test::new(true);
    (test.replies_to_ping, test.has_open_kubelet) = (false, true);
    test.set_state(State::Dead);
    assert!(!test.is_dead_after(10_000));
}

#[test]
fn node_whose_speaker_has_left_is_dead_once_it_falls_silent() {
    for (fast_detection, tolerated) in [
        ([true, true], 1_900),
        ([true, false], 4_900),
        ([false, true], 4_900),
    ] {
        let mut test = Test::new(true);
        test.fast_detection = fast_detection;
        test.set_state(State::Alive);
        test.set_state(State::Left);
        assert!(!test.is_dead_after(10_000), "the kernel still replies");
        // A reply starts the time anew.
        for _ in 0..2 {
            test.replies_to_ping = false;
            assert!(!test.is_dead_after(tolerated), "{fast_detection:?}");
            test.replies_to_ping = true;
            assert!(!test.is_dead_after(1_000));
        }
        test.replies_to_ping = false;
        assert!(test.is_dead_after(tolerated + 800), "{fast_detection:?}");
        test.replies_to_ping = true;
        assert!(!test.is_dead_after(600));
    }
}

#[test]
fn ping_that_was_lost_before_the_exit_does_not_shorten_the_silence() {
    let mut test = Test::new(true);
    test.replies_to_ping = false;
    test.pass(25_000);
    test.set_state(State::Left);
    assert!(!test.is_dead_after(1_900));
    assert!(test.is_dead_after(800));
}

#[test]
fn node_that_falls_silent_long_after_its_speaker_has_left_is_neither_dead_nor_a_problem() {
    let mut test = Test::new(true);
    test.set_state(State::Left);
    assert!(!test.is_dead_after(61_000));
    test.replies_to_ping = false;
    assert!(!test.is_dead_after(10_000) && !test.lacks_ping_after(120_000));
    assert_eq!(test.table.rows().count(), 0);
}

#[test]
fn node_that_never_replied_to_ping_is_not_dead_after_its_speaker_has_left() {
    let mut test = Test::new(false);
    test.set_state(State::Left);
    assert!(!test.is_dead_after(30_000));
}

#[test]
fn nothing_is_checked_that_nothing_depends_on() {
    let mut test = Test::new(true);
    assert!(std::mem::take(&mut test.started_checks) > 0);
    (test.settings.reports_dead_nodes, test.replies_to_ping) = (false, false);
    test.set_state(State::Dead);
    assert!(!test.is_dead_after(30_000));
    assert_eq!(test.started_checks, 0);
}

#[test]
fn live_node_is_named_while_it_does_not_reply_to_ping() {
    let mut test = Test::new(true);
    for replies in [false, true] {
        test.replies_to_ping = replies;
        assert_eq!(test.lacks_ping_after(90_000), !replies);
    }
}

#[test]
fn node_without_a_speaker_keeps_all_its_ips_until_it_is_silent_or_deleted() {
    for is_deleted in [false, true] {
        let mut test = Test::new(true);
        test.settings.has_pool = true;
        test.set_state(State::Left);
        assert!(test.is_protected_after(600_000));
        (test.has_node, test.replies_to_ping) = (!is_deleted, is_deleted);
        assert_eq!(test.is_protected_after(6_000), !is_deleted);
        assert!(!test.is_protected_after(30_000));
    }
}

#[test]
fn node_on_the_same_link_is_alive_after_an_exit_while_it_replies_to_arp() {
    let mut test = Test::new(true);
    test.set_state(State::Left);
    test.pass(5_000);
    assert_eq!((test.link_probes, test.kubelet_probes), (0, 0));

    (test.replies_to_ping, test.replies_to_arp) = (false, true);
    assert!(!test.is_dead_after(20_000));
    assert_eq!(test.link_probes, 40, "two per second");
    test.replies_to_arp = false;
    assert!(!test.is_dead_after(1_500));
    assert!(test.is_dead_after(1_000));
    test.replies_to_arp = true;
    assert!(!test.is_dead_after(600));
}

#[test]
fn node_in_another_subnet_is_dead_after_an_exit_only_if_its_kubelet_replied_at_the_join() {
    let mut test = Test::new(true);
    test.settings.is_on_link = false;
    for (is_open, connections) in [(true, 1), (false, 3), (true, 1)] {
        (test.replies_to_ping, test.has_open_kubelet) = (true, is_open);
        test.set_state(State::Alive);
        test.pass(300_000);
        assert_eq!(std::mem::take(&mut test.kubelet_probes), connections);
        test.set_state(State::Left);
        (test.replies_to_ping, test.has_open_kubelet) = (false, false);
        assert_eq!(test.is_dead_after(10_000), is_open);
    }
    assert_eq!(test.link_probes, 0);
}
