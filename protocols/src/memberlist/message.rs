//! Messages: a type byte and a msgpack map whose keys are the names of Go's struct fields.
//!
//! The encoding is identical to go-msgpack 0.5.3: sorted keys, strings and byte slices in the old raw format, and the shortest
//! numbers. Like go-msgpack, the decoder accepts other forms.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::error::DecodeError;

/// The versions in MetalLB's messages: protocol 1 to 5 are supported, 2 is used.
const VERSIONS: [u8; 6] = [1, 5, 2, 0, 0, 0];

/// More node records than any cluster has.
const MAX_RECORDS: usize = 10_000;

/// memberlist's limit for the metadata of a node.
pub(super) const MAX_META: usize = 512;

/// The name of a Kubernetes node.
pub type Name = Arc<str>;

/// Checks the name of a node: 1 to 253 printable ASCII characters.
pub fn valid_name(name: &str) -> Option<Name> {
    let valid = (1..=253).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic());
    valid.then(|| name.into())
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    pub name: Name,
    /// IPv4-mapped addresses are not converted, because memberlist compares bytes.
    pub ip: IpAddr,
    pub port: u16,
    pub meta: Vec<u8>,
    /// Increased by the node itself to refute claims.
    pub incarnation: u32,
}

impl Node {
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.ip.to_canonical(), self.port)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Alive,
    Suspect,
    Dead,
    Left,
}

/// `from` claims that `node` is suspect or dead. A node that leaves sends a dead message about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    pub node: Name,
    /// The claim is outdated if the node has a higher incarnation number.
    pub incarnation: u32,
    pub from: Name,
}

/// The addresses that a speaker holds, each with a number. For sticky ownership, the lower it is, the longer the address was held.
pub type Held = BTreeMap<IpAddr, u32>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldMessage {
    /// The sender.
    pub(super) node: String,
    /// The process number of the speaker that holds the addresses.
    pub(super) process: u32,
    pub(super) content: HeldPayload,
    /// A message without this field is about sticky ownership.
    #[serde(default, skip_serializing_if = "Topic::is_ownership")]
    pub(super) topic: Topic,
}

/// What the addresses and numbers of a [`Held`] are about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) enum Topic {
    #[default]
    Ownership,
    Handover,
}

impl Topic {
    pub(super) const ALL: [Self; 2] = [Self::Ownership, Self::Handover];

