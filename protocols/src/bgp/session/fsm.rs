//! The transitions between states: RFC 4271 §8.2.2.

use std::sync::Arc;
use std::time::Duration;

use tracing::Level;

use super::log::{connect_timeout, received};
use super::negotiation::{Local, Negotiated, our_open};
use super::{
    CONNECT_TIMEOUT, Close, Connection, LONGEST_DELAY, MAX_GRACEFUL_SHUTDOWN, MAX_UNSENT,
    MIN_SEND_HOLD_TIME, MIN_SESSION_INTERVAL, Output, REFRESH_INTERVAL, RESTART_DELAY,
    RESTART_MARGIN, Session, State, Timer,
};
use crate::bgp::rib_out;
use crate::bgp::wire::{
    self, Capabilities, Cease, Context, Message, Notification, Open, RouteRefresh, code, keepalive,
    kind, kind_of,
};
use crate::bgp::{Cause, Params, SessionError};
use crate::interface::InterfaceAddress;

const UNSUPPORTED_OPTIONAL_PARAMETER: (u8, u8) = (code::OPEN, 4);

impl Session {
    fn context(&self) -> Context {
        self.negotiated()
            .map(|negotiated| negotiated.context)
            .unwrap_or_default()
    }

    fn hold_time(&self) -> Duration {
        self.negotiated()
            .map_or(Duration::ZERO, |negotiated| negotiated.hold_time)
    }

    /// Whether the peer keeps the routes if the connection is closed without a NOTIFICATION (RFC 4724 §4.2).
    fn has_graceful_restart(&self) -> bool {
        self.negotiated()
            .is_some_and(|negotiated| negotiated.graceful_restart)
    }

    /// Octets that are not written yet.
    fn unsent(&self) -> usize {
        self.connection
            .as_ref()
            .map_or(0, |connection| connection.unsent)
    }

    fn enter(&mut self, state: State) {
        self.timers.clear();
        self.state = state;
    }

    fn start_timer(&mut self, timer: Timer, time: Duration) {
        self.timers.insert(timer, self.now + time);
    }

    // Configuration

    pub(super) fn start(&mut self) {
        if self.state == State::Idle && !self.ending {
            self.begin_restart();
            self.connect();
        }
    }

    pub(super) fn reconfigure(&mut self, params: Arc<Params>) {
        if self.ending {
            return;
        }
        let started = self.state != State::Idle || !self.timers.is_empty();
        if self.connection.is_some() {
            let reason = "configuration changed";
            let cease = (!self.has_graceful_restart())
                .then(|| Notification::cease(Cease::OtherConfigurationChange));
            self.close(reason.into(), cease, Close::Flush, Level::INFO);
        } else if self.state == State::Connect {
            self.outputs.push_back(Output::Close(Close::Abort));
        }
        self.params = params;
        self.attempts = 0;
        self.throttle = super::log::Throttle::default();
        if started {
            self.connect();
        }
    }

    pub(super) fn shutdown(&mut self, is_restart: bool) {
        if self.state != State::Established {
            return self.cease(Cease::AdministrativeShutdown);
        }
        if self.ending {
            return;
        }
        self.ending = true;
        if is_restart && self.has_graceful_restart() {
            let reason = "shutting down, the peer keeps the routes (graceful restart)";
            return self.fail(reason.into(), None, Close::Flush);
        }
        match self.params.graceful_shutdown {
            Some(time) if !time.is_zero() => {
                self.rib.graceful_shutdown();
                let time = time.min(MAX_GRACEFUL_SHUTDOWN);
                self.start_timer(Timer::GracefulShutdown, time);
            }
            _ => self.cease(Cease::AdministrativeShutdown),
        }
    }

    /// Ends the session and does not connect again.
    pub(super) fn cease(&mut self, subcode: Cease) {
        let was_ending = std::mem::replace(&mut self.ending, true);
        if self.connection.is_some() {
            let reason = match subcode {
                Cease::PeerDeconfigured => "peer removed from the configuration",
                _ => "shutting down",
            };
            let cease = Notification::cease(subcode);
            self.fail(reason.into(), Some(cease), Close::Flush);
        } else if !was_ending {
            if self.state == State::Connect {
                self.outputs.push_back(Output::Close(Close::Abort));
            }
            self.end();
        }
    }

    fn end(&mut self) {
        self.ending = true;
        self.enter(State::Idle);
        self.outputs.push_back(Output::Ended);
    }

    // Connection

