//! Starts the counts of this node's connections, says which connections they end, and takes their results.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_protocols::memberlist::Name;

use super::backends::STUCK_AFTER;
use super::ring::announces;
use super::schedule::Schedule;
use super::{ConnectionCounts, Count, Handover, Keep, Request, Services};
use crate::config::settings::DEFAULT_HANDOVER_TIMEOUT;
use crate::speaker::nodes::NodeTable;
use crate::view::KubernetesEvent;

/// What a count depends on. While this stays the same, another count only updates the numbers.
#[derive(Debug, PartialEq, Eq)]
struct CountBasis {
    /// The node that announces each former IP. After a move between other nodes, the packets of further connections can come here.
    owners: BTreeMap<IpAddr, Name>,
    /// See [`Count::backends`].
    backends: BTreeMap<IpAddr, Arc<[IpAddr]>>,
}

#[derive(Debug)]
pub(super) struct Counting {
    /// The running count, and when it began.
    pub(super) running: Option<(Instant, Count)>,
    schedule: Schedule,
    /// The basis of the last count. `None`: the next regular count must not be skipped.
    basis: Option<CountBasis>,
    /// When the operator has requested a reset that no count has carried out yet.
    pub(super) reset_requested_at: Option<Instant>,
    events: Vec<KubernetesEvent>,
}

impl Counting {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            running: None,
            schedule: Schedule::new(now),
            basis: None,
            reset_requested_at: None,
            events: Vec::new(),
        }
    }

    pub(super) fn started_at(&self) -> Option<Instant> {
        self.running.as_ref().map(|(started, _)| *started)
    }
}

impl Handover {
    /// Keeps the next regular count from being skipped.
    pub(crate) fn expect_count(&mut self) {
        self.counting.basis = None;
    }

    /// Whether `ferrolb drain --reset` still has to wait for a count, and for the first round of its tickle ACKs.
    pub(crate) fn is_resetting(&self) -> bool {
        self.resets_connections()
            && (self.counting.reset_requested_at.is_some() || self.own.has_uncounted())
    }

    pub(crate) fn take_events(&mut self) -> Vec<KubernetesEvent> {
        std::mem::take(&mut self.counting.events)
    }

    pub(super) fn count_if_due(
        &mut self,
        now: Instant,
        nodes: &NodeTable,
        services: &impl Services,
    ) {
        let schedule = &self.counting.schedule;
        if self.counting.running.is_some() || !(self.is_resetting() || schedule.has_paused(now)) {
            return;
        }
        let mut ips = self.own.take_requested(now);
        ips.extend(self.own.closed.ips().filter(|ip| self.owes_cleanup(*ip)));
        let is_requested = !ips.is_empty() || self.is_resetting();
        let moved_at = self.own.last_withdrawal();
        if !is_requested && !moved_at.is_some_and(|at| schedule.is_regular_count_due(now, at)) {
            return;
        }
        let may_skip = !is_requested && moved_at.is_some_and(|at| schedule.may_skip(now, at));

        ips.extend(self.own.open_ips());
        // The conntrack entries of a deleted Service can stay for a day.
        ips.retain(|ip| services.is_assigned(*ip));
        let basis = self.count_basis(now, &ips, nodes, services);
        if may_skip && self.counting.basis.as_ref() == Some(&basis) {
            return self.counting.schedule.skip(now);
        }
        let mut count = Count {
            ips,
            backends: basis.backends.clone(),
            ..Count::default()
        };
        self.add_timeouts(&mut count, &basis, services);
        self.counting.basis = Some(basis);
        self.start_count(now, count);
    }

    /// Whether this node has to delete [closed entries](super::closed) of an IP although it announces the IP.
    fn owes_cleanup(&self, ip: IpAddr) -> bool {
        self.own.announces(ip) && self.successors.names.contains_key(&ip)
    }

    fn count_basis(
        &self,
        now: Instant,
        ips: &BTreeSet<IpAddr>,
        nodes: &NodeTable,
        services: &impl Services,
    ) -> CountBasis {
        let owners: BTreeMap<IpAddr, Name> = ips
            .iter()
            .filter(|ip| !self.own.announces(**ip))
            .filter_map(|ip| {
                let (owner, _) = nodes.rows().find(|(_, row)| announces(row, *ip))?;
                Some((*ip, owner.clone()))
            })
            .collect();
        let backends = services.backends(|ip| owners.contains_key(&ip), self.keep(now));
        CountBasis { owners, backends }
    }

