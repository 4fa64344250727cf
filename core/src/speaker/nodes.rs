//! The table of nodes: everything that a speaker knows about the other nodes.
//!
//! The table has two halves. The [`SharedView`] has only what all speakers know, and is all that the election gets. The [`Row`]s also have
//! what this speaker alone has seen, each fact with its age. Handover, protected IPs, reachability probes and dead-node reports query the
//! table, and keep no liveness of their own.
//!
//! Exception: an isolated speaker also elects by the [`distant`] nodes, about which only the speakers of the same subnets agree.
//!
//! "The speaker is gone" and "the node is gone" are different facts. Memberlist reports the first. The second needs probes of the node's
//! kernel or a read of its Node, which [`checks`] schedules. All transitions and their thresholds are in [`row`] and
//! [`corroboration`].
//!
//! # Signals of a node's health
//!
//! The election reads one `NodeHealth` per node and IP, which combines the first six signals and `ferrolb drain`. The other four never move
//! a Service's IP.
//!
//! | signal | produced by | travels by | timeout | may cause |
//! | --- | --- | --- | --- | --- |
//! | memberlist (SWIM) probe | every speaker | memberlist | 5 to 8 s | the node's IPs move |
//! | heartbeat | three other speakers, if fast detection is on | memberlist | 0.45 s | the same, unless the node's kernel replies; 2 s later if it replies only to ARP or NDP |
//! | Ready speaker pod | the kubelet | a list of pods | Kubernetes' grace period for nodes | the same, but only without memberlist |
//! | link in the IP's subnet | the node's speaker | gossip metadata | none, or 7 s while a gap in handover turns fast detection off; 35 s to recover | the node ranks last |
//! | `NetworkUnavailable` | the CNI plugin | the Node, then gossip metadata | 110 s | the node ranks last, or is excluded with custom resources |
//! | forwarding check after a reboot | the node's speaker | gossip metadata | 2 min at most | the node ranks last |
//! | ping and the kubelet's port; after an exit, also ARP or NDP | the speakers that monitor the node | their Leases | 150 ms after memberlist's verdict, or 2 s after the speaker's exit, if another node replies | its pods are marked NotReady |
//! | ping, then ARP or NDP, on a pool's link | the speaker that passes packets to the node | not at all | 5 s | the node leaves the rings of handover |
//! | reachability probe | one or two other speakers | gossip metadata | three failures, or 90 s of intermittent timeouts | only a problem report |
//! | `/readyz`, or etcd | `ferrolb vip` on the node | its own memberlist | two failed checks | the VIP moves |
//!
//! # Adding a signal
//!
//! If the signal is to move IPs, gossip it as an `Option` in `Metadata`, read it with `sent_by_all` in [`signals`], and add it to
//! [`Penalties`]. Otherwise, add a state with an expiry to [`Row`], and a `Check` if it needs I/O. Either way, give the signal a setting
//! that `defaults: metallb` turns off, and an event in the simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::memberlist::{Hosts, Metadata, Name, shortest_detection};
use ipnet::IpNet;

pub use self::checks::{Check, KernelProbe, LinkProbe};
pub(crate) use self::checks::{Checks, Interest};
pub(crate) use self::row::{Row, SpeakerState};
pub(crate) use self::shared::{CandidateChange, Penalties, SharedView};
pub(crate) use self::signals::{Gossip, Nodes};
use crate::view::Node;

mod checks;
mod corroboration;
mod distant;
mod row;
mod shared;
mod signals;
#[cfg(test)]
mod tests;

#[derive(Debug, Default)]
pub(crate) struct NodeTable {
    this_node: Name,
    shared: SharedView,
    /// What the live speakers gossip, including this one, and including signals that only some of them send.
    speakers: BTreeMap<Name, Metadata>,
    /// The other nodes.
    rows: BTreeMap<Name, Row>,
    /// Until when this speaker itself counts as joining.
    joining_until: Option<Instant>,
    /// The IPs of the speaker pods that existed when this speaker started, until they join or their pod is gone. `None`: not listed yet.
    unmet_speakers: Option<BTreeSet<IpAddr>>,
}

impl NodeTable {
    pub(crate) fn new(this_node: Name) -> Self {
        Self {
            shared: SharedView::new(this_node.clone()),
            this_node,
            ..Self::default()
        }
    }

