//! One cluster of FerroLB's speakers and HashiCorp's memberlist, configured as MetalLB 0.12 does.
//!
//! The Go node is built by tests/interop/build. Most of the time the tests wait:
//! `cargo test --test interop -- memberlist:: --ignored --test-threads=16`.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use ferrolb::net::memberlist::Counters;
use ferrolb_protocols::memberlist::{Claim, Key, Message, Status};

use crate::latency;
use crate::log;
use crate::namespace;
mod nodes;

use namespace::{Namespace, ip};
use nodes::{Go, HASHED_SECRET, LONG_SECRET, Ours, wait_until};

const SECRET: &str = "AAECAwQFBgcICQoLDA0ODw";

/// With and without `METALLB_ML_SECRET_KEY`.
const SECRETS: [&str; 2] = [SECRET, ""];

/// Memberlist suspects a member for this long before it declares it dead.
const SUSPICION: Duration = Duration::from_secs(4);

/// The limit for a change that gossip spreads, without a suspicion.
const GOSSIP: Duration = Duration::from_secs(2);

/// An address for each node of these tests.
fn address() -> SocketAddr {
    use std::sync::atomic::{AtomicU16, Ordering};
    static NEXT: AtomicU16 = AtomicU16::new(1);
    let [high, low] = NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    SocketAddr::from((Ipv4Addr::new(127, 77, high, low), 7946))
}

/// Waits until all nodes see these members; returns how long it took.
fn all_see(ours: &[&Ours], go: &[&Go], names: &[&str]) -> Duration {
    let names: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let start = Instant::now();
    for node in ours {
        wait_until(|| node.members() == names, || node.state());
    }
    for node in go {
        wait_until(|| node.members() == names, || node.state());
    }
    start.elapsed()
}

/// Checks that all nodes see these members for `time`.
fn all_keep_seeing(ours: &[&Ours], go: &[&Go], names: &[&str], time: Duration) {
    let names: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let start = Instant::now();
    while start.elapsed() < time {
        for node in ours {
            assert_eq!(node.members(), names, "{}", node.state());
        }
        for node in go {
            assert_eq!(node.members(), names, "{}", node.state());
        }
        std::thread::sleep(Duration::from_millis(250));
    }
}

/// A cluster of one node of each kind.
fn pair(secret: &str) -> (Ours, Go) {
    let ours = Ours::start(secret, "ours", address(), &[]);
    let go = Go::start(secret, "go", address(), &[ours.address()]);
    all_see(&[&ours], &[&go], &["go", "ours"]);
    (ours, go)
}

fn assert_healthy(ours: &Ours) {
    let Counters {
        dropped,
        memberlist,
    } = ours.counters();
    assert_eq!(dropped.iter().sum::<u64>(), 0, "{}", ours.state());
    let failures = (memberlist.probes_failed, memberlist.suspicions);
    assert_eq!(failures, (0, 0), "{}", ours.state());
}

#[test]
#[ignore = "needs Go's memberlist: run by tests/run"]
fn mixed_cluster_is_stable_for_a_minute() {
    std::thread::scope(|scope| {
        for secret in SECRETS {
            scope.spawn(move || {
                let (first, go) = pair(secret);
                let second = Ours::start(secret, "ours-2", address(), &[go.address()]);
                let other = Go::start(secret, "go-2", address(), &[first.address()]);
                let (ours, all_go) = ([&first, &second], [&go, &other]);
                let names = ["go", "go-2", "ours", "ours-2"];
                all_see(&ours, &all_go, &names);
                all_keep_seeing(&ours, &all_go, &names, Duration::from_secs(65));
                for node in ours {
                    assert_healthy(node);
                    assert!(node.counters().memberlist.heartbeat_peers_reliable == 1);
                }
                for node in all_go {
                    assert_eq!(node.warnings(), [""; 0], "{}", node.state());
                }
            });
        }
    });
}

#[test]
#[ignore = "needs Go's memberlist: run by tests/run"]
fn mixed_cluster_works_over_ipv6() {
    let addresses = ["[::1]:17946", "[::1]:17947"].map(|address| address.parse().unwrap());
    let ours = Ours::start(SECRET, "ours", addresses[0], &[]);
    let go = Go::start(SECRET, "go", addresses[1], &[addresses[0]]);
    let names = ["go", "ours"];
    all_see(&[&ours], &[&go], &names);
    all_keep_seeing(&[&ours], &[&go], &names, Duration::from_secs(5));
    assert_healthy(&ours);
}

/// Load can only lengthen the detection, so the lower limit holds on any machine.
fn detects_after_a_suspicion(stop_and_wait: impl FnOnce()) {
    let start = Instant::now();
    stop_and_wait();
    let elapsed = start.elapsed();
    assert!(elapsed >= SUSPICION, "{elapsed:?}");
    latency::check("detection", elapsed, 3 * SUSPICION);
}

mod timed {
    use super::*;

