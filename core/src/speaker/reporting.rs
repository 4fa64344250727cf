//! What the speaker tells users: problems, metrics, and the results of reachability probes. Nothing here changes an announcement.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_protocols::layer2::Command;
use ferrolb_protocols::memberlist::{Name, Networks};
use ipnet::IpNet;

use super::announcer::{Announcer, Diagnosis};
use super::conflicts::Conflicts;
use super::drain::Drain;
use super::reachability::Target;
use super::{Announcement, Explanation, MoveCause, Output, Speaker};
use crate::config::Protocol;
use crate::reason::causes::remove_symptoms;
use crate::reason::report::Reporter;
use crate::reason::{self, Problem, Reason};
use crate::speaker::handover::{Inactive, MovedIp};
use crate::status::ResourceStatus;
use crate::view::{ApiAccess, ObjectKey, ObjectReference, UndecodableObject};

/// Values for the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stats {
    pub config_loaded: bool,
    /// The newest ConfigMap is invalid, deleted, or cannot be applied until addresses are released.
    pub config_stale: bool,
    pub updates: u64,
    pub update_errors: u64,
    pub is_drained: bool,
    pub is_drained_by_cordon: bool,
    /// The layer 2 IPs that this node has taken over, by [`MoveCause`].
    pub moves: [u64; MoveCause::ALL.len()],
}

#[derive(Debug, Default)]
pub(super) struct Reporting {
    reporter: Reporter,
    /// How many changes of objects the speaker has applied.
    pub(super) updates: u64,
    /// The IPs outside the node's subnets for which no device has sent ARP or NDP requests. One that does has an on-link route to the IP.
    pub(super) unrequested: BTreeSet<IpAddr>,
    pub(super) api_access: ApiAccess,
    pub(super) undecodable: Vec<UndecodableObject>,
    /// The addresses of the last [`Command::Routed`].
    routed: BTreeSet<IpAddr>,
    /// The addresses of the last [`Command::Elsewhere`].
    elsewhere: BTreeSet<IpAddr>,
    /// Whether the targets of the reachability probes may have changed.
    has_new_targets: bool,
    pub(super) has_new_replies: bool,
}

impl Speaker {
    pub fn reporter(&self) -> &Reporter {
        &self.reporting.reporter
    }

    pub fn stats(&self) -> Stats {
        let config = self.announcer.live_config();
        Stats {
            config_loaded: config.loaded(),
            config_stale: config.error().is_some(),
            updates: self.reporting.updates,
            update_errors: config.errors,
            is_drained: self.drain.step != Drain::No,
            is_drained_by_cordon: self.is_drained_by_cordon(),
            moves: self.announcer.move_counts(),
        }
    }

