//! Explains the conflicts that layer 2 detects for IPs that this node announces already. They are reported, and change no announcement.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_protocols::layer2::{MacAddr, Problem as Found};

use super::{Announcer, Effect};
use crate::ip_conflicts::ProbeResult;
use crate::nodes::SpeakerState;
use crate::reason::{self, Reason};
use crate::text::MAX_NAMES;

/// The MAC addresses of new conflicts that may yet turn out to be those of nodes, each with the IP whose probe tells.
#[derive(Debug, Default)]
pub(super) struct Unidentified(BTreeMap<MacAddr, IpAddr>);

impl Unidentified {
    pub(super) fn probed(&mut self, results: &[(IpAddr, ProbeResult)]) {
        self.0
            .retain(|_, ip| !results.iter().any(|(probed, _)| probed == ip));
    }
}

fn conflicts(problems: &[Found]) -> impl Iterator<Item = (IpAddr, MacAddr)> {
    problems.iter().filter_map(|found| match found {
        Found::AddressConflict { address, mac, .. } => Some((*address, *mac)),
        _ => None,
    })
}

impl Announcer {
    /// Replaces the problems of layer 2. An unknown MAC address gets a probe, because the prober then looks for the MAC addresses of nodes.
    pub(super) fn set_detected(&mut self, problems: Vec<Found>) {
        let (known_ips, known_macs): (BTreeSet<IpAddr>, BTreeSet<MacAddr>) =
            conflicts(&self.detected).unzip();
        for (ip, mac) in conflicts(&problems) {
            let is_new = !known_ips.contains(&ip) && !known_macs.contains(&mac);
            if is_new
                && self.detects_conflicts()
                && self.nodes.node_of(mac).is_none()
                && !self.unidentified.0.contains_key(&mac)
            {
                self.unidentified.0.insert(mac, ip);
                self.commands.push_back(Effect::Probe(ip));
            }
        }
        self.detected = problems;
    }

    /// Whether the conflicts with a MAC address are reported for each Service.
    pub(super) fn is_conflict_of_services(&self, mac: MacAddr) -> bool {
        match self.nodes.node_of(mac) {
            Some((node, SpeakerState::Member | SpeakerState::Unknown)) => {
                !self.nodes.is_joining(node)
            }
            // See `why_split`. The cause is over when the speaker has rejoined, although its last claims have not expired yet.
            Some((_, SpeakerState::Left | SpeakerState::Failed | SpeakerState::Rejoined)) => false,
            // In a large cluster, neither gossip nor probes have told a new speaker the MAC addresses of all nodes yet.
            None if self.nodes.is_joining(&self.params.node_name) => false,
            None => !self.unidentified.0.contains_key(&mac),
        }
    }

    /// One problem for all conflicts with nodes whose speakers this one has lost: each side of a partition announces all IPs.
    pub(super) fn why_split(&self) -> Option<Reason> {
        let others: BTreeSet<_> = conflicts(&self.detected)
            .filter_map(|(_, mac)| self.nodes.node_of(mac))
            .filter(|(node, state)| {
                matches!(state, SpeakerState::Left | SpeakerState::Failed)
                    && !self.nodes.is_joining(node)
            })
            .map(|(node, _)| node)
            .collect();
        (!others.is_empty()).then(|| {
            Reason::new(reason::SpeakersSplit {
                node: self.params.node_name.clone(),
                others: others.into_iter().take(MAX_NAMES + 1).cloned().collect(),
            })
        })
    }
}