    #[test]
    #[ignore = "needs Go's memberlist: run by tests/run"]
    fn both_detect_a_dead_node() {
        std::thread::scope(|scope| {
            for secret in [SECRET, "", LONG_SECRET, HASHED_SECRET] {
                scope.spawn(move || {
                    let (ours, go) = pair(secret);
                    detects_after_a_suspicion(|| {
                        drop(go);
                        all_see(&[&ours], &[], &["ours"]);
                    });
                });
                scope.spawn(move || {
                    let (ours, go) = pair(secret);
                    detects_after_a_suspicion(|| {
                        drop(ours);
                        all_see(&[], &[&go], &["go"]);
                    });
                });
            }
        });
    }

    #[test]
    #[ignore = "needs Go's memberlist: run by tests/run"]
    fn go_node_accepts_deaths_detected_by_heartbeats() {
        let (first, go) = pair(SECRET);
        let second = Ours::start(SECRET, "ours-2", address(), &[go.address()]);
        let third = Ours::start(SECRET, "ours-3", address(), &[go.address()]);
        let names = ["go", "ours", "ours-2", "ours-3"];
        all_see(&[&first, &second, &third], &[&go], &names);
        for node in [&first, &second] {
            let reliable = || node.counters().memberlist.heartbeat_peers_reliable;
            wait_until(|| reliable() == 2, || node.state());
        }
        drop(third);
        let took = all_see(&[&first, &second], &[&go], &["go", "ours", "ours-2"]);
        latency::check("death", took, GOSSIP);
        let failures = |node: &Ours| node.counters().memberlist.heartbeat_failures;
        wait_until(
            || failures(&first) + failures(&second) > 0,
            || first.state(),
        );
    }

    #[test]
    #[ignore = "needs Go's memberlist: run by tests/run"]
    fn node_can_be_upgraded_and_downgraded() {
        std::thread::scope(|scope| {
            for secret in [SECRET, "", LONG_SECRET, HASHED_SECRET] {
                for leaves in [true, false] {
                    scope.spawn(move || replace(secret, leaves));
                }
            }
        });
    }
}

/// Replaces a Go node by ours and the other way round, with the same name and address. `leaves`: the old node is not killed.
fn replace(secret: &str, leaves: bool) {
    let (ours, go) = pair(secret);
    let peers = [ours.address(), go.address()];
    let names = ["go", "node", "ours"];
    let at = address();
    let old = Go::start(secret, "node", at, &peers);
    all_see(&[&ours], &[&go, &old], &names);
    if leaves {
        old.terminate();
        let took = all_see(&[&ours], &[&go], &["go", "ours"]);
        latency::check("Go's leave", took, GOSSIP);
    }
    drop(old);
    let new = Ours::start(secret, "node", at, &peers);
    let took = all_see(&[&ours, &new], &[&go], &names);
    latency::check("upgrade", took, GOSSIP);
    // A suspicion about the old node must not remove the new one.
    all_keep_seeing(&[&ours, &new], &[&go], &names, 2 * SUSPICION);
    if leaves {
        new.leave();
        let took = all_see(&[&ours], &[&go], &["go", "ours"]);
        latency::check("our leave", took, GOSSIP);
    }
    drop(new);
    let old = Go::start(secret, "node", at, &peers);
    // Until then, `ours` expects heartbeats of the node, and may declare it dead.
    let heartbeat_peers = || ours.counters().memberlist.heartbeat_peers;
    wait_until(|| heartbeat_peers() == 0, || ours.state());
    let took = all_see(&[&ours], &[&go, &old], &names);
    latency::check("downgrade", took, GOSSIP);
    all_keep_seeing(&[&ours], &[&go, &old], &names, 2 * SUSPICION);
}

#[test]
#[ignore = "needs Go's memberlist: run by tests/run"]
fn paused_go_node_rejoins() {
    let (ours, go) = pair(SECRET);
    go.signal("STOP");
    all_see(&[&ours], &[], &["ours"]);
    go.signal("CONT");
    all_see(&[&ours], &[&go], &["go", "ours"]);
}

#[test]
#[ignore = "needs Go's memberlist: run by tests/run"]
fn both_refute_false_claims() {
    let (ours, go) = pair(SECRET);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let key = Key::from_secret(SECRET.as_bytes()).unwrap();
    let claim = |node: &str, incarnation| Claim {
        node: node.into(),
        incarnation,
        from: "unknown".into(),
    };
    let refutations =
        || ours.counters().memberlist.refutations + go.log_with("Refuting").len() as u64;
    for ((message, to), count) in [
        // Go passes the claim on to ours.
        (Message::Suspect(claim("ours", 1)), go.address()),
        (Message::Suspect(claim("go", 5)), ours.address()),
        (Message::Dead(claim("ours", 9)), ours.address()),
    ]
    .into_iter()
    .zip(1..)
    {
        let nonce = [u8::try_from(count).unwrap(); 12];
        let packet = key.encrypt(nonce, &[], &message.encode());
        socket.send_to(&packet, to).unwrap();
        wait_until(|| refutations() == count, || go.state());
    }
    all_keep_seeing(&[&ours], &[&go], &["go", "ours"], Duration::from_secs(6));
    assert_eq!(ours.counters().memberlist.refutations, 2);
    assert_eq!(go.log_with("Refuting").len(), 1, "{}", go.state());
}

