//! The inputs and outputs of a node's state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use super::message::{Message, Name, Node, State};
use super::metadata::Metadata;
use crate::layer2::MacAddr;

#[derive(Debug, Clone)]
pub struct Config {
    pub name: Name,
    /// The advertised address.
    pub address: SocketAddr,
    pub metadata: Metadata,
}

#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "inputs are handled one at a time, and not stored"
)]
pub enum Input {
    /// The deadline has passed.
    Tick,
    Datagram {
        from: SocketAddr,
        messages: Vec<Message>,
    },
    /// A ping on a stream was acked.
    StreamAck { seq_no: u32 },
    /// The node's kernel has replied to an [`Output::ProbeKernel`].
    KernelReplied(Name),
    /// Only the ARP or NDP request of an [`Output::ProbeKernel`] has had a reply.
    NeighbourReplied(Name),
    /// An [`Output::ProbeKernel`] has had no reply, or cannot be carried out.
    KernelSilent(Name),
    /// The result of a push/pull started by [`Output::Dial`].
    PushPulled {
        with: SocketAddr,
        result: Result<Vec<(Node, State)>, String>,
    },
    /// The addresses of all speakers, or `None` if unknown. The node joins those that are not members.
    Peers(Option<BTreeSet<SocketAddr>>),
    /// The metadata that this node gossips about itself.
    Metadata(Metadata),
    /// Leaves the cluster. Completion is reported by [`Output::Left`].
    Leave,
}

#[derive(Debug)]
pub enum Output {
    /// A datagram, not yet encrypted.
    Send { to: SocketAddr, packet: Vec<u8> },
    /// Open a stream, send the request, and pass on the response.
    Dial {
        to: SocketAddr,
        request: Message,
        deadline: Instant,
    },
    /// A speaker does not ack heartbeats: find out whether its node's kernel replies. The verdict waits for the result.
    ProbeKernel {
        name: Name,
        ip: IpAddr,
        /// The MAC addresses whose reply to an ARP or NDP request counts. A router with proxy ARP replies with its own. If there are none,
        /// no request is sent.
        macs: BTreeSet<MacAddr>,
    },
    /// Other members had declared this node dead, and have had time to withdraw the addresses that they took over.
    Revived,
    /// The set of members has changed.
    Status(Status),
    /// The other nodes were notified, or a second has passed.
    Left,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Status {
    /// The first join is in progress.
    #[default]
    Joining,
    /// Other speakers are listed, or may exist, and none has ever responded.
    Isolated,
    /// The live nodes, including suspects, and including this one unless it is leaving.
    Members(BTreeMap<Name, Metadata>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    pub members: u64,
    pub probes_failed: u64,
    pub suspicions: u64,
    pub deaths: u64,
    pub refutations: u64,
    pub stalls: u64,
    pub heartbeat_peers: u64,
    /// Peers whose failure heartbeats detect.
    pub heartbeat_peers_reliable: u64,
    pub heartbeat_failures: u64,
}
