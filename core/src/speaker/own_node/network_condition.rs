//! The hold-down for this node's condition `NetworkUnavailable`.
//!
//! Calico sets the condition during each restart of calico-node, although the kernel keeps forwarding. Moving the node's IPs then would
//! reset all their connections. Each speaker therefore times the condition of its own node, and gossips whether it has outlasted the
//! hold-down. The election reads only that verdict, so all speakers agree without comparing clocks: see `SharedView::is_in_effect`.

use std::time::{Duration, Instant};

use ferrolb_protocols::memberlist::PodNetwork;

use crate::view::NetworkCondition;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::speaker) enum HoldDown {
    /// The condition is not set.
    #[default]
    Idle,
    /// The condition has been set since this time.
    Running(Instant),
    Expired,
}

impl HoldDown {
    /// Follows this node's condition. A node that starts with the condition set has no connections to protect, and gets no hold-down.
    pub(in crate::speaker) fn set_condition(
        &mut self,
        now: Instant,
        condition: NetworkCondition,
        is_starting: bool,
    ) {
        *self = match (condition, *self) {
            (NetworkCondition::Available, _) => Self::Idle,
            (_, Self::Idle) if is_starting => Self::Expired,
            (_, Self::Idle) => Self::Running(now),
            (_, unchanged) => unchanged,
        };
    }

    pub(in crate::speaker) fn tick(&mut self, now: Instant, length: Duration) {
        if let Self::Running(start) = self
            && now >= *start + length
        {
            tracing::warn!(
                event = "networkUnavailable",
                "this node's condition NetworkUnavailable has outlasted the hold-down, leaving its IPs to other nodes"
            );
            *self = Self::Expired;
        }
    }

    pub(in crate::speaker) fn verdict(self) -> PodNetwork {
        match self {
            Self::Idle | Self::Running(_) => PodNetwork::Up,
            Self::Expired => PodNetwork::Down,
        }
    }
}