    fn connect(&mut self) {
        self.enter(State::Connect);
        // An attempt to reach a router that is down can take seconds to fail. Attempts still start at least every 10 s.
        self.backoff_from = self.now;
        self.start_timer(Timer::ConnectRetry, CONNECT_TIMEOUT);
        self.outputs.push_back(Output::Connect(self.params.clone()));
    }

    pub(super) fn connected(&mut self, local: Local) {
        if self.state != State::Connect {
            return;
        }
        let mut our_open = our_open(&self.params, &local, self.stats.established == 0);
        if std::mem::take(&mut self.capabilities_refused) {
            our_open.capabilities = Capabilities::default();
        }
        let message = our_open.encode();
        self.connection = Some(Connection {
            local,
            our_open,
            negotiated: None,
            received: Vec::new(),
            unsent: 0,
        });
        self.enter(State::OpenSent);
        self.start_timer(Timer::NoResponse, CONNECT_TIMEOUT);
        self.transmit(message);
    }

    pub(super) fn connect_failed(&mut self, error: SessionError) {
        if self.state == State::Connect {
            self.stats.connect_failures += 1;
            self.log_connect_failure(&error.text);
            self.outputs.push_back(Output::Down(error));
            self.retry();
        }
    }

    pub(super) fn disconnected(&mut self, mut error: SessionError) {
        if self.state == State::OpenSent {
            error.cause = Cause::UnknownNeighbor;
            error.text.push_str(" before sending OPEN");
        }
        self.fail(error, None, Close::Abort);
    }

    /// Connects now, not after a delay that has grown while the peer was unreachable.
    pub(super) fn bfd_up(&mut self) {
        if self.connection.is_none() && self.timers.contains_key(&Timer::ConnectRetry) {
            self.attempts = 0;
            self.connect();
        }
    }

    /// Ends the connection because of an error, and connects again later.
    pub(super) fn fail(&mut self, error: SessionError, answer: Option<Notification>, how: Close) {
        if self.connection.is_none() {
            return;
        }
        if self.ending {
            self.close(error, answer, how, Level::INFO);
            self.end();
        } else {
            self.close(error, answer, how, Level::WARN);
            self.retry();
        }
    }

    fn close(
        &mut self,
        mut error: SessionError,
        notification: Option<Notification>,
        how: Close,
        level: Level,
    ) {
        if let Some(notification) = notification {
            self.transmit(notification.encode());
        }
        error.source = self
            .connection
            .take()
            .map(|connection| connection.local.address);
        self.outputs.push_back(Output::Close(how));
        if self.established_at.take().is_some() {
            self.begin_restart();
            self.rib.stop();
            self.refresh_requests.clear();
            self.log_down(&error.text, level);
            self.throttle.session_down = Some(self.now);
            self.outputs.push_back(Output::Down(error));
        } else if level == Level::WARN {
            self.log_connect_failure(&error.text);
            self.outputs.push_back(Output::Down(error));
        }
    }

    /// A session has ended, perhaps that of the previous speaker process.
    fn begin_restart(&mut self) {
        let time = self.params.graceful_restart;
        self.restarting_until = time.map(|time| self.now + time + RESTART_MARGIN);
    }

    /// Connects again after 0, 1, 2, 4, 8, 10 s, or after 0 and then always the configured time.
    ///
    /// As in MetalLB, the delays lack the jitter of RFC 4271 §10, so that all nodes return to a restarted router together. Otherwise the
    /// first node would get the connections of all others, and reset them.
    fn retry(&mut self) {
        self.enter(State::Idle);
        let longest = if self.restarting_until.is_some_and(|until| self.now < until) {
            RESTART_DELAY
        } else {
            LONGEST_DELAY
        };
        let delay = match (self.attempts, self.params.connect_time) {
            (0, _) => Duration::ZERO,
            (_, Some(fixed)) => fixed,
            // 2^4 s exceeds the longest delay.
            (attempts, None) => Duration::from_secs(1 << (attempts - 1).min(4)).min(longest),
        };
        self.attempts = self.attempts.saturating_add(1);
        self.timers
            .insert(Timer::ConnectRetry, self.now.max(self.backoff_from + delay));
    }

    // Timers

    pub(super) fn tick(&mut self) {
        for timer in self.timers.keys().copied().collect::<Vec<_>>() {
            // The previous timer's handler may have stopped or restarted this timer.
            if self.timers.get(&timer).is_some_and(|at| *at <= self.now) {
                self.timers.remove(&timer);
                self.expired(timer);
            }
        }
    }

