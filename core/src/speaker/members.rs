//! What the speakers report to each other by memberlist.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_protocols::memberlist::{Forwarding, Metadata};

use super::Speaker;
use super::election::CandidateChange;
use super::event::Drain;
use super::shared::Gossip;
use crate::log::format_list;

impl Speaker {
    pub(super) fn set_members(&mut self, members: Option<BTreeMap<Arc<str>, Metadata>>) {
        let nodes = members.as_ref().map(|all| all.keys().cloned().collect());
        let members = members.unwrap_or_default();
        self.node_macs.set_members(&members);
        self.can_drain = members.values().all(|metadata| metadata.can_drain);
        let others = members
            .iter()
            .filter(|(node, _)| **node != self.params.node_name);
        let drained = others.clone().filter(|(_, metadata)| metadata.is_drained);
        self.drained = drained.map(|(node, _)| node.clone()).collect();
        let held = others.map(|(node, metadata)| Some((node.clone(), metadata.held.clone()?)));
        let held = held.collect::<Option<_>>();
        let held = held.filter(|_| self.keeps_addresses() && nodes.is_some());
        let affected = self.election.ownership.set_others(held);
        let has_new_signals = self.set_speakers(members);
        let change = self.election.set_members(nodes);
        self.log_speakers(&change);
        match affected {
            Some(addresses) if !has_new_signals => {
                self.elect_all(&change);
                self.elect_addresses(&addresses);
            }
            _ => self.elect_all(&CandidateChange::All),
        }
        self.update_drained();
    }

    /// Replaces what the speakers gossip. Returns whether the election's part of it has changed.
    fn set_speakers(&mut self, speakers: BTreeMap<Arc<str>, Metadata>) -> bool {
        self.speakers = speakers;
        self.election.set_gossip(Gossip::new(&self.speakers))
    }

    /// Sets whether a false alarm would reset connections: see [`Handover::gap`](crate::handover::Handover::gap).
    pub fn set_handover_gap(&mut self, has_gap: bool) {
        self.has_handover_gap = has_gap;
    }

    /// Whether this speaker takes part in heartbeats.
    pub fn detects_fast(&self) -> bool {
        let setting = self
            .config()
            .and_then(|config| config.settings.fast_detection);
        setting.unwrap_or(!self.has_handover_gap)
    }

    /// Whether the speaker waits as long as MetalLB does although the user has not asked for that.
    pub fn is_slow_by_default(&self) -> bool {
        let setting = self
            .config()
            .and_then(|config| config.settings.fast_detection);
        setting.is_none() && self.has_handover_gap
    }

    /// The metadata that this speaker gossips to the other speakers. `None`: there is no configuration yet.
    pub fn metadata(&self, now: Instant) -> Option<Metadata> {
        let settings = &self.config()?.settings;
        Some(Metadata {
            fast_detection: self.detects_fast(),
            pod_network: settings.network_hold_down.map(|_| self.hold_down.verdict()),
            can_drain: true,
            is_drained: self.drain != Drain::No,
            missing_interfaces: self.missing_interfaces.clone(),
            sessions: self.bgp.sessions.clone(),
            held: self.held().map(Arc::new),
            networks: self.networks(now),
            has_no_network: self.has_no_network(),
            forwarding: Some(if self.is_held_down_after_reboot() {
                Forwarding::Pending
            } else {
                Forwarding::Ready
            }),
            node_ips: Some(self.node_ips_to_gossip()),
            gateways: Some(self.gateways_to_gossip()),
            macs: self.own_macs(),
            ..Metadata::default()
        })
    }

    /// Sets the speakers' metadata that an observer has read from their metrics.
    pub(super) fn set_observed(&mut self, speakers: BTreeMap<Arc<str>, Metadata>) {
        let held = speakers.iter();
        let held = held.filter_map(|(node, metadata)| Some((node.clone(), metadata.held.clone()?)));
        self.election.ownership.set_others(Some(held.collect()));
        self.set_speakers(speakers);
    }

    pub(super) fn update_drained(&mut self) {
        let this_node = Some(&self.params.node_name).filter(|_| self.drain >= Drain::Layer2);
        let drained = self.drained.iter().chain(this_node);
        let drained = drained.filter(|_| self.can_drain).cloned().collect();
        let is_last_choice = self.drain != Drain::No || self.is_held_down_after_reboot();
        self.bgp.routes.set_leaving(is_last_choice);
        let has_changed = self.election.health.drained != drained;
        self.election.health.drained = drained;
        if has_changed || self.drain == Drain::Done {
            self.elect_all(&CandidateChange::All);
        }
    }

    pub(super) fn log_speakers(&self, change: &CandidateChange) {
        let (joined, left) = match change {
            CandidateChange::None => return,
            CandidateChange::Some { worse, better } => (better.iter(), worse.iter()),
            CandidateChange::All => Default::default(),
        };
        let joined = (joined.len() > 0).then(|| format_list(joined));
        let left = (left.len() > 0).then(|| format_list(left));
        match self.election.health.live() {
            Some(live) => tracing::info!(
                event = "speakersChanged",
                speakers = live.len(),
                joined,
                left,
                "live speakers changed"
            ),
            // Also logged if the labels in METALLB_ML_LABELS match no pod.
            None => tracing::warn!(
                event = "speakersChanged",
                joined,
                left,
                "live speakers unknown, using nodes with ready endpoints"
            ),
        }
    }
}
