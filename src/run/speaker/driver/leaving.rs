//! Moves this node's load balancer IPs to the other speakers, before maintenance and on shutdown.
//!
//! On shutdown the speaker closes the BGP sessions and leaves memberlist at once, but withdraws its layer 2 addresses only when the other
//! speakers have had time to announce them. MetalLB's manifest gives the pod 2 s.

use std::pin::pin;
use std::time::Duration;

use ferrolb_core::config::Protocol;
use ferrolb_core::speaker::{Drain, Event};
use ferrolb_protocols::layer2::Command;
use ferrolb_protocols::memberlist::Status;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::{Driver, Membership, Start};
use crate::cluster::Cluster;

/// How long this node keeps replying to ARP and NDP after it has left memberlist. The other speakers announce within milliseconds, or after
/// 200 ms if the first packet is lost.
pub(super) const LINGER_TIME: Duration = Duration::from_millis(250);

/// When a drained node stops replying to ARP and NDP, and when it withdraws its routes. The other speakers learn of the drain within 200
/// ms, and routers need a moment to change to other routes.
const DRAIN_STEPS: [(Duration, Drain); 3] = [
    (Duration::ZERO, Drain::Begun),
    (Duration::from_millis(500), Drain::Layer2),
    (Duration::from_secs(5), Drain::Done),
];

pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_millis(1500);

impl<C: Cluster, M: Membership> Driver<'_, C, M> {
    pub(super) fn set_drained(&mut self, is_drained: bool) {
        if is_drained == self.drain.is_some() {
            return;
        }
        let now = Instant::now();
        // A speaker that starts on a drained node has nothing to hand over, and must not take anything first.
        let [.., (total, _)] = DRAIN_STEPS;
        let since = if self.start == Start::Done {
            now
        } else {
            now.checked_sub(total).unwrap_or(now)
        };
        self.drain = is_drained.then_some((since, None));
        tracing::info!(
            event = "drained",
            is_drained,
            "drained by the annotation of the node"
        );
        if is_drained {
            self.continue_draining();
        } else {
            // If the drain had only just begun, other nodes have announced IPs that this one never withdrew.
            (self.connections.layer2)(Command::AnnounceAgain);
            self.handle(Event::Drain(Drain::No));
        }
        self.publish_metadata();
    }

    pub(super) fn continue_draining(&mut self) {
        let Some((since, next)) = &mut self.drain else {
            return;
        };
        let passed = since.elapsed();
        let due = DRAIN_STEPS.partition_point(|(after, _)| *after <= passed);
        *next = DRAIN_STEPS.get(due).map(|(after, _)| *since + *after);
        // `due` is at least 1, because the first step is due at once.
        let (_, step) = DRAIN_STEPS[due - 1];
        self.handle(Event::Drain(step));
    }

    /// Withdraws all addresses after the other speakers had time to announce them.
    pub(super) async fn shut_down(&mut self) {
        let Some(members) = self.connections.members.take() else {
            self.handle(Event::Shutdown);
            return self.publish();
        };
        let has_others = match &*members.status().borrow() {
            Status::Members(members) => members.keys().any(|name| *name != self.node),
            Status::Joining | Status::Isolated => false,
        };
        let is_announcing = self
            .speaker
            .announcements()
            .any(|one| one.protocol == Protocol::Layer2);
        // Routers use the other nodes' routes at once.
        self.handle(Event::CloseBgp);
        let lingers = has_others && is_announcing;
        if lingers {
            // Ignore the announcements of the other speakers, which may be thousands.
            (self.connections.layer2)(Command::Leave);
        }
        let withdraw_at = Instant::now() + LINGER_TIME;
        let mut leaving = pin!(timeout(LEAVE_TIMEOUT, members.leave()));
        let left = timeout_at(withdraw_at, &mut leaving).await.is_ok();
        if lingers {
            sleep_until(withdraw_at).await;
        }
        self.handle(Event::Shutdown);
        self.publish();
        if !left {
            let _ = leaving.await;
        }
    }
}
