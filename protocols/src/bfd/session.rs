//! The state machine of one session: RFC 5880 §6.
//!
//! # Stalls
//!
//! A session must not go down because this process was stalled. The caller therefore passes all packets from the socket buffer
//! before it sends [`Input::Tick`]. A suspended VM loses those packets, so if a tick is late by more than half the detection time,
//! the detection time is extended by one interval, once after each packet.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use super::wire::{Control, Diagnostic, State};
use super::{Params, Reason};
use crate::random::Random;

mod poll;
#[cfg(test)]
mod tests;

use poll::{Intervals, Poll};

/// RFC 5880 §6.8.3: the shortest interval for sending while the session is not up.
const SLOW: Duration = Duration::from_secs(1);

/// The minimum transmit interval, whatever the peer requests.
const MIN_INTERVAL: Duration = Duration::from_millis(1);

/// AdminDown is repeated because packets may be lost …
const ADMIN_DOWN_PACKETS: u8 = 3;

/// … but sent once if the peer requires a longer interval, because the process has one second to exit.
const MAX_ADMIN_DOWN_INTERVAL: Duration = Duration::from_millis(400);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    Tick,
    /// A control packet for this session, with an acceptable TTL.
    Received(Control),
    Params(Params),
    /// Sends AdminDown and ends the session.
    Stop,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    Transmit(Control),
    Up,
    Down(Reason),
    /// The detection time was extended because this process was stalled.
    Stalled(Duration),
    Ended,
}

#[derive(Debug, Clone)]
pub struct Session {
    /// The time of the last input.
    now: Instant,
    params: Params,
    discriminator: NonZeroU32,
    state: State,
    diagnostic: Diagnostic,
    /// The last packet of the peer.
    remote: Option<Control>,
    poll: Poll,
    random: Random,
    /// When the last periodic packet was sent, and the interval after it.
    transmitted: Option<(Instant, Duration)>,
    transmit_at: Option<Instant>,
    received_at: Option<Instant>,
    detect_at: Option<Instant>,
    /// Whether the detection time was extended since the last packet.
    extended: bool,
    /// Remaining AdminDown packets.
    admin_down_left: u8,
    outputs: VecDeque<Output>,
}

impl Session {
    /// `discriminator` must be unique and hard to guess (RFC 5880 §6.8.1).
    pub fn new(now: Instant, params: Params, discriminator: NonZeroU32, random: Random) -> Self {
        let mut session = Self {
            now,
            params,
            discriminator,
            state: State::Down,
            diagnostic: Diagnostic::NONE,
            remote: None,
            poll: Poll::default(),
            random,
            transmitted: None,
            transmit_at: None,
            received_at: None,
            detect_at: None,
            extended: false,
            admin_down_left: 0,
            outputs: VecDeque::new(),
        };
        session.update();
        session
    }

    pub const fn state(&self) -> State {
        self.state
    }

    pub const fn discriminator(&self) -> NonZeroU32 {
        self.discriminator
    }

    /// RFC 5880 §6.8.4. `None` if the peer is unknown.
    pub fn detection_time(&self) -> Option<Duration> {
        let multiplier = u32::from(self.remote?.detect_multiplier);
        Some(self.receive_interval().saturating_mul(multiplier))
    }

    /// The longest interval between two packets from the peer.
    fn receive_interval(&self) -> Duration {
        let desired = self
            .remote
            .map_or(Duration::ZERO, |remote| remote.desired_min_tx);
        desired.max(self.poll.active_source.required_min_rx)
    }

    // Reception: RFC 5880 §6.8.6

    fn receive(&mut self, control: Control) {
        self.remote = Some(control);
        self.poll.received(control.final_);
        if self.state == State::AdminDown {
            // The peer has received AdminDown.
            if matches!(control.state, State::Down | State::AdminDown) {
                self.end();
            }
            return;
        }
        self.received_at = Some(self.now);
        self.extended = false;
        match (self.state, control.state) {
            (State::Down, State::Down) => self.enter(State::Init),
            (State::Down, State::Init) | (State::Init, State::Init | State::Up) => {
                self.diagnostic = Diagnostic::NONE;
                self.outputs.push_back(Output::Up);
                self.enter(State::Up);
            }
            (State::Init | State::Up, State::AdminDown) => self.fail(Reason::NeighborAdminDown),
            (State::Up, State::Down) => self.fail(Reason::NeighborDown(control.diagnostic)),
            _ => {}
        }
        self.update();
        if control.poll {
            let answer = self.packet(false, true);
            self.outputs.push_back(Output::Transmit(answer));
        }
    }

    fn enter(&mut self, state: State) {
        self.state = state;
        self.update();
        // RFC 5880 §6.8.7: a change of state is sent at once.
        if self.may_transmit() {
            self.transmit();
        }
    }

    fn fail(&mut self, reason: Reason) {
        self.diagnostic = match reason {
            Reason::DetectionTimeExpired => Diagnostic::CONTROL_DETECTION_TIME_EXPIRED,
            _ => Diagnostic::NEIGHBOR_SIGNALED_SESSION_DOWN,
        };
        if self.state == State::Up {
            self.outputs.push_back(Output::Down(reason));
        }
        self.enter(State::Down);
    }

    // Transmission: RFC 5880 §6.8.7

    fn packet(&self, poll: bool, final_: bool) -> Control {
        Control {
            diagnostic: self.diagnostic,
            state: self.state,
            poll,
            final_,
            // BGP runs in the same process.
            control_plane_independent: false,
            demand: false,
            detect_multiplier: self.params.detect_multiplier,
            my_discriminator: self.discriminator,
            your_discriminator: self.remote.map(|remote| remote.my_discriminator),
            desired_min_tx: self.poll.advertised.desired_min_tx,
            required_min_rx: self.poll.advertised.required_min_rx,
            // The peer's echo packets are addressed to itself (RFC 5881 §4), and the kernel returns them only if IP forwarding is enabled.
            required_min_echo_rx: Duration::ZERO,
        }
    }

