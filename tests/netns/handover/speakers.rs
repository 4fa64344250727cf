//! Real speakers, kernels and clients, in IPv4 and IPv6 at once: the promises of `docs/handover.md`.
//!
//! The Services have the policy `Local`, so the ready pod decides which node announces. The nodes gossip on a network of their own.

use std::io::ErrorKind;
use std::net::Shutdown;
use std::thread::sleep;

use ferrolb_core::view::{DrainRequest, EndpointIps};
use ferrolb_protocols::memberlist::Status;
use socket2::{SockRef, TcpKeepalive};

use super::*;
use crate::lan::Lan;
use crate::latency;

mod endings;
mod idle;
mod reused_ports;
mod second_interface;

const CONFIG: &str =
    "address-pools: [{name: a, protocol: layer2, addresses: [10.0.1.0/28, 'fd10::100/124']}]";

/// The names and IPs of the Services. For both IPs, the nodes rank in the order of their numbers.
const SERVICES: [(&str, &str); 2] = [("v4", "10.0.1.7"), ("v6", "fd10::107")];

/// The node where the connections begin, and the one to which the IPs move.
const FORMER: usize = 0;
const NEXT: usize = 1;

/// Longer than the speakers wait for a silent holder, and for a confirmation of passed packets.
const ALL_VERDICTS: Duration = Duration::from_secs(20);

type Ends = [TcpStream; 2];

struct Cluster {
    lan: Lan,
    pods: Vec<Namespace>,
    servers: Vec<TcpListener>,
}

fn pod_ips(node: usize) -> [IpAddr; 2] {
    [format!("10.32.{node}.2"), format!("fd32:{node}::2")].map(|ip| ip.parse().unwrap())
}

/// Adds a pod to a node, and the rules of kube-proxy.
fn add_pod(node: &Namespace, index: usize) -> Namespace {
    let pod = Namespace::new("pod");
    node.ip(&format!(
        "link add cali0 up type veth peer name eth0 netns {}",
        pod.name
    ));
    pod.ip("link set eth0 up");
    let families = [
        ("ip", format!("10.32.{index}."), "/24", SERVICES[0].1),
        ("ip6", format!("fd32:{index}::"), "/64 nodad", SERVICES[1].1),
    ];
    for (table, subnet, prefix, ip) in families {
        node.ip(&format!("address add {subnet}1{prefix} dev cali0"));
        pod.ip(&format!("address add {subnet}2{prefix} dev eth0"));
        pod.ip(&format!("route add default via {subnet}1"));
        let rule = format!("{table} daddr {ip} tcp dport {PORT} dnat to {subnet}2;");
        let chains = ["prerouting", "output"]
            .map(|hook| format!("chain {hook} {{ type nat hook {hook} priority -100; {rule} }};"));
        nft(
            node,
            &format!("table {table} proxy {{ {} }}", chains.concat()),
        );
    }
    node.write("net/ipv4/ip_forward", "1");
    node.write("net/ipv6/conf/all/forwarding", "1");
    pod
}

impl Cluster {
    /// [`FORMER`] announces the IPs.
    fn new() -> Self {
        Self::with_settings("")
    }

    fn with_settings(settings: &str) -> Self {
        let mut lan = Lan::new(3, CONFIG);
        lan.settings += &format!("\n{settings}");
        lan.connect_again();
        lan.client.ip("address add fd10::250/64 dev eth1 nodad");
        let mut pods = Vec::new();
        for (index, node) in lan.nodes.iter().enumerate() {
            let address = format!("address add fd10::{}/64 dev eth1 nodad", index + 1);
            node.namespace.ip(&address);
            pods.push(add_pod(&node.namespace, index));
        }
        let listen = |pod: &Namespace| pod.enter(|| TcpListener::bind(("::", PORT)).unwrap());
        let servers = pods.iter().map(listen).collect();
        // Any translated IP can stand in for the cluster IP.
        lan.api_service = Some(SocketAddr::new(SERVICES[0].1.parse().unwrap(), PORT + 1));
        for (index, node) in lan.nodes.iter().enumerate() {
            let rule = format!("tcp dport {} dnat to 10.32.{index}.1", PORT + 1);
            nft(&node.namespace, &format!("add rule ip proxy output {rule}"));
            let drop = format!(
                "type filter hook input priority 0; tcp dport {} drop;",
                PORT + 1
            );
            nft(
                &node.namespace,
                &format!("add chain ip proxy input {{ {drop} }}"),
            );
        }
        for index in 0..3 {
            lan.start(index);
        }
        lan.agree();
        let mut cluster = Self { lan, pods, servers };
        for (name, ip) in SERVICES {
            cluster.lan.serve(name, ip, true);
        }
        cluster.move_to(FORMER, &[FORMER]);
        cluster
    }