    /// Adds the IPs whose connections end because their handover has timed out.
    fn add_timeouts(&self, count: &mut Count, basis: &CountBasis, services: &impl Services) {
        let timed_out: BTreeSet<IpAddr> = self
            .own
            .timed_out()
            .filter(|ip| basis.owners.contains_key(ip))
            // Without a next hop, as in a pool outside the nodes' subnets, no connection depends on handover.
            .filter(|ip| self.resets_at_timeout() || self.successors.has_rule(ip))
            .collect();
        if timed_out.is_empty() {
            return;
        }
        let ended = services.backends(|ip| timed_out.contains(&ip), Keep::Nothing);
        count.timed_out = ended.keys().copied().collect();
        if self.resets_at_timeout() {
            count.backends.extend(ended);
        }
    }

    /// Whether this node resets the connections whose handover has timed out, so that clients that only read notice. It does so only if the
    /// user has shortened the timeout: a client that reaches this node by a static route needs no handover, and would be reset too.
    fn resets_at_timeout(&self) -> bool {
        self.timeout
            .is_some_and(|timeout| timeout < DEFAULT_HANDOVER_TIMEOUT)
    }

    pub(super) fn keep(&self, now: Instant) -> Keep {
        if self.is_reset_requested {
            return Keep::Nothing;
        }
        // While the speaker gets no changes, a pod can have become ready again.
        match self.endpoints_current_since {
            Some(since) if now >= since + STUCK_AFTER => now
                .checked_sub(STUCK_AFTER)
                .map_or(Keep::ListedPods, Keep::UnlessUnreadySince),
            _ => Keep::ListedPods,
        }
    }

    /// Fills in [`Count::closed_before`].
    pub(super) fn start_count(&mut self, now: Instant, mut count: Count) {
        let closed_before = |ip| {
            if self.owes_cleanup(ip) {
                self.own.closed.closed_before(ip)
            } else {
                // The IP can return during the count, so later entries stay.
                (!self.own.announces(ip)).then_some(now)
            }
        };
        count.closed_before = count
            .ips
            .iter()
            .filter_map(|ip| Some((*ip, closed_before(*ip)?)))
            .collect();
        self.counting.running = Some((now, count.clone()));
        self.requests.push(Request::Count(now, count));
    }

    /// Takes the result of the running count.
    pub(super) fn finish_count(
        &mut self,
        now: Instant,
        counts: &ConnectionCounts,
        services: &impl Services,
    ) {
        let Some((started, count)) = self.counting.running.take() else {
            return;
        };
        self.counting.schedule.counted(now, started);
        self.counting.reset_requested_at.take_if(|at| *at < started);
        self.own.closed.deleted(&count.closed_before);
        self.own.counted(now, started, counts);
        let ended: ConnectionCounts = count
            .timed_out
            .iter()
            .filter_map(|ip| Some((*ip, *counts.get(ip)?)))
            .collect();
        if !ended.is_empty() {
            self.report_timeouts(&ended, services);
        }
    }

    /// The move can have been a day ago, so operators would hardly think of it as the cause.
    fn report_timeouts(&mut self, ended: &ConnectionCounts, services: &impl Services) {
        for (ip, connections) in ended {
            tracing::warn!(
                event = "handoverTimedOut",
                %ip,
                connections,
                "layer2.handover-timeout has passed since the IP left this node, ending the connections that were handed over"
            );
        }
        let node = &self.this_node;
        for (ip, service) in services.references(|ip| ended.contains_key(&ip)) {
            self.counting.events.push(KubernetesEvent {
                about: service,
                warning: true,
                reason: "HandoverTimedOut",
                message: format!(
                    "the open connections to {ip} through {node} are reset, because the handover timeout has passed since the IP left that node (to keep such connections longer, raise `layer2.handover-timeout` in FerroLB's settings)"
                ),
            });
        }
    }
}
