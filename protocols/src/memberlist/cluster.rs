//! The state machine of a node.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::broadcast::Gossip;
use super::event::{Config, Counters, Input, Output, Status};
use super::heartbeat::{self, Heartbeats};
use super::held::{Sharing, Update};
use super::members::{Host, Member, Members};
use super::message::{HeldMessage, Message, Node, State, Topic};
use super::metadata::Metadata;
use super::probe::Prober;
use super::push_pull::PushPull;
use super::warnings::Warnings;
use crate::random::Random;

/// The timeout that MetalLB uses.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// If an input is this late after a deadline, the process was stalled. Heartbeats have a lower limit.
const STALL: Duration = Duration::from_millis(500);

/// For each member, how long a status may wait that only reports the unrelated addresses of other speakers. The cost of a status and the
/// number of such changes both grow with the cluster.
const STATUS_DELAY_PER_MEMBER: Duration = Duration::from_millis(5);

/// What this process has learnt about whether gossip works. If all joins have failed, a list with only this node counts only while there
/// is no other speaker: otherwise a speaker behind a closed port would take every IP, only because it was once the only speaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contact {
    Untried,
    /// A join has failed, and no other speaker has ever been a member.
    Failed,
    Established,
}

#[derive(Debug)]
pub struct Memberlist {
    pub(super) members: Members,
    /// Whether members have changed since the last update of heartbeats and sharing.
    members_changed: bool,
    /// While this is false, no input has to look at the suspicions of all members.
    pub(super) has_suspects: bool,
    leaving_until: Option<Instant>,
    /// When to report [`Output::Revived`].
    pub(super) revived_at: Option<Instant>,
    pub(super) gossip: Gossip,
    prober: Prober,
    pub(super) push_pull: PushPull,
    pub(super) heartbeats: Heartbeats,
    /// By [`Topic`].
    sharing: [Sharing; 2],
    pub(super) status: Status,
    status_at: Option<Instant>,
    contact: Contact,
    pub(super) counters: Counters,
    warnings: Warnings,
    /// The parts of this node's metadata that do not fit. Each change is logged.
    omitted_metadata: Vec<&'static str>,
}

impl Memberlist {
    pub fn new(now: Instant, config: Config, mut random: Random) -> Self {
        let process = u32::try_from(random.next_u64() >> 32).unwrap_or_default();
        let own = Node {
            ip: config.address.ip(),
            port: config.address.port(),
            meta: config.metadata.encode([process; 2]),
            incarnation: 1,
            name: config.name,
        };
        Self {
            members_changed: true,
            has_suspects: false,
            leaving_until: None,
            revived_at: None,
            gossip: Gossip::new(now),
            prober: Prober::new(now, &mut random),
            push_pull: PushPull::new(now, &mut random),
            heartbeats: Heartbeats::new(&own.name, &mut random),
            sharing: Topic::ALL
                .map(|topic| Sharing::new(topic, process, config.metadata.shared(topic))),
            status: Status::Joining,
            status_at: Some(now),
            contact: Contact::Untried,
            counters: Counters {
                members: 1,
                ..Counters::default()
            },
            warnings: Warnings::default(),
            omitted_metadata: Vec::new(),
            members: Members {
                now,
                random,
                own,
                others: BTreeMap::new(),
                forgotten: VecDeque::new(),
                is_leaving: false,
                outputs: VecDeque::new(),
            },
        }
    }

