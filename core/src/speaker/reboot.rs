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
//! The speaker reports a successful check as failed until [handover is ready](crate::speaker::handover::Handover::prepare_for_return).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::{Duration, Instant};

use ferrolb_compat::go::ip::parse_ip;

use super::announcer::Announcer;
use crate::view::{InternalTraffic, ObjectKey, Service};

/// The interval between rounds is the time that the hold-down has lasted, divided by this. It thus grows exponentially.
const BACKOFF_DIVISOR: u32 = 4;

/// The longest interval between rounds, which is how much later than necessary a node may take its IPs back.
const MAX_BACKOFF: Duration = Duration::from_secs(8);

/// The methods that return an address have started a check of that cluster IP, whose result has to reach [`RebootHoldDown::checked`].
#[derive(Debug, Default)]
pub(super) struct RebootHoldDown {
    /// Whether the node has just booted, and the hold-down has not ended yet.
    is_pending: bool,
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
    pub(super) fn new(has_just_booted: bool) -> Self {
        Self {
            is_pending: has_just_booted,
            ..Self::default()
        }
    }

    pub(super) fn add_target(&mut self, service: &Service) {
        if !self.is_pending {
            return;
        }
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

    /// Whether the node ranks last.
    pub(super) fn is_active(&self, announcer: &Announcer) -> bool {
        self.is_pending && configured_length(announcer).is_some()
    }

    pub(super) fn is_checking(&self) -> bool {
        matches!(self.round, Round::Checking(_))
    }

    /// Starts the first round of checks, unless it has started. All Services must be known.
    pub(super) fn start(&mut self, announcer: &Announcer) -> Option<SocketAddr> {
        if self.round != Round::NotStarted {
            return None;
        }
        self.start_round(announcer)
    }

    /// Without a Service to check, the hold-down ends.
    fn start_round(&mut self, announcer: &Announcer) -> Option<SocketAddr> {
        let target = self
            .check_next_service(announcer)
            .filter(|_| self.is_active(announcer));
        if target.is_none() {
            self.end();
        }
        target
    }

    /// Starts the next check of the round, if a Service is left.
    fn check_next_service(&mut self, announcer: &Announcer) -> Option<SocketAddr> {
        let after = match &self.round {
            Round::Checking(key) => Excluded(key),
            Round::NotStarted | Round::Failed => Unbounded,
        };
        let next = self
            .targets
            .range::<ObjectKey, _>((after, Unbounded))
            .find(|(key, target)| leads_to_other_nodes(announcer, key, target.traffic));
        self.round = next.map_or(Round::Failed, |(key, _)| Round::Checking(key.clone()));
        next.map(|(_, target)| target.address)
    }

    /// Takes whether all connections of a check have succeeded.
    pub(super) fn checked(&mut self, works: bool, announcer: &Announcer) -> Option<SocketAddr> {
        if works && self.is_pending {
            tracing::info!(
                event = "forwardingWorks",
                "this node reaches the pods of other nodes after its reboot, taking its IPs back"
            );
            self.end();
        }
        self.check_next_service(announcer)
    }

    pub(super) fn tick(&mut self, now: Instant, announcer: &Announcer) -> Option<SocketAddr> {
        if !self.is_pending || self.round == Round::NotStarted {
            return None;
        }
        let elapsed = now.saturating_duration_since(*self.since.get_or_insert(now));
        if elapsed >= configured_length(announcer).unwrap_or_default() {
            tracing::warn!(
                event = "forwardingUnverified",
                "no Service has replied to this node since its reboot, taking its IPs back regardless"
            );
            self.end();
        } else if self.round == Round::Failed {
            let backoff = (elapsed / BACKOFF_DIVISOR).min(MAX_BACKOFF);
            if now >= *self.next_round_at.get_or_insert(now + backoff) {
                self.next_round_at = None;
                return self.start_round(announcer);
            }
        }
        None
    }

    fn end(&mut self) {
        *self = Self::default();
    }
}

fn configured_length(announcer: &Announcer) -> Option<Duration> {
    announcer.config()?.settings.reboot_hold_down
}

/// Whether kube-proxy sends some of this node's connections to a Service to other nodes.
fn leads_to_other_nodes(
    announcer: &Announcer,
    service: &ObjectKey,
    traffic: InternalTraffic,
) -> bool {
    let (nodes, this_node) = (
        announcer.nodes_with_endpoint(service),
        announcer.node_name(),
    );
    let has_remote_endpoint = nodes.iter().any(|node| node != this_node);
    match traffic {
        InternalTraffic::Spread => has_remote_endpoint,
        InternalTraffic::MayStayLocal => has_remote_endpoint && !nodes.contains(this_node),
        InternalTraffic::Local => false,
    }
}
