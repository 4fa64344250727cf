//! One session with its socket.

use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ferrolb_protocols::bfd::session::{Input, Output, Session};
use ferrolb_protocols::bfd::wire::{
    CONTROL_PORT, Control, MULTIHOP_PORT, SOURCE_PORTS, State, TTL,
};
use ferrolb_protocols::bfd::{Params, Peer, Report};
use ferrolb_protocols::random::Random;
use nix::net::if_::if_nametoindex;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::sync::mpsc;

use super::listener::{Datagram, Listeners, any};
use super::{Metrics, Stats, lock};
use crate::net::interfaces;

const STALL_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// FRR marks BFD packets as network control (CS6).
const NETWORK_CONTROL: u32 = 0xc0;

pub(super) struct PeerSession {
    pub(super) peer: Peer,
    pub(super) params: Params,
    /// Whether the peer is multihop, so that packets may have passed routers.
    is_far: bool,
    /// The port that the peer uses. Until its first packet, the one that FRR would use.
    pub(super) port: u16,
    pub(super) machine: Session,
    socket: Option<Socket>,
    /// RFC 5881 §4: the same source port for all packets of a session.
    source_port: u16,
    /// The discovered address of an unnumbered peer.
    found: Option<IpAddr>,
    /// The last error when sending, to log it once.
    error: Option<String>,
    pub(super) ended: bool,
}

/// Shared by all sessions.
pub(super) struct Io {
    pub(super) metrics: Arc<Mutex<Metrics>>,
    pub(super) reports: mpsc::UnboundedSender<Report>,
    pub(super) listeners: Listeners,
    pub(super) stall_logged: Option<Instant>,
}

impl Io {
    pub(super) fn count(&self, peer: &Peer, count: impl FnOnce(&mut Stats)) {
        count(
            lock(&self.metrics)
                .sessions
                .entry(peer.clone())
                .or_default(),
        );
    }
}

impl PeerSession {
    pub(super) fn new(now: Instant, peer: Peer, params: Params, others: &[Self]) -> Self {
        let discriminator = loop {
            let number: NonZeroU32 = rand::random();
            if others
                .iter()
                .all(|other| other.machine.discriminator() != number)
            {
                break number;
            }
        };
        let random = Random::seeded(rand::random());
        // Only link-local peers have an interface.
        let is_outside = || peer.interface.is_none() && !is_connected(&peer);
        let is_far = peer.multihop.unwrap_or_else(is_outside);
        Self {
            is_far,
            port: if is_far { MULTIHOP_PORT } else { CONTROL_PORT },
            machine: Session::new(now, params, discriminator, random),
            peer,
            params,
            socket: None,
            source_port: rand::random_range(SOURCE_PORTS),
            found: None,
            error: None,
            ended: false,
        }
    }

    pub(super) fn is_up(&self) -> bool {
        self.machine.state() == State::Up
    }

    /// RFC 5881 §5 requires a TTL of 255 for single-hop sessions. FerroLB requires it on both ports if the peer is in a subnet of this
    /// node.
    pub(super) fn minimum_ttl(&self, port: u16) -> u8 {
        match port {
            MULTIHOP_PORT if self.is_far => self.params.minimum_ttl,
            _ => TTL,
        }
    }

    /// Handles a packet with a valid TTL. Routers choose the port by different rules, so the session adopts the peer's port until it is up.
    pub(super) fn receive(
        &mut self,
        now: Instant,
        (port, source): (u16, IpAddr),
        control: Control,
        io: &mut Io,
    ) {
        if !self.is_up() {
            self.port = port;
            self.found = Some(source).filter(|_| self.peer.address.is_unspecified());
        }
        io.count(&self.peer, |stats| stats.control_packet_input += 1);
        self.handle(now, Input::Received(control), io);
    }

    /// Whether a packet without our discriminator is for this session.
    pub(super) fn matches(&self, datagram: &Datagram) -> bool {
        let (from, source) = (datagram.source.ip(), self.peer.source);
        let is_link_local = matches!(from, IpAddr::V6(ip) if ip.is_unicast_link_local());
        (self.peer.address == from || self.peer.address.is_unspecified() && is_link_local)
            && source.is_none_or(|source| source == datagram.destination)
            && (self.peer.interface.is_none()
                || self
                    .interface()
                    .is_ok_and(|index| index == datagram.interface))
    }

    pub(super) fn tick(&mut self, now: Instant, io: &mut Io) {
        if self.machine.next_deadline().is_some_and(|at| at <= now) {
            self.handle(now, Input::Tick, io);
        }
    }

