//! Gossip: each message is sent a limited number of times, to a few random members at a time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::codec::{MAX_PACKET, PART_OVERHEAD, encode_datagram};
use super::event::Output;
use super::members::Members;
use super::message::{Message, Name};

/// memberlist's `GossipInterval`.
const INTERVAL: Duration = Duration::from_millis(200);

/// Changes of the members do not wait for the next round, unlike in memberlist.
const URGENT_INTERVAL: Duration = Duration::from_millis(20);

/// memberlist's `GossipNodes`.
const RECEIVERS: usize = 3;

#[derive(Debug)]
struct Broadcast {
    message: Vec<u8>,
    sent: u32,
}

#[derive(Debug)]
pub(super) struct Gossip {
    /// By the member they are about. A newer message replaces an older one.
    broadcasts: BTreeMap<Name, Broadcast>,
    last: Instant,
    urgent: bool,
    pub(super) last_refutation: Option<Instant>,
}

impl Gossip {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            broadcasts: BTreeMap::new(),
            last: now,
            urgent: false,
            last_refutation: None,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let interval = if self.urgent {
            URGENT_INTERVAL
        } else {
            INTERVAL
        };
        (!self.broadcasts.is_empty()).then(|| self.last + interval)
    }

    /// Queues a message.
    pub(super) fn push(&mut self, about: &Name, message: &Message, urgent: bool) {
        let message = message.encode();
        let broadcast = Broadcast { message, sent: 0 };
        self.broadcasts.insert(about.clone(), broadcast);
        self.urgent |= urgent;
    }

    /// Whether a message about this node is still to be sent.
    pub(super) fn contains(&self, about: &Name) -> bool {
        self.broadcasts.contains_key(about)
    }

    /// As many messages as fit into one datagram. `size` is the number of known nodes.
    fn take(&mut self, size: usize) -> Vec<Vec<u8>> {
        // In HashiCorp's memberlist: RetransmitMult (4) · ⌈log₁₀(size + 1)⌉
        let limit = 4 * size.max(1).ilog10() + 4;
        // Type byte and number of parts.
        let mut room = MAX_PACKET - 2;
        let mut queue: Vec<&mut Broadcast> = self.broadcasts.values_mut().collect();
        queue.sort_by_key(|broadcast| broadcast.sent);
        let mut parts = Vec::new();
        for broadcast in queue {
            let length = PART_OVERHEAD + broadcast.message.len();
            if length <= room {
                room -= length;
                broadcast.sent += 1;
                parts.push(broadcast.message.clone());
            }
        }
        self.broadcasts
            .retain(|_, broadcast| broadcast.sent < limit);
        parts
    }

    pub(super) fn tick(&mut self, members: &mut Members) {
        if self.deadline().is_none_or(|at| at > members.now) {
            return;
        }
        self.last = members.now;
        self.urgent = false;
        let mut receivers = members.receivers();
        if receivers.is_empty() {
            // Members that join later receive the state by push/pull.
            self.broadcasts.clear();
        }
        members.random.shuffle_front(&mut receivers, RECEIVERS);
        for to in receivers.into_iter().take(RECEIVERS) {
            let parts = self.take(members.size());
            if !parts.is_empty() {
                let packet = encode_datagram(&parts);
                members.outputs.push_back(Output::Send { to, packet });
            }
        }
    }
}