    fn is_ownership(&self) -> bool {
        *self == Self::Ownership
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum HeldPayload {
    /// The addresses that the sender has taken or released since the version `after`; 0: all that it holds.
    Changes {
        after: u64,
        version: u64,
        latest: u64,
        addresses: Vec<(IpAddr, Option<u32>)>,
    },
    /// The version of the receiver's addresses that the sender knows.
    Confirmed(u64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// Only `node` responds.
    Ping { seq_no: u32, node: Name },
    /// Requests the receiver to ping `node` and to respond with the same number.
    IndirectPing {
        seq_no: u32,
        node: Name,
        ip: IpAddr,
        port: u16,
        /// Whether to respond with a nack if there is no ack.
        nack: bool,
    },
    /// The response to a ping.
    Ack { seq_no: u32 },
    /// The target of an indirect ping has not acked in time.
    Nack { seq_no: u32 },
    /// The node does not ack pings.
    Suspect(Claim),
    /// The node has failed or left.
    Dead(Claim),
    /// The node has joined or changed, or refutes a claim.
    Alive(Node),
    /// The complete state of the sender. Only on streams.
    PushPull {
        join: bool,
        nodes: Vec<(Node, State)>,
    },
    /// Application data of FerroLB, which MetalLB ignores.
    Held(HeldMessage),
    /// Other application data, which the state machine ignores.
    User(Vec<u8>),
    /// Only on streams.
    Error(String),
}

pub(super) mod kind {
    pub(crate) const PING: u8 = 0;
    pub(crate) const INDIRECT_PING: u8 = 1;
    pub(crate) const ACK: u8 = 2;
    pub(crate) const SUSPECT: u8 = 3;
    pub(crate) const ALIVE: u8 = 4;
    pub(crate) const DEAD: u8 = 5;
    pub(crate) const PUSH_PULL: u8 = 6;
    pub(crate) const COMPOUND: u8 = 7;
    pub(crate) const USER: u8 = 8;
    pub(crate) const COMPRESS: u8 = 9;
    pub(crate) const ENCRYPT: u8 = 10;
    pub(crate) const NACK: u8 = 11;
    pub(crate) const CRC: u8 = 12;
    pub(crate) const ERROR: u8 = 13;
}

impl Message {
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Ping { seq_no, node } => Map::new(kind::PING, 2)
                .bytes("Node", node.as_bytes())
                .value("SeqNo", seq_no),
            Self::IndirectPing {
                seq_no,
                node,
                ip,
                port,
                nack,
            } => Map::new(kind::INDIRECT_PING, 5)
                .value("Nack", nack)
                .bytes("Node", node.as_bytes())
                .value("Port", port)
                .value("SeqNo", seq_no)
                .ip("Target", *ip),
            Self::Ack { seq_no } => Map::new(kind::ACK, 2)
                .value("Payload", ())
                .value("SeqNo", seq_no),
            Self::Nack { seq_no } => Map::new(kind::NACK, 1).value("SeqNo", seq_no),
            Self::Suspect(claim) => Map::claim(kind::SUSPECT, claim),
            Self::Dead(claim) => Map::claim(kind::DEAD, claim),
            Self::Alive(node) => Map::new(kind::ALIVE, 6)
                .node("Node", node)
                .bytes("Vsn", &VERSIONS),
            Self::PushPull { join, nodes } => {
                let map = Map::new(kind::PUSH_PULL, 3)
                    .value("Join", join)
                    .value("Nodes", nodes.len())
                    .value("UserStateLen", 0);
                nodes.iter().fold(map, |map, (node, state)| {
                    map.next(7)
                        .node("Name", node)
                        .value("State", *state as u8)
                        .bytes("Vsn", &VERSIONS)
                })
            }
            Self::Held(held) => Map(vec![kind::USER]).write(held),
            Self::User(data) => Map([&[kind::USER], &data[..]].concat()),
            Self::Error(text) => Map::new(kind::ERROR, 1).bytes("Error", text.as_bytes()),
        }
        .0
    }

    /// Decodes a message without its framing.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (kind, mut body) = bytes.split_first().ok_or(DecodeError::Truncated)?;
        if *kind == kind::USER {
            return Ok(
                rmp_serde::from_slice(body).map_or_else(|_| Self::User(body.to_vec()), Self::Held)
            );
        }
        let fields = Fields::read(&mut body)?;
        let seq_no = fields.seq_no;
        Ok(match *kind {
            kind::PING => Self::Ping {
                seq_no,
                node: name(&fields.node)?,
            },
            kind::INDIRECT_PING => Self::IndirectPing {
                seq_no,
                node: name(&fields.node)?,
                ip: ip(&fields.target)?,
                port: fields.port,
                nack: fields.nack,
            },
            kind::ACK => Self::Ack { seq_no },
            kind::NACK => Self::Nack { seq_no },
            kind::SUSPECT => Self::Suspect(fields.claim()?),
            kind::DEAD => Self::Dead(fields.claim()?),
            kind::ALIVE => Self::Alive(fields.into_node()?),
            kind::PUSH_PULL => {
                if fields.nodes > MAX_RECORDS {
                    return Err(DecodeError::TooLarge);
                }
                let mut nodes = Vec::new();
                for _ in 0..fields.nodes {
                    let mut record = Fields::read(&mut body)?;
                    record.node = std::mem::take(&mut record.name);
                    let states = [State::Alive, State::Suspect, State::Dead, State::Left];
                    let state = states.get(usize::from(record.state)).copied();
                    // Skip invalid nodes.
                    nodes.extend(record.into_node().ok().zip(state));
                }
                Self::PushPull {
                    join: fields.join,
                    nodes,
                }
            }
            kind::ERROR => {
                let printable = fields.error.chars().filter(|c| !c.is_control());
                Self::Error(printable.take(200).collect())
            }
            _ => return Err(DecodeError::Malformed),
        })
    }
}

