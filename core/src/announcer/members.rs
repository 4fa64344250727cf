//! What the speakers report to each other by memberlist.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_protocols::memberlist::{Forwarding, Hosts, Metadata};

use super::event::Drain;
use super::{Announcer, Scope};
use crate::log::format_list;
use crate::nodes::{CandidateChange, Gossip};

impl Announcer {
    pub(super) fn set_members(
        &mut self,
        now: Instant,
        members: Option<BTreeMap<Arc<str>, Metadata>>,
        hosts: &Hosts,
    ) {
        let held = members
            .as_ref()
            .filter(|_| self.keeps_addresses())
            .and_then(|all| {
                all.iter()
                    .filter(|(node, _)| **node != self.params.node_name)
                    .map(|(node, metadata)| Some((node.clone(), metadata.held.clone()?)))
                    .collect()
            });
        let affected = self.election.ownership.set_others(held);
        let (change, former_signals) = self.nodes.set_members(now, members, hosts);
        let protected = self.update_protected_ips();
        self.election
            .ownership
            .set_partitioned(self.nodes.shared().is_in_minority());
        self.log_speakers(&change);
        match affected {
            Some(addresses) if former_signals == self.nodes.shared().gossip => {
                self.elect_all(&change);
                self.elect_addresses(&[addresses, protected].concat());
            }
            Some(addresses)
                if addresses.is_empty() && self.others_keep_ranks(&change, &former_signals) =>
            {
                // A full election takes a hash for each Service and node, and would delay the failover in a large cluster.
                self.elect_and_process(&change, Scope::AllServices);
            }
            _ => self.elect_all(&CandidateChange::All),
        }
        self.update_drained();
    }

    /// Whether speakers have only joined or departed, and the other nodes rank as before.
    fn others_keep_ranks(&self, change: &CandidateChange, before: &Gossip) -> bool {
        let CandidateChange::Some { better: joined, .. } = change else {
            return false;
        };
        let shared = self.nodes.shared();
        let mut others = shared
            .members()
            .into_iter()
            .flat_map(|members| members.difference(joined));
        let mut node_ips = before.node_ips().chain(shared.gossip.node_ips());
        others.all(|node| before.agrees_about(&shared.gossip, node))
            && node_ips.all(|ip| {
                before.owners_of(ip) == shared.gossip.owners_of(ip) || !self.is_assigned(ip)
            })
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
        self.nodes.set_speakers(speakers);
    }

    pub(super) fn update_drained(&mut self) {
        let is_last_choice = self.drain != Drain::No || self.is_held_down_after_reboot();
        self.bgp.routes.set_leaving(is_last_choice);
        let has_changed = self.nodes.update_drained(self.drain >= Drain::Layer2);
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
        match self.nodes.shared().live() {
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
