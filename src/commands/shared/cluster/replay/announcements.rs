//! Corrects the announcements that MetalLB's metrics list, with the Services and the [`Replay`].

use std::collections::BTreeSet;
use std::sync::Arc;

use ferrolb_core::view::ObjectKey;

use super::Replay;
use crate::commands::shared::cluster::{Assignments, Components};

/// A Service, its IP, and a node whose metrics list that IP.
type Claim = (ObjectKey, String, Arc<str>);

pub(crate) fn correct(
    components: &mut Components,
    assignments: &Assignments,
    replay: Option<&Replay>,
) {
    let replay = replay.filter(|_| !assignments.has_earlier_config);
    if let Some(replay) = replay {
        mark_ineffective(components, replay);
    }
    remove_ended(components, assignments, replay);
}

/// Marks the BGP announcements for which the node has no peer. The metrics list them like the others.
fn mark_ineffective(components: &mut Components, Replay(replay): &Replay) {
    for component in &mut components.0 {
        if !component.is_metallb() {
            continue;
        }
        for announced in &mut component.state.announced {
            if announced.protocol == "bgp"
                && let Ok(ip) = announced.ip.parse()
            {
                announced.is_effective =
                    replay.has_route(&component.pod.node, &announced.service, ip);
            }
        }
    }
}

/// MetalLB 0.12 never deletes a series of `metallb_speaker_announced`, so the metric lists everything that a speaker has announced since
/// it started. An image's tag need not show the release, so this applies to every speaker of MetalLB.
fn remove_ended(components: &mut Components, assignments: &Assignments, replay: Option<&Replay>) {
    if !components.speakers().any(|speaker| speaker.is_metallb()) {
        return;
    }
    let [layer2, bgp] =
        ["layer2", "bgp"].map(|protocol| current_claims(components, assignments, replay, protocol));
    for component in &mut components.0 {
        if !component.is_metallb() {
            continue;
        }
        let node = &component.pod.node;
        component.state.announced.retain(|announced| {
            let current = if announced.protocol == "bgp" {
                &bgp
            } else {
                &layer2
            };
            current.contains(&(
                announced.service.clone(),
                announced.ip.clone(),
                node.clone(),
            ))
        });
    }
}

/// The claims that agree with the Services, their endpoints and the election.
fn current_claims(
    components: &Components,
    assignments: &Assignments,
    replay: Option<&Replay>,
    protocol: &str,
) -> BTreeSet<Claim> {
    let mut claims = BTreeSet::new();
    for (key, ip, mut nodes) in components.announcers(protocol) {
        let service = assignments
            .services
            .get(&key)
            .or_else(|| assignments.others.get(&key));
        let decision = replay.and_then(|replay| replay.decision(&key));
        let has_ip = service.is_some_and(|service| service.ingress.contains(&ip));
        // MetalLB does not know FerroLB's annotation for Services without endpoints.
        let has_endpoint = decision
            .as_ref()
            .is_none_or(|decision| decision.has_endpoint);
        if !has_ip || !has_endpoint {
            continue;
        }
        if protocol == "layer2" {
            let candidates = decision
                .map(|decision| decision.candidates)
                .unwrap_or_default();
            let rank = |node: &Arc<str>| {
                let position = candidates
                    .iter()
                    .position(|candidate| **candidate == **node);
                position.unwrap_or(usize::MAX)
            };
            // The state of FerroLB's speakers is current, so their claims come first.
            let is_metallb = |node: &Arc<str>| {
                components
                    .speaker_on(node)
                    .is_ok_and(|speaker| speaker.is_metallb())
            };
            nodes.sort_by_key(|node| (is_metallb(node), rank(node)));
            nodes.truncate(1);
        }
        claims.extend(
            nodes
                .into_iter()
                .map(|node| (key.clone(), ip.clone(), node)),
        );
    }
    claims
}
