//! Real nodes on loopback addresses.

use std::net::Ipv4Addr;
use std::time::Duration;

use super::*;
use crate::test_log::Log;

const SECRET: &str = "AAECAwQFBgcICQoLDA0ODw";

struct Host {
    handle: Handle,
}

/// `test` is part of the address, because tests run at the same time.
fn ip(test: u8, node: u8) -> IpAddr {
    Ipv4Addr::new(127, 78, test, node).into()
}

fn host(test: u8, node: u8, secret: &str) -> Host {
    let config = Config {
        name: format!("node-{node}").into(),
        bind: SocketAddr::new(ip(test, node), 7946),
        key: Key::from_secret(secret.as_bytes()),
        user_messages: None,
    };
    Host {
        handle: Handle::start(config).unwrap(),
    }
}

fn join(hosts: &[Host]) {
    let peers: BTreeSet<SocketAddr> = hosts.iter().map(|host| host.handle.address()).collect();
    for host in hosts {
        host.handle.set_peers(Some(peers.clone()));
    }
}

/// The status of a test's cluster with these nodes.
fn members(test: u8, nodes: &[u8]) -> Status {
    let member = |node: &u8| {
        let metadata = Metadata {
            fast_detection: true,
            can_drain: true,
            held: Some(Arc::default()),
            gossip_ip: Some(ip(test, *node)),
            ..Metadata::default()
        };
        (format!("node-{node}").into(), metadata)
    };
    Status::Members(nodes.iter().map(member).collect())
}

impl Host {
    async fn until(&self, wanted: Status) {
        let mut status = self.handle.status();
        let reached = status.wait_for(|status| *status == wanted);
        let reached = tokio::time::timeout(Duration::from_secs(30), reached).await;
        assert!(reached.is_ok(), "{wanted:?}: {:?}", self.counters());
    }

    fn counters(&self) -> Counters {
        *self.handle.counters().borrow()
    }
}

#[tokio::test]
async fn nodes_join_and_leave() {
    let mut hosts: Vec<Host> = (1..=4).map(|node| host(1, node, SECRET)).collect();
    join(&hosts);
    for host in &hosts {
        host.until(members(1, &[1, 2, 3, 4])).await;
    }
    let leaving = hosts.remove(3);
    leaving.handle.leave().await;
    for host in &hosts {
        host.until(members(1, &[1, 2, 3])).await;
    }
    for host in &hosts {
        assert_eq!(host.counters().memberlist.deaths, 0);
        assert_eq!(host.counters().dropped, [0; DecodeError::ALL.len()]);
    }
}

#[tokio::test]
async fn node_with_wrong_key_is_isolated() {
    let hosts = [host(2, 1, SECRET), host(2, 2, "another secret")];
    join(&hosts);
    for host in &hosts {
        host.until(Status::Isolated).await;
    }
    let dropped = hosts.map(|host| host.counters().dropped[DecodeError::WrongKey as usize]);
    assert!(dropped.iter().sum::<u64>() > 0);
}

/// The speaker has to follow the pods while there is another one, and must not depend on the readiness of its own pod afterwards.
#[tokio::test]
async fn only_speaker_is_isolated_while_one_is_listed_that_it_cannot_join() {
    let hosts = [host(8, 1, SECRET), host(8, 2, "another secret")];
    for host in &hosts {
        host.handle.set_peers(Some(BTreeSet::new()));
    }
    hosts[0].until(members(8, &[1])).await;
    for _ in 0..2 {
        join(&hosts);
        hosts[0].until(Status::Isolated).await;
        hosts[0].handle.set_peers(Some(BTreeSet::new()));
        hosts[0].until(members(8, &[1])).await;
    }
}

#[tokio::test]
async fn joining_node_is_not_isolated() {
    let hosts = [host(6, 1, SECRET), host(6, 2, SECRET)];
    hosts[0].handle.set_peers(Some(BTreeSet::new()));
    hosts[0].until(members(6, &[1])).await;
    let mut status = hosts[1].handle.status();
    let peers = BTreeSet::from([hosts[0].handle.address()]);
    hosts[1].handle.set_peers(Some(peers));
    status.changed().await.unwrap();
    assert_eq!(*status.borrow(), members(6, &[1, 2]));
}

#[tokio::test]
async fn node_without_peers_is_the_only_member() {
    let log = Log::default();
    let hosts = [host(3, 1, "")];
    assert_eq!(log.take_names(), ["memberlistUnencrypted"]);
    join(&hosts);
    hosts[0].until(members(3, &[1])).await;
}

#[tokio::test]
async fn silent_connections_do_not_block_joins() {
    let hosts = [host(4, 1, SECRET), host(4, 2, SECRET)];
    hosts[0].handle.set_peers(Some(BTreeSet::new()));
    hosts[0].until(members(4, &[1])).await;
    let mut silent = Vec::new();
    for _ in 0..100 {
        let address = hosts[0].handle.address();
        silent.push(tokio::net::TcpStream::connect(address).await.unwrap());
    }
    let peers = BTreeSet::from([hosts[0].handle.address()]);
    hosts[1].handle.set_peers(Some(peers));
    hosts[1].until(members(4, &[1, 2])).await;
}

#[test]
fn reports_a_port_in_use() {
    let first = host(5, 1, SECRET);
    let config = Config {
        name: "node-2".into(),
        bind: first.handle.address(),
        key: None,
        user_messages: None,
    };
    let error = Handle::start(config).unwrap_err();
    for word in ["127.78.5.1:7946", "METALLB_ML_BIND_PORT"] {
        assert!(error.to_string().contains(word), "{error}");
    }
}

/// Each release of MetalLB decrypts only with its own key.
#[tokio::test]
async fn reply_has_the_key_of_the_request() {
    let host = host(7, 1, SECRET);
    host.handle.set_peers(Some(BTreeSet::new()));
    host.until(members(7, &[1])).await;
    let ping = Message::Ping {
        seq_no: 1,
        node: "node-1".into(),
    };
    let socket = tokio::net::UdpSocket::bind((ip(7, 2), 0)).await.unwrap();
    for derivation in [Derivation::Hashed, Derivation::Long, Derivation::Short] {
        let key = Key::from_secret(SECRET.as_bytes()).unwrap();
        let mut key = key.with_derivation(derivation);
        let packet = key.encrypt(nonce(), &[], &ping.encode());
        let to = host.handle.address();
        socket.send_to(&packet, to).await.unwrap();
        let mut reply = [0; 1500];
        let received = tokio::time::timeout(Duration::from_secs(30), socket.recv(&mut reply));
        let length = received.await.unwrap().unwrap();
        let messages = decode_datagram(&reply[..length], Some(&mut key));
        assert!(messages.contains(&Ok(Message::Ack { seq_no: 1 })));
        assert_eq!(key.derivation(), derivation);
    }
}
