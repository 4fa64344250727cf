//! Turns connection handover on and off. An attempt checks the kernel, installs the rules and counts this node's connections, in that order.

use std::time::{Duration, Instant};

use ferrolb_protocols::memberlist::Metadata;

use super::{Count, Handover, Inactive, Reply, Request, Services, overlaps};
use crate::config::Config;
use crate::speaker::nodes::NodeTable;

/// The range of the backoff between attempts to activate handover. kube-proxy or a kernel module may come later than the speaker.
pub(super) const MIN_ACTIVATION_BACKOFF: Duration = Duration::from_secs(2);
const MAX_ACTIVATION_BACKOFF: Duration = Duration::from_secs(600);

/// How long handover stays off after the network has dropped its packets. Only another move can show whether that has been corrected.
const RETRY_AFTER_DROPS: Duration = Duration::from_secs(3600);

/// How long the first count may delay the start of the speaker. With the check before it, that is less than a second.
const FIRST_COUNT: Duration = Duration::from_millis(800);

#[derive(Debug)]
pub(super) enum Phase {
    /// The configuration needs no handover, or there is none yet.
    Unwanted(Inactive),
    /// Handover is wanted, and the next attempt is due at this time.
    Failed(Inactive, Instant),
    /// An attempt is running. The reason stays until it succeeds.
    Activating(Inactive),
    Active,
}

impl Handover {
    pub(crate) fn why_inactive(&self) -> Option<&Inactive> {
        match &self.phase {
            Phase::Active => None,
            Phase::Unwanted(why) | Phase::Failed(why, _) | Phase::Activating(why) => Some(why),
        }
    }

    pub(super) fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Active)
    }

    pub(crate) fn is_activating(&self) -> bool {
        matches!(self.phase, Phase::Activating(_))
    }

    /// Follows the configuration, and begins an attempt to activate handover if one is due. The speaker must know all Services.
    ///
    /// `gossip` is the rest of the speaker's metadata, or `None` if memberlist is disabled.
    pub(crate) fn configure(&mut self, now: Instant, config: &Config, gossip: Option<Metadata>) {
        self.timeout = config.settings.layer2.handover_timeout;
        self.pools = config
            .pools
            .iter()
            .filter(|pool| config.l2_advertisements_of(pool).next().is_some())
            .flat_map(|pool| pool.addresses.iter().copied())
            .collect();
        let addresses = self
            .links
            .keys()
            .copied()
            .filter(|own| self.pools.iter().any(|pool| overlaps(own, pool)));
        let has_room = gossip.map(|gossip| gossip.has_room_for_handover(addresses.collect()));
        let obstacles = [
            (self.pools.is_empty(), Inactive::NoLayer2),
            (self.timeout.is_none(), Inactive::TurnedOff),
            (has_room.is_none(), Inactive::NoMemberlist),
            (has_room == Some(false), Inactive::MetadataFull),
        ];
        if let Some((_, why)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return self.deactivate(Phase::Unwanted(why));
        }
        self.phase = Phase::Activating(match &self.phase {
            Phase::Unwanted(_) => Inactive::Starting,
            Phase::Failed(why, retry_at) if *retry_at <= now => why.clone(),
            _ => return,
        });
        self.requests.push(Request::Check);
    }

    /// Returns whether a rebooted node that forwards again may take its IPs back, because waiting would save no further connections.
    ///
    /// In IPVS mode, the speaker can reach the API server before conntrack sees cluster IPs, so the first attempts to activate handover
    /// fail. Working forwarding shows that this is over, and the next attempt becomes due at once. If it fails too, handover cannot work.
    pub(crate) fn prepare_for_return(&mut self, now: Instant, nodes: &NodeTable) -> bool {
        match &mut self.phase {
            Phase::Failed(Inactive::NoTranslation, retry_at) if !self.has_retried_early => {
                (*retry_at, self.has_retried_early) = (now, true);
                false
            }
            // An attempt that is due begins within a second.
            Phase::Failed(_, retry_at) => *retry_at > now,
            Phase::Unwanted(_) => true,
            Phase::Activating(_) => false,
            // The other speakers send their holdings only to one whose handover is active.
            Phase::Active => nodes.has_all_holdings(),
        }
    }

    /// Takes a reply of the kernel, except for the traffic: see [`Handover::compare_traffic`].
    pub(crate) fn handle(&mut self, now: Instant, reply: Reply, services: &impl Services) {
        match (reply, &self.phase) {
            (Reply::Checked, Phase::Activating(_)) => self.requests.push(Request::Install),
            (Reply::Installed(inherited), Phase::Activating(_)) => {
                self.successors.inherited = inherited;
                // The other speakers are not known yet, so no open connection is given up.
                let count = Count {
                    ips: services.layer2_ips(),
                    ..Count::default()
                };
                self.start_count(now, count);
            }
            (Reply::Failed(why), Phase::Activating(_) | Phase::Active) => self.fail(now, why),
            (Reply::Counted(started, result), _) if self.counting.started_at() == Some(started) => {
                match (result, self.is_active()) {
                    (Ok(counts), true) => self.finish_count(now, &counts, services),
                    (Ok(counts), false) => {
                        self.finish_count(now, &counts, services);
                        self.own.adopt(now, &counts);
                        self.activate();
                    }
                    // The holdings stay until the next count.
                    (Err(error), true) => {
                        tracing::warn!(op = "countConnections", %error, "cannot count open connections");
                        self.counting.running = None;
                        self.expect_count();
                    }
                    (Err(why), false) => self.fail(now, why),
                }
            }
            // The configuration has changed since the request.
            _ => {}
        }
    }

    /// When to call [`Handover::stop_waiting_for_count`].
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let since = self.counting.started_at().filter(|_| self.is_activating());
        since.map(|since| since + FIRST_COUNT)
    }

    /// Activates handover although the conntrack table is still being read. Until then, the node may have connections to any IP.
    pub(crate) fn stop_waiting_for_count(&mut self, services: &impl Services) {
        if let Some(started) = self.counting.started_at() {
            self.own.assume_connections(started, services.layer2_ips());
            self.activate();
        }
    }

    pub(super) fn activate(&mut self) {
        tracing::info!(event = "handoverActive", "connection handover is active");
        self.phase = Phase::Active;
        self.backoff = MIN_ACTIVATION_BACKOFF;
        self.invalidate();
    }

    pub(super) fn fail(&mut self, now: Instant, why: Inactive) {
        let delay = match why {
            Inactive::Dropped(_) => RETRY_AFTER_DROPS,
            _ => self.backoff,
        };
        self.backoff = (2 * self.backoff).min(MAX_ACTIVATION_BACKOFF);
        self.deactivate(Phase::Failed(why, now + delay));
    }

    fn deactivate(&mut self, phase: Phase) {
        let before = self.why_inactive().cloned();
        self.phase = phase;
        self.counting.running = None;
        let Some(why) = self
            .why_inactive()
            .filter(|why| Some(*why) != before.as_ref())
        else {
            return;
        };
        tracing::info!(event = "handoverInactive", reason = %why, "connection handover is not active");
        self.invalidate();
        self.drops.clear();
        self.own.forget_former();
        self.requests.push(Request::Remove);
    }
}
