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

/// How many forgotten nodes still learn of their death when they return. The others are the oldest, which are the least likely to return.
const MAX_FORGOTTEN: usize = 256;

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
    /// The claims about the dead nodes that were forgotten, the oldest first.
    pub(super) forgotten: VecDeque<Claim>,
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
        let is_old = |_: &Name, member: &mut Member| {
            !member.is_live() && now - member.changed > REMEMBER_DEAD
        };
        let old: Vec<(Name, Member)> = self.others.extract_if(.., is_old).collect();
        for (_, member) in old {
            if member.state == State::Dead {
                self.forgotten.push_back(self.claim_about(&member.node));
                if self.forgotten.len() > MAX_FORGOTTEN {
                    self.forgotten.pop_front();
                }
            }
        }
    }

    /// The claim that a returning node was dead, if it was. A node that was forgotten gets it only if its process has kept running, as in a
    /// paused VM. A new process has started counting its incarnations again.
    pub(super) fn take_death_of(&mut self, node: &Node) -> Option<Claim> {
        if let Some(member) = self.others.get(&node.name) {
            return (member.state == State::Dead).then(|| self.claim_about(&member.node));
        }
        let mut claims = self.forgotten.iter();
        let index = claims.position(|claim| claim.node == node.name)?;
        let claim = self.forgotten.remove(index)?;
        (node.incarnation >= claim.incarnation).then_some(claim)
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
