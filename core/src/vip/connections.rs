//! Replicates the owner's open connections to the other members, so that the next owner can reset them.
//!
//! An idle watch does not notice that the VIP has moved until its client sends something, which takes client-go 30 s. As in Samba's CTDB,
//! the new owner therefore sends each client a "tickle ACK". The client replies, and the new owner's kernel resets the unknown connection.
//!
//! The replica is soft state: the owner sends each connection when it is new and then every [`REFRESH`], and never reports its end.
//! A tickle ACK for a connection that has ended does no harm.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// Three times as many connections as a cluster of 5,000 nodes has. Further connections are not replicated.
pub const MAX_CONNECTIONS: usize = 65_536;

const REFRESH: Duration = Duration::from_secs(20);

/// A connection survives the loss of one refresh.
const LIFETIME: Duration = Duration::from_secs(45);

/// How long a new owner repeats the tickle ACKs. A client may miss the first gratuitous ARP, which is repeated for as long.
const TICKLE_TIME: Duration = Duration::from_secs(5);

/// MessagePack never uses this byte, so that no member mistakes such a message for one of memberlist's.
const MAGIC: u8 = 0xc1;

/// With encryption and headers, a message fits into IPv6's smallest MTU.
const MAX_MESSAGE: usize = 1180;

/// A TCP connection to the VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    pub client: SocketAddr,
    pub vip_port: u16,
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}

/// Each message names the VIP, because several clusters in one subnet can have the same key.
fn header(vip: IpAddr) -> Vec<u8> {
    [vec![MAGIC], octets(vip)].concat()
}

impl Connection {
    fn encode(self) -> Vec<u8> {
        let ports = [self.client.port(), self.vip_port].map(u16::to_be_bytes);
        [octets(self.client.ip()), ports.concat()].concat()
    }

    fn decode(record: &[u8]) -> Option<Self> {
        let (ip, [a, b, c, d]) = record.split_last_chunk::<4>()?;
        let ip = <[u8; 4]>::try_from(ip)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(ip).map(IpAddr::from));
        Some(Self {
            client: SocketAddr::new(ip.ok()?, u16::from_be_bytes([*a, *b])),
            vip_port: u16::from_be_bytes([*c, *d]),
        })
    }
}

fn record_length(vip: IpAddr) -> usize {
    octets(vip).len() + 4
}

/// The owner's side of the replication.
#[derive(Debug)]
pub struct Publisher {
    vip: IpAddr,
    /// The open connections, and when each has to be sent. `None`: at once.
    due: BTreeMap<Connection, Option<Instant>>,
}

impl Publisher {
    pub fn new(vip: IpAddr) -> Self {
        Self {
            vip,
            due: BTreeMap::new(),
        }
    }

    pub fn set_open(&mut self, open: impl IntoIterator<Item = Connection>) {
        self.due = open
            .into_iter()
            .take(MAX_CONNECTIONS)
            .map(|connection| (connection, self.due.get(&connection).copied().flatten()))
            .collect();
    }

    /// Sends all connections with the next messages, because a member may not have them.
    pub fn repeat_all(&mut self) {
        self.due.values_mut().for_each(|due| *due = None);
    }

    /// The messages that all other members have to get now.
    pub fn messages(&mut self, now: Instant) -> Vec<Vec<u8>> {
        let mut records = Vec::new();
        for (connection, due) in &mut self.due {
            if due.is_none_or(|due| due <= now) {
                *due = Some(now + REFRESH);
                records.push(connection.encode());
            }
        }
        let header = header(self.vip);
        records
            .chunks((MAX_MESSAGE - header.len()) / record_length(self.vip))
            .map(|records| [header.clone(), records.concat()].concat())
            .collect()
    }
}

/// The connections of other nodes.
#[derive(Debug)]
pub struct Replica {
    vip: IpAddr,
    expires: BTreeMap<Connection, Instant>,
}

impl Replica {
    pub fn new(vip: IpAddr) -> Self {
        Self {
            vip,
            expires: BTreeMap::new(),
        }
    }

    pub fn receive(&mut self, now: Instant, message: &[u8]) {
        let records = message.strip_prefix(&*header(self.vip)).unwrap_or_default();
        let connections = records
            .chunks_exact(record_length(self.vip))
            .filter_map(Connection::decode);
        for connection in connections {
            if self.expires.len() < MAX_CONNECTIONS || self.expires.contains_key(&connection) {
                self.expires.insert(connection, now + LIFETIME);
            }
        }
    }

    pub fn count(&self) -> usize {
        self.expires.len()
    }

    pub fn expire(&mut self, now: Instant) {
        self.expires.retain(|_, expires| *expires > now);
    }

    /// The connections that get a tickle ACK now. Each is forgotten [`TICKLE_TIME`] after its first one.
    pub fn tickle(&mut self, now: Instant) -> Vec<Connection> {
        self.expire(now);
        for expires in self.expires.values_mut() {
            *expires = (now + TICKLE_TIME).min(*expires);
        }
        self.expires.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn start() -> Instant {
        #[expect(clippy::disallowed_methods, reason = "only the start of virtual time")]
        Instant::now()
    }

    fn connections(vip: IpAddr, count: u32) -> Vec<Connection> {
        let connection = |number: u32| {
            let [a, b, c, d] = number.to_be_bytes();
            let ip = match vip {
                IpAddr::V4(_) => IpAddr::from([10, 0, a, b]),
                IpAddr::V6(_) => IpAddr::from([0xfd00, 0, 0, 0, 0, 0, a.into(), b.into()]),
            };
            let client = SocketAddr::new(ip, u16::from_be_bytes([c, d]));
            Connection {
                client,
                vip_port: 6443,
            }
        };
        (0..count).map(connection).collect()
    }

    #[test]
    fn twenty_thousand_connections_cost_a_few_kilobytes_a_second() {
        for (vip, most_per_second) in [("192.0.2.10", 8_200), ("2001:db8::10", 20_500)] {
            let vip = vip.parse().unwrap();
            let (mut publisher, mut replica) = (Publisher::new(vip), Replica::new(vip));
            let (start, open) = (start(), connections(vip, 20_000));
            let mut bytes = 0;
            for now in (0..60).step_by(5).map(|second| start + second * SECOND) {
                publisher.set_open(open.clone());
                replica.expire(now);
                for message in publisher.messages(now) {
                    assert!(message.len() <= MAX_MESSAGE);
                    bytes += message.len();
                    replica.receive(now, &message);
                }
            }
            assert!(bytes / 60 <= most_per_second, "{bytes}");
            assert_eq!(replica.tickle(start + 60 * SECOND), open);
            assert_eq!(replica.tickle(start + 64 * SECOND).len(), open.len());
            assert_eq!(replica.tickle(start + 65 * SECOND), []);
        }
    }

    #[test]
    fn replica_is_bounded_and_ignores_other_clusters_and_garbage() {
        let (vip, now) = ("192.0.2.10".parse().unwrap(), start());
        let (mut publisher, mut replica) = (Publisher::new(vip), Replica::new(vip));
        let mut other_cluster = Replica::new("192.0.2.11".parse().unwrap());
        for open in connections(vip, 100_000).chunks(50_000) {
            publisher.set_open(open.iter().copied());
            for message in publisher.messages(now) {
                replica.receive(now, &message);
                other_cluster.receive(now, &message);
                other_cluster.receive(now, &message[..3]);
            }
        }
        assert_eq!(replica.expires.len(), MAX_CONNECTIONS);
        assert_eq!(other_cluster.tickle(now), []);
        assert_eq!(replica.tickle(now + LIFETIME), []);
    }
}