    pub(super) fn handle(&mut self, now: Instant, input: Input, io: &mut Io) {
        self.machine.handle(now, input);
        while let Some(output) = self.machine.poll_output() {
            match output {
                Output::Transmit(control) => {
                    if self.transmit(&control.encode()) {
                        io.count(&self.peer, |stats| stats.control_packet_output += 1);
                    }
                }
                Output::Up => {
                    io.count(&self.peer, |stats| stats.session_up_events += 1);
                    let _ = io.reports.send(Report::Up(self.peer.clone()));
                }
                Output::Down(reason) => {
                    io.count(&self.peer, |stats| stats.session_down_events += 1);
                    let _ = io.reports.send(Report::Down(self.peer.clone(), reason));
                }
                Output::Stalled(time) => log_stall(now, time, io),
                Output::Ended => self.ended = true,
            }
        }
        let is_up = self.is_up();
        io.count(&self.peer, |stats| stats.up = is_up);
    }

    /// The index of the peer's interface, which can change at any time; 0 if it has none.
    fn interface(&self) -> io::Result<u32> {
        let index = self.peer.interface.as_deref().map_or(Ok(0), if_nametoindex);
        index.map_err(|_| io::Error::other("interface not found"))
    }

    /// Sends a packet to the peer. Returns whether the kernel accepted it.
    fn transmit(&mut self, packet: &[u8]) -> bool {
        match self.try_transmit(packet) {
            Ok(()) => {
                self.error = None;
                true
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => false,
            Err(error) => {
                // The source address may have been removed and added again.
                self.socket = None;
                let error = error.to_string();
                if self.error.as_ref() != Some(&error) {
                    tracing::warn!(
                        op = "bfdSend",
                        peer = self.peer.name(),
                        vrf = self.peer.vrf.as_deref(),
                        error,
                        "cannot send BFD packets"
                    );
                    self.error = Some(error);
                }
                false
            }
        }
    }

    fn try_transmit(&mut self, packet: &[u8]) -> io::Result<()> {
        let interface = self.interface()?;
        let address = self.found.unwrap_or(self.peer.address);
        if address.is_unspecified() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let to = scoped(address, self.port, interface);
        let socket = match self.socket.take() {
            Some(socket) => socket,
            None => self.open_socket(interface)?,
        };
        self.socket.insert(socket).send_to(packet, &to.into())?;
        Ok(())
    }

    fn open_socket(&mut self, interface: u32) -> io::Result<Socket> {
        let ipv6 = self.peer.address.is_ipv6();
        let domain = if ipv6 { Domain::IPV6 } else { Domain::IPV4 };
        let kind = Type::DGRAM.nonblocking().cloexec();
        let socket = Socket::new(domain, kind, Some(Protocol::UDP))?;
        if let Some(vrf) = &self.peer.vrf {
            socket.bind_device(Some(vrf.as_bytes()))?;
        }
        if ipv6 {
            socket.set_only_v6(true)?;
            socket.set_unicast_hops_v6(TTL.into())?;
            socket.set_tclass_v6(NETWORK_CONTROL)?;
        } else {
            socket.set_ttl_v4(TTL.into())?;
            socket.set_tos_v4(NETWORK_CONTROL)?;
        }
        let source = self.peer.source.unwrap_or(any(self.peer.address));
        socket
            .bind(&scoped(source, self.source_port, interface).into())
            .inspect_err(|error| {
                // Another process uses the source port, so the next attempt picks a different one.
                if error.kind() == io::ErrorKind::AddrInUse {
                    self.source_port = rand::random_range(SOURCE_PORTS);
                }
            })?;
        Ok(socket)
    }
}

/// Adds the interface to a link-local address.
fn scoped(address: IpAddr, port: u16, interface: u32) -> SocketAddr {
    match address {
        IpAddr::V6(ip) if ip.is_unicast_link_local() => {
            SocketAddrV6::new(ip, port, 0, interface).into()
        }
        address => SocketAddr::new(address, port),
    }
}

/// Whether a peer is in a subnet of this node.
fn is_connected(peer: &Peer) -> bool {
    interfaces::list_in(peer.vrf.as_deref())
        .map_or(true, |all| interfaces::is_connected(&all, peer.address))
}

fn log_stall(now: Instant, time: Duration, io: &mut Io) {
    let recently = |at| now.saturating_duration_since(at) < STALL_LOG_INTERVAL;
    if !io.stall_logged.is_some_and(recently) {
        io.stall_logged = Some(now);
        tracing::warn!(
            event = "processStalled",
            ms = time.as_millis(),
            "process was stalled (paused VM or CPU starvation), BFD peers get one more interval"
        );
    }
}