    /// The addresses that this node announces, ordered by Service.
    pub fn announcements(&self) -> impl Iterator<Item = Announcement> + '_ {
        self.announcer.announcements(self.layer2_outage().is_none())
    }

    /// The status of the configuration and of all announced Services. Empty with the ConfigMap, `None` while not running.
    pub fn resource_statuses(&self) -> Option<Vec<ResourceStatus>> {
        self.announcer.resource_statuses()
    }

    /// The subnets of this node as all speakers know them. `None`: the election ignores subnets.
    pub fn known_networks(&self) -> Option<&Networks> {
        self.nodes.shared().networks_of(self.announcer.node_name())
    }

    /// For each CIDR of the layer 2 pools, whether it overlaps a subnet in which clients reach this node, or one of `on-link-subnets`.
    /// Empty if the election ignores subnets, as MetalLB's does.
    pub fn connected_ranges(&self) -> Vec<(IpNet, bool)> {
        let config = self.announcer.config();
        let Some(config) = config.filter(|config| config.settings.layer2.prefers_reachable) else {
            return Vec::new();
        };
        let is_connected = |range: &IpNet| {
            self.own
                .networks
                .subnets()
                .chain(&config.settings.layer2.on_link_subnets)
                .any(|subnet| subnet.contains(range) || range.contains(subnet))
        };
        config
            .pools
            .iter()
            .filter(|pool| config.l2_advertisements_of(pool).next().is_some())
            .flat_map(|pool| &pool.addresses)
            .map(|range| (*range, is_connected(range)))
            .collect()
    }

    /// What decides where a Service is announced. `None`: the Service has no address, or the configuration does not allow its address.
    pub fn explain(&self, service: &ObjectKey) -> Option<Explanation> {
        self.diagnosis().explain(service)
    }

    pub(super) fn diagnosis(&self) -> Diagnosis<'_> {
        Diagnosis {
            announcer: &self.announcer,
            nodes: &self.nodes,
            own: &self.own,
            conflicts: &self.conflicts,
        }
    }

    pub(super) fn layer2_outage(&self) -> Option<&str> {
        self.own.layer2_outage(self.announcer.config())
    }

    pub fn why_no_handover(&self) -> Option<&Inactive> {
        self.handover.why_inactive()
    }

    /// Why the speaker does without fast detection, although no setting turns that off.
    pub fn why_slow(&self) -> Option<String> {
        let gap = self.handover.gap(self.now, &self.nodes);
        gap.filter(|_| self.is_slow_by_default())
    }

    /// The names of the layer 2 pools that have IPs outside the subnets of all nodes.
    pub fn pools_without_handover(&self) -> BTreeSet<String> {
        let Some(config) = self.announcer.config() else {
            return BTreeSet::new();
        };
        let is_covered = |addresses| self.handover.covers(addresses, &self.nodes);
        config
            .pools
            .iter()
            .filter(|pool| config.l2_advertisements_of(pool).next().is_some())
            .filter(|pool| !pool.addresses.iter().all(is_covered))
            .map(|pool| pool.name.clone())
            .collect()
    }

    /// Whether the speaker follows `ferrolb drain --reset`.
    pub fn resets_connections(&self) -> bool {
        self.handover.resets_connections()
    }

    /// Whether the speaker has yet to end its connections for `ferrolb drain --reset`, or to tickle their clients.
    pub fn is_resetting(&self) -> bool {
        self.handover.is_resetting()
    }

    pub fn moved_ips(&self) -> impl Iterator<Item = MovedIp> {
        self.handover.moved_ips()
    }

    pub(super) fn publish(&mut self, now: Instant) {
        self.announcer.report_moves(&self.nodes);
        self.flush(now);
        self.due.publish_at = None;
        self.reporting.has_new_targets = true;
        self.update_settings(now);
        let announcements: Vec<Announcement> = self.announcements().collect();
        // Layer 2 replies to ping for the addresses that BGP announces, too.
        let routed: BTreeSet<IpAddr> = announcements
            .iter()
            .filter(|announcement| announcement.protocol == Protocol::Bgp)
            .map(|announcement| announcement.ip)
            .collect();
        if routed != self.reporting.routed {
            self.reporting.routed.clone_from(&routed);
            self.outputs
                .push_back(Output::Layer2(Command::Routed(routed)));
        }
        self.outputs.push_back(Output::Publish(announcements));
    }

    /// Updates the targets of the reachability probes and publishes their results, at most once a second because there may be thousands.
    pub(super) fn update_reachability(&mut self, now: Instant) {
        let reporting = &mut self.reporting;
        if std::mem::take(&mut reporting.has_new_targets) {
            let speakers = self.nodes.speakers();
            self.reachability.set_targets(
                now,
                reachability_targets(&self.announcer, &self.conflicts),
                speakers,
            );
            // An IP may now belong to a different Service.
            reporting.has_new_replies = true;
            let elsewhere = self.reachability.elsewhere();
            if elsewhere != reporting.elsewhere {
                reporting.elsewhere.clone_from(&elsewhere);
                self.outputs
                    .push_back(Output::Layer2(Command::Elsewhere(elsewhere)));
            }
        }
        if std::mem::take(&mut reporting.has_new_replies) {
            let replies = self.reachability.answers().collect();
            self.outputs.push_back(Output::PublishProbeReplies(replies));
        }
    }

    /// Call this only once a second, because thousands of Services can have a problem.
    pub(super) fn report_problems(&mut self, now: Instant) {
        let mut outside = BTreeSet::new();
        let mut problems: Vec<Problem> = self
            .diagnosis()
            .problems()
            .chain(self.reachability.problems())
            .collect();
        problems.retain(|problem| {
            let found = problem.reason.get::<reason::OutsideNetworks>();
            outside.extend(found.map(|found| found.address));
            found.is_none_or(|found| self.reporting.unrequested.contains(&found.address))
        });
        self.outputs.push_back(Output::FindUnrequested(outside));

        let about_node = |node: &Name, reason| Problem {
            about: ObjectReference::node(node),
            reason,
        };
        if let Some(Inactive::Dropped(to)) = self.handover.why_inactive() {
            let reason = Reason::new(reason::HandoverDropped(to.clone()));
            problems.push(about_node(self.announcer.node_name(), reason));
        }
        problems.extend(self.reporting.undecodable.iter().map(Problem::from));
        let why_outdated = match self.reporting.api_access {
            ApiAccess::Working => None,
            ApiAccess::Unreachable => Some(Reason::new(reason::NoApiServer)),
            ApiAccess::TokenRejected => Some(Reason::new(reason::TokenRejected)),
        };
        if let Some(reason) = why_outdated {
            problems.push(about_node(self.announcer.node_name(), reason));
        }
        // Without fast detection, failover is slow anyway.
        if self.detects_fast() {
            let nodes = self.checks.nodes_without_ping(now, &self.nodes);
            problems.extend(
                nodes
                    .iter()
                    .map(|node| about_node(node, Reason::new(reason::NoPing))),
            );
        }
        remove_symptoms(&mut problems, |problem| {
            (
                Some(problem.reason.code()),
                &problem.about,
                problem.reason.severity(),
            )
        });
        let events = self.reporting.reporter.update(problems, now);
        self.outputs.extend(events.into_iter().map(Output::Record));
        self.outputs.push_back(Output::PublishProblems);
    }
}

/// Excludes IPs with a conflict, for which a reply would prove nothing.
pub(super) fn reachability_targets<'a>(
    announcer: &'a Announcer,
    conflicts: &'a Conflicts,
) -> impl Iterator<Item = (IpAddr, Target)> + 'a {
    announcer
        .layer2_targets()
        .filter(|(ip, _)| !conflicts.is_taken(*ip))
}