    /// All other nodes, including dead ones.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.others.values()
    }

    pub fn host(&self, member: &Member) -> Host {
        Host {
            ip: member.node.ip,
            state: member.state,
            suspected_for: member.suspected_for,
            holdings: self.sharing[Topic::Handover as usize].held_by(&member.node.name),
        }
    }

    pub fn counters(&self) -> Counters {
        let watched = &self.heartbeats.watched;
        let reliable = watched.iter().filter(|watch| watch.is_reliable());
        Counters {
            heartbeat_peers: watched.len() as u64,
            heartbeat_peers_reliable: reliable.count() as u64,
            ..self.counters
        }
    }

    /// Whether to log the warning or error with this `event` or `op` now.
    pub(super) fn may_warn(&mut self, name: &'static str) -> bool {
        self.warnings.is_due(name, self.members.now)
    }

    /// Returns the response to a request on a stream, or `None` to close it.
    pub fn answer(&mut self, now: Instant, request: Message) -> Option<Message> {
        self.advance_clock(now);
        let answer = match request {
            Message::Ping { seq_no, node } if node == self.members.own.name => {
                Some(Message::Ack { seq_no })
            }
            Message::PushPull { join, nodes } => {
                // Like in memberlist, the response does not include the state from the request.
                let answer = PushPull::message(&self.members, join);
                self.merge(nodes);
                Some(answer)
            }
            _ => None,
        };
        self.run_timers();
        answer
    }

    fn receive_all(&mut self, from: SocketAddr, messages: Vec<Message>) {
        let own_name = &self.members.own.name;
        let is_suspected = messages
            .iter()
            .any(|message| matches!(message, Message::Suspect(claim) if claim.node == *own_name));
        for message in messages {
            self.receive(from, message);
        }
        if is_suspected && !self.members.is_leaving {
            // A refutation goes only to known members, and only once. While many speakers start, the sender may have missed it.
            let alive = Message::Alive(self.members.own.clone());
            self.members.send(from, &[alive]);
        }
    }

    fn receive(&mut self, from: SocketAddr, message: Message) {
        match message {
            Message::Ping { seq_no, node } if node == self.members.own.name => {
                self.members.send(from, &[Message::Ack { seq_no }]);
            }
            Message::IndirectPing {
                seq_no,
                node,
                ip,
                port,
                nack,
            } => {
                // memberlist pings any requested address, which allows network scans. Only ping members.
                let member = self
                    .members
                    .others
                    .get(&node)
                    .map(|member| member.node.clone());
                if let Some(target) = member.filter(|member| (member.ip, member.port) == (ip, port))
                {
                    self.prober
                        .relay(&mut self.members, from, seq_no, nack, &target);
                }
            }
            Message::Ack { seq_no } if heartbeat::is_heartbeat(seq_no) => {
                self.heartbeats.receive_ack(self.members.now, from, seq_no);
            }
            Message::Ack { seq_no } => self.prober.receive_ack(&mut self.members, seq_no),
            Message::Nack { seq_no } => self.heartbeats.receive_answer(from, seq_no, false),
            Message::Suspect(claim) => self.suspect(&claim),
            Message::Dead(claim) => self.dead(&claim),
            Message::Alive(node) => self.alive(node),
            Message::Held(message) => self.receive_held(message),
            Message::Ping { .. }
            | Message::PushPull { .. }
            | Message::User(_)
            | Message::Error(_) => {}
        }
    }

    fn receive_held(&mut self, message: HeldMessage) {
        let now = self.members.now;
        let sharing = &mut self.sharing[message.topic as usize];
        let (update, answer) = sharing.receive(now, &self.members.own.name, message);
        if let Some((to, answer)) = answer {
            self.members.send(to, &[Message::Held(answer)]);
        }
        let due = match (update, &self.status) {
            (Update::None, _) => return,
            (Update::Unrelated, Status::Members(members)) => {
                now + STATUS_DELAY_PER_MEMBER * u32::try_from(members.len()).unwrap_or_default()
            }
            // The first status waits for the addresses of all members.
            _ => now,
        };
        self.update_status_by(due);
    }

    fn update_status_by(&mut self, due: Instant) {
        self.status_at = Some(self.status_at.map_or(due, |at| at.min(due)));
    }

    /// Has a change of the members applied and reported after the current input.
    pub(super) fn note_change(&mut self) {
        self.members_changed = true;
        self.update_status_by(self.members.now);
    }

    /// The same for a member that may not be visible yet. Each status copies all members, and a hundred can join at once.
    pub(super) fn note_change_of(&mut self, member: &Member) {
        self.members_changed = true;
        self.update_status_by(match &self.status {
            Status::Members(known) if !known.contains_key(&member.node.name) => member.visible_at,
            _ => self.members.now,
        });
    }

    /// Detects that this process was stalled. Missing responses are then not the fault of other nodes.
    fn advance_clock(&mut self, now: Instant) {
        let deadline = self.next_deadline().unwrap_or(now);
        let late = now.saturating_duration_since(deadline);
        self.members.now = now.max(self.members.now);
        if late < heartbeat::STALL {
            return;
        }
        self.heartbeats.exclude_stall(now, late);
        self.prober.exclude_stall(late);
        for member in self.members.others.values_mut() {
            if let Some(suspicion) = &mut member.suspicion {
                // Starting the timeout again would let repeated stalls delay a failover without limit.
                suspicion.since = (suspicion.since + late).min(now);
            }
        }
        if late < STALL {
            return;
        }
        self.counters.stalls += 1;
        if self.may_warn("memberlistStalled") {
            tracing::warn!(
                event = "memberlistStalled",
                duration = format!("{}ms", late.as_millis()),
                "process was stalled (paused VM or CPU starvation)"
            );
        }
        self.prober.probe = None;
        self.push_pull.sync_after_stall(now);
    }

    fn run_timers(&mut self) {
        let now = self.members.now;
        if let Some(name) = self.prober.take_failed(now) {
            self.counters.probes_failed += 1;
            if let Some(member) = self.members.others.get(&name) {
                self.suspect(&self.members.claim_about(&member.node));
            }
        }
        self.prober.tick(&mut self.members);
        self.expire_suspicions();
        self.push_pull.tick(&mut self.members);
        for (name, silence) in self.heartbeats.tick(&mut self.members) {
            self.declare_dead(&name, silence);
        }
        if std::mem::take(&mut self.members_changed) {
            self.heartbeats.update(&mut self.members);
            for sharing in &mut self.sharing {
                sharing.update(&self.members);
            }
            self.counters.members = 1 + self.members.live().count() as u64;
        }
        if self.status_at.is_some_and(|at| at <= now) {
            self.update_status();
        }
        for sharing in &mut self.sharing {
            for (to, message) in sharing.tick(now, &self.members.own.name) {
                self.members.send(to, &[Message::Held(message)]);
            }
        }
        if self.revived_at.take_if(|at| *at <= now).is_some() {
            self.members.outputs.push_back(Output::Revived);
        }
        self.gossip.tick(&mut self.members);
        self.finish_leave();
    }

    fn finish_push_pull(&mut self, with: SocketAddr, result: Result<Vec<(Node, State)>, String>) {
        let has_joined = self.push_pull.joining.remove(&with);
        match result {
            Ok(nodes) => {
                let is_first = self.status == Status::Joining;
                self.merge(nodes);
                if has_joined && !self.members.is_leaving {
                    // This node may have changed since the request, and had no member to notify.
                    self.broadcast_own();
                    if is_first && self.sharing[Topic::Handover as usize].is_on() {
                        // The first status waits for the addresses of all members, and they send them only to nodes that they know.
                        self.members
                            .send_to_all(&Message::Alive(self.members.own.clone()));
                    }
                }
                if self.push_pull.joining.is_empty() {
                    self.note_change();
                }
            }
            Err(error) => {
                if self.may_warn("memberlistPushPull") {
                    tracing::warn!(
                        op = "memberlistPushPull",
                        address = %with,
                        error,
                        "cannot exchange members"
                    );
                }
                if self.push_pull.joining.is_empty() {
                    if self.contact == Contact::Untried {
                        self.contact = Contact::Failed;
                    }
                    self.push_pull.first_join_until = None;
                    self.note_change();
                }
            }
        }
    }

    /// Reports which nodes are members, if that has changed.
    fn update_status(&mut self) {
        let now = self.members.now;
        let known = match &self.status {
            Status::Members(known) => Some(known),
            Status::Joining | Status::Isolated => None,
        };
        // Until then, speakers may still respond for the first time.
        let joins_until = self.push_pull.first_join_until.filter(|at| *at > now);
        if known.is_none() {
            // Otherwise, this speaker would take addresses that the others hold, or reset their connections.
            let [ownership, handover] = &mut self.sharing;
            let waits = ownership.is_on() && !self.push_pull.joining.is_empty();
            let arrival = ownership.wait(now).or(handover.wait(now));
            self.status_at = joins_until.filter(|_| waits).or(arrival);
            if self.status_at.is_some() {
                return;
            }
        }
        // A speaker that has just joined becomes visible after a delay, unless it was already reported or this is the first status.
        let is_visible = |member: &&Member| {
            let is_known = |known: &BTreeMap<_, _>| known.contains_key(&member.node.name);
            member.visible_at <= now || known.is_none_or(is_known)
        };
        let (visible, hidden): (Vec<_>, Vec<_>) = self.members.live().partition(is_visible);
        self.status_at = hidden.iter().map(|member| member.visible_at).min();
        if !visible.is_empty() || !hidden.is_empty() {
            self.contact = Contact::Established;
        }
        let knows_members = match self.contact {
            Contact::Untried => known.is_some() || self.push_pull.has_no_peers(),
            Contact::Failed => self.push_pull.has_no_peers(),
            Contact::Established => true,
        };
        let status = if knows_members {
            let others = visible
                .into_iter()
                .map(|member| (&member.node, Metadata::clone(&member.metadata)));
            let own = Some(&self.members.own)
                .filter(|_| !self.members.is_leaving)
                .map(|own| (own, Metadata::decode(&own.meta)));
            let metadata = |(node, mut metadata): (&Node, Metadata)| {
                let [held, holdings] = self
                    .sharing
                    .each_ref()
                    .map(|sharing| sharing.held_by(&node.name));
                metadata.gossip_ip = Some(node.ip);
                metadata.held = metadata.held.map(|_| held.unwrap_or_default());
                if let Some(handover) = &mut metadata.handover {
                    handover.holdings = holdings;
                }
                (node.name.clone(), metadata)
            };
            Status::Members(others.chain(own).map(metadata).collect())
        } else if let Some(until) = joins_until {
            self.status_at = Some(until);
            Status::Joining
        } else {
            Status::Isolated
        };
        if status != self.status {
            self.status = status.clone();
            self.members.outputs.push_back(Output::Status(status));
        }
    }

    fn set_metadata(&mut self, metadata: &Metadata) {
        for topic in Topic::ALL {
            self.sharing[topic as usize].set_own(self.members.now, metadata.shared(topic));
        }
        let meta = metadata.encode(self.sharing.each_ref().map(|sharing| sharing.process));
        let omitted = metadata.omitted_from(&meta);
        if omitted != self.omitted_metadata && !omitted.is_empty() {
            tracing::warn!(
                event = "memberMetadataFull",
                omitted = omitted.join(", "),
                "this node's gossip metadata exceeds 512 bytes, the speakers work without the omitted parts"
            );
        }
        self.omitted_metadata = omitted;
        let own = &mut self.members.own;
        if meta != own.meta && !self.members.is_leaving {
            own.meta = meta;
            own.incarnation += 1;
            self.note_change();
            self.broadcast_own();
            // Address ownership may depend on this change, and gossip takes several rounds in a large cluster.
            self.members
                .send_to_all(&Message::Alive(self.members.own.clone()));
        }
    }

    fn leave(&mut self) {
        if std::mem::replace(&mut self.members.is_leaving, true) {
            return;
        }
        self.leaving_until = Some(self.members.now + LEAVE_TIMEOUT);
        self.note_change();
        self.prober.probe = None;
        // The rings keep the last holdings of a node while its speaker is away.
        let name = self.members.own.name.clone();
        for (to, message) in self.sharing[Topic::Handover as usize].last_messages(&name) {
            self.members.send(to, &[Message::Held(message)]);
        }
        let own = &self.members.own;
        let message = Message::Dead(self.members.claim_about(own));
        self.gossip.push(&own.name, &message, true);
        self.members.send_to_all(&message);
    }

    fn finish_leave(&mut self) {
        let sent = !self.gossip.contains(&self.members.own.name);
        let has_left = |until: &mut Instant| sent || *until <= self.members.now;
        if self.leaving_until.take_if(has_left).is_some() {
            self.members.outputs.push_back(Output::Left);
        }
    }

    /// Takes one input. `now` never goes back.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.advance_clock(now);
        match input {
            Input::Tick => {}
            Input::Datagram { from, messages } => self.receive_all(from, messages),
            Input::StreamAck { seq_no } => {
                if let Some(member) = self.prober.receive_stream_ack(seq_no)
                    && self.may_warn("memberWithoutUDP")
                {
                    tracing::warn!(
                        event = "memberWithoutUDP",
                        %member,
                        "node answers on TCP, but not on UDP"
                    );
                }
            }
            Input::KernelReplied(name) => {
                let now = self.members.now;
                self.heartbeats.receive_kernel_reply(&name, now);
            }
            Input::NeighbourReplied(name) => self.heartbeats.receive_neighbour_reply(&name),
            Input::KernelSilent(name) => self.heartbeats.receive_kernel_silence(&name),
            Input::PushPulled { with, result } => self.finish_push_pull(with, result),
            Input::Peers(peers) => {
                if self.push_pull.set_peers(&self.members, peers) {
                    self.note_change();
                }
            }
            Input::Metadata(metadata) => self.set_metadata(&metadata),
            Input::Leave => self.leave(),
        }
        self.run_timers();
    }

    pub fn poll_output(&mut self) -> Option<Output> {
        self.members.outputs.pop_front()
    }

    /// When to send [`Input::Tick`]. It may be early, late or repeated.
    pub fn next_deadline(&self) -> Option<Instant> {
        [
            self.status_at,
            self.gossip.deadline(),
            self.prober.deadline(),
            self.heartbeats.deadline(),
            self.sharing.iter().filter_map(Sharing::deadline).min(),
            self.suspects()
                .map(|(_, suspicion)| suspicion.deadline())
                .min(),
            self.push_pull.deadline(),
            self.leaving_until,
            self.revived_at,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
