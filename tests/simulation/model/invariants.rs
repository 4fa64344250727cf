//! What the clients of layer 2 IPs can rely on, with one fault at a time:
//!
//! 1. A connection whose IP has never left its node is not disturbed while that node and its pod work. No working connection is tickled.
//! 2. A connection that stalls works again or is reset, within a [`TimeLimit`]. A client that only reads is reset only if its node ends the
//!    connection: because of its pod, on request, or before a shutdown.
//! 3. No connection is lost while its node and its pod work.
//! 4. An IP moves only for a reason, and is served again within a [`TimeLimit`]. No node takes an IP whose conflict probe got a reply.
//!
//! The first invariant also holds under any faults at once, and [`ending`](super::ending) checks the recovery from those.
//!
//! `lan::losses` checks the first and third, `lan::stalls` the second, and `lan::owners` and `lan::devices` the fourth. They apply only
//! the exceptions and limits that are declared here, and `tests/README.md` lists the same ones.

use std::time::Duration;

/// What exempts one reset, hang, move or outage from an invariant. `tests/README.md` explains each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Exception(pub(crate) &'static str);

macro_rules! exceptions {
    ($($name:ident),* $(,)?) => {
        $(pub(crate) const $name: Exception = Exception(stringify!($name));)*
        pub(crate) const EXCEPTIONS: &[Exception] = &[$($name),*];
    };
}

exceptions![
    DRAIN_RESET,
    HOLDER_CRASHES,
    JOINT_RESTART,
    JOINT_START,
    LONG_ABSENCE,
    LONG_PARTITION,
    NO_API_SERVER,
    NO_CANDIDATE,
    NO_HANDOVER,
    POD_FAILS_ON_OWNER,
    POD_UNLISTED,
    PROBE_UNANSWERED,
    SILENT_READER,
    SILENT_UPLINK,
    SKIPPED_REVISION,
    SOURCE_GUARD,
    STALE_SUSPICION,
    STUCK_POD,
    UNKNOWN_NODE,
    UNSHARED_CONFLICT,
];

/// How long clients may wait. The time starts anew when the IP moves, or a fault begins or ends on a node on which they depend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TimeLimit {
    pub(crate) time: Duration,
    pub(crate) name: &'static str,
}

macro_rules! time_limits {
    ($($name:ident = $seconds:literal),* $(,)?) => {
        $(pub(crate) const $name: TimeLimit = TimeLimit {
            time: Duration::from_secs($seconds),
            name: stringify!($name),
        };)*
        const TIME_LIMITS: &[TimeLimit] = &[$($name),*];
    };
}

time_limits![
    FAST_FAILOVER = 1,
    FAILOVER_WITH_ARP_SUPPRESSION = 3,
    SLOW_FAILOVER = 12,
    SECOND_FAILOVER = 27,
    FAILOVER_WITHOUT_GOSSIP = 45,
    DRAIN = 2,
    MEMBERS_AFTER_JOINT_START = 1,
    RECOVERY_FROM_ANY_FAULTS = 65,
    HANG = 30,
    RESET_AFTER_CRASH = 10,
    RESET_AFTER_POD_EXIT = 15,
    RESET_WITHOUT_UPLINK = 20,
    RESET_AFTER_FREEZE = 25,
    RESET_BEHIND_GUARD = 45,
    RESET_WITH_STUCK_POD = 45,
    RESET_WITHOUT_SPEAKER = 65,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Client {
    /// Opens a connection for each request. Its pauses are the times in which the Service is unserved.
    Short,
    /// Sends requests on a connection whose port a short one has just used.
    ReusesPort,
    Asks,
    Reads,
    /// Reads more slowly than the server writes, so it never gets the FIN of a pod that exits.
    Downloads,
    /// Reads, and gets a message only now and then.
    Subscribes,
    Writes,
    Idle,
}

impl Client {
    pub(crate) const LONG_LIVED: [Self; 7] = [
        Self::ReusesPort,
        Self::Asks,
        Self::Reads,
        Self::Downloads,
        Self::Subscribes,
        Self::Writes,
        Self::Idle,
    ];

    /// Whether the client sends packets only in reply to those that it gets.
    pub(crate) fn only_reads(self) -> bool {
        matches!(self, Self::Reads | Self::Downloads | Self::Subscribes)
    }
}

/// What the unluckiest clients of one IP have experienced.
#[derive(Debug, Default)]
pub(crate) struct Experience {
    /// The longest time without progress, by [`Client`].
    pauses: [Duration; 8],
    /// The resets that no exception explains.
    pub(crate) losses: Vec<String>,
    /// The exceptions that have applied to other resets.
    pub(crate) excuses: Vec<Exception>,
}

impl Experience {
    pub(crate) fn pause(&self, client: Client) -> Duration {
        self.pauses[client as usize]
    }

    pub(crate) fn record_pause(&mut self, client: Client, pause: Duration) {
        self.pauses[client as usize] = self.pause(client).max(pause);
    }
}

#[test]
fn manual_lists_the_exceptions_and_time_limits() {
    let page = include_str!("../../README.md");
    for Exception(name) in EXCEPTIONS {
        assert!(page.contains(&format!("| `{name}` |")), "{name}");
    }
    for TimeLimit { name, time } in TIME_LIMITS {
        let row = format!("| `{name}` | {} s |", time.as_secs());
        assert!(page.contains(&row), "{row}");
    }
}
