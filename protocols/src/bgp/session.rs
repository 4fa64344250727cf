//! The state machine of a BGP session (RFC 4271 §8) that connects to the peer and does not accept connections.
//!
//! ```text
//!   Idle --ConnectRetry--> Connect --connected--> OpenSent --OPEN--> OpenConfirm --KEEPALIVE--> Established
//!     ^                      |                       |                   |                          |
//!     +----- any failure ----+-----------------------+-------------------+--------------------------+
//! ```
//!
//! There is no state Active, which waits for a connection from the peer. Delays between attempts increase, and start again at zero
//! after each established session.
//!
//! To limit memory, no UPDATE is created while more than [`MAX_UNSENT`] octets wait to be written.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ipnet::IpNet;

use super::rib_out::RibOut;
use super::wire::{Cease, Family, Open};
use super::{Attributes, Cause, Families, Params, SessionError};
use crate::interface::InterfaceAddress;
use crate::random::Random;

mod fsm;
mod log;
mod negotiation;
#[cfg(test)]
mod tests;

pub use log::{connect_timeout, received};
pub use negotiation::{Local, Negotiated};

/// How long each step until Established may take: the TCP connection, the peer's OPEN, and its first KEEPALIVE.
///
/// RFC 4271 §8.2.2 suggests four minutes for the OPEN. But a connection that a misconfigured router has accepted stays dead after the router
/// is corrected, and only a new one works. MetalLB's native mode also waits for 10 s.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// RFC 9687 §3.2: the send hold time is this or twice the hold time, whichever is longer.
pub const MIN_SEND_HOLD_TIME: Duration = Duration::from_secs(8 * 60);

/// The maximum backoff between connection attempts. A router that was down has no routes for up to this long after it is back. In MetalLB:
/// 120 s.
const LONGEST_DELAY: Duration = Duration::from_secs(10);

/// The shortest time from the start of a session to the next connection attempt. Without it, a peer that accepts each session and closes it
/// at once would cause a tight loop.
const MIN_SESSION_INTERVAL: Duration = Duration::from_secs(1);

/// The longest delay between connection attempts while the peer may keep the routes of the last session (RFC 4724). FRR 10.4.2 and
/// later reject a neighbour of a `listen range` for the whole restart time, and then remove its routes.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// The peer may notice the end of the last session this much later than we do: MetalLB's default hold time.
const RESTART_MARGIN: Duration = Duration::from_secs(90);

/// A Pod has 2 s to shut down.
pub const MAX_GRACEFUL_SHUTDOWN: Duration = Duration::from_secs(1);

pub const MAX_UNSENT: usize = 256 * 1024;

/// Minimum time between two refreshes, so that a peer cannot overload the speaker with ROUTE-REFRESH.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// A deadline has passed.
    Tick,
    Start,
    /// Advertise or withdraw a route.
    Route(IpNet, Option<Arc<Attributes>>),
    Connected(Local),
    /// The addresses of [`Local::interface`] have changed.
    AddressesChanged(Vec<InterfaceAddress>),
    /// The connection could not be established, with the reason.
    ConnectFailed(SessionError),
    Received(Vec<u8>),
    /// The connection was lost, with the reason.
    Disconnected(SessionError),
    /// This many octets of [`Output::Transmit`] were written.
    Written(usize),
    BfdDown,
    BfdUp,
    Reconfigure(Arc<Params>),
    /// The peer was removed from the configuration.
    Stop,
    /// The process exits. A peer with graceful restart keeps the routes only if it is a restart.
    Shutdown {
        is_restart: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Connect to the peer. The result is [`Input::Connected`] or [`Input::ConnectFailed`].
    Connect(Arc<Params>),
    Transmit(Vec<u8>),
    Close(Close),
    /// Established, or the address families have changed.
    Up(Families),
    /// A session ended, or could not be established.
    Down(SessionError),
    /// The peer does not accept the address family of some routes. The caller then calls [`Session::log_unsupported_family`], unless another
    /// session with the same router advertises them.
    UnsupportedFamily,
    /// The last output after [`Input::Stop`] or [`Input::Shutdown`].
    Ended,
}

/// How to close a connection or to cancel a connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Close {
    /// After the peer has received all data.
    Flush,
    Abort,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Idle,
    Connect,
    OpenSent,
    OpenConfirm,
    Established,
}

/// In order of precedence if several expire at the same time: timers that end the session come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// GRACEFUL_SHUTDOWN was announced; close the session.
    GracefulShutdown,
    Hold,
    /// RFC 9687.
    SendHold,
    /// In state Idle, starts the next attempt. In state Connect, ends the current one.
    ConnectRetry,
    Keepalive,
    /// Closes a connection on which the OPEN or the first KEEPALIVE is missing.
    NoResponse,
    /// The next ROUTE-REFRESH may be answered.
    RouteRefresh,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stats {
    /// Established.
    pub up: bool,
    pub families: Families,
    pub advertised: usize,
    pub pending: usize,
    /// Routes that cannot be sent in this session.
    pub unsendable: usize,
    pub established: u64,
    pub connect_failures: u64,
    pub updates_sent: u64,
    pub notifications_received: u64,
}

