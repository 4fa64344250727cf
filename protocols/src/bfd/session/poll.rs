//! Poll Sequences: RFC 5880 §6.5 and §6.8.3. While a session is up, the peer has to confirm changed intervals.

use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Intervals {
    pub(super) desired_min_tx: Duration,
    pub(super) required_min_rx: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Idle,
    /// Packets are sent with P until one with F arrives.
    Active,
    /// The next sequence may start after a packet without F.
    Confirmed,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Poll {
    /// The intervals that our packets advertise.
    pub(super) advertised: Intervals,
    /// The intervals that our timers use.
    pub(super) active_source: Intervals,
    phase: Phase,
}

impl Poll {
    pub(super) fn is_active(&self) -> bool {
        self.phase == Phase::Active
    }

    pub(super) fn received(&mut self, final_: bool) {
        match (self.phase, final_) {
            (Phase::Active, true) => {
                self.active_source = self.advertised;
                self.phase = Phase::Confirmed;
            }
            (Phase::Confirmed, false) => self.phase = Phase::Idle,
            _ => {}
        }
    }

    /// Must be called after every change: a Poll Sequence that cannot start yet starts in a later call.
    pub(super) fn want(&mut self, wanted: Intervals, up: bool) {
        if !up {
            self.advertised = wanted;
            self.active_source = wanted;
            self.phase = Phase::Idle;
        } else if wanted != self.advertised && self.phase == Phase::Idle {
            self.phase = Phase::Active;
            self.advertised = wanted;
            // Until the peer confirms: do not send less often, and do not expect packets more often.
            self.active_source = Intervals {
                desired_min_tx: self.active_source.desired_min_tx.min(wanted.desired_min_tx),
                required_min_rx: self
                    .active_source
                    .required_min_rx
                    .max(wanted.required_min_rx),
            };
        }
    }
}