    fn expired(&mut self, timer: Timer) {
        match timer {
            Timer::ConnectRetry if self.state == State::Connect => {
                self.outputs.push_back(Output::Close(Close::Abort));
                self.connect_failed(connect_timeout(&self.params));
            }
            Timer::ConnectRetry => self.connect(),
            Timer::Hold => {
                let reason = format!(
                    "Hold Timer Expired: no message from the peer for {} s",
                    self.hold_time().as_secs()
                );
                let answer = Notification::new(code::HOLD_TIMER_EXPIRED, 0);
                let error = SessionError::new(Cause::PathFailed, reason);
                self.fail(error, Some(answer), Close::Flush);
            }
            Timer::SendHold => {
                let reason = "Send Hold Timer Expired: peer is not reading";
                let answer = Notification::new(code::SEND_HOLD_TIMER_EXPIRED, 0);
                self.fail(reason.into(), Some(answer), Close::Flush);
            }
            Timer::Keepalive => self.transmit(keepalive()),
            Timer::GracefulShutdown => self.cease(Cease::AdministrativeShutdown),
            Timer::NoResponse => {
                let (cause, text) = if self.state == State::OpenSent {
                    (
                        Cause::NoOpen,
                        "connected, but no OPEN received; check ebgp-multihop and ttl-security on the router",
                    )
                } else {
                    (
                        Cause::NoKeepalive,
                        "OPEN received, but no KEEPALIVE; check ttl-security on the router",
                    )
                };
                // Packets get lost in one direction, so waiting for the peer to read a NOTIFICATION would only delay the next attempt.
                self.fail(SessionError::new(cause, text), None, Close::Abort);
            }
            Timer::RouteRefresh => self.refresh(),
        }
    }

    fn restart_hold_timer(&mut self) {
        match self.hold_time() {
            Duration::ZERO => self.timers.remove(&Timer::Hold),
            time => self.timers.insert(Timer::Hold, self.now + time),
        };
    }

    fn restart_keepalive_timer(&mut self) {
        if let Some(negotiated) = self.negotiated()
            && !negotiated.keepalive_time.is_zero()
        {
            let time = negotiated.keepalive_time;
            let time = self.random.jitter(time);
            self.start_timer(Timer::Keepalive, time);
        }
    }

    /// RFC 9687 §3.3: runs while octets are waiting to be written.
    fn start_send_hold_timer(&mut self) {
        let hold_time = self.hold_time();
        if self.state == State::Established && self.unsent() > 0 && !hold_time.is_zero() {
            let time = MIN_SEND_HOLD_TIME.max(hold_time * 2);
            self.timers
                .entry(Timer::SendHold)
                .or_insert(self.now + time);
        }
    }

    // Messages