#[test]
#[ignore = "needs Go's memberlist: run by tests/run"]
fn nodes_with_different_keys_do_not_join() {
    std::thread::scope(|scope| {
        for (our_secret, go_secret) in [(SECRET, "another"), (SECRET, ""), ("", SECRET)] {
            scope.spawn(move || {
                let go = Go::start(go_secret, "go", address(), &[]);
                let ours = Ours::start(our_secret, "ours", address(), &[go.address()]);
                wait_until(|| ours.status() == Status::Isolated, || ours.state());
                go.join(ours.address());
                let has_dropped = || ours.counters().dropped.iter().sum::<u64>() > 0;
                wait_until(has_dropped, || ours.state());
                assert_eq!(go.members(), BTreeSet::from(["go".to_owned()]));
            });
        }
    });
}

/// A bridge with hosts 10.77.0.1, 10.77.0.2 ...
struct Lan {
    _bridge: Namespace,
    hosts: Vec<Namespace>,
}

fn host_address(host: usize) -> SocketAddr {
    let last = u8::try_from(host + 1).unwrap();
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 77, 0, last)), 7946)
}

impl Lan {
    fn new(hosts: usize) -> Self {
        let bridge = Namespace::new("hub");
        bridge.ip("link add br0 type bridge forward_delay 0");
        bridge.ip("link set br0 up");
        let hosts = (0..hosts)
            .map(|i| {
                let host = Namespace::new("host");
                ip(&format!(
                    "link add name eth0 netns {} type veth peer name p{i} netns {}",
                    host.name, bridge.name
                ));
                bridge.ip(&format!("link set p{i} master br0 up"));
                host.ip("link set eth0 up");
                host.ip(&format!("addr add {}/24 dev eth0", host_address(i).ip()));
                host
            })
            .collect();
        Self {
            _bridge: bridge,
            hosts,
        }
    }

    fn ours(&self, host: usize, name: &str) -> Ours {
        let start = || Ours::start(SECRET, name, host_address(host), &[host_address(0)]);
        self.hosts[host].enter(start)
    }

    fn go(&self, host: usize, name: &str) -> Go {
        let namespace = Some(self.hosts[host].name.as_str());
        Go::start_in(
            namespace,
            SECRET,
            name,
            host_address(host),
            &[host_address(0)],
        )
    }

    /// Drops all packets between two hosts, or only UDP.
    fn block(&self, one: usize, other: usize, only_udp: bool) {
        for (from, to) in [(one, other), (other, one)] {
            let (host, to) = (&self.hosts[from], host_address(to).ip());
            let via = if only_udp {
                "10.77.0.200".parse().unwrap()
            } else {
                to
            };
            host.ip(&format!(
                "neigh replace {via} lladdr 02:00:00:00:00:ee dev eth0 nud permanent"
            ));
            if only_udp {
                host.ip(&format!("route add {to} via {via} dev eth0 table 100"));
                // 17 is UDP. Its name needs /etc/protocols, which a minimal Debian lacks.
                host.ip(&format!("rule add ipproto 17 to {to} lookup 100"));
            }
        }
    }
}

#[test]
#[ignore = "needs root and Go's memberlist: run by tests/run"]
fn speakers_relay_pings_for_go_nodes() {
    let lan = Lan::new(5);
    let ours = [lan.ours(0, "a"), lan.ours(1, "b"), lan.ours(2, "c")];
    let go = [lan.go(3, "go"), lan.go(4, "go-2")];
    let (ours, go) = (ours.each_ref(), go.each_ref());
    let names = ["a", "b", "c", "go", "go-2"];
    all_see(&ours, &go, &names);
    lan.block(3, 4, false);
    all_keep_seeing(&ours, &go, &names, Duration::from_secs(15));
    for node in go {
        assert!(!node.log_with("Failed UDP ping: go").is_empty());
        assert!(node.log_with("Suspect").is_empty(), "{}", node.state());
    }
}

#[test]
#[ignore = "needs root and Go's memberlist: run by tests/run"]
fn members_stay_alive_over_tcp_if_udp_is_blocked() {
    let lan = Lan::new(2);
    let (ours, go) = (lan.ours(0, "ours"), lan.go(1, "go"));
    all_see(&[&ours], &[&go], &["go", "ours"]);
    let log = log::Log::of_all_threads();
    lan.block(0, 1, true);
    let is_reported = || log.find("memberWithoutUDP", "go").is_some();
    wait_until(is_reported, || ours.state());
    all_keep_seeing(&[&ours], &[&go], &["go", "ours"], Duration::from_secs(12));
    assert!(go.log_with("Suspect").is_empty(), "{}", go.state());
}
