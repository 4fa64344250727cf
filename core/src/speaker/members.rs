//! What the speakers report to each other by memberlist, and what follows for the election when that changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::memberlist::{Forwarding, Hosts, Metadata, Name, Status};

use super::Speaker;
use super::announcer::{Scope, Trigger};
use super::drain::Drain;
use super::nodes::{CandidateChange, Gossip};
use crate::log::format_list;

/// The minimum delay of the gratuitous packets after a failed node has returned; the next housekeeping sends them. The speaker needs some
/// rounds of gossip to learn which nodes have connections to its IPs, and would reset those connections until then.
const ANNOUNCE_AGAIN_DELAY: Duration = Duration::from_secs(1);

impl Speaker {
    pub(super) fn set_memberlist_status(&mut self, now: Instant, status: Status, hosts: &Hosts) {
        let members = match status {
            Status::Joining => return,
            Status::Isolated => None,
            Status::Members(members) => Some(members),
        };
        let is_failed_node_back = members
            .iter()
            .flat_map(|members| members.keys())
            .any(|name| self.nodes.row(name).is_some_and(|row| row.has_failed()));
        self.set_members(now, members, hosts);
        if is_failed_node_back {
            // During a partition, the other speaker may have announced this node's IPs. `Input::Revived` covers that case too, but
            // depends on one memberlist datagram, which can be lost.
            self.due.announce_again_at = Some(now + ANNOUNCE_AGAIN_DELAY);
        }
        self.lifecycle.knows_speakers = true;
        self.handover.invalidate();
        // The new next hops decide which links are probed.
        self.flush(now);
        self.check_nodes(now);
    }

    /// `members` is `None` if no other speaker has responded, and `hosts` says how the others have departed.
    pub(super) fn set_members(
        &mut self,
        now: Instant,
        members: Option<BTreeMap<Name, Metadata>>,
        hosts: &Hosts,
    ) {
        let affected = self.announcer.set_held_by_others(members.as_ref());
        let (change, former_signals) = self.nodes.set_members(now, members, hosts);
        let protected = self.update_protected_ips();
        self.speakers_changed(&change);
        // This precedes the election, in which a drained node that joins would otherwise win IPs.
        let needs_full_election = self.record_drains();
        match affected.filter(|_| !needs_full_election) {
            Some(addresses) if former_signals == self.nodes.shared().gossip => {
                self.with_announcer(|announcer, context| {
                    announcer.elect_all(context, &change);
                    announcer.elect_addresses(context, &[addresses, protected].concat());
                });
            }
            Some(addresses)
                if addresses.is_empty() && self.others_keep_ranks(&change, &former_signals) =>
            {
                // A full election takes a hash for each Service and node, and would delay the failover in a large cluster.
                self.with_announcer(|announcer, context| {
                    announcer.elect_and_process(context, &change, Scope::AllServices);
                });
            }
            _ => self.elect_all(&CandidateChange::All),
        }
        self.settle(now, Trigger::Speakers);
    }

    /// Other members had declared this node dead, and have announced its IPs meanwhile.
    pub(super) fn revived(&mut self, now: Instant) {
        self.announcer.announce_again();
        self.announcer.note_revival(now, &self.nodes);
        self.settle(now, Trigger::OwnReturn);
    }

    /// Call this before the election, whenever the table's live speakers may have changed.
    pub(super) fn speakers_changed(&mut self, change: &CandidateChange) {
        self.announcer
            .set_partitioned(self.nodes.shared().is_in_minority());
        self.log_speakers(change);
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
                before.owners_of(ip) == shared.gossip.owners_of(ip)
                    || !self.announcer.is_assigned(ip)
            })
    }

    /// Applies the drain states of the other nodes, and that of this one, to the election.
    pub(super) fn update_drained(&mut self) {
        if self.record_drains() {
            self.elect_all(&CandidateChange::All);
        }
    }

    /// Records which nodes are drained, and returns whether that needs a full election.
    fn record_drains(&mut self) -> bool {
        let has_changed = self.nodes.update_drained(self.drain.step >= Drain::Layer2);
        has_changed || self.drain.step == Drain::Done
    }

    fn fast_detection_setting(&self) -> Option<bool> {
        self.announcer.config()?.settings.fast_detection
    }

    /// Whether this speaker takes part in heartbeats. By default, it sends none if no failover would follow from them.
    pub(super) fn detects_fast(&self) -> bool {
        let has_use = self
            .announcer
            .config()
            .is_none_or(|config| config.settings.dead_nodes || config.has_layer2_pool());
        self.fast_detection_setting()
            .unwrap_or(has_use && !self.own.has_handover_gap)
    }

    /// Whether fast detection is off because `gossip.fast-detection` is unset, and connection handover has a gap. A false alarm would then
    /// reset connections, so the speaker waits for memberlist's timeout, as MetalLB does.
    pub(super) fn is_slow_by_default(&self) -> bool {
        self.fast_detection_setting().is_none() && self.own.has_handover_gap
    }

    /// What this speaker gossips for the election. `None`: there is no configuration yet.
    pub(super) fn metadata(&self, now: Instant) -> Option<Metadata> {
        let config = self.announcer.config()?;
        let is_in_pool = |ip: &IpAddr| config.has_layer2_pool_in(&(*ip).into());
        let node_ips: BTreeSet<IpAddr> = self.own.addresses().copied().filter(is_in_pool).collect();
        let gateways = self.conflicts.local.gateways.iter().copied();
        let hold_down = config.settings.network_hold_down;
        let mut macs = self.conflicts.own_macs(Some(config));
        // Heartbeats need this address to recognise a firewall's reload. With layer 2, the word is for the links of the pools: the other
        // speakers keep the former addresses of a node that has lost those links only if it gossips none.
        if !config.has_layer2_pool() {
            macs.extend(self.mac_of_gossip_ip());
        }
        Some(Metadata {
            fast_detection: self.detects_fast(),
            pod_network: hold_down.map(|_| self.own.network_condition.verdict()),
            can_drain: true,
            is_drained: self.drain.step != Drain::No,
            missing_interfaces: self.own.missing_interfaces.clone(),
            sessions: self.announcer.bgp_sessions().cloned(),
            held: self.announcer.held().map(Arc::new),
            networks: self.own.networks.to_gossip(now, config),
            has_no_network: self.own.has_no_network(&self.nodes),
            forwarding: Some(if self.reboot.is_active(&self.announcer) {
                Forwarding::Pending
            } else {
                Forwarding::Ready
            }),
            node_ips: Some(node_ips),
            gateways: Some(gateways.filter(is_in_pool).collect()),
            macs,
            ..Metadata::default()
        })
    }

    /// The MAC address of the interface by which the other speakers reach this one.
    fn mac_of_gossip_ip(&self) -> Option<MacAddr> {
        let own = self.nodes.speakers().get(self.announcer.node_name())?;
        let mut addresses = self.conflicts.local.addresses.iter();
        let (_, mac) = addresses.find(|(address, _)| Some(address.addr()) == own.gossip_ip)?;
        Some(*mac)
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
