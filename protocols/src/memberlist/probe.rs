//! memberlist's failure detector, which probes one member per second.
//!
//! ```text
//! ping --- 500 ms ---> three indirect pings, and a ping by TCP --- 500 ms ---> suspect
//! ```

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::event::Output;
use super::heartbeat::{self, is_heartbeat};
use super::members::{Member, Members};
use super::message::{Message, Name, Node, State};
use crate::random::Random;

/// memberlist's `ProbeInterval`.
const INTERVAL: Duration = Duration::from_secs(1);

/// memberlist's `ProbeTimeout`.
const TIMEOUT: Duration = Duration::from_millis(500);

/// memberlist's `IndirectChecks`.
const HELPERS: usize = 3;

/// Maximum number of concurrent indirect pings for other nodes. Further requests are ignored.
const MAX_RELAYS: usize = 256;

#[derive(Debug)]
pub(super) struct Prober {
    next: Instant,
    /// The members to probe next, in reverse order.
    queue: Vec<Name>,
    pub(super) probe: Option<Probe>,
    relays: Vec<Relay>,
    last_seq_no: u32,
}

#[derive(Debug)]
pub(super) struct Probe {
    seq_no: u32,
    name: Name,
    is_indirect: bool,
    deadline: Instant,
}

/// A ping on behalf of another node.
#[derive(Debug)]
struct Relay {
    seq_no: u32,
    name: Name,
    target: SocketAddr,
    requester: SocketAddr,
    their_seq_no: u32,
    nack: bool,
    /// For heartbeats, which have a short timeout, the ping is repeated.
    ping_again: Option<Instant>,
    deadline: Instant,
}

impl Relay {
    fn ping(&self, members: &mut Members) {
        let (seq_no, node) = (self.seq_no, self.name.clone());
        members.send(self.target, &[Message::Ping { seq_no, node }]);
    }

    fn next_deadline(&self) -> Instant {
        self.ping_again.unwrap_or(self.deadline).min(self.deadline)
    }
}

