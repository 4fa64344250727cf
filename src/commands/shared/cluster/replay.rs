//! Repeats the speakers' decisions from the cluster's objects, because MetalLB's speakers cannot be queried about a Service.
//!
//! A [`Replay`] approximates memberlist with the Ready pods, and assumes that the node that announces an IP has won. The replay is also
//! the fallback while a speaker cannot be reached, and it tells `ferrolb preflight` what FerroLB would do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ferrolb_core::classes::Classes;
use ferrolb_core::reason::{NodeReason, Problem};
use ferrolb_core::speaker::{self, Params};
use ferrolb_core::view::{Change, ObjectKey, SpeakerPods};
use ferrolb_protocols::bgp::Families;
use ferrolb_protocols::memberlist::{Metadata, Networks, PodNetwork, Reach};

use super::{Component, Components};
use crate::telemetry::state::ServiceDecision;

pub(super) mod announcements;

/// A speaker that belongs to no node, and only observes.
pub(crate) struct Replay(speaker::Replay);

impl Replay {
    pub(crate) fn new(components: &Components, classes: Classes, changes: &[Change]) -> Self {
        let now = std::time::Instant::now();
        let params = Params {
            classes,
            ignore_exclude_label: components
                .iter()
                .any(|component| component.pod.flag("ignore-exclude-lb").is_some()),
            ..Params::default()
        };
        let ready = components
            .speakers()
            .filter(|speaker| speaker.pod.is_ready)
            .map(|speaker| speaker.pod.node.clone());
        let pods = SpeakerPods::ready_on(ready);
        let changes = std::iter::once(Change::Speakers(Some(pods))).chain(changes.iter().cloned());
        let gossip: BTreeMap<_, _> = components
            .speakers()
            .map(|speaker| (speaker.pod.node.clone(), metadata(speaker)))
            .collect();
        Self(speaker::Replay::new(now, params, changes, gossip))
    }

    pub(crate) fn decision(&self, service: &ObjectKey) -> Option<ServiceDecision> {
        self.0.explain(service).map(ServiceDecision::from)
    }

    /// The problems of Services. The replay has no node and no BGP sessions that could have any.
    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.0
            .problems()
            .filter(|problem| problem.about.kind == "Service")
    }

    /// The nodes that cannot announce one of these Services because of their label.
    pub(crate) fn excluded_nodes<'a>(
        &self,
        services: impl Iterator<Item = &'a ObjectKey>,
    ) -> BTreeSet<Arc<str>> {
        services
            .filter_map(|service| self.0.explain(service))
            .flat_map(|explanation| explanation.others)
            .filter(|(_, why)| *why == NodeReason::Excluded)
            .map(|(node, _)| node)
            .collect()
    }
}

/// What a speaker probably gossips to the others.
fn metadata(Component { state, .. }: &Component) -> Metadata {
    let held = state
        .announced
        .iter()
        .filter(|announced| announced.protocol == "layer2")
        .filter_map(|announced| Some((announced.ip.parse().ok()?, 1)));
    let sessions = state.sessions.iter().map(|session| {
        let families = if session.is_up {
            Families::ALL
        } else {
            Families::default()
        };
        (session.peer.clone(), families)
    });
    Metadata {
        // A speaker whose hold-down for NetworkUnavailable has expired announces nothing, so any announcement shows that it has not.
        pod_network: Some(if state.announced.is_empty() {
            PodNetwork::Down
        } else {
            PodNetwork::Up
        }),
        held: Some(Arc::new(held.collect())),
        // No speaker reports its subnets, so they rank no node behind another.
        networks: Some(Networks::everywhere(Reach::Yes)),
        // MetalLB has other names for some peers.
        sessions: state.version.is_some().then(|| sessions.collect()),
        ..Metadata::default()
    }
}
