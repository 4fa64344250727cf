//! The event loop of the thread that runs all sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};

use ferrolb_protocols::bfd::session::Input;
use ferrolb_protocols::bfd::wire::{CONTROL_PORT, Control, MALFORMED, MULTIHOP_PORT, State};
use ferrolb_protocols::bfd::{Command, Params, Peer};

use super::listener::{Binding, Datagram, any};
use super::session::{Io, PeerSession};
use super::{SHUTDOWN, lock, sys};
use crate::net::thread::Commands;

/// How often a port that could not be opened is tried again, and how often a VRF is checked for having been created again.
const RETRY: Duration = Duration::from_secs(1);

pub(super) struct Worker {
    pub(super) commands: Commands<Command>,
    pub(super) sessions: Vec<PeerSession>,
    pub(super) io: Io,
    pub(super) retry_at: Option<Instant>,
}

impl Worker {
    pub(super) fn run(mut self) {
        sys::use_short_time_slices();
        let mut exit_at = None;
        while exit_at.is_none_or(|at| Instant::now() < at && !self.sessions.is_empty()) {
            self.wait(exit_at);
            let now = Instant::now();
            match self.commands.take() {
                Some(commands) => self.apply(now, commands),
                None if exit_at.is_none() => {
                    exit_at = Some(now + SHUTDOWN);
                    for session in &mut self.sessions {
                        session.handle(now, Input::Stop, &mut self.io);
                    }
                }
                None => {}
            }
            // Receive before running the timers, because queued packets may have arrived in time.
            self.receive(now);
            for session in &mut self.sessions {
                session.tick(now, &mut self.io);
            }
            self.remove_ended(now);
            if self.retry_at.is_some_and(|at| at <= now) {
                self.update_sockets(now);
            }
        }
    }

    /// Waits for a packet, a command or a deadline.
    fn wait(&mut self, exit_at: Option<Instant>) {
        let sessions = self.sessions.iter();
        let deadlines = sessions.filter_map(|session| session.machine.next_deadline());
        let timeout = deadlines
            .chain(self.retry_at)
            .chain(exit_at)
            .min()
            .map(|at| at.saturating_duration_since(Instant::now()));
        let listeners = self.io.listeners.open.values();
        let sockets = listeners.map(|listener| listener.socket.as_fd());
        self.commands.wait(sockets, timeout);
    }

    fn apply(&mut self, now: Instant, commands: Vec<Command>) {
        // Apply only the last command for each peer: a session that is removed and added again stays up.
        let commands = commands.into_iter().map(|command| match command {
            Command::SetSession(peer, params) => (peer, Some(params)),
            Command::RemoveSession(peer) => (peer, None),
        });
        let commands: BTreeMap<Peer, Option<Params>> = commands.collect();
        if !commands.is_empty() {
            self.retry_at = Some(now);
        }
        for (peer, params) in commands {
            let is_running =
                |session: &&mut PeerSession| session.machine.state() != State::AdminDown;
            let mut sessions = self.sessions.iter_mut().filter(is_running);
            match (params, sessions.find(|session| session.peer == peer)) {
                (Some(params), Some(session)) => {
                    session.params = params;
                    session.handle(now, Input::Params(params), &mut self.io);
                }
                (None, Some(session)) => session.handle(now, Input::Stop, &mut self.io),
                (None, None) => {}
                (Some(params), None) => {
                    // The old session may still be sending AdminDown.
                    self.sessions.retain(|session| session.peer != peer);
                    let session = PeerSession::new(now, peer, params, &self.sessions);
                    self.io.count(&session.peer, |_| {});
                    self.sessions.push(session);
                }
            }
        }
        // The ports must be open before the first packet is sent.
        if self.retry_at == Some(now) {
            self.update_sockets(now);
        }
    }

    fn remove_ended(&mut self, now: Instant) {
        let count = self.sessions.len();
        self.sessions.retain(|session| {
            if session.ended {
                lock(&self.io.metrics).sessions.remove(&session.peer);
            }
            !session.ended
        });
        if self.sessions.len() < count {
            self.retry_at = Some(now);
        }
    }

    fn update_sockets(&mut self, now: Instant) {
        let mut wanted = BTreeSet::new();
        for session in &self.sessions {
            let address = any(session.peer.address);
            wanted.extend([CONTROL_PORT, MULTIHOP_PORT].map(|port| Binding {
                address: SocketAddr::new(address, port),
                vrf: session.peer.vrf.clone(),
            }));
        }
        self.io.listeners.update(&wanted);
        let has_failed = !self.io.listeners.failed.is_empty();
        let has_vrf = wanted.iter().any(|binding| binding.vrf.is_some());
        self.retry_at = (has_failed || has_vrf).then(|| now + RETRY);
    }

    fn receive(&mut self, now: Instant) {
        for datagram in self.io.listeners.receive() {
            let result = match datagram {
                Some(datagram) => self.receive_control(now, &datagram),
                None => Err(MALFORMED),
            };
            if let Err(reason) = result {
                let mut metrics = lock(&self.io.metrics);
                *metrics.packets_dropped.entry(reason).or_default() += 1;
            }
        }
    }

    /// An error is the reason why the packet is dropped.
    fn receive_control(&mut self, now: Instant, datagram: &Datagram) -> Result<(), &'static str> {
        let control = Control::decode(&datagram.payload)?;
        let (port, source) = (datagram.port, datagram.source.ip());
        // RFC 5880 §6.3: find the session by the discriminator, or by the addresses for the first packets, which do not have one.
        let session = self
            .sessions
            .iter_mut()
            .filter(|session| session.peer.vrf == datagram.vrf || session.peer.interface.is_some())
            .filter(|session| match control.your_discriminator {
                Some(discriminator) => session.machine.discriminator() == discriminator,
                None => session.matches(datagram) && (session.port == port || !session.is_up()),
            })
            .max_by_key(|session| (session.port == port, session.peer.source.is_some()))
            .ok_or("unknownSession")?;
        if datagram.ttl < session.minimum_ttl(port) {
            return Err("ttl");
        }
        session.receive(now, (port, source), control, &mut self.io);
        Ok(())
    }
}
