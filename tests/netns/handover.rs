//! The rules of connection handover on real kernels: which packets are passed on, and how often.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb::net::handover::{Rules, WorkMeter, check};
use ferrolb_core::speaker::handover::{
    ConnectionCounts, Count, ENOUGH_PASSES, Inactive, Ingress, MAX_PASSES, NextHop, NextHops,
};
use socket2::{Domain, Protocol, Socket, Type};

use crate::world::{Namespace, TIMEOUT, eventually};

mod entries;
mod other_interfaces;
mod speakers;
mod table;
mod vpn;

const PORT: u16 = 80;

const FIN: u8 = 0x01;
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

#[derive(Clone, Copy)]
struct Family {
    table: &'static str,
    subnet: &'static str,
    prefix: u8,
}

const FAMILIES: [Family; 2] = [
    Family {
        table: "ip",
        subnet: "172.31.0.",
        prefix: 24,
    },
    Family {
        table: "ip6",
        subnet: "fd31::",
        prefix: 64,
    },
];

/// The interface that has a node's IP.
#[derive(Clone, Copy)]
enum Uplink {
    Plain,
    Vlan,
    VlanOnBond,
}

/// A client, and three nodes that translate the load balancer IP to a server of their own.
struct Ring {
    family: Family,
    client: Namespace,
    nodes: Vec<Namespace>,
    servers: Vec<TcpListener>,
}

