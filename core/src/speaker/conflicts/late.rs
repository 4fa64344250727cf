//! Explains the conflicts that layer 2 detects for IPs that this node announces already. They are reported, and change no announcement.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::layer2::{MacAddr, Problem as Found};

use crate::ip_conflicts::ProbeResult;
use crate::reason::{self, Reason};
use crate::speaker::nodes::{NodeTable, SpeakerState};
use crate::text::MAX_NAMES;

#[derive(Debug, Default)]
pub(crate) struct LateConflicts {
    /// The MAC addresses of new conflicts that may yet turn out to be those of nodes, each with the IP whose probe tells.
    unidentified: BTreeMap<MacAddr, IpAddr>,
}

fn conflicts(problems: &[Found]) -> impl Iterator<Item = (IpAddr, MacAddr)> {
    problems.iter().filter_map(|found| match found {
        Found::AddressConflict { address, mac, .. } => Some((*address, *mac)),
        _ => None,
    })
}

impl LateConflicts {
    /// Follows a change of layer 2's problems, and returns an IP to probe for each unknown MAC address. The probe makes the prober look for
    /// the MAC addresses of nodes.
    pub(crate) fn identify(
        &mut self,
        before: &[Found],
        after: &[Found],
        nodes: &NodeTable,
    ) -> Vec<IpAddr> {
        let (known_ips, known_macs): (BTreeSet<IpAddr>, BTreeSet<MacAddr>) =
            conflicts(before).unzip();
        let mut to_probe = Vec::new();
        for (ip, mac) in conflicts(after) {
            let is_new = !known_ips.contains(&ip) && !known_macs.contains(&mac);
            if is_new && nodes.node_of(mac).is_none() && !self.unidentified.contains_key(&mac) {
                self.unidentified.insert(mac, ip);
                to_probe.push(ip);
            }
        }
        to_probe
    }

    pub(crate) fn probed(&mut self, results: &[(IpAddr, ProbeResult)]) {
        self.unidentified
            .retain(|_, ip| !results.iter().any(|(probed, _)| probed == ip));
    }

    /// Whether the conflicts with a MAC address are reported for each Service.
    pub(crate) fn is_conflict_of_services(
        &self,
        mac: MacAddr,
        this_node: &Arc<str>,
        nodes: &NodeTable,
    ) -> bool {
        match nodes.node_of(mac) {
            Some((node, SpeakerState::Member | SpeakerState::Unknown)) => !nodes.is_joining(node),
            // See `why_split`. The cause is over when the speaker has rejoined, although its last claims have not expired yet.
            Some((_, SpeakerState::Left | SpeakerState::Failed | SpeakerState::Rejoined)) => false,
            // In a large cluster, neither gossip nor probes have told a new speaker the MAC addresses of all nodes yet.
            None if nodes.is_joining(this_node) => false,
            None => !self.unidentified.contains_key(&mac),
        }
    }
}

/// One problem for all conflicts with nodes whose speakers this one has lost: each side of a partition announces all IPs.
pub(crate) fn why_split(
    detected: &[Found],
    this_node: &Arc<str>,
    nodes: &NodeTable,
) -> Option<Reason> {
    let others: BTreeSet<_> = conflicts(detected)
        .filter_map(|(_, mac)| nodes.node_of(mac))
        .filter(|(node, state)| {
            matches!(state, SpeakerState::Left | SpeakerState::Failed) && !nodes.is_joining(node)
        })
        .map(|(node, _)| node)
        .collect();
    (!others.is_empty()).then(|| {
        Reason::new(reason::SpeakersSplit {
            node: this_node.clone(),
            others: others.into_iter().take(MAX_NAMES + 1).cloned().collect(),
        })
    })
}
