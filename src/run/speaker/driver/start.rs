//! The phases of a speaker's start.
//!
//! The speaker joins memberlist only after its initial sync, because the other speakers withdraw the IPs that it wins as soon as it joins.

use std::collections::BTreeSet;

use ferrolb_core::speaker::Event;

use super::{Driver, Membership};
use crate::cluster::{Cluster, Kind};

/// What the speaker waits for before it announces.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// Waiting for the initial sync of these kinds, then for a configuration with which the speaker may start.
    Reading(BTreeSet<Kind>),
    /// Finding out whether connection handover works, so that the other speakers never see it change in a restart.
    Checking,
    /// The speaker has joined memberlist, and is waiting for the list of live speakers.
    Joining,
    Done,
}

impl<C: Cluster, M: Membership> Driver<'_, C, M> {
    pub(super) fn continue_start(&mut self) {
        if let Start::Reading(missing) = &self.start
            && missing.is_empty()
            && self.speaker.config_state().may_start()
        {
            // The event loop may not have received the problems yet.
            let problems = self.connections.layer2_problems.borrow().clone();
            self.handle(Event::Layer2(problems));
            if self.speaker.can_announce_nothing() {
                // Only an exit stops a rollout with MetalLB's probes. The caller reports `Health::startup_fault`.
                return self.context.stop.cancel();
            }
            self.context.health.known(Kind::Config);
            self.start = Start::Checking;
            self.update_settings();
        }
        if self.start == Start::Checking && !self.handover.is_checking() {
            self.start = Start::Joining;
            self.update_settings();
            self.join();
        }
        if self.start == Start::Joining && self.knows_speakers {
            self.context.health.known(Kind::Speakers);
            self.start = Start::Done;
            self.handover.start();
            self.handle(Event::Start);
        }
    }

    /// Joins memberlist, but not before the speaker can announce: the other speakers then withdraw the IPs that this one wins.
    pub(super) fn join(&self) {
        if matches!(self.start, Start::Reading(_) | Start::Checking) {
            return;
        }
        self.publish_metadata();
        if let Some(members) = &self.connections.members
            && let Some(addresses) = &self.speaker_addresses
        {
            members.set_peers(addresses.as_ref());
        }
    }
}