    /// Makes the pod on one node the only ready one, and waits until the client sends its packets there.
    fn move_to(&mut self, node: usize, running: &[usize]) {
        self.set_pods(&[node], running, &[]);
        self.wait_until_sent_to(node);
    }

    /// The lists have the nodes whose pod is ready, is ready or terminating, and is neither.
    fn set_pods(&mut self, ready: &[usize], working: &[usize], unready: &[usize]) {
        let [working, unready] = [working, unready].map(|nodes| {
            ferrolb_core::ip::list(nodes.iter().flat_map(|node| pod_ips(*node)).collect())
        });
        let ips = EndpointIps { working, unready };
        let name_of = |node: &usize| self.lan.nodes[*node].name.clone();
        let ready: Vec<String> = ready.iter().map(name_of).collect();
        for (name, _) in SERVICES {
            self.lan
                .set_endpoints_with_ips(name, [&ready, &[]], Some(ips.clone()));
        }
    }

    fn wait_until_sent_to(&self, node: usize) {
        let mac = format!("02:00:00:00:01:0{}", node + 1);
        for (_, ip) in SERVICES {
            eventually("the client has the node's MAC address", || {
                // The first packet makes the client resolve the IP.
                let ping = ["-c1", "-W0.1", ip];
                self.lan.client.exec("ping", &ping);
                self.lan.client.neighbour(ip).contains(&mac)
            });
        }
    }

    /// Opens so many connections in each IP family, from the client or from a node, to the pod on `node`.
    fn connect_from(&self, client: &Namespace, node: usize, count: usize) -> Vec<Ends> {
        let connect = |ip: &str| {
            let service = SocketAddr::new(ip.parse().unwrap(), PORT);
            let client = TcpStream::connect_timeout(&service, TIMEOUT).unwrap();
            let ends = [client, self.servers[node].accept().unwrap().0];
            for end in &ends {
                end.set_read_timeout(Some(TIMEOUT)).unwrap();
            }
            ends
        };
        let ips = SERVICES.iter().flat_map(|(_, ip)| vec![*ip; count]);
        client.enter(|| ips.map(connect).collect())
    }

    /// Opens connections through [`FORMER`], and moves the IPs to [`NEXT`]. The clients send nothing after the move.
    fn with_quiet_subscribers(count: usize) -> (Self, Vec<Ends>) {
        let mut cluster = Self::new();
        let connections = cluster.connect_from(&cluster.lan.client, FORMER, count);
        cluster.move_to(NEXT, &[FORMER, NEXT]);
        for node in [FORMER, NEXT] {
            cluster.wait_for_next_hops(node);
        }
        (cluster, connections)
    }

    /// The same, but each client has acknowledged one message since the move.
    fn with_subscribers(count: usize) -> (Self, Vec<Ends>) {
        let (cluster, mut connections) = Self::with_quiet_subscribers(count);
        publish(&mut connections);
        (cluster, connections)
    }

    fn wait_until_holdings_are_known(&self) {
        let speaker = self.lan.nodes[NEXT].speaker.as_ref().unwrap();
        eventually("the former node gossips that it holds the IPs", || {
            let holdings = speaker.gossip.hosts().borrow()["node-1"].holdings.clone();
            holdings.is_some_and(|holdings| holdings.len() == SERVICES.len())
        });
    }

    /// The first gossip about a new IP can come later than its move.
    fn wait_for_next_hops(&self, node: usize) {
        for table in ["ip", "ip6"] {
            let list = format!("list map {table} ferrolb-handover next");
            eventually("the node has a next hop", || {
                nft(self.node(node), &list).contains("elements")
            });
        }
    }