impl Prober {
    pub(super) fn new(now: Instant, random: &mut Random) -> Self {
        Self {
            next: now + random.within(INTERVAL),
            queue: Vec::new(),
            probe: None,
            relays: Vec::new(),
            last_seq_no: 0,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let probe = self
            .probe
            .as_ref()
            .map_or(self.next, |probe| probe.deadline);
        let relays = self.relays.iter().map(Relay::next_deadline);
        relays.chain([probe]).min()
    }

    fn next_seq_no(&mut self) -> u32 {
        self.last_seq_no = (self.last_seq_no + 1) % heartbeat::FIRST_SEQ_NO;
        self.last_seq_no
    }

    /// The member whose probe has failed.
    pub(super) fn take_failed(&mut self, now: Instant) -> Option<Name> {
        let has_failed = |probe: &mut Probe| probe.is_indirect && probe.deadline <= now;
        self.probe.take_if(has_failed).map(|probe| probe.name)
    }

    /// Call [`Prober::take_failed`] first.
    pub(super) fn tick(&mut self, members: &mut Members) {
        let now = members.now;
        match &self.probe {
            Some(probe) if probe.deadline <= now => self.ping_indirectly(members),
            None if self.next <= now => self.start(members),
            _ => {}
        }
        let due = |relay: &mut Relay| relay.next_deadline() <= now;
        let due: Vec<Relay> = self.relays.extract_if(.., due).collect();
        for mut relay in due {
            if relay.deadline > now {
                relay.ping(members);
                relay.ping_again = Some(now + heartbeat::URGENT_INTERVAL);
                self.relays.push(relay);
            } else if relay.nack {
                let seq_no = relay.their_seq_no;
                members.send(relay.requester, &[Message::Nack { seq_no }]);
            }
        }
    }

    /// Returns the next live member, in round-robin order. Removes dead members after each round.
    fn next_target(&mut self, members: &mut Members) -> Option<Name> {
        let is_live = |name: &Name| members.others.get(name).is_some_and(Member::is_live);
        while let Some(name) = self.queue.pop() {
            if is_live(&name) {
                return Some(name);
            }
        }
        members.forget_dead();
        let names = members.live().map(|member| member.node.name.clone());
        self.queue = names.collect();
        members.random.shuffle_front(&mut self.queue, usize::MAX);
        self.queue.pop()
    }

    fn start(&mut self, members: &mut Members) {
        self.next = members.now + INTERVAL;
        if members.is_leaving {
            return;
        }
        let target = self.next_target(members);
        let Some(member) = target.and_then(|name| members.others.get(&name)) else {
            return;
        };
        let (seq_no, name) = (self.next_seq_no(), member.node.name.clone());
        self.probe = Some(Probe {
            seq_no,
            name: name.clone(),
            is_indirect: false,
            deadline: members.now + TIMEOUT,
        });
        // Lets a suspect refute immediately.
        let is_suspect = member.state == State::Suspect;
        let claim = is_suspect.then(|| Message::Suspect(members.claim_about(&member.node)));
        let ping = Message::Ping { seq_no, node: name };
        let messages: Vec<Message> = std::iter::once(ping).chain(claim).collect();
        members.send(member.node.address(), &messages);
    }

    fn ping_indirectly(&mut self, members: &mut Members) {
        let Some(probe) = &mut self.probe else {
            return;
        };
        probe.is_indirect = true;
        probe.deadline = members.now + (INTERVAL - TIMEOUT);
        let target = members.others.get(&probe.name);
        let Some(target) = target.map(|member| member.node.clone()) else {
            return;
        };
        let (seq_no, node) = (probe.seq_no, target.name.clone());
        let others = members.others.values();
        let mut helpers: Vec<SocketAddr> = others
            .filter(|member| member.state == State::Alive && member.node.name != node)
            .map(|member| member.node.address())
            .collect();
        members.random.shuffle_front(&mut helpers, HELPERS);
        let request = [Message::IndirectPing {
            seq_no,
            node: node.clone(),
            ip: target.ip,
            port: target.port,
            nack: false,
        }];
        for helper in helpers.into_iter().take(HELPERS) {
            members.send(helper, &request);
        }
        members.outputs.push_back(Output::Dial {
            to: target.address(),
            request: Message::Ping { seq_no, node },
            deadline: probe.deadline,
        });
    }

    /// Forwards the ack if another node has requested the ping.
    pub(super) fn receive_ack(&mut self, members: &mut Members, seq_no: u32) {
        if self.receive_stream_ack(seq_no).is_none()
            && let Some(index) = self.relays.iter().position(|relay| relay.seq_no == seq_no)
        {
            let relay = self.relays.remove(index);
            let seq_no = relay.their_seq_no;
            members.send(relay.requester, &[Message::Ack { seq_no }]);
        }
    }

    /// Returns the member that was probed with this number.
    pub(super) fn receive_stream_ack(&mut self, seq_no: u32) -> Option<Name> {
        let probe = self.probe.take_if(|probe| probe.seq_no == seq_no);
        probe.map(|probe| probe.name)
    }

    /// Pings a member on behalf of another node.
    pub(super) fn relay(
        &mut self,
        members: &mut Members,
        requester: SocketAddr,
        their_seq_no: u32,
        nack: bool,
        target: &Node,
    ) {
        if self.relays.len() >= MAX_RELAYS {
            return;
        }
        let now = members.now;
        let fast = is_heartbeat(their_seq_no);
        let timeout = if fast {
            heartbeat::RELAY_TIMEOUT
        } else {
            TIMEOUT
        };
        let relay = Relay {
            seq_no: self.next_seq_no(),
            name: target.name.clone(),
            target: target.address(),
            requester,
            their_seq_no,
            nack,
            ping_again: fast.then(|| now + heartbeat::URGENT_INTERVAL),
            deadline: now + timeout,
        };
        relay.ping(members);
        self.relays.push(relay);
    }

    /// Excludes the time for which this process was stalled. A speaker that is short of CPU thereby probes less often and waits longer,
    /// as with the local health multiplier of HashiCorp's memberlist.
    pub(super) fn exclude_stall(&mut self, late: Duration) {
        if let Some(probe) = &mut self.probe {
            probe.deadline += late;
        }
        // The nodes that have asked for these heartbeats no longer wait for the result.
        self.relays
            .retain(|relay| !is_heartbeat(relay.their_seq_no));
    }
}