fn nft(node: &Namespace, command: &str) -> String {
    let output = node.exec("nft", &[command]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The value of the first counter in a listing of `nft`.
fn packets_in(listing: &str) -> u64 {
    let (_, rest) = listing.split_once("counter packets ").unwrap();
    rest.split(' ').next().unwrap().parse().unwrap()
}

/// Whether a node has a conntrack entry for a connection to this IP from this port.
fn has_entry(node: &Namespace, ip: IpAddr, client_port: u16) -> bool {
    let (ip, port) = (ip.to_string(), client_port.to_string());
    let output = node.exec(
        "conntrack",
        &["-L", "-d", &ip, "-p", "tcp", "--sport", &port],
    );
    assert!(output.status.success(), "{output:?}");
    !output.stdout.is_empty()
}

/// The number of nftables transactions that a node has had.
fn transactions(node: &Namespace) -> u32 {
    const NETLINK_NETFILTER: i32 = 12;
    // A netlink header with the type NFT_MSG_GETGEN and the flag NLM_F_REQUEST, and an empty netfilter header.
    let request = [
        &20_u32.to_ne_bytes()[..],
        &0x0a10_u16.to_ne_bytes(),
        &1_u16.to_ne_bytes(),
        &[0; 12],
    ];
    let protocol = Some(NETLINK_NETFILTER.into());
    let mut socket =
        node.enter(|| Socket::new(libc::AF_NETLINK.into(), Type::RAW, protocol).unwrap());
    socket.write_all(&request.concat()).unwrap();
    let mut reply = [0; 256];
    assert!(socket.read(&mut reply).unwrap() >= 28);
    u32::from_be_bytes(reply[24..28].try_into().unwrap())
}

fn via(address: IpAddr) -> NextHop {
    NextHop {
        address,
        is_withdrawn: false,
        is_default: false,
    }
}

/// Counts in the namespace of the calling thread. No tickle ACKs follow.
fn count_connections(count: &Count) -> Result<ConnectionCounts, Inactive> {
    ferrolb::net::handover::count_connections(count, &WorkMeter::default(), drop)
}

fn count_of(ips: &BTreeSet<IpAddr>) -> Count {
    Count {
        ips: ips.clone(),
        closed_before: ips.iter().map(|ip| (*ip, Instant::now())).collect(),
        ..Count::default()
    }
}

impl Ring {
    fn new(family: Family) -> Self {
        Self::on(Uplink::Plain, family)
    }

    /// The client's IP is on `lan`, and each node's on `eth0`.
    fn on(uplink: Uplink, family: Family) -> Self {
        let Family {
            table,
            subnet,
            prefix,
        } = family;
        let client = Namespace::new("client");
        client.unfilter_bridges();
        let switch = if let Uplink::Plain = uplink {
            client.ip("link add lan type bridge");
            "lan"
        } else {
            client.ip("link add switch up type bridge");
            client.ip("link add lan link switch type vlan id 7");
            "switch"
        };
        client.ip("link set lan up");
        client.ip(&format!("address add {subnet}9/{prefix} dev lan"));
        let nodes: Vec<Namespace> = (0..3).map(|_| Namespace::new("node")).collect();
        for (number, node) in (1..).zip(&nodes) {
            let (nic, upper_links): (&str, &[&str]) = match uplink {
                Uplink::Plain => ("eth0", &[]),
                Uplink::Vlan => ("nic", &["set nic up", "add eth0 link nic type vlan id 7"]),
                Uplink::VlanOnBond => (
                    "nic",
                    &[
                        "add bond0 type bond mode active-backup",
                        "set nic master bond0",
                        "set bond0 up",
                        "add eth0 link bond0 type vlan id 7",
                    ],
                ),
            };
            let peer = format!("{nic} address 02:00:00:00:00:0{number} netns {}", node.name);
            client.ip(&format!("link add port{number} type veth peer name {peer}"));
            client.ip(&format!("link set port{number} master {switch} up"));
            for command in upper_links {
                node.ip(&format!("link {command}"));
            }
            node.ip("link set eth0 up");
            node.ip(&format!("address add {subnet}{number}/{prefix} dev eth0"));
            node.write("net/ipv4/ip_forward", "1");
            node.write("net/ipv6/conf/all/forwarding", "1");
            let rule =
                format!("{table} daddr {subnet}100 tcp dport {PORT} dnat to {subnet}{number};");
            let chains = ["prerouting", "output"].map(|hook| {
                format!("chain {hook} {{ type nat hook {hook} priority -100; {rule} }};")
            });
            // kube-proxy has this rule, too.
            let forward =
                "chain forward { type filter hook forward priority 0; ct state invalid drop; };";
            nft(
                node,
                &format!("table {table} proxy {{ {} {forward} }}", chains.concat()),
            );
        }
        let listen = |node: &Namespace| node.enter(|| TcpListener::bind(("::", PORT)).unwrap());
        let servers = nodes.iter().map(listen).collect();
        Self {
            family,
            client,
            nodes,
            servers,
        }
    }

    fn ip(&self, host: usize) -> IpAddr {
        format!("{}{host}", self.family.subnet).parse().unwrap()
    }

    fn service(&self) -> SocketAddr {
        SocketAddr::new(self.ip(100), PORT)
    }

    /// Makes everyone send the load balancer IP's packets to a node.
    fn move_to(&self, node: usize) {
        let entry = format!(
            "neighbour replace {} lladdr 02:00:00:00:00:0{}",
            self.ip(100),
            node + 1
        );
        self.client.ip(&format!("{entry} dev lan"));
        for other in (0..3).filter(|other| *other != node) {
            self.nodes[other].ip(&format!("{entry} dev eth0"));
        }
    }

    /// Lets each node pass unknown packets on to the next one. The rules stay without their `Rules`.
    fn close(&self) {
        self.close_with([false; 3]);
    }

    fn close_with(&self, is_withdrawn: [bool; 3]) {
        for (index, node) in self.nodes.iter().enumerate() {
            let ingress = Ingress {
                ip: self.ip(100),
                interface: node.index("eth0"),
            };
            let next_hops = Arc::new(NextHops::from([(
                ingress,
                NextHop {
                    address: self.ip((index + 1) % 3 + 1),
                    is_withdrawn: is_withdrawn[index],
                    is_default: false,
                },
            )]));
            node.enter(|| Rules::default().set_next_hops(&next_hops).unwrap());
        }
    }

    /// Returns the client's and the server's end of a connection through a node.
    fn connect(&self, node: usize) -> [TcpStream; 2] {
        self.connect_from(0, node)
    }

    fn connect_from(&self, port: u16, node: usize) -> [TcpStream; 2] {
        self.move_to(node);
        let source = SocketAddr::new(self.ip(9), port);
        let client = self
            .client
            .enter(|| Socket::new(Domain::for_address(source), Type::STREAM, None).unwrap());
        eventually("the port is free", || client.bind(&source.into()).is_ok());
        client
            .connect_timeout(&self.service().into(), TIMEOUT)
            .unwrap();
        let ends = [client.into(), self.servers[node].accept().unwrap().0];
        for end in &ends {
            end.set_read_timeout(Some(TIMEOUT)).unwrap();
        }
        ends
    }

    /// How many packets all nodes have passed on.
    fn passed(&self) -> u64 {
        let count = |node| -> u64 {
            let rules = nft(
                node,
                &format!("list chain {} ferrolb-handover pass", self.family.table),
            );
            packets_in(&rules)
        };
        self.nodes.iter().map(count).sum()
    }

    fn send_segment(&self, ports: [u16; 2], flags: u8, ttl: u32) {
        self.send_raw(Protocol::TCP, &self.segment(ports, flags), ttl);
    }

    /// A TCP segment without data from the client, with these ports and an arbitrary sequence number.
    fn segment(&self, [source, destination]: [u16; 2], flags: u8) -> Vec<u8> {
        let mut segment = [
            &source.to_be_bytes()[..],
            &destination.to_be_bytes(),
            &[0x55; 8],
            &[0x50, flags, 1, 0, 0, 0, 0, 0],
        ]
        .concat();
        let pseudo_header = [octets(self.ip(9)), octets(self.ip(100)), vec![0, 6, 0, 20]].concat();
        let sum = checksum(&[pseudo_header, segment.clone()].concat());
        segment[16..18].copy_from_slice(&sum);
        segment
    }

    /// Sends "fragmentation needed" or "packet too big" about a segment of the server.
    fn send_icmp_error(&self, client_port: u16) {
        let addresses = [octets(self.ip(100)), octets(self.ip(9))].concat();
        let segment = [
            &PORT.to_be_bytes()[..],
            &client_port.to_be_bytes(),
            &[0; 16],
        ]
        .concat();
        if self.ip(9).is_ipv4() {
            let mut error = [
                &[3, 4, 0, 0, 0, 0, 5, 0][..],
                &[0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, 6, 0, 0],
                &addresses,
                &segment,
            ]
            .concat();
            let sum = checksum(&error);
            error[2..4].copy_from_slice(&sum);
            self.send_raw(Protocol::ICMPV4, &error, 64);
        } else {
            // The kernel adds the checksum.
            let error = [
                &[2, 0, 0, 0, 0, 0, 5, 0][..],
                &[0x60, 0, 0, 0, 0, 20, 6, 64],
                &addresses,
                &segment,
            ]
            .concat();
            self.send_raw(Protocol::ICMPV6, &error, 64);
        }
    }

    fn send_raw(&self, protocol: Protocol, payload: &[u8], ttl: u32) {
        let address = SocketAddr::new(self.ip(100), 0);
        let socket = self.raw_socket(protocol, ttl);
        socket.send_to(payload, &address.into()).unwrap();
    }

    fn raw_socket(&self, protocol: Protocol, ttl: u32) -> Socket {
        let address = SocketAddr::new(self.ip(100), 0);
        let socket = self.client.enter(|| {
            Socket::new(Domain::for_address(address), Type::RAW, Some(protocol)).unwrap()
        });
        if address.is_ipv4() {
            socket.set_ttl_v4(ttl).unwrap();
        } else {
            socket.set_unicast_hops_v6(ttl).unwrap();
        }
        socket
    }
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}

/// RFC 1071, for an even number of bytes.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let words = bytes
        .chunks(2)
        .map(|word| u32::from(u16::from_be_bytes([word[0], word[1]])));
    let sum = u16::try_from(words.sum::<u32>() % 0xffff).unwrap();
    (!sum).to_be_bytes()
}

/// Sends data in both directions. Afterwards, the nodes have handled all earlier packets of the client.
fn exchange([client, server]: &mut [TcpStream; 2]) {
    let mut buffer = [0; 30_000];
    client.write_all(&buffer).unwrap();
    server.read_exact(&mut buffer).unwrap();
    server.write_all(&buffer).unwrap();
    client.read_exact(&mut buffer).unwrap();
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn connections_through_all_nodes_work_and_close_after_moves() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        ring.close();
        let mut connections = [0, 1, 2].map(|node| ring.connect(node));
        for node in 0..3 {
            ring.move_to(node);
            connections.iter_mut().for_each(exchange);
        }
        let ips = BTreeSet::from([ring.ip(100)]);
        let traffic = ring.nodes[0].enter(|| Rules::default().traffic());
        assert_eq!((&traffic.passed, &traffic.received), (&ips, &ips));

        let count = || ring.nodes[0].enter(|| count_connections(&count_of(&ips)).unwrap());
        // The node's own connections do not depend on the IP's announcement.
        let _own = ring.nodes[0].enter(|| TcpStream::connect(ring.service()).unwrap());
        assert_eq!(count(), [(ring.ip(100), 1)].into());
        let [[client, mut server], ..] = connections;
        drop(client);
        assert_eq!(server.read(&mut [0]).unwrap(), 0);
        drop(server);
        eventually("the connection no longer counts", || count().is_empty());
    }
}