    pub(super) fn receive(&mut self, octets: &[u8]) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        let mut buffer = std::mem::take(&mut connection.received);
        buffer.extend_from_slice(octets);
        let mut rest = buffer.as_slice();
        // A message may end the connection.
        while self.connection.is_some() {
            let context = self.context();
            let result = match wire::frame(rest) {
                Ok(Some(length)) => {
                    let (message, behind) = rest.split_at(length);
                    rest = behind;
                    wire::decode(message, &context).map_err(|error| (error, message))
                }
                Ok(None) => break,
                Err(error) => Err((error, rest)),
            };
            match result {
                Ok(message) => self.handle_message(message),
                Err((error, message)) => {
                    // RFC 4271 §6.4: no NOTIFICATION is sent in reply to a malformed NOTIFICATION.
                    let answer = (kind_of(message) != Some(kind::NOTIFICATION))
                        .then(|| error.notification(message));
                    self.fail((&error).into(), answer, Close::Flush);
                }
            }
        }
        if let Some(connection) = &mut self.connection {
            connection.received = rest.to_vec();
        }
    }

    fn handle_message(&mut self, message: Message) {
        match (self.state, message) {
            (_, Message::Notification(notification)) => {
                self.stats.notifications_received += 1;
                let mut error = received(&self.params, &notification);
                // RFC 5492 §3.
                if (notification.code, notification.subcode) == UNSUPPORTED_OPTIONAL_PARAMETER {
                    self.capabilities_refused = true;
                    error.text.push_str(", trying without capabilities");
                }
                self.fail(error, None, Close::Abort);
            }
            (State::OpenSent, Message::Open(open)) => self.negotiate(&open),
            (State::OpenConfirm, Message::Keepalive) => self.establish(),
            (State::Established, Message::Keepalive | Message::Update) => {
                self.restart_hold_timer();
            }
            (State::Established, Message::RouteRefresh(refresh)) => {
                self.request_refresh(refresh);
            }
            (state, _) => {
                // RFC 6608 §3.
                let subcode = match state {
                    State::OpenSent => 1,
                    State::OpenConfirm => 2,
                    _ => 3,
                };
                let answer = Notification::new(code::FINITE_STATE_MACHINE, subcode);
                self.fail(
                    answer.to_string().as_str().into(),
                    Some(answer),
                    Close::Flush,
                );
            }
        }
    }

    fn negotiate(&mut self, theirs: &Open) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        match Negotiated::new(&self.params, &connection.our_open, theirs) {
            Ok(negotiated) => {
                connection.negotiated = Some(negotiated);
                self.enter(State::OpenConfirm);
                self.restart_hold_timer();
                self.start_timer(Timer::NoResponse, CONNECT_TIMEOUT);
                self.transmit(keepalive());
            }
            Err(error) => {
                let answer = error.notification(&[]);
                self.fail((&error).into(), Some(answer), Close::Flush);
            }
        }
    }

    fn establish(&mut self) {
        self.enter(State::Established);
        self.established_at = Some(self.now);
        self.attempts = 0;
        self.backoff_from = self.now + MIN_SESSION_INTERVAL;
        self.stats.established += 1;
        self.restart_hold_timer();
        self.restart_keepalive_timer();
        self.start_send_hold_timer();
        if let Some(session) = self.rib_session() {
            self.rib.start(session);
        }
        self.log_up();
        self.outputs.push_back(Output::Up(self.rib.families()));
    }

    fn rib_session(&self) -> Option<rib_out::Session> {
        let connection = self.connection.as_ref()?;
        let context = connection.negotiated.as_ref()?.context;
        Some(connection.local.rib_session(&self.params, context))
    }

    pub(super) fn addresses_changed(&mut self, interface: Vec<InterfaceAddress>) {
        if let Some(connection) = &mut self.connection {
            connection.local.interface = interface;
        }
        if self.state == State::Established
            && let Some(session) = self.rib_session()
        {
            let before = self.rib.families();
            self.rib.update_next_hops(session);
            let families = self.rib.families();
            if families != before {
                self.outputs.push_back(Output::Up(families));
            }
        }
    }

    fn request_refresh(&mut self, refresh: RouteRefresh) {
        let context = self.context();
        // RFC 2918 §3: without RFC 7313 the subtype is reserved.
        let is_request =
            refresh.subtype == RouteRefresh::REQUEST || !context.enhanced_route_refresh;
        if is_request && context.supports(refresh.family) {
            self.refresh_requests.insert(refresh.family);
            if !self.timers.contains_key(&Timer::RouteRefresh) {
                self.refresh();
            }
        }
    }

    fn refresh(&mut self) {
        if !self.refresh_requests.is_empty() {
            for family in std::mem::take(&mut self.refresh_requests) {
                self.rib.refresh(family);
            }
            self.start_timer(Timer::RouteRefresh, REFRESH_INTERVAL);
        }
    }

    fn transmit(&mut self, message: Vec<u8>) {
        let Some(connection) = &mut self.connection else {
            return;
        };
        connection.unsent += message.len();
        // RFC 4271 §8.2.2: each KEEPALIVE or UPDATE restarts the timer.
        match kind_of(&message) {
            Some(kind::UPDATE) => {
                self.stats.updates_sent += 1;
                self.restart_keepalive_timer();
            }
            Some(kind::KEEPALIVE) => self.restart_keepalive_timer(),
            _ => {}
        }
        self.outputs.push_back(Output::Transmit(message));
        self.start_send_hold_timer();
    }

    pub(super) fn written(&mut self, octets: usize) {
        if let Some(connection) = &mut self.connection {
            connection.unsent = connection.unsent.saturating_sub(octets);
            self.timers.remove(&Timer::SendHold);
            self.start_send_hold_timer();
        }
    }

    /// Makes the next UPDATE if there is room for it.
    pub(super) fn send_routes(&mut self) {
        if self.state == State::Established
            && self.unsent() < MAX_UNSENT
            && let Some(message) = self.rib.poll_message()
        {
            self.transmit(message);
        }
    }
}