/// The fields of all messages. Absent fields are zero or empty, like in Go.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Fields {
    seq_no: u32,
    node: String,
    name: String,
    from: String,
    incarnation: u32,
    target: ByteBuf,
    addr: ByteBuf,
    port: u16,
    meta: Option<ByteBuf>,
    vsn: ByteBuf,
    state: u8,
    nack: bool,
    join: bool,
    nodes: usize,
    error: String,
}

impl Fields {
    /// Reads one map.
    fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut deserializer = rmp_serde::Deserializer::new(bytes);
        deserializer.set_max_depth(8);
        Ok(Self::deserialize(&mut deserializer)?)
    }

    fn claim(&self) -> Result<Claim, DecodeError> {
        Ok(Claim {
            node: name(&self.node)?,
            incarnation: self.incarnation,
            from: name(&self.from)?,
        })
    }

    fn into_node(self) -> Result<Node, DecodeError> {
        let meta = self.meta.unwrap_or_default().into_vec();
        // If passed on, other versions would break push/pull between MetalLB's speakers, or crash them.
        if self.vsn != VERSIONS || meta.len() > MAX_META {
            return Err(DecodeError::Malformed);
        }
        Ok(Node {
            name: name(&self.node)?,
            ip: ip(&self.addr)?,
            port: self.port,
            meta,
            incarnation: self.incarnation,
        })
    }
}

fn name(text: &str) -> Result<Name, DecodeError> {
    valid_name(text).ok_or(DecodeError::Malformed)
}

fn ip(bytes: &[u8]) -> Result<IpAddr, DecodeError> {
    let v4 = bytes.as_array::<4>().copied().map(IpAddr::from);
    let v6 = bytes.as_array::<16>().copied().map(IpAddr::from);
    let ip = v4.or(v6).ok_or(DecodeError::Malformed)?;
    let usable = ip.to_canonical();
    if usable.is_unspecified() || usable.is_multicast() {
        return Err(DecodeError::Malformed);
    }
    Ok(ip)
}

/// Writes a msgpack map. The caller must add the fields in alphabetical order.
pub(super) struct Map(pub(super) Vec<u8>);

impl Map {
    pub(super) fn new(kind: u8, fields: u8) -> Self {
        Self(vec![kind]).next(fields)
    }

    fn claim(kind: u8, claim: &Claim) -> Self {
        Self::new(kind, 3)
            .bytes("From", claim.from.as_bytes())
            .value("Incarnation", claim.incarnation)
            .bytes("Node", claim.node.as_bytes())
    }

    fn node(self, name: &str, node: &Node) -> Self {
        let map = self
            .ip("Addr", node.ip)
            .value("Incarnation", node.incarnation);
        // go-msgpack encodes a nil slice as nil.
        let map = match &*node.meta {
            [] => map.value("Meta", ()),
            meta => map.bytes("Meta", meta),
        };
        map.bytes(name, node.name.as_bytes())
            .value("Port", node.port)
    }

    /// Starts a map of fewer than 16 fields.
    fn next(mut self, fields: u8) -> Self {
        self.0.push(0x80 | fields);
        self
    }

    fn write(mut self, value: impl Serialize) -> Self {
        let written = rmp_serde::encode::write(&mut self.0, &value);
        written.expect("a vector takes all bytes");
        self
    }

    fn raw(mut self, bytes: &[u8]) -> Self {
        let [.., b3, b2, b1, b0] = bytes.len().to_be_bytes();
        match bytes.len() {
            0..32 => self.0.push(0xa0 | b0),
            32..0x1_0000 => self.0.extend([0xda, b1, b0]),
            _ => self.0.extend([0xdb, b3, b2, b1, b0]),
        }
        self.0.extend(bytes);
        self
    }

    pub(super) fn bytes(self, key: &str, value: &[u8]) -> Self {
        self.raw(key.as_bytes()).raw(value)
    }

    /// A number, a boolean or nil.
    pub(super) fn value(self, key: &str, value: impl Serialize) -> Self {
        self.raw(key.as_bytes()).write(value)
    }

    fn ip(self, key: &str, ip: IpAddr) -> Self {
        match ip {
            IpAddr::V4(v4) => self.bytes(key, &v4.octets()),
            IpAddr::V6(v6) => self.bytes(key, &v6.octets()),
        }
    }
}
