//! The exceptions and time limits of the comparison.
//!
//! Only this module can define them, and each panics when it is used unless `tests/README.md` has its row.

use std::time::Duration;

use super::clients::Kind;
use super::outcome::Cause;
use super::rule::{Excess, Harm};

const MANUAL: &str = include_str!("../../../README.md");

/// Chance explains a difference of up to so many standard deviations. Equal products exceed that in about one of 700 comparisons
/// of independent trials.
const CHANCE_DEVIATIONS: f64 = 3.0;

/// Harm that FerroLB's clients may suffer more often than the control's, in the events that name the exception.
pub(super) struct Exception {
    name: &'static str,
    covers: fn(Harm) -> bool,
    extent: Extent,
}

enum Extent {
    Any,
    /// Up to [`CHANCE_DEVIATIONS`].
    Chance,
}

impl Exception {
    pub(super) fn name(&self) -> &'static str {
        assert_in_manual(&match self.extent {
            Extent::Any => format!("| `{}` |", self.name),
            Extent::Chance => format!("| `{}` | by chance |", self.name),
        });
        self.name
    }

    /// Returns the exception's name if it excuses the excess.
    pub(super) fn excuse(&self, excess: &Excess) -> Option<&'static str> {
        let is_within_extent = match self.extent {
            Extent::Any => true,
            Extent::Chance => excess.deviations() <= CHANCE_DEVIATIONS,
        };
        ((self.covers)(excess.harm) && is_within_extent).then(|| self.name())
    }
}

pub(super) const FALSE_ALARM_HANDSHAKE: Exception = Exception {
    name: "FALSE_ALARM_HANDSHAKE",
    covers: |harm| matches!(harm, Harm::Loss(_, Cause::Handshake)),
    extent: Extent::Any,
};

pub(super) const FALSE_ALARM_UDP: Exception = Exception {
    name: "FALSE_ALARM_UDP",
    ..UDP_REBALANCED
};

pub(super) const UDP_REBALANCED: Exception = Exception {
    name: "UDP_REBALANCED",
    covers: |harm| matches!(harm, Harm::Loss(Kind::Udp, _)),
    extent: Extent::Any,
};

pub(super) const LOST_WITH_POD: Exception = Exception {
    name: "LOST_WITH_POD",
    covers: |harm| matches!(harm, Harm::Loss(_, Cause::PodExit)),
    extent: Extent::Any,
};

pub(super) const HUNG_WITH_POD: Exception = Exception {
    name: "HUNG_WITH_POD",
    covers: |harm| {
        matches!(
            harm,
            Harm::Hang(Kind::Writer | Kind::Download, Cause::PodExit)
        )
    },
    extent: Extent::Chance,
};

/// After a reset from the server without a FIN, conntrack keeps the entry for 10 s, and sends a new SYN from that port to the same pod.
pub(super) const PORT_OF_EXITED_POD: Exception = Exception {
    name: "PORT_OF_EXITED_POD",
    covers: |harm| match harm {
        Harm::Pause(kind, length) => kind.reuses_port() && length <= CLOSED_ENTRY.time(),
        _ => false,
    },
    extent: Extent::Chance,
};

pub(super) const SHORT_IN_MOVE: Exception = Exception {
    name: "SHORT_IN_MOVE",
    covers: |harm| matches!(harm, Harm::Loss(kind, _) | Harm::Pause(kind, _) if kind.is_short()),
    extent: Extent::Chance,
};

pub(super) const SHORT_IN_CRASH: Exception = Exception {
    name: "SHORT_IN_CRASH",
    covers: |harm| matches!(harm, Harm::Hang(kind, _) if kind.is_short()),
    extent: Extent::Chance,
};

pub(super) const READERS_IN_CRASH: Exception = Exception {
    name: "READERS_IN_CRASH",
    covers: |harm| matches!(harm, Harm::Hang(kind, _) if kind.only_reads()),
    extent: Extent::Chance,
};

pub(super) const BGP_REHASH: Exception = Exception {
    name: "BGP_REHASH",
    covers: |harm| match harm {
        Harm::Loss(..) => true,
        Harm::Hang(kind, _) | Harm::Pause(kind, _) => {
            kind.reuses_port() || kind == Kind::Subscriber
        }
        Harm::Unserved => false,
    },
    extent: Extent::Chance,
};

pub(super) struct TimeLimit {
    name: &'static str,
    seconds: f64,
}

impl TimeLimit {
    pub(super) fn time(&self) -> Duration {
        assert_in_manual(&format!("| `{}` | {} s |", self.name, self.seconds));
        Duration::from_secs_f64(self.seconds)
    }
}

/// TCP's sixth retransmission comes after 26 s.
pub(super) const RECOVERY: TimeLimit = TimeLimit {
    name: "RECOVERY",
    seconds: 30.0,
};

/// Linux's shortest retransmission timeout. On the lab's LAN, a slower first reply means that the event has hit the handshake.
pub(super) const SLOW_HANDSHAKE: TimeLimit = TimeLimit {
    name: "SLOW_HANDSHAKE",
    seconds: 0.2,
};

/// Memberlist's timeout alone varies by 3 s, and TCP's backoff can double a pause.
pub(super) const MARGIN: TimeLimit = TimeLimit {
    name: "MARGIN",
    seconds: 5.0,
};

/// The former node leaves the ring within 10 s, and TCP's next retransmission comes after 13 s.
pub(super) const RESET_AFTER_BACKOFF: TimeLimit = TimeLimit {
    name: "RESET_AFTER_BACKOFF",
    seconds: 15.0,
};

pub(super) const RESET_AFTER_POD_EXIT: TimeLimit = TimeLimit {
    name: "RESET_AFTER_POD_EXIT",
    seconds: 15.0,
};

/// The first SYN after 10 s comes after 11 s, or after 15 s on kernels without `tcp_syn_linear_timeouts`.
const CLOSED_ENTRY: TimeLimit = TimeLimit {
    name: "CLOSED_ENTRY",
    seconds: 16.0,
};

fn assert_in_manual(row: &str) {
    assert!(MANUAL.contains(row), "tests/README.md has no row {row}");
}

/// Finds a missing row without a lab.
#[test]
fn manual_lists_the_exceptions_and_time_limits() {
    for exception in [
        FALSE_ALARM_HANDSHAKE,
        FALSE_ALARM_UDP,
        UDP_REBALANCED,
        LOST_WITH_POD,
        HUNG_WITH_POD,
        PORT_OF_EXITED_POD,
        SHORT_IN_MOVE,
        SHORT_IN_CRASH,
        READERS_IN_CRASH,
        BGP_REHASH,
    ] {
        exception.name();
    }
    for limit in [
        RECOVERY,
        SLOW_HANDSHAKE,
        MARGIN,
        CLOSED_ENTRY,
        RESET_AFTER_BACKOFF,
        RESET_AFTER_POD_EXIT,
    ] {
        limit.time();
    }
    assert!(MANUAL.contains(&format!("{CHANCE_DEVIATIONS} standard deviations")));
}
