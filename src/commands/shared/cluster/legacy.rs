//! Support for components without the route `/state`: MetalLB, and early builds of FerroLB.
//!
//! Their state is derived from their metrics. Their speakers cannot be queried about a Service, so a [`Replay`] repeats the election from
//! the same objects. It approximates memberlist with the Ready pods, and assumes that the node that announces an IP has won. The replay is
//! also the fallback while a speaker cannot be reached, and it tells `ferrolb preflight` what FerroLB would do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ferrolb_core::classes::Classes;
use ferrolb_core::reason::{NodeReason, Problem};
use ferrolb_core::speaker::{self, Params};
use ferrolb_core::view::{Change, ObjectKey};
use ferrolb_protocols::bgp::Families;
use ferrolb_protocols::memberlist::{Metadata, Networks, PodNetwork, Reach};

use super::component::{Component, StateOrigin};
use super::{Assignments, Components};
use crate::kubernetes::{Observer, Pod};
use crate::telemetry::state::{ComponentState, ProblemList, ServiceDecision};

mod messages;
mod metrics;
mod stale;

pub(crate) use messages::facts_in_message;
pub(crate) use metrics::ElectionInputs;

/// `None`: the metrics cannot be read.
pub(crate) async fn read(
    observer: &Observer,
    pod: &Pod,
) -> Option<(ComponentState, ElectionInputs)> {
    let (mut state, inputs) = metrics::parse(&observer.page(pod, "metrics").await.ok()?);
    // The metric has only the codes. The messages come from `/problems`, which the earliest builds do not serve.
    if !state.problems.is_empty()
        && let Ok(page) = observer.page(pod, "problems").await
        && let Ok(ProblemList { problems }) = serde_json::from_str(&page)
    {
        state.problems = problems;
        for problem in &mut state.problems {
            // Parsing the message is safe, because only released binaries, whose texts are fixed, lack the route `/state`.
            if let Some((_, rest)) = problem.message.split_once("BGP session with ") {
                problem.subject = rest.split(' ').next().unwrap_or_default().to_owned();
            }
        }
    }
    Some((state, inputs))
}

/// Corrects the announcements that were derived from metrics.
pub(super) fn correct_announcements(
    components: &mut Components,
    assignments: &Assignments,
    replay: Option<&Replay>,
) {
    let replay = replay.filter(|_| !assignments.has_earlier_config);
    if let Some(replay) = replay {
        replay.mark_ineffective(&mut components.0);
    }
    stale::remove_announcements(components, assignments, replay);
}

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
            .map(|speaker| speaker.pod.node.clone())
            .collect();
        let changes = std::iter::once(Change::Speakers(Some(ready))).chain(changes.iter().cloned());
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

    /// Marks the BGP announcements that no established session carries. The metrics list them like the others.
    fn mark_ineffective(&self, components: &mut [Component]) {
        for component in components
            .iter_mut()
            .filter(|component| !component.serves_state())
        {
            for announced in &mut component.state.announced {
                if announced.protocol == "bgp"
                    && let Ok(ip) = announced.ip.parse()
                {
                    announced.is_effective =
                        self.0
                            .has_route(&component.pod.node, &announced.service, ip);
                }
            }
        }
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
fn metadata(Component { state, source, .. }: &Component) -> Metadata {
    let inputs = match source {
        StateOrigin::Metrics(inputs) => Some(inputs),
        _ => None,
    };
    let held = state
        .announced
        .iter()
        .filter(|announced| announced.protocol == "layer2")
        .filter_map(|announced| Some((announced.ip.parse().ok()?, 1)));
    let sessions = state.sessions.iter().map(|session| {
        let families = match inputs.and_then(|inputs| inputs.families.get(&session.peer)) {
            _ if !session.is_up => Families::default(),
            Some(families) => *families,
            None => Families::ALL,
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
        networks: Some(inputs.map_or_else(
            || Networks::everywhere(Reach::Yes),
            |inputs| inputs.networks.clone(),
        )),
        // MetalLB has other names for some peers.
        sessions: state.version.is_some().then(|| sessions.collect()),
        ..Metadata::default()
    }
}
