//! The local view of the cluster's nodes.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::codec::encode_datagram;
use super::event::Output;
use super::message::{Claim, Held, Message, Name, Node, State};
use super::metadata::Metadata;
use super::suspicion::Suspicion;
use crate::random::Random;

/// Limits memory if names are forged.
pub const MAX_MEMBERS: usize = 4096;

/// How long a dead node is kept and receives gossip, so that it can refute.
const REMEMBER_DEAD: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub struct Member {
    pub node: Node,
    pub state: State,
    /// Decoded from `node` once, because each change of one member reads the metadata of all.
    pub(super) metadata: Arc<Metadata>,
    /// See [`Metadata::process`], by topic.
    pub(super) processes: [Option<u32>; 2],
    pub(super) changed: Instant,
    pub(super) suspicion: Option<Suspicion>,
    /// When the node starts to count as a member.
    pub(super) visible_at: Instant,
    /// Heartbeats do not declare the node dead before this time.
    pub(super) trusted_until: Instant,
    /// Whether the node had stopped acking heartbeats when it was declared dead.
    pub(super) was_silent: bool,
    /// See [`Host::suspected_for`].
    pub(super) suspected_for: Duration,
}

/// What the users of memberlist know about another node besides its metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    pub ip: IpAddr,
    pub state: State,
    /// For how long a dead node had not replied to memberlist's pings before the verdict. Heartbeats decide sooner.
    pub suspected_for: Duration,
    /// The node's holdings for connection handover. The last ones of a departed node may not have been in any status.
    pub holdings: Option<Arc<Held>>,
}

/// The other nodes, including those that have recently failed or left.
pub type Hosts = BTreeMap<Name, Host>;

impl Member {
    pub fn is_live(&self) -> bool {
        matches!(self.state, State::Alive | State::Suspect)
    }
}

/// The state that all parts of [`super::Memberlist`] share.
#[derive(Debug)]
pub(super) struct Members {
    pub(super) now: Instant,
    pub(super) random: Random,
    /// This node.
    pub(super) own: Node,
    /// All others, including dead ones.
    pub(super) others: BTreeMap<Name, Member>,
    pub(super) is_leaving: bool,
    pub(super) outputs: VecDeque<Output>,
}

impl Members {
    pub(super) fn live(&self) -> impl Iterator<Item = &Member> {
        self.others.values().filter(|member| member.is_live())
    }

    /// The number of nodes, on which timeouts depend. Like in memberlist, it includes dead ones.
    pub(super) fn size(&self) -> usize {
        self.others.len() + 1
    }

    /// The member that a claim is about, unless the claim is outdated.
    pub(super) fn claimed(&mut self, claim: &Claim) -> Option<&mut Member> {
        let member = self.others.get_mut(&claim.node);
        member.filter(|member| claim.incarnation >= member.node.incarnation)
    }

    /// This node's claim that a node is suspect or dead, or has left.
    pub(super) fn claim_about(&self, node: &Node) -> Claim {
        Claim {
            node: node.name.clone(),
            incarnation: node.incarnation,
            from: self.own.name.clone(),
        }
    }

    /// The nodes to which gossip goes.
    pub(super) fn receivers(&self) -> Vec<SocketAddr> {
        let is_receiver = |member: &&Member| {
            member.is_live()
                || member.state == State::Dead && self.now - member.changed <= REMEMBER_DEAD
        };
        let receivers = self.others.values().filter(is_receiver);
        receivers.map(|member| member.node.address()).collect()
    }

    /// Forgets nodes that have left or died a while ago.
    pub(super) fn forget_dead(&mut self) {
        let now = self.now;
        self.others
            .retain(|_, member| member.is_live() || now - member.changed <= REMEMBER_DEAD);
    }

    /// Sends messages in one datagram.
    pub(super) fn send(&mut self, to: SocketAddr, messages: &[Message]) {
        let parts: Vec<Vec<u8>> = messages.iter().map(Message::encode).collect();
        let packet = encode_datagram(&parts);
        self.outputs.push_back(Output::Send { to, packet });
    }

    /// Sends a message directly to all nodes, including dead ones, instead of waiting for gossip.
    pub(super) fn send_to_all(&mut self, message: &Message) {
        let packet = message.encode();
        let receivers = self
            .others
            .values()
            .filter(|member| member.state != State::Left);
        self.outputs.extend(receivers.map(|member| Output::Send {
            to: member.node.address(),
            packet: packet.clone(),
        }));
    }
}