impl Stats {
    /// The sum of two sessions; it counts as up if both sessions are up.
    pub const fn add(&self, other: &Self) -> Self {
        Self {
            up: self.up && other.up,
            families: self.families.union(other.families),
            advertised: self.advertised + other.advertised,
            pending: self.pending + other.pending,
            unsendable: self.unsendable + other.unsendable,
            established: self.established + other.established,
            connect_failures: self.connect_failures + other.connect_failures,
            updates_sent: self.updates_sent + other.updates_sent,
            notifications_received: self.notifications_received + other.notifications_received,
        }
    }
}

/// Exists in OpenSent, OpenConfirm and Established.
#[derive(Debug)]
struct Connection {
    local: Local,
    our_open: Open,
    /// From OpenConfirm on.
    negotiated: Option<Negotiated>,
    /// The beginning of an incomplete message.
    received: Vec<u8>,
    /// Octets that are not written yet.
    unsent: usize,
}

#[derive(Debug)]
pub struct Session {
    params: Arc<Params>,
    random: Random,
    /// Connection attempts since the last established session, which delay the next one.
    attempts: u32,
    rib: RibOut,
    outputs: VecDeque<Output>,
    stats: Stats,
    throttle: log::Throttle,
    state: State,
    timers: BTreeMap<Timer, Instant>,
    connection: Option<Connection>,
    established_at: Option<Instant>,
    /// The delay until the next connection attempt counts from this time: the start of the current attempt, or
    /// [`MIN_SESSION_INTERVAL`] after the start of its session.
    backoff_from: Instant,
    /// The peer has rejected the last OPEN because of its capabilities, so the next OPEN has none.
    capabilities_refused: bool,
    /// Until then the peer may keep the routes of the last session.
    restarting_until: Option<Instant>,
    /// Families to send again after [`REFRESH_INTERVAL`].
    refresh_requests: BTreeSet<Family>,
    /// The session does not connect again.
    ending: bool,
    /// The time of the last input.
    now: Instant,
}

impl Session {
    /// A session without routes that waits for [`Input::Start`].
    pub fn new(now: Instant, params: Arc<Params>, random: Random) -> Self {
        Self {
            params,
            random,
            attempts: 0,
            rib: RibOut::default(),
            outputs: VecDeque::new(),
            stats: Stats::default(),
            throttle: log::Throttle::default(),
            state: State::Idle,
            timers: BTreeMap::new(),
            connection: None,
            established_at: None,
            backoff_from: now,
            capabilities_refused: false,
            restarting_until: None,
            refresh_requests: BTreeSet::new(),
            ending: false,
            now,
        }
    }

    pub fn params(&self) -> &Params {
        &self.params
    }

    pub const fn state(&self) -> State {
        self.state
    }

    /// `None` before OpenConfirm.
    pub fn negotiated(&self) -> Option<&Negotiated> {
        self.connection.as_ref()?.negotiated.as_ref()
    }

    pub fn stats(&self) -> Stats {
        Stats {
            up: self.state == State::Established,
            families: self.rib.families(),
            advertised: self.rib.advertised(),
            pending: self.rib.pending(),
            unsendable: self.rib.unsendable(self.params.families()).total(),
            ..self.stats
        }
    }

    /// Takes one input. `now` never goes back.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.now = now;
        match input {
            Input::Tick => self.tick(),
            Input::Start => self.start(),
            Input::Route(prefix, attributes) => self.rib.set(prefix, attributes),
            Input::Connected(local) => self.connected(local),
            Input::AddressesChanged(interface) => self.addresses_changed(interface),
            Input::ConnectFailed(error) => self.connect_failed(error),
            Input::Received(octets) => self.receive(&octets),
            Input::Disconnected(error) => self.disconnected(error),
            Input::Written(octets) => self.written(octets),
            // RFC 5882 §4.3: as if the connection were lost. The peer could not receive a NOTIFICATION.
            Input::BfdDown => {
                let error = SessionError::new(Cause::PathFailed, "BFD session down");
                self.fail(error, None, Close::Abort);
            }
            Input::BfdUp => self.bfd_up(),
            Input::Reconfigure(params) => self.reconfigure(params),
            Input::Stop => self.cease(Cease::PeerDeconfigured),
            Input::Shutdown { is_restart } => self.shutdown(is_restart),
        }
        self.log_unsendable();
    }

    /// Creates UPDATEs here, so that changes from several inputs can share them.
    pub fn poll_output(&mut self) -> Option<Output> {
        if self.outputs.is_empty() {
            self.send_routes();
        }
        self.outputs.pop_front()
    }

    /// When to send [`Input::Tick`]. It may be early, late or repeated.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.timers.values().min().copied()
    }
}
