//! What happens to open connections when the VIP moves, and how members of two releases work together.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::thread;
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::members::wait_until_replicated;
use super::{Client, Cluster, FERROLB, Running, VIP, nft};
use crate::latency;
use crate::world::{Namespace, eventually, ip, now};

/// A port of the VIP on which connections stay idle.
const IDLE: u16 = 9345;

pub(super) fn open(client: &Namespace, address: impl ToSocketAddrs + Send) -> TcpStream {
    let stream = client.enter(move || TcpStream::connect(address)).unwrap();
    stream.set_nonblocking(true).unwrap();
    stream
}

/// Sends nothing, as an idle watch.
pub(super) fn is_reset(stream: &TcpStream) -> bool {
    !stream
        .peek(&mut [0])
        .is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// Returns a cluster whose heartbeats count, its listeners, and the owner. The kernel establishes connections that nobody accepts.
fn settled_cluster() -> (Cluster, Vec<Socket>, u8) {
    let cluster = Cluster::with(FERROLB, &["--extra-ports=9345"]);
    let listen = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket
            .bind(&SocketAddr::from(([0; 4], IDLE)).into())
            .unwrap();
        socket.listen(30_000).unwrap();
        socket
    };
    let nodes = cluster.lan.nodes.iter().map(|node| &node.namespace);
    let listeners = nodes
        .inspect(|node| node.write("net/core/somaxconn", "30000"))
        .map(|node| node.enter(listen))
        .collect();
    let owner = cluster.settled_owner();
    (cluster, listeners, owner)
}

/// A host in 10.9.NUMBER.0/24, whose router is the LAN's client.
fn behind_router(cluster: &Cluster, number: u8) -> Namespace {
    let (host, router) = (Namespace::new("far"), &cluster.lan.client);
    ip(&format!(
        "link add name far{number} netns {} type veth peer name eth0 netns {}",
        router.name, host.name
    ));
    router.write("net/ipv4/ip_forward", "1");
    router.ip(&format!("addr add 10.9.{number}.1/24 dev far{number}"));
    router.ip(&format!("link set far{number} up"));
    host.ip(&format!("addr add 10.9.{number}.2/24 dev eth0"));
    host.ip("link set eth0 up");
    host.ip(&format!("route add default via 10.9.{number}.1"));
    for node in &cluster.lan.nodes {
        node.namespace
            .ip(&format!("route add 10.9.{number}.0/24 via 172.31.0.250"));
    }
    host
}

/// The rules of a typical host firewall, and kube-proxy's rule against invalid packets.
fn add_stateful_firewall(namespace: &Namespace) {
    nft(
        namespace,
        "add table inet firewall; add chain inet firewall input { type filter hook input priority 0; }; add rule inet firewall input ct state invalid drop",
    );
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn idle_connections_of_all_clients_are_reset_after_a_takeover() {
    let (cluster, _listeners, owner) = settled_cluster();
    let [far, protected] = [1, 2].map(|number| behind_router(&cluster, number));
    add_stateful_firewall(&protected);
    let mut clients = vec![
        ("in the LAN", &cluster.lan.client),
        ("behind a router", &far),
        ("with a stateful firewall", &protected),
    ];
    for node in (0..3).filter(|node| *node != usize::from(owner)) {
        clients.extend([
            ("on a node", &cluster.lan.nodes[node].namespace),
            ("in a pod", &cluster.pods[node]),
        ]);
    }
    let streams: Vec<_> = clients
        .iter()
        .map(|(name, client)| (name, open(client, (VIP, IDLE))))
        .collect();
    wait_until_replicated(&cluster.lan, VIP, owner, streams.len());
    assert!(!streams.iter().any(|(_, stream)| is_reset(stream)));

    let fault = now();
    cluster.lan.cut(owner.into());
    for (name, stream) in &streams {
        eventually(&format!("the client {name} is reset"), || is_reset(stream));
        println!("{name}: reset after {:?}", now() - fault);
    }

    // The tickle ACKs are repeated for 5 s.
    let new: Vec<_> = clients
        .iter()
        .map(|(_, client)| open(client, (VIP, IDLE)))
        .collect();
    thread::sleep(Duration::from_secs(2));
    assert!(!new.iter().any(is_reset), "new connections stay");
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run slow`"]
    fn twenty_thousand_connections_are_reset() {
        let (cluster, _listeners, owner) = settled_cluster();
        let client = &cluster.lan.client;
        // Linux finds a free port slowly once half of the range is in use.
        client.write("net/ipv4/ip_local_port_range", "10000 65535");
        // A process may be limited to fewer open files.
        let script = format!(
            "ulimit -n 5100; for _ in {{1..5000}}; do exec {{fd}}<>/dev/tcp/{VIP}/{IDLE}; done; exec sleep 600"
        );
        let _holders = [(); 4].map(|()| {
            Running(
                client
                    .command("bash")
                    .args(["-c", &script])
                    .spawn()
                    .unwrap(),
            )
        });
        let established = || {
            let sockets = client.exec("ss", &["-Htn", "state", "established", "dst", VIP]);
            String::from_utf8_lossy(&sockets.stdout).lines().count()
        };
        for count in (2_000..=20_000).step_by(2_000) {
            eventually(&format!("{count} are open"), || established() >= count);
        }
        wait_until_replicated(&cluster.lan, VIP, owner, 20_000);
        for running in cluster.running.iter().flatten() {
            let status =
                std::fs::read_to_string(format!("/proc/{}/status", running.0.id())).unwrap();
            println!(
                "{}",
                status
                    .lines()
                    .find(|line| line.starts_with("RssAnon"))
                    .unwrap()
            );
        }
        let fault = now();
        cluster.lan.cut(owner.into());
        eventually("all connections are reset", || established() == 0);
        println!("all reset after {:?}", now() - fault);
    }
}

mod needs_last_release {
    use super::*;

    mod timed {
        use super::*;

        #[test]
        #[ignore = "needs root, and RELEASED: run `tests/run cluster updates`"]
        fn rolling_update_from_the_last_release_keeps_one_owner() {
            let released = std::env::var("RELEASED").unwrap() + "/bin/ferrolb";
            let mut cluster = Cluster::with(&released, &[]);
            let client = Client::start(&cluster.lan.client);
            client.recovers(now(), None);
            for program in [FERROLB, &released] {
                program.clone_into(&mut cluster.program);
                for node in 0..3 {
                    let mut process = cluster.running[node].take().unwrap();
                    cluster
                        .lan
                        .client
                        .exec("kill", &[&process.0.id().to_string()]);
                    process.0.wait().unwrap();
                    cluster.start(node);
                    let owner = cluster.settled_owner();
                    client.wait_until_served_by(owner);

                    // Each mix of releases also survives the failure of the owner.
                    let fault = now();
                    cluster.lan.cut(owner.into());
                    let time = client.recovers(fault, Some(owner));
                    latency::check("takeover", time, Duration::from_secs(3));
                    cluster.lan.reconnect(owner.into());
                    eventually("one node replies to ARP", || {
                        let replies = cluster
                            .lan
                            .client
                            .exec("arping", &["-c", "1", "-W", "0.5", "-i", "eth0", VIP]);
                        String::from_utf8_lossy(&replies.stdout)
                            .matches(" from ")
                            .count()
                            == 1
                    });
                    cluster.settled_owner();
                }
            }
        }
    }
}
