//! Passes the changes of the cluster's objects to the parts of the speaker.

use std::time::Instant;

use ferrolb_protocols::memberlist::Name;

use super::announcer::Trigger;
use super::drain::Drain;
use super::lifecycle::Phase;
use super::nodes::CandidateChange;
use super::{Output, Speaker};
use crate::view::{Change, DrainRequest, Endpoints, Node, SpeakerPods};

impl Speaker {
    /// The protocols get only the result of the whole batch.
    pub(super) fn apply_all(&mut self, now: Instant, changes: Vec<Change>) {
        for change in changes {
            self.apply(now, change);
        }
        self.announcer.queue_commands();
    }

    fn apply(&mut self, now: Instant, change: Change) {
        let this_node = self.announcer.node_name().clone();
        match &change {
            Change::EndpointsWatched(are_watched) => {
                return self.handover.set_endpoints_current(now, *are_watched);
            }
            Change::Synced(kind) => {
                if self.lifecycle.missing.remove(kind) {
                    self.outputs.push_back(Output::Known(*kind));
                }
                return self.continue_start(now);
            }
            Change::Node(node) => {
                if node.name == this_node && self.lifecycle.phase <= Phase::Running {
                    self.handover.set_leaving(false);
                    self.own.object = Some(node.clone());
                    self.follow_drain_request(now);
                }
                // As in MetalLB, a changed Node may be one that has recovered.
                self.join();
            }
            Change::NodeDeleted(name) if *name == this_node => self.handover.set_leaving(true),
            Change::NodeDeleted(_) => self.handover.invalidate(),
            Change::Speakers(pods) => {
                // With memberlist, the live speakers are known only from its first status on.
                self.lifecycle.knows_speakers |= !self.lifecycle.has_memberlist;
                self.lifecycle.speaker_addresses = Some(pods.as_ref().map(SpeakerPods::addresses));
                self.join();
            }
            _ => {}
        }
        self.update_announcements(now, change);
        self.continue_start(now);
    }

    /// Applies a change to what decides the announcements. The caller queues the commands.
    pub(super) fn update_announcements(&mut self, now: Instant, change: Change) {
        self.reporting.updates += 1;
        let trigger = Trigger::of(&change);
        match change {
            Change::Config(snapshot) => {
                self.announcer.set_config_snapshot(now, &snapshot);
                self.update_config();
            }
            Change::Service(service) => {
                self.reboot.add_target(&service);
                self.with_announcer(|announcer, context| announcer.set_service(context, *service));
            }
            Change::ServiceDeleted(key) => self.with_announcer(|announcer, context| {
                announcer.remove_service(context, &key, "serviceDeleted");
            }),
            Change::Endpoints(endpoints) => self.set_endpoints(now, endpoints),
            Change::EndpointsDeleted(service) => self.set_endpoints(
                now,
                Endpoints {
                    service,
                    ..Endpoints::default()
                },
            ),
            Change::Node(node) => self.set_node(now, &node.name.clone(), Some(node)),
            Change::NodeDeleted(name) => self.set_node(now, &name, None),
            Change::Speakers(pods) => {
                let (ready, ips) = pods.map(|pods| (pods.ready, pods.ips)).unzip();
                let change = self.nodes.set_ready_pods(ready);
                self.speakers_changed(&change);
                let has_new_ranks = ips.is_some_and(|ips| self.nodes.set_pod_ips(ips));
                self.elect_all(if has_new_ranks {
                    &CandidateChange::All
                } else {
                    &change
                });
            }
            Change::IpConflicts(records) => self.conflicts.set_records(now, records),
            Change::Undecodable(objects) => self.reporting.undecodable = objects,
            // No announcement depends on these.
            Change::ProbesForbidden
            | Change::ServicesOutdated
            | Change::ServicesListedAfterTakeover(_)
            | Change::EndpointsWatched(_)
            | Change::ApiServers(_)
            | Change::ControlPlaneEndpoint(_)
            | Change::Namespace { .. }
            | Change::NamespaceDeleted(_)
            | Change::Synced(_) => {}
        }
        self.settle_without_commands(now, trigger);
    }

    /// Activates the newest valid configuration, if it may replace the active one.
    pub(super) fn update_config(&mut self) {
        let Some(config) = self.announcer.update_config() else {
            return;
        };
        self.nodes.set_selects_nodes(config.format.select_nodes());
        self.conflicts.is_off = !config.settings.detects_conflicts;
        self.follow_drain_request(self.now);
        self.elect_all(&CandidateChange::All);
    }

    fn set_endpoints(&mut self, now: Instant, endpoints: Endpoints) {
        self.with_announcer(|announcer, context| announcer.set_endpoints(context, now, endpoints));
    }

    /// `None`: the Node was deleted.
    fn set_node(&mut self, now: Instant, name: &Name, node: Option<Node>) {
        if name == self.announcer.node_name() {
            if let Some(node) = &node {
                let is_starting = !self.announcer.has_started();
                self.own
                    .network_condition
                    .set_condition(now, node.network, is_starting);
                if self.announcer.set_node_labels(&node.labels) {
                    self.update_config();
                }
            }
            self.own.object.clone_from(&node);
        }
        let change = self.nodes.set_node(name, node);
        self.elect_all(&change);
    }

    /// Whether this node counts as drained because it is cordoned.
    pub(super) fn is_drained_by_cordon(&self) -> bool {
        let config = self.announcer.config();
        config.is_some_and(|config| config.settings.drains_cordoned_nodes)
            && self
                .own
                .object
                .as_ref()
                .is_some_and(|node| node.is_cordoned)
    }

    /// Follows the annotation and the cordon of this speaker's Node.
    fn follow_drain_request(&mut self, now: Instant) {
        let Some(node) = self
            .own
            .object
            .as_ref()
            .filter(|_| self.lifecycle.phase <= Phase::Running)
        else {
            return;
        };
        self.handover
            .set_reset_requested(now, node.drain == DrainRequest::Reset);
        let is_drained = node.drain != DrainRequest::None || self.is_drained_by_cordon();
        let has_started = self.announcer.has_started();
        let before = self.drain.step;
        let Some(step) = self.drain.set(now, is_drained, has_started) else {
            return;
        };
        if (before, step) == (Drain::Begun, Drain::No) {
            // Other nodes have announced IPs that this one never withdrew. After a longer drain, gratuitous packets could only draw
            // clients back from a node to which their pod has just moved.
            self.announcer.announce_again();
        }
        self.follow_drain_step(now);
        self.due.gossip = true;
    }

    pub(super) fn follow_drain_step(&mut self, now: Instant) {
        self.update_drained();
        self.elect_all(&CandidateChange::All);
        self.settle(now, Trigger::Speakers);
    }
}