    fn node(&self, index: usize) -> &Namespace {
        &self.lan.nodes[index].namespace
    }

    /// Adds a rule that drops packets in a hook of a node.
    fn drop_on(&self, node: usize, hook: &str, condition: &str) {
        let chain =
            format!("chain {hook} {{ type filter hook {hook} priority 0; {condition} drop; }}");
        nft(self.node(node), &format!("table inet fault {{ {chain}; }}"));
    }

    fn crash(&mut self, node: usize) {
        self.lan.cut_from_clients(node);
        self.lan.cut(node);
    }

    fn assert_handover_stays_on(&self) {
        for node in &self.lan.nodes {
            let warnings = node.events.warnings();
            let has_failed = warnings
                .iter()
                .any(|(reason, _)| *reason == "HandoverFailed");
            assert!(!has_failed, "{warnings:?}");
            assert!(nft(&node.namespace, "list tables").contains("ferrolb-handover"));
        }
    }
}

/// Sends each client a message, and waits until its reply has arrived. No packet is in flight afterwards that could cause a reset.
fn publish(connections: &mut [Ends]) {
    for [client, server] in connections {
        server.write_all(b"x").unwrap();
        client.read_exact(&mut [0]).unwrap();
        client.write_all(b"x").unwrap();
        server.read_exact(&mut [0]).unwrap();
    }
    // Linux delays an ACK by up to 200 ms.
    sleep(Duration::from_millis(300));
}

fn keep_publishing(connections: &mut [Ends], time: Duration) {
    let start = Instant::now();
    while start.elapsed() < time {
        publish(connections);
    }
}

/// Each client sends one byte, which its TCP retransmits with backoff until it is acknowledged.
fn send_requests(connections: &mut [Ends]) {
    for [client, _] in connections {
        client.write_all(b"x").unwrap();
    }
}

