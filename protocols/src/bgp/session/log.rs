//! The log lines of a session. Events and fields are MetalLB's.

use std::time::{Duration, Instant};

use tracing::Level;

use super::{CONNECT_TIMEOUT, Output, Session};
use crate::bgp::wire::{Family, Notification, code};
use crate::bgp::{Cause, Params, SessionError};

// The NOTIFICATIONs that have advice of their own: RFC 4271 §6.2, RFC 4486 §4.
const BAD_PEER_AS: (u8, u8) = (code::OPEN, 2);
const BAD_IDENTIFIER: (u8, u8) = (code::OPEN, 3);
const MAXIMUM_PREFIXES: (u8, u8) = (code::CEASE, 1);
const ADMINISTRATIVE_SHUTDOWN: (u8, u8) = (code::CEASE, 2);
const PEER_DECONFIGURED: (u8, u8) = (code::CEASE, 3);
const CONNECTION_REJECTED: (u8, u8) = (code::CEASE, 5);
const HARD_RESET: (u8, u8) = (code::CEASE, 9);

/// A repeated failure is logged above debug level only once per this interval.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// After a session has closed, FRR refuses new connections for some milliseconds.
const EXPECTED_FAILURES: Duration = Duration::from_secs(2);

/// How long to wait for a session that carries the other address family before routes are reported as not advertised.
const OTHER_SESSION_DELAY: Duration = Duration::from_secs(60);

/// Logs about a session. The macros of `tracing` need a constant level.
macro_rules! log {
    ($session:expr, $level:expr, $($line:tt)+) => {
        match $level {
            Level::ERROR => log!(@ERROR $session, $($line)+),
            Level::WARN => log!(@WARN $session, $($line)+),
            Level::INFO => log!(@INFO $session, $($line)+),
            Level::DEBUG | Level::TRACE => log!(@DEBUG $session, $($line)+),
        }
    };
    (@$level:ident $session:expr, $($line:tt)+) => {
        tracing::event!(
            Level::$level,
            peer = %$session.params.key(),
            localASN = $session.params.my_asn,
            peerASN = $session.params.peer_asn,
            $($line)+
        )
    };
}

/// What was logged last, and when.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    failure: Option<(String, Instant)>,
    unsendable: Option<Instant>,
    pub(super) session_down: Option<Instant>,
}

impl Throttle {
    fn level(&mut self, now: Instant, reason: &str, level: Level) -> Level {
        match &self.failure {
            Some((last, at)) if last == reason && now.duration_since(*at) < REPEAT_INTERVAL => {
                Level::DEBUG
            }
            _ => {
                self.failure = Some((reason.to_owned(), now));
                level
            }
        }
    }
}

/// With a wrong password or TTL the kernel drops packets without an error.
pub fn connect_timeout(params: &Params) -> SessionError {
    let (time, peer) = (CONNECT_TIMEOUT.as_secs(), params.key());
    let mut reason =
        format!("no answer within {time} s from {peer}; check the address and the firewall");
    reason.push_str(if params.password.0.is_empty() {
        ", and whether the peer expects a password"
    } else {
        ", and the password"
    });
    if params.ttl_security.is_some() {
        reason.push_str(", and ttl-security on both sides");
    }
    SessionError::new(Cause::ConnectTimeout, reason)
}

/// Why the peer has closed the session.
pub fn received(params: &Params, notification: &Notification) -> SessionError {
    let mut text = format!("received NOTIFICATION {notification}");
    let codes = match (
        (notification.code, notification.subcode),
        &notification.data[..],
    ) {
        // RFC 8538 §3.1: the data is the actual NOTIFICATION.
        (HARD_RESET, [code, subcode, ..]) => (*code, *subcode),
        (codes, _) => codes,
    };
    let cause = match codes {
        BAD_PEER_AS => {
            text += &format!(": it expects another AS than {}", params.my_asn);
            Cause::OwnAs
        }
        BAD_IDENTIFIER => Cause::Identifier,
        MAXIMUM_PREFIXES => Cause::MaximumPrefixes,
        ADMINISTRATIVE_SHUTDOWN => Cause::Shutdown,
        PEER_DECONFIGURED | CONNECTION_REJECTED => Cause::UnknownNeighbor,
        (code::HOLD_TIMER_EXPIRED, _) => Cause::PathFailed,
        _ => Cause::Other,
    };
    SessionError::new(cause, text)
}

impl Session {
    pub(super) fn log_connect_failure(&mut self, reason: &str) {
        let level = match self.throttle.session_down {
            Some(at) if self.now.duration_since(at) < EXPECTED_FAILURES => Level::DEBUG,
            _ => self.throttle.level(self.now, reason, Level::ERROR),
        };
        log!(
            self,
            level,
            op = "connect",
            error = reason,
            "failed to connect to peer"
        );
    }

    pub(super) fn log_up(&self) {
        let Some(negotiated) = self.negotiated() else {
            return;
        };
        let families: Vec<String> = [Family::IPV4_UNICAST, Family::IPV6_UNICAST]
            .into_iter()
            .filter(|family| negotiated.context.supports(*family))
            .map(|family| family.to_string())
            .collect();
        let seconds = |time: Duration| format!("{}s", time.as_secs_f64());
        log!(
            self,
            Level::INFO,
            event = "sessionUp",
            families = families.join(", "),
            holdTime = seconds(negotiated.hold_time),
            keepaliveTime = seconds(negotiated.keepalive_time),
            "BGP session established"
        );
        if self.params.graceful_restart.is_some() && !negotiated.graceful_restart {
            log!(
                self,
                Level::WARN,
                event = "gracefulRestartNotNegotiated",
                "graceful restart is configured, but the peer has not negotiated it and removes this node's routes whenever the speaker \
                 restarts: enable graceful restart (helper mode) on the router"
            );
        }
    }

    pub(super) fn log_down(&mut self, reason: &str, level: Level) {
        let level = match level {
            Level::WARN => self.throttle.level(self.now, reason, level),
            other => other,
        };
        log!(
            self,
            level,
            event = "sessionDown",
            reason,
            "BGP session down"
        );
    }

    pub(super) fn log_unsendable(&mut self) {
        let unsendable = self.rib.unsendable(self.params.families());
        let recently = |at| self.now.duration_since(at) < REPEAT_INTERVAL;
        if unsendable.total() == 0 || self.throttle.unsendable.is_some_and(recently) {
            return;
        }
        let is_stable = |at| self.now.duration_since(at) >= OTHER_SESSION_DELAY;
        if unsendable.no_next_hop > 0 {
            self.log_not_advertised("the interface has no address of this family for the next hop");
        } else if unsendable.too_many_communities > 0 {
            self.log_not_advertised("too many communities");
        } else if self.established_at.is_some_and(is_stable) {
            self.outputs.push_back(Output::UnsupportedFamily);
        } else {
            return;
        }
        self.throttle.unsendable = Some(self.now);
    }

    /// Logs an [`Output::UnsupportedFamily`].
    pub fn log_unsupported_family(&self) {
        self.log_not_advertised("the peer does not accept this address family");
    }

    fn log_not_advertised(&self, reason: &str) {
        log!(
            self,
            Level::WARN,
            event = "routesNotAdvertised",
            reason,
            "some routes cannot be advertised to this peer"
        );
    }
}