mod needs_vlan {
    use super::*;

    mod needs_bond {
        use super::*;

        #[test]
        #[ignore = "needs root: run `tests/run net`"]
        fn connections_work_after_moves() {
            for (uplink, family) in [Uplink::Vlan, Uplink::VlanOnBond].into_iter().zip(FAMILIES) {
                let ring = Ring::on(uplink, family);
                ring.close();
                let mut connections = [0, 1, 2].map(|node| ring.connect(node));
                for node in 0..3 {
                    ring.move_to(node);
                    connections.iter_mut().for_each(exchange);
                }
            }
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn closed_or_failed_connection_does_not_capture_a_later_one_from_the_same_port() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        ring.close();
        let [mut client, server] = ring.connect_from(4000, 0);
        drop(server);
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
        drop(client);

        let lost_reply =
            "chain output { type filter hook output priority raw; tcp dport 4001 drop; }";
        nft(
            &ring.nodes[0],
            &format!("table inet fault {{ {lost_reply}; }}"),
        );
        ring.send_segment([4001, PORT], SYN, 64);

        let mut later = [4000, 4001].map(|port| ring.connect_from(port, 1));
        let ips = BTreeSet::from([ring.ip(100)]);
        // A client repeats a lost SYN after a second.
        std::thread::sleep(Duration::from_millis(1100));
        let counts = ring.nodes[0].enter(|| count_connections(&count_of(&ips)).unwrap());
        assert!(counts.is_empty());
        ring.move_to(0);
        later.iter_mut().for_each(exchange);
    }
}

/// The reply can arrive between the listing of the entry and its deletion, and the established connection would then be reset.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn count_keeps_the_entry_of_a_handshake_in_progress() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        ring.close();
        ring.move_to(0);
        let node = &ring.nodes[0];
        let late_reply =
            "chain output { type filter hook output priority raw; tcp sport 80 drop; }";
        nft(node, &format!("table inet fault {{ {late_reply}; }}"));
        let ips = BTreeSet::from([ring.ip(100)]);
        // On a busy machine, an attempt can take longer than a handshake may.
        let is_kept = (4000..4010).any(|port| {
            let before = ring.passed();
            ring.send_segment([port, PORT], SYN, 64);
            node.enter(|| count_connections(&count_of(&ips)).unwrap());
            ring.send_segment([port, PORT], ACK, 64);
            // Without an entry, the ACK is unknown.
            ring.passed() == before
        });
        assert!(is_kept, "{}", family.table);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn unknown_packets_go_round_only_a_few_times() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        let mut own = ring.connect(0);
        ring.close();
        let mut expected = 0;
        for (ttl, passes) in [(255, ENOUGH_PASSES), (64, ENOUGH_PASSES), (18, 2), (1, 0)] {
            // No Service has this port, so the last node routes the packet back to the announcing one.
            ring.send_segment([u16::try_from(4000 + ttl).unwrap(), 9], ACK, ttl);
            expected += u64::from(passes);
            eventually("the packet is passed on", || ring.passed() >= expected);
            exchange(&mut own);
            assert_eq!(ring.passed(), expected, "{} with TTL {ttl}", family.table);
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn connection_that_no_node_knows_is_reset() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        let [mut client, _server] = ring.connect(0);
        ring.close();
        ring.move_to(1);
        // Node 0 has left the ring.
        let ingress = Ingress {
            ip: ring.ip(100),
            interface: ring.nodes[2].index("eth0"),
        };
        ring.nodes[2].enter(|| {
            Rules::default()
                .set_next_hops(&Arc::new([(ingress, via(ring.ip(2)))].into()))
                .unwrap()
        });
        client.write_all(b"x").unwrap();
        let error = client.read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn out_of_window_segments_of_own_connections_reset_nothing() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        let mut own = ring.connect(0);
        ring.close();
        let ports = [own[0].local_addr().unwrap().port(), PORT];
        ring.send_segment(ports, ACK, 64);
        ring.send_icmp_error(ports[0]);
        exchange(&mut own);
        assert_eq!(ring.passed(), 0);
        // Conntrack cannot tell this one from the FIN of another node's connection. It comes back to this node.
        ring.send_segment(ports, FIN | ACK, 64);
        exchange(&mut own);
        exchange(&mut own);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn icmp_error_reaches_the_node_with_the_connection() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        let [client, _server] = ring.connect(1);
        let mut own = ring.connect(0);
        ring.close();
        ring.send_icmp_error(client.local_addr().unwrap().port());
        eventually("the error is passed on", || ring.passed() > 0);
        exchange(&mut own);
        assert_eq!(ring.passed(), 1);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn handover_needs_a_translated_cluster_ip_and_loose_tracking() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        let node = &ring.nodes[0];
        let untranslated = SocketAddr::new(ring.ip(2), PORT);
        assert_eq!(
            node.enter(|| check(Some(untranslated))),
            Err(Inactive::NoTranslation)
        );
        assert_eq!(node.enter(|| check(Some(ring.service()))), Ok(()));
        node.write("net/netfilter/nf_conntrack_tcp_loose", "0");
        assert_eq!(
            node.enter(|| check(Some(ring.service()))),
            Err(Inactive::StrictConntrack)
        );
        // The entries of the earlier checks are still there.
        nft(node, &format!("flush chain {} proxy output", family.table));
        assert_eq!(
            node.enter(|| check(Some(ring.service()))),
            Err(Inactive::NoTranslation)
        );
    }
}