/// The clients send nothing more, and have no timeout of their own.
#[track_caller]
fn assert_reset(connections: Vec<Ends>, case: &str, since: Instant, limit: u64) {
    // A server that is dropped would close its connection.
    let (clients, _servers): (Vec<_>, Vec<_>) = connections
        .into_iter()
        .map(|[client, server]| (client, server))
        .unzip();
    for mut client in clients {
        client
            .set_read_timeout(Some(Duration::from_secs(limit) + TIMEOUT))
            .unwrap();
        let result = std::io::copy(&mut client, &mut std::io::sink());
        let kind = result.map_err(|error| error.kind());
        assert_eq!(kind, Err(ErrorKind::ConnectionReset), "{case}");
    }
    latency::check(case, since.elapsed(), Duration::from_secs(limit));
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn lagging_download_is_reset_when_its_pod_exits() {
    let (mut cluster, mut downloads) = Cluster::with_quiet_subscribers(3);
    for [_, server] in &mut downloads {
        // This is more than the client's buffer takes.
        SockRef::from(&*server)
            .set_send_buffer_size(1 << 20)
            .unwrap();
        server.set_nonblocking(true).unwrap();
        while server.write(&[0; 1 << 16]).is_ok() {}
        // The FIN waits behind the data.
        server.shutdown(Shutdown::Write).unwrap();
    }
    cluster.pods[FORMER].ip("link set eth0 down");
    // The client reads what it has got, and its last window updates reach no pod.
    for [client, _] in &mut downloads {
        client.set_nonblocking(true).unwrap();
        let end = std::io::copy(client, &mut std::io::sink()).unwrap_err();
        assert_eq!(end.kind(), ErrorKind::WouldBlock);
        client.set_nonblocking(false).unwrap();
    }
    let exited_at = Instant::now();
    cluster.move_to(NEXT, &[NEXT]);
    assert_reset(downloads, "the pod of a download exits", exited_at, 15);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn quiet_subscribers_are_reset_before_the_former_node_is_off() {
    let (mut cluster, subscribers) = Cluster::with_quiet_subscribers(3);
    cluster.lan.shut_down(FORMER);
    cluster.crash(FORMER);
    assert_reset(
        subscribers,
        "shutdown of the former node",
        Instant::now(),
        1,
    );
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn quiet_subscribers_are_reset_before_the_announcing_node_is_off() {
    let mut cluster = Cluster::new();
    let subscribers = cluster.connect_from(&cluster.lan.client, FORMER, 3);
    let names: Vec<String> = cluster
        .lan
        .nodes
        .iter()
        .map(|node| node.name.clone())
        .collect();
    for (name, _) in SERVICES {
        cluster.lan.set_endpoints(name, &names, &[]);
    }
    cluster.wait_until_holdings_are_known();
    cluster.lan.shut_down(FORMER);
    cluster.crash(FORMER);
    assert_reset(subscribers, "shutdown of a node", Instant::now(), 1);
}

/// The former node leaves the ring within 10 s. Linux retransmits after 6.4, 13 and 26 s, and then after 52 s.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn clients_that_send_are_reset_when_the_former_node_crashes() {
    let (mut cluster, mut connections) = Cluster::with_subscribers(3);
    let crashed_at = Instant::now();
    cluster.crash(FORMER);
    send_requests(&mut connections);
    assert_reset(connections, "the former node crashes", crashed_at, 14);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn readers_with_keepalive_are_reset_when_the_former_node_crashes() {
    let (mut cluster, subscribers) = Cluster::with_subscribers(3);
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(1))
        .with_interval(Duration::from_secs(1))
        .with_retries(100);
    for [client, _] in &subscribers {
        SockRef::from(client).set_tcp_keepalive(&keepalive).unwrap();
    }
    let crashed_at = Instant::now();
    cluster.crash(FORMER);
    assert_reset(
        subscribers,
        "a crash, with a keepalive each second",
        crashed_at,
        11,
    );
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn clients_that_send_are_reset_when_the_former_node_freezes() {
    let (mut cluster, mut connections) = Cluster::with_subscribers(3);
    let frozen_at = Instant::now();
    // The kernel still replies to all probes.
    cluster.drop_on(FORMER, "output", "th dport 7946");
    cluster.drop_on(FORMER, "input", "th dport 7946");
    cluster.drop_on(FORMER, "output", "th sport 7946");
    cluster.pods[FORMER].ip("link set eth0 down");
    send_requests(&mut connections);
    cluster.lan.terminate(FORMER);
    assert_reset(connections, "the former node freezes", frozen_at, 28);
}

/// Drops the packets that [`NEXT`] passes on.
fn guard_source_ips(cluster: &Cluster) {
    for source in ["ip saddr 10.0.0.250", "ip6 saddr fd10::250"] {
        cluster.drop_on(NEXT, "postrouting", &format!("oifname eth1 {source}"));
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn first_packet_behind_a_source_guard_is_reset_a_minute_after_the_speaker_has_exited() {
    let (mut cluster, mut connections) = Cluster::with_quiet_subscribers(3);
    guard_source_ips(&cluster);
    cluster.lan.terminate(FORMER);
    let exited_at = Instant::now();
    sleep(Duration::from_secs(62));
    send_requests(&mut connections);
    assert_reset(connections, "source guard without a speaker", exited_at, 65);
}

/// The former node still confirms the earlier packets when the drops begin.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn single_client_with_backoff_is_reset_when_a_source_guard_begins_to_drop() {
    let (cluster, mut connections) = Cluster::with_subscribers(1);
    connections.truncate(1);
    guard_source_ips(&cluster);
    let dropped_at = Instant::now();
    send_requests(&mut connections);
    assert_reset(connections, "a source guard begins to drop", dropped_at, 75);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn clients_behind_a_source_guard_are_reset_when_handover_gives_up() {
    let (cluster, mut connections) = Cluster::with_quiet_subscribers(3);
    guard_source_ips(&cluster);
    let dropped_at = Instant::now();
    send_requests(&mut connections);
    assert_reset(connections, "source guard", dropped_at, 28);
    eventually("the speaker reports the filter", || {
        let warnings = cluster.lan.nodes[NEXT].events.warnings();
        warnings
            .iter()
            .any(|(reason, _)| *reason == "HandoverFailed")
    });
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn clients_that_send_are_reset_and_handover_stays_on_when_an_uplink_fails_with_a_carrier() {
    let (mut cluster, mut subscribers) = Cluster::with_subscribers(3);
    let failed_at = Instant::now();
    cluster.lan.hub.ip(&format!("link set q{FORMER} nomaster"));
    // These packets are passed on, and the live speaker confirms none of them.
    send_requests(&mut subscribers);
    assert_reset(subscribers, "an uplink fails", failed_at, 28);
    sleep(ALL_VERDICTS.saturating_sub(failed_at.elapsed()));
    cluster.assert_handover_stays_on();

    cluster
        .lan
        .hub
        .ip(&format!("link set q{FORMER} master br1"));
    let mut later = cluster.connect_from(&cluster.lan.client, NEXT, 1);
    cluster.move_to(FORMER, &[FORMER, NEXT]);
    cluster.wait_for_next_hops(FORMER);
    publish(&mut later);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn connections_survive_a_firewall_that_drops_ping() {
    let (cluster, mut connections) = Cluster::with_subscribers(1);
    for node in [FORMER, NEXT] {
        cluster.drop_on(node, "input", "icmp type echo-request");
        cluster.drop_on(node, "input", "icmpv6 type echo-request");
    }
    keep_publishing(&mut connections, ALL_VERDICTS);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn connections_survive_the_deletion_of_the_former_nodes_handover_table() {
    let (cluster, mut connections) = Cluster::with_subscribers(1);
    for table in ["ip", "ip6"] {
        nft(
            cluster.node(FORMER),
            &format!("delete table {table} ferrolb-handover"),
        );
    }
    keep_publishing(&mut connections, ALL_VERDICTS);
    cluster.assert_handover_stays_on();
}

/// `nftables.service` does that in a reload. kube-proxy restores its rules only at its next full sync.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn flush_of_the_former_nodes_ruleset_breaks_only_the_connections_through_that_node() {
    let (cluster, mut broken) = Cluster::with_subscribers(1);
    let mut healthy = cluster.connect_from(&cluster.lan.client, NEXT, 1);
    nft(cluster.node(FORMER), "flush ruleset");
    send_requests(&mut broken);
    keep_publishing(&mut healthy, Duration::from_secs(3));
    for [_, server] in &mut broken {
        server.set_nonblocking(true).unwrap();
        assert!(server.read(&mut [0]).is_err(), "the request has arrived");
    }
    cluster.wait_for_next_hops(FORMER);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn handover_follows_changes_of_loose_tracking() {
    let cluster = Cluster::new();
    let observer = cluster.lan.nodes[NEXT].speaker.as_ref().unwrap();
    for (value, is_active) in [("1", true), ("0", false), ("1", true)] {
        let node = cluster.node(FORMER);
        node.write("net/netfilter/nf_conntrack_tcp_loose", value);
        eventually("the speaker gossips the state of handover", || {
            matches!(
                &*observer.gossip.status().borrow(),
                Status::Members(members) if members["node-1"].handover.is_some() == is_active
            )
        });
    }
}

/// As in a blue-green release, the pods are in no EndpointSlice of the Service any more.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn start_of_a_speaker_leaves_half_closed_connections_alone_that_never_moved() {
    let mut cluster = Cluster::new();
    let mut connections = cluster.connect_from(&cluster.lan.client, FORMER, 1);
    connections.extend(cluster.connect_from(cluster.node(NEXT), NEXT, 1));
    for [client, server] in &mut connections {
        client.shutdown(Shutdown::Write).unwrap();
        assert_eq!(server.read(&mut [0]).unwrap(), 0);
    }
    cluster.move_to(FORMER, &[]);
    for node in [FORMER, NEXT] {
        cluster.lan.terminate(node);
        cluster.lan.start(node);
        cluster.lan.agree();
    }
    // A speaker counts every second after its start.
    sleep(Duration::from_secs(3));
    for [client, server] in &mut connections {
        server.write_all(b"x").unwrap();
        client.read_exact(&mut [0]).unwrap();
    }
}

/// An Endpoints object omits terminating pods.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn no_connection_is_given_up_without_endpoint_slices() {
    let (mut cluster, mut connections) = Cluster::with_subscribers(1);
    let ready = [cluster.lan.nodes[NEXT].name.clone()];
    for (name, _) in SERVICES {
        cluster.lan.set_endpoints(name, &ready, &[]);
    }
    keep_publishing(&mut connections, Duration::from_secs(4));
}
