//! Lets a rebooted node rank last until it can forward.
//!
//! The speaker uses the host's network, so it runs before kube-proxy has written its rules and before the CNI agent has restored the routes
//! to other nodes. No Node condition shows that. The speaker therefore probes the cluster IP of a Service with endpoints on other nodes,
//! which needs both. If that never succeeds, for example because of a NetworkPolicy, the hold-down ends by itself.
//!
//! The checks run in rounds through all Services, because some may be broken. The speaker backs off between rounds.
//!
//! A probe is a TCP SYN whose handshake is never completed, so applications see no connection. A RST counts as a reply, too. A reply counts
//! only if this node has translated the cluster IP, because a router with a route to the cluster IPs would otherwise pass the check before
//! kube-proxy has started. One working Service ends the check, although kube-proxy in IPVS mode may still be adding the others.
//!
//! The speaker reports a successful check as failed until [handover is ready](crate::handover::Handover::prepare_for_return).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::{Duration, Instant};

use ferrolb_compat::go::ip::parse_ip;

use super::{Announcer, Effect};
use crate::view::{InternalTraffic, ObjectKey, Service};

/// The interval between rounds is the time that the hold-down has lasted, divided by this. It thus grows exponentially.
const BACKOFF_DIVISOR: u32 = 4;

/// The longest interval between rounds, which is how much later than necessary a node may take its IPs back.
const MAX_BACKOFF: Duration = Duration::from_secs(8);

/// Exists while the node ranks last.
#[derive(Debug, Default)]
pub(super) struct RebootHoldDown {
    /// When the hold-down started. `None` until the first tick after startup.
    since: Option<Instant>,
    targets: BTreeMap<ObjectKey, Target>,
    round: Round,
    /// When the next round starts. Set by the first tick after a failed round.
    next_round_at: Option<Instant>,
}

#[derive(Debug)]
struct Target {
    /// The cluster IP and a TCP port of the Service.
    address: SocketAddr,
    traffic: InternalTraffic,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Round {
    /// The speaker does not know all Services yet.
    #[default]
    NotStarted,
    /// The check of this Service is running.
    Checking(ObjectKey),
    /// The checks of all Services have failed.
    Failed,
}

impl RebootHoldDown {
    pub(super) fn add_target(&mut self, service: &Service) {
        let ip = service.cluster_ips.first().and_then(|ip| parse_ip(ip));
        let port = service.ports.iter().find(|port| &*port.protocol == "TCP");
        match ip.zip(port) {
            Some((ip, port)) if !service.declines_probes => {
                let target = Target {
                    address: SocketAddr::new(ip, port.port),
                    traffic: service.internal_traffic,
                };
                self.targets.insert(service.key.clone(), target);
            }
            _ => drop(self.targets.remove(&service.key)),
        }
    }
}

impl Announcer {
    /// Tells a new speaker that its node has just booted. The caller must then report the result of each [`Effect::CheckForwarding`].
    pub fn after_reboot(mut self) -> Self {
        self.reboot = Some(RebootHoldDown::default());
        self
    }

    pub(super) fn is_held_down_after_reboot(&self) -> bool {
        let mut settings = self.config().into_iter().map(|config| &config.settings);
        self.reboot.is_some() && settings.any(|settings| settings.reboot_hold_down.is_some())
    }

    /// Starts the first round of checks, unless it has started. All Services must be known.
    pub(crate) fn start_forwarding_checks(&mut self) {
        if self.round() == Some(&Round::NotStarted) {
            self.check_forwarding();
        }
    }

    pub(crate) fn is_checking_forwarding(&self) -> bool {
        matches!(self.round(), Some(Round::Checking(_)))
    }

    fn round(&self) -> Option<&Round> {
        self.reboot.as_ref().map(|reboot| &reboot.round)
    }

    /// Starts a round of checks. Without a Service to check, the hold-down ends.
    fn check_forwarding(&mut self) {
        if self.is_held_down_after_reboot() && self.check_next_service() {
            self.update_drained();
        } else {
            self.end_reboot_hold_down();
        }
    }

    /// Starts the next check of the round. Returns false if no Service is left.
    fn check_next_service(&mut self) -> bool {
        let Some(reboot) = &self.reboot else {
            return false;
        };
        let after = match &reboot.round {
            Round::Checking(key) => Excluded(key),
            Round::NotStarted | Round::Failed => Unbounded,
        };
        let next = reboot
            .targets
            .range::<ObjectKey, _>((after, Unbounded))
            .find(|(key, target)| self.leads_to_other_nodes(key, target.traffic));
        let round = match next {
            Some((key, target)) => {
                self.commands
                    .push_back(Effect::CheckForwarding(target.address));
                Round::Checking(key.clone())
            }
            None => Round::Failed,
        };
        let has_started = round != Round::Failed;
        if let Some(reboot) = &mut self.reboot {
            reboot.round = round;
        }
        has_started
    }

    /// Whether kube-proxy sends some of this node's connections to a Service to other nodes.
    fn leads_to_other_nodes(&self, service: &ObjectKey, traffic: InternalTraffic) -> bool {
        let entry = self.services.get(service);
        let Some(state) = entry.and_then(|entry| self.pools.state_of(entry).ok()) else {
            return false;
        };
        let (nodes, this_node) = (&state.endpoints.nodes, &self.params.node_name);
        let has_remote_endpoint = nodes.iter().any(|node| node != this_node);
        match traffic {
            InternalTraffic::Spread => has_remote_endpoint,
            InternalTraffic::MayStayLocal => has_remote_endpoint && !nodes.contains(this_node),
            InternalTraffic::Local => false,
        }
    }

    pub(super) fn forwarding_checked(&mut self, works: bool) {
        if works && self.reboot.is_some() {
            tracing::info!(
                event = "forwardingWorks",
                "this node reaches the pods of other nodes after its reboot, taking its IPs back"
            );
            self.end_reboot_hold_down();
        }
        self.check_next_service();
    }

    pub(super) fn tick_reboot_hold_down(&mut self, now: Instant) {
        let length = self
            .config()
            .and_then(|config| config.settings.reboot_hold_down);
        let started = self.reboot.as_mut();
        let Some(reboot) = started.filter(|reboot| reboot.round != Round::NotStarted) else {
            return;
        };
        let elapsed = now.saturating_duration_since(*reboot.since.get_or_insert(now));
        if elapsed >= length.unwrap_or_default() {
            tracing::warn!(
                event = "forwardingUnverified",
                "no Service has replied to this node since its reboot, taking its IPs back regardless"
            );
            self.end_reboot_hold_down();
        } else if reboot.round == Round::Failed {
            let backoff = (elapsed / BACKOFF_DIVISOR).min(MAX_BACKOFF);
            if now >= *reboot.next_round_at.get_or_insert(now + backoff) {
                reboot.next_round_at = None;
                self.check_forwarding();
            }
        }
    }

    fn end_reboot_hold_down(&mut self) {
        self.reboot = None;
        self.update_drained();
    }
}

#[cfg(test)]
mod tests;