    pub(crate) fn shared(&self) -> &SharedView {
        &self.shared
    }

    pub(crate) fn speakers(&self) -> &BTreeMap<Name, Metadata> {
        &self.speakers
    }

    /// The other nodes, in the order of their names.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&Name, &Row)> + Clone {
        self.rows.iter()
    }

    /// Whether the holdings of all other members with connection handover have arrived.
    pub(crate) fn has_all_holdings(&self) -> bool {
        self.speakers
            .iter()
            .filter(|(name, _)| **name != self.this_node)
            .filter_map(|(_, metadata)| metadata.handover.as_ref())
            .all(|report| report.holdings.is_some())
    }

    pub(crate) fn row(&self, name: &str) -> Option<&Row> {
        self.rows.get(name)
    }

    /// For how long MetalLB's speakers leave the IPs with a silent node in any case. No shorter outage may cost a connection.
    pub(crate) fn tolerated_outage(&self) -> Duration {
        shortest_detection(self.speakers.len() + 1)
    }

    /// Takes a status of memberlist. `members` is `None` if no other speaker has responded, and `hosts` says how the others have departed.
    ///
    /// Returns how the candidates have changed, and the signals that they all gossiped before.
    pub(crate) fn set_members(
        &mut self,
        now: Instant,
        members: Option<BTreeMap<Name, Metadata>>,
        hosts: &Hosts,
    ) -> (CandidateChange, Gossip) {
        if members.is_some() && !self.shared.has_members() {
            self.joining_until = Some(now + row::JOINING);
        }
        let change = self.shared.set_members(members.as_ref());
        let former_signals = self.set_speakers(members.unwrap_or_default());
        let outage = self.tolerated_outage();
        for (name, row) in &mut self.rows {
            if row.is_member() && !self.speakers.contains_key(name) {
                row.depart(now, hosts.get(name), outage);
            }
        }
        for (name, metadata) in &self.speakers {
            if let Some((unmet, ip)) = self.unmet_speakers.as_mut().zip(metadata.gossip_ip) {
                unmet.remove(&ip);
            }
            if *name != self.this_node {
                let row = self
                    .rows
                    .entry(name.clone())
                    .or_insert_with(|| Row::new(now));
                row.hear(now, metadata, outage);
            }
        }
        (change, former_signals)
    }

    /// Replaces what the speakers gossip. Returns the election's part of what they gossiped before.
    pub(crate) fn set_speakers(&mut self, speakers: BTreeMap<Name, Metadata>) -> Gossip {
        self.speakers = speakers;
        let gossip = Gossip::new(&self.speakers);
        std::mem::replace(&mut self.shared.gossip, gossip)
    }

    pub(crate) fn set_ready_pods(&mut self, nodes: Option<Nodes>) -> CandidateChange {
        self.shared.set_ready_pods(nodes)
    }

    /// Takes the nodes and IPs of all speaker pods. Returns whether nodes rank differently now.
    pub(crate) fn set_pod_ips(&mut self, pod_ips: BTreeSet<(Name, IpAddr)>) -> bool {
        self.update_unmet_speakers(&pod_ips.iter().map(|(_, ip)| *ip).collect());
        self.shared.distant.set_pod_ips(pod_ips) && self.shared.is_isolated()
    }

    /// Takes the subnets of this node's interfaces that use ARP. Returns whether nodes rank differently now.
    pub(crate) fn set_own_subnets(&mut self, subnets: impl Iterator<Item = IpNet>) -> bool {
        self.shared.distant.set_subnets(subnets) && self.shared.is_isolated()
    }

    /// Without the IPs of the pods, a speaker that starts would not know the IP of a node whose speaker is down.
    fn update_unmet_speakers(&mut self, ips: &BTreeSet<IpAddr>) {
        let unmet = self.unmet_speakers.get_or_insert_with(|| ips.clone());
        let met: BTreeSet<IpAddr> = self
            .speakers
            .values()
            .filter_map(|speaker| speaker.gossip_ip)
            .collect();
        unmet.retain(|ip| ips.contains(ip) && !met.contains(ip));
    }

    /// Replaces a watched Node. `None`: it was deleted.
    pub(crate) fn set_node(&mut self, name: &Name, node: Option<Node>) -> CandidateChange {
        if node.is_none() {
            self.node_is_gone(name);
        }
        self.shared.set_node(name, node)
    }

    /// Records that a Node does not exist. Only this speaker may know that.
    pub(crate) fn node_is_gone(&mut self, name: &str) {
        if let Some(row) = self.rows.get_mut(name) {
            row.remove_from_cluster();
        }
    }

    /// See [`Format::select_nodes`](ferrolb_compat::Format::select_nodes).
    pub(crate) fn set_selects_nodes(&mut self, selects_nodes: bool) {
        self.shared.objects.selects_nodes = selects_nodes;
    }

    /// Applies the drain states of the other nodes, and that of this one. Returns whether the drained nodes have changed.
    pub(crate) fn update_drained(&mut self, is_this_node_drained: bool) -> bool {
        self.shared.update_drained(is_this_node_drained)
    }

    /// Records a MAC address that has replied to a probe for the IP of a node.
    pub(crate) fn add_probed_mac(&mut self, now: Instant, name: Name, mac: MacAddr) {
        let row = self.rows.entry(name).or_insert_with(|| Row::new(now));
        row.add_probed_mac(now, mac);
    }

    pub(crate) fn kernel_probed(&mut self, now: Instant, probe: KernelProbe, has_replied: bool) {
        let own = self.speakers.get(&self.this_node);
        let detects_fast = own.is_some_and(|own| own.fast_detection);
        let outage = self.tolerated_outage();
        for row in self.rows.values_mut() {
            row.kernel_probed(now, probe, has_replied, detects_fast, outage);
        }
    }

    pub(crate) fn kubelet_probed(&mut self, ip: IpAddr, has_replied: bool) {
        for row in self.rows.values_mut() {
            row.kubelet_probed(ip, has_replied);
        }
    }

    /// Takes the result of a [`LinkProbe`]. Returns whether that changes where packets can be passed.
    pub(crate) fn link_probed(&mut self, now: Instant, ip: IpAddr, has_replied: bool) -> bool {
        let outage = self.tolerated_outage();
        let mut has_changed = false;
        for row in self.rows.values_mut() {
            has_changed |= row.link_probed(now, ip, has_replied, outage);
        }
        has_changed
    }

    /// Lets facts expire. Returns whether a link has changed. A node without a speaker keeps its links for at most `longest_absence`.
    pub(crate) fn expire(&mut self, now: Instant, longest_absence: Duration) -> bool {
        self.joining_until.take_if(|until| *until <= now);
        let mut has_changed = false;
        self.rows.retain(|_, row| {
            has_changed |= row.expire(now, longest_absence);
            !row.is_obsolete(now)
        });
        has_changed
    }

    /// Whether the last other speaker has just failed. It may be this node that is partitioned.
    pub(crate) fn has_just_become_alone(&self, now: Instant) -> bool {
        let is_recent = |row: &Row| {
            row.speaker() == SpeakerState::Failed && row.age(now) < self.tolerated_outage()
        };
        self.speakers.len() <= 1 && self.rows.values().any(is_recent)
    }

    /// The IPs of live nodes whose speaker is not a member. The election does not know them.
    pub(crate) fn ips_without_speaker(&self) -> impl Iterator<Item = IpAddr> {
        // Without members, no speaker can be met.
        let unmet = self
            .unmet_speakers
            .iter()
            .flatten()
            .filter(|_| self.shared.has_members());
        self.rows
            .values()
            .filter(|row| !row.is_member())
            .flat_map(Row::ips)
            .chain(unmet)
            .copied()
    }

    /// The node with a MAC address. If a machine has joined again under another name, its present name is returned.
    pub(crate) fn node_of(&self, mac: MacAddr) -> Option<(&Name, SpeakerState)> {
        self.rows()
            .filter(|(_, row)| row.macs().contains(&mac))
            .min_by_key(|(_, row)| row.has_departed())
            .map(|(name, row)| (name, row.speaker()))
    }

    /// Whether this speaker has only just learned of a node, which may be its own.
    pub(crate) fn is_joining(&self, name: &str) -> bool {
        match self.row(name) {
            Some(row) => row.is_joining(),
            None => self.joining_until.is_some(),
        }
    }

    pub(crate) fn knows_macs_of(&self, name: &str) -> bool {
        self.row(name).is_some_and(|row| !row.macs().is_empty())
    }
}
