//! Which conntrack entries count as open, which are deleted, and where a packet without an entry ends.

use std::net::Shutdown;

use ferrolb::net::handover;
use ferrolb::run::speaker::netfilter::{Linux, Netfilter as _};

use super::*;

impl Ring {
    /// The open connections through the first node, if these are the Service's endpoints.
    fn count(&self, backends: &[IpAddr]) -> u32 {
        let count = Count {
            ips: [self.ip(100)].into(),
            backends: [(self.ip(100), backends.into())].into(),
            ..Count::default()
        };
        self.nodes[0]
            .enter(|| count_connections(&count).unwrap())
            .values()
            .sum()
    }

    /// A pod behind a bridge of the first node, with the IP 10.32.0.2.
    fn add_pod(&self, bridge: &str) -> Namespace {
        let (node, pod) = (&self.nodes[0], Namespace::new("pod"));
        node.ip(&format!("link add {bridge} up type bridge"));
        node.ip(&format!("address add 10.32.0.1/24 dev {bridge}"));
        node.ip(&format!(
            "link add port type veth peer name eth0 netns {}",
            pod.name
        ));
        node.ip(&format!("link set port master {bridge} up"));
        pod.ip("link set eth0 up");
        pod.ip("address add 10.32.0.2/24 dev eth0");
        pod.ip("route add default via 10.32.0.1");
        pod
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn half_closed_connection_is_reset_when_its_pod_is_gone() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        ring.close();
        let [mut writer, server] = ring.connect(0);
        ring.move_to(1);
        server.shutdown(Shutdown::Write).unwrap();
        assert_eq!(writer.read(&mut [0]).unwrap(), 0);
        assert_eq!(ring.count(&[ring.ip(1)]), 1);
        assert_eq!(ring.count(&[]), 0);
        eventually("the writer is reset", || writer.write(b"x").is_err());
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn count_that_ends_connections_completes_only_after_their_clients_are_tickled() {
    const CONNECTIONS: u64 = 200;
    let ring = Ring::new(FAMILIES[0]);
    ring.move_to(0);
    let connect = |_| {
        (
            TcpStream::connect(ring.service()).unwrap(),
            ring.servers[0].accept().unwrap(),
        )
    };
    let _open: Vec<_> = ring
        .client
        .enter(|| (0..CONNECTIONS).map(connect).collect());
    let chain =
        "chain out { type filter hook output priority 0; ct state untracked counter drop; }";
    nft(&ring.nodes[0], &format!("table ip tickles {{ {chain}; }}"));
    let count = Count {
        backends: [(ring.ip(100), Arc::default())].into(),
        ..count_of(&[ring.ip(100)].into())
    };
    // The tickler stops at the end of this closure, as in a reboot.
    ring.nodes[0].enter(|| {
        let kernel = Linux::start(None, None).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        assert_eq!(
            runtime.block_on(kernel.count_connections(count)),
            Ok([].into())
        );
        assert!(kernel.work_done().steps > CONNECTIONS);
    });
    // A round has four segments for each connection.
    assert!(packets_in(&nft(&ring.nodes[0], "list table ip tickles")) >= 4 * CONNECTIONS);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn entry_that_has_closed_after_the_return_stays_unless_conntrack_hides_its_age() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        let node = &ring.nodes[0];
        let close = |port| {
            let [mut client, server] = ring.connect_from(port, 0);
            drop(server);
            assert_eq!(client.read(&mut [0]).unwrap(), 0);
        };
        close(4000);
        let count = count_of(&[ring.ip(100)].into());
        std::thread::sleep(Duration::from_millis(1500));
        close(4001);
        for (is_liberal, expected) in [("0", [false, true]), ("1", [false, false])] {
            node.write("net/netfilter/nf_conntrack_tcp_be_liberal", is_liberal);
            node.enter(|| count_connections(&count).unwrap());
            let exist = [4000, 4001].map(|port| has_entry(node, ring.ip(100), port));
            assert_eq!(exist, expected, "{}", family.table);
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn count_at_the_timeout_includes_the_connections_that_it_ends() {
    let ring = Ring::new(FAMILIES[0]);
    let _open = ring.connect(0);
    let ip = ring.ip(100);
    let last = Count {
        timed_out: [ip].into(),
        backends: [(ip, Arc::default())].into(),
        ..count_of(&[ip].into())
    };
    let counts = ring.nodes[0].enter(|| count_connections(&last).unwrap());
    assert_eq!(counts, [(ip, 1)].into());
    assert_eq!(ring.count(&[ring.ip(1)]), 0);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn handshake_that_another_node_has_completed_does_not_capture_the_connection() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        ring.close();
        ring.move_to(0);
        // Conntrack sees the SYN-ACK, but the client does not.
        let lost_reply =
            "chain out { type filter hook postrouting priority 0; tcp dport 4000 drop; }";
        nft(
            &ring.nodes[0],
            &format!("table inet fault {{ {lost_reply}; }}"),
        );
        ring.nodes[0].write("net/ipv4/tcp_synack_retries", "0");
        ring.send_segment([4000, PORT], SYN, 64);
        let mut connection = ring.connect_from(4000, 1);
        std::thread::sleep(Duration::from_millis(1100));
        assert_eq!(ring.count(&[ring.ip(1)]), 0);
        ring.move_to(0);
        exchange(&mut connection);
    }
}

/// The kernel lists many entries at once. The count pauses at the first connection that it ends, while the handshakes complete.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn overdue_handshake_that_completes_during_a_count_keeps_its_entry() {
    const PORTS: std::ops::Range<u16> = 4000..4010;

    for family in FAMILIES {
        let ring = Ring::new(family);
        let node = &ring.nodes[0];
        let _ended: Vec<_> = PORTS.map(|_| ring.connect(0)).collect();
        let lost_replies =
            "chain out { type filter hook postrouting priority 0; tcp flags syn drop; }";
        nft(node, &format!("table inet fault {{ {lost_replies}; }}"));
        let server = SocketAddr::new(ring.ip(1), PORT);
        let begin_handshake = |port| {
            let client = Socket::new(Domain::for_address(server), Type::STREAM, None).unwrap();
            client
                .bind(&SocketAddr::new(ring.ip(9), port).into())
                .unwrap();
            client.set_nonblocking(true).unwrap();
            client.connect(&server.into()).unwrap_err();
            client
        };
        let _clients: Vec<_> = ring.client.enter(|| PORTS.map(begin_handshake).collect());
        // This makes the entries look a minute old.
        node.write("net/netfilter/nf_conntrack_tcp_timeout_syn_recv", "120");

        let count = Count {
            backends: [(ring.ip(100), Arc::default())].into(),
            ..count_of(&[ring.ip(100), server.ip()].into())
        };
        let mut accepted = Vec::new();
        let complete_handshakes = |_| {
            if accepted.is_empty() {
                nft(node, "delete table inet fault");
                accepted.extend(PORTS.map(|_| ring.servers[0].accept().unwrap()));
            }
        };
        node.enter(|| {
            handover::count_connections(&count, &WorkMeter::default(), complete_handshakes).unwrap()
        });
        assert_eq!(accepted.len(), PORTS.len());
        for port in PORTS {
            assert!(
                has_entry(node, server.ip(), port),
                "{} {port}",
                family.table
            );
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn connections_of_local_pods_neither_count_nor_end_whatever_their_bridge_is_called() {
    for bridge in ["cni0", "weave"] {
        let ring = Ring::new(FAMILIES[0]);
        let _external = ring.connect(0);
        let pod = ring.add_pod(bridge);
        let client = pod.enter(|| TcpStream::connect_timeout(&ring.service(), TIMEOUT).unwrap());
        let mut internal = [client, ring.servers[0].accept().unwrap().0];
        assert_eq!(ring.count(&[ring.ip(1)]), 1, "{bridge}");
        assert_eq!(ring.count(&[]), 0, "{bridge}");
        // Without its entry, the server's data would not get the Service's IP as its source.
        internal.reverse();
        internal[1].set_read_timeout(Some(TIMEOUT)).unwrap();
        exchange(&mut internal);
    }
}

mod needs_vlan {
    use super::*;

    /// It needs no VLAN, but Debian's kernel, on which the tests with this name run.
    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn connection_in_a_flowtable_is_open() {
        let ring = Ring::new(FAMILIES[0]);
        let (node, pod) = (&ring.nodes[0], ring.add_pod("cni0"));
        let listener = pod.enter(|| TcpListener::bind(("0.0.0.0", PORT)).unwrap());
        nft(
            node,
            "insert rule ip proxy prerouting tcp dport 80 dnat to 10.32.0.2",
        );
        let flowtable = "flowtable flows { hook ingress priority 0; devices = { eth0 }; }";
        let chain = "chain offloading { type filter hook forward priority 0; ct state established flow add @flows; }";
        nft(
            node,
            &format!("table inet fast {{ {flowtable}; {chain}; }}"),
        );
        ring.move_to(0);
        let client = ring
            .client
            .enter(|| TcpStream::connect_timeout(&ring.service(), TIMEOUT).unwrap());
        let mut connection = [client, listener.accept().unwrap().0];
        exchange(&mut connection);
        let entries = node.exec("cat", &["/proc/net/nf_conntrack"]).stdout;
        assert!(String::from_utf8_lossy(&entries).contains("[OFFLOAD]"));
        assert_eq!(ring.count(&[[10, 32, 0, 2].into()]), 1);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn unknown_packet_ends_on_the_announcing_node_if_there_is_one() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        let mut own = ring.connect(0);
        for (port, is_withdrawn, passes) in [
            (4000, [true, true, false], 8),
            (4001, [true; 3], MAX_PASSES),
        ] {
            // This resets the counters.
            ring.close_with(is_withdrawn);
            ring.send_segment([port, PORT], ACK, 64);
            eventually("the packet is passed on", || ring.passed() >= passes.into());
            exchange(&mut own);
            assert_eq!(ring.passed(), u64::from(passes), "{}", family.table);
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn speaker_of_another_class_leaves_the_rules_alone() {
    let ring = Ring::new(FAMILIES[0]);
    let mut connection = ring.connect(0);
    ring.close();
    ring.move_to(1);
    let mut other = Rules::of_class(Some("example.com/other"));
    ring.nodes[1].enter(|| other.set_next_hops(&Arc::default()).unwrap());
    exchange(&mut connection);
    other.remove();
    exchange(&mut connection);
}

/// When an installation gets a class, its previous speaker leaves next hops in the table without a class.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn rules_of_a_class_come_before_those_of_its_predecessor() {
    let ring = Ring::new(FAMILIES[0]);
    let mut connection = ring.connect(0);
    let node = &ring.nodes[1];
    let ingress = Ingress {
        ip: ring.ip(100),
        interface: node.index("eth0"),
    };
    for (class, next) in [(Some("example.com/lb"), 1), (None, 3)] {
        let next_hops = Arc::new([(ingress, via(ring.ip(next)))].into());
        node.enter(|| Rules::of_class(class).set_next_hops(&next_hops).unwrap());
    }
    ring.move_to(1);
    exchange(&mut connection);
}
