//! Tells [`ownership`](super::ownership) what the other speakers hold, and the speaker what to gossip about this one.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_protocols::memberlist::{Held, Metadata, Name};

use super::Announcer;

impl Announcer {
    fn is_sticky(&self) -> bool {
        self.config()
            .is_some_and(|config| config.settings.layer2.is_sticky)
    }

    /// Sets the time in seconds, from any epoch that is the same for all speakers.
    pub(in crate::speaker) fn set_time(&mut self, seconds: u32) {
        self.election.ownership.set_time(seconds);
    }

    /// The addresses that this node holds, if sticky ownership is configured.
    pub(in crate::speaker) fn held(&self) -> Option<Held> {
        self.is_sticky().then(|| self.election.ownership.held())
    }

    /// Takes what the members gossip, and returns the addresses whose election that changes. `None`: it may change all.
    pub(in crate::speaker) fn set_held_by_others(
        &mut self,
        members: Option<&BTreeMap<Name, Metadata>>,
    ) -> Option<Vec<IpAddr>> {
        let held = members.filter(|_| self.is_sticky()).and_then(|members| {
            members
                .iter()
                .filter(|(node, _)| **node != self.params.node_name)
                .map(|(node, metadata)| Some((node.clone(), metadata.held.clone()?)))
                .collect()
        });
        self.election.ownership.set_others(held)
    }

    /// Takes the addresses that the speakers of a replay are known to announce, with or without sticky ownership.
    pub(in crate::speaker) fn set_observed_owners(&mut self, speakers: &BTreeMap<Name, Metadata>) {
        let held = speakers
            .iter()
            .filter_map(|(node, metadata)| Some((node.clone(), metadata.held.clone()?)));
        self.election.ownership.set_others(Some(held.collect()));
    }

    pub(in crate::speaker) fn set_partitioned(&mut self, is_in_minority: bool) {
        self.election.ownership.set_partitioned(is_in_minority);
    }
}
