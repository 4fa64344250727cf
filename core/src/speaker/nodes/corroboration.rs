//! The evidence besides ping that a node is down after its speaker has exited.
//!
//! Many hosts limit the rate of pings, and the speakers that monitor a node exhaust that limit themselves. Lost pings therefore count only
//! together with a probe that has no such limit: ARP or NDP on the same link, and otherwise a connection to the kubelet's port.

/// Unanswered ARP or NDP requests in a row. A single broadcast can get lost.
const LINK_TIMEOUTS: u8 = 2;

/// Connections to the kubelet after which its port counts as filtered.
const KUBELET_ATTEMPTS: u8 = 3;

/// Begins anew whenever the node's speaker joins, because a reboot may have changed the firewall.
#[derive(Debug, Default)]
pub(super) struct Corroboration {
    /// Since the node's last sign of life.
    link_timeouts: u8,
    kubelet_attempts: u8,
    has_kubelet_replied: bool,
}

impl Corroboration {
    pub(super) fn forget_timeouts(&mut self) {
        self.link_timeouts = 0;
    }

    pub(super) fn link_timed_out(&mut self) {
        self.link_timeouts = self.link_timeouts.saturating_add(1);
    }

    pub(super) fn kubelet_probed(&mut self, has_replied: bool) {
        self.kubelet_attempts = self.kubelet_attempts.saturating_add(1);
        self.has_kubelet_replied |= has_replied;
    }

    /// The kubelet logs each connection, so one reply has to be enough.
    pub(super) fn is_kubelet_unknown(&self) -> bool {
        !self.has_kubelet_replied && self.kubelet_attempts < KUBELET_ATTEMPTS
    }

    /// Whether the failure of a full set of probes, which includes the kubelet's port, means that the node is down.
    pub(super) fn confirms_silence(&self) -> bool {
        self.has_kubelet_replied || self.link_timeouts >= LINK_TIMEOUTS
    }
}