    /// Whether periodic packets may be sent.
    fn may_transmit(&self) -> bool {
        let Some(remote) = self.remote else {
            return !self.params.passive_mode;
        };
        // In Demand mode, no periodic packets are sent while the session is up.
        let demand = remote.demand && self.state == State::Up && remote.state == State::Up;
        !remote.required_min_rx.is_zero() && (!demand || self.poll.is_active())
    }

    fn transmit(&mut self) {
        let packet = self.packet(self.poll.is_active(), false);
        self.outputs.push_back(Output::Transmit(packet));
        let interval = self.transmit_interval();
        self.transmitted = Some((self.now, interval));
        self.transmit_at = Some(self.now + self.jitter(interval));
    }

    fn transmit_interval(&self) -> Duration {
        let required = self
            .remote
            .map_or(MIN_INTERVAL, |remote| remote.required_min_rx);
        let desired = self.poll.active_source.desired_min_tx;
        desired.max(required).max(MIN_INTERVAL)
    }

    /// RFC 5880 §6.8.7: 75 % to 100 %, or 90 % if a single lost packet brings the session down.
    fn jitter(&mut self, interval: Duration) -> Duration {
        let longest = match self.params.detect_multiplier {
            1 => interval * 9 / 10,
            _ => interval,
        };
        longest - self.random.within(longest - interval * 3 / 4)
    }

    // Timers

    /// Adapts intervals and timers to the state, the parameters and the peer.
    fn update(&mut self) {
        let up = self.state == State::Up;
        let shortest = if up { Duration::ZERO } else { SLOW };
        let wanted = Intervals {
            desired_min_tx: self.params.transmit_interval.max(shortest),
            required_min_rx: self.params.receive_interval,
        };
        self.poll.want(wanted, up);
        self.schedule();
    }

    fn schedule(&mut self) {
        let detect_at = self
            .received_at
            .zip(self.detection_time())
            .and_then(|(received, time)| received.checked_add(time));
        self.detect_at = detect_at.max(self.detect_at.filter(|_| self.extended));
        if !self.may_transmit() {
            self.transmit_at = None;
            return;
        }
        let interval = self.transmit_interval();
        self.transmit_at = match (self.transmitted, self.transmit_at) {
            (None, at) => at.or(Some(self.now)),
            (Some((_, before)), Some(at)) if before == interval => Some(at),
            // RFC 5880 §6.8.3: a shorter interval counts from the last packet.
            (Some((last, _)), _) => {
                self.transmitted = Some((last, interval));
                last.checked_add(self.jitter(interval))
            }
        };
    }

    fn tick(&mut self) {
        self.extend_after_stall();
        if self.detect_at.is_some_and(|at| at <= self.now) {
            self.remote = None;
            self.received_at = None;
            self.extended = false;
            if matches!(self.state, State::Init | State::Up) {
                self.fail(Reason::DetectionTimeExpired);
            } else {
                self.update();
            }
        }
        if self.transmit_at.is_some_and(|at| at <= self.now) {
            if self.state == State::AdminDown {
                self.transmit_admin_down();
            } else {
                self.transmit();
            }
        }
    }

    /// See "Stalls" above.
    fn extend_after_stall(&mut self) {
        let (Some(deadline), Some(time)) = (self.detect_at, self.detection_time()) else {
            return;
        };
        let late = self.now.saturating_duration_since(deadline);
        if late > time / 2 && !self.extended {
            self.extended = true;
            let interval = self.receive_interval().max(MIN_INTERVAL);
            self.detect_at = self.detect_at.max(self.now.checked_add(interval));
            self.outputs.push_back(Output::Stalled(late));
        }
    }

    // End

    /// RFC 5880 §6.8.16.
    fn stop(&mut self) {
        if self.state == State::AdminDown {
            return;
        }
        let may_transmit = self.may_transmit() || self.remote.is_some_and(|remote| remote.demand);
        let is_fast = self.remote.is_some() && self.transmit_interval() <= MAX_ADMIN_DOWN_INTERVAL;
        self.state = State::AdminDown;
        self.diagnostic = Diagnostic::ADMINISTRATIVELY_DOWN;
        self.detect_at = None;
        if !may_transmit {
            return self.end();
        }
        self.admin_down_left = if is_fast { ADMIN_DOWN_PACKETS } else { 1 };
        self.transmit_admin_down();
    }

    fn transmit_admin_down(&mut self) {
        let packet = self.packet(false, false);
        self.outputs.push_back(Output::Transmit(packet));
        self.admin_down_left = self.admin_down_left.saturating_sub(1);
        if self.admin_down_left == 0 {
            self.end();
        } else {
            self.transmit_at = Some(self.now + self.transmit_interval());
        }
    }

    fn end(&mut self) {
        self.transmit_at = None;
        self.outputs.push_back(Output::Ended);
    }

    /// Takes one input. `now` never goes back.
    pub fn handle(&mut self, now: Instant, input: Input) {
        self.now = now;
        match input {
            Input::Tick => self.tick(),
            Input::Received(control) => self.receive(control),
            Input::Params(_) if self.state == State::AdminDown => {}
            Input::Params(params) => {
                self.params = params;
                self.update();
            }
            Input::Stop => self.stop(),
        }
    }

    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to send [`Input::Tick`]. It may be early, late or repeated.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.transmit_at.into_iter().chain(self.detect_at).min()
    }
}
