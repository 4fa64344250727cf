//! A speaker that belongs to no node, for [dry runs](crate::dry_run), and to repeat the decisions of speakers that do not serve them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_protocols::memberlist::{Metadata, Name};
use ferrolb_protocols::random::Random;

use super::{Explanation, Forecast, Params, Speaker};
use crate::reason::{NodeReason, Problem};
use crate::view::{Change, Node, ObjectKey};

/// Announces nothing, and reports the problems of all nodes.
#[derive(Debug)]
pub struct Replay(Speaker);

impl Replay {
    /// `speakers` has what the speakers would gossip: their addresses, networks and BGP sessions.
    pub fn new(
        now: Instant,
        params: Params,
        changes: impl IntoIterator<Item = Change>,
        speakers: BTreeMap<Name, Metadata>,
    ) -> Self {
        let mut speaker = Speaker::new(now, params, false, Random::seeded(0));
        for change in changes {
            speaker.update_announcements(now, change);
        }
        speaker.set_observed(speakers);
        speaker.start_announcing(now);
        Self(speaker)
    }

    pub fn explain(&self, service: &ObjectKey) -> Option<Explanation> {
        self.0.explain(service)
    }

    pub fn forecast(&self) -> Forecast {
        self.0.announcer.forecast(&self.0.nodes)
    }

    /// Whether the configuration lets a node announce anything. Otherwise returns why not.
    pub(crate) fn may_announce(&self, node: &Node) -> Result<(), NodeReason> {
        self.0.announcer.may_announce(&self.0.nodes, node)
    }

    pub fn problems(&self) -> impl Iterator<Item = Problem> {
        self.0.diagnosis().problems()
    }

    /// Whether a router has the route to an address of a Service from a node. Also true if that is not known.
    pub fn has_route(&self, node: &Name, service: &ObjectKey, ip: IpAddr) -> bool {
        self.0.announcer.has_route(&self.0.nodes, node, service, ip)
    }
}

impl Speaker {
    pub(super) fn set_observed(&mut self, speakers: BTreeMap<Name, Metadata>) {
        self.announcer.set_observed_owners(&speakers);
        self.nodes.set_speakers(speakers);
    }
}
