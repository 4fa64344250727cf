//! What the commands say about connection handover, and about the slower failover without it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Arc;

use ferrolb_core::config::Config;
use ferrolb_core::reason::{Code, Description, MANUAL};
use serde_json::{Value, json};

use super::{Component, Components, Finding, names, object};
use crate::kubernetes::{DryRun, Observer};
use crate::telemetry::state::HandoverState;

const CAPABILITY: &str = "NET_ADMIN";

const CHOOSE_FAST: &str = "for half a second, set `gossip.fast-detection: true`, with which a short outage resets connections";

const WITHOUT_MEMBERLIST: &str = "failover        40 s or more, when Kubernetes has noticed the failure, because memberlist is disabled";

pub(crate) fn connections_text(count: u32) -> String {
    match count {
        1 => "1 open TCP connection".to_owned(),
        _ => format!("{count} open TCP connections"),
    }
}

impl Component {
    pub(crate) fn has_handover(&self) -> bool {
        let state = self.state.handover.as_ref();
        state.is_some_and(|state| state.why_inactive.is_none())
    }

    /// Like [`Component::remaining_connections`], but `None` while the speaker is still counting some.
    pub(crate) fn counted_connections(&self) -> Option<u32> {
        let announced: BTreeSet<&str> = self
            .state
            .announced
            .iter()
            .filter(|one| one.protocol == "layer2")
            .map(|one| &*one.ip)
            .collect();
        self.state
            .handover
            .iter()
            .flat_map(|state| &state.moved)
            .filter(|(ip, _)| !announced.contains(&*ip.to_string()))
            .map(|(_, moved)| moved.connections)
            .sum()
    }

    /// The connections that go through the node although it no longer announces their IP.
    pub(super) fn remaining_connections(&self) -> u32 {
        let moved = self
            .state
            .handover
            .iter()
            .flat_map(|state| state.moved.values());
        moved.filter_map(|moved| moved.connections).sum()
    }
}

fn handover_states(components: &Components) -> impl Iterator<Item = (&Arc<str>, &HandoverState)> {
    components
        .speakers()
        // Without a configuration, a speaker has no IP to hand over.
        .filter(|speaker| speaker.state.has_config)
        .filter_map(|speaker| Some((&speaker.pod.node, speaker.state.handover.as_ref()?)))
        .filter(|(_, state)| state.is_needed)
}

/// Why open connections are reset when an IP moves, if they are.
pub(crate) fn why_no_handover(components: &Components) -> Option<String> {
    let mut nodes: BTreeMap<&str, Vec<Arc<str>>> = BTreeMap::new();
    for (node, state) in handover_states(components) {
        if let Some(why) = &state.why_inactive {
            nodes.entry(why).or_default().push(node.clone());
        }
    }
    let is_everywhere = |nodes: &[Arc<str>]| nodes.len() == components.speakers().count();
    let reasons: Vec<String> = nodes
        .iter()
        .map(|(why, nodes)| match is_everywhere(nodes) {
            true => (*why).to_owned(),
            false => format!("on {}, {why}", names(nodes)),
        })
        .collect();
    (!reasons.is_empty()).then(|| reasons.join("; "))
}

fn why_slow(components: &Components) -> Option<&str> {
    if components.lacks_memberlist() && handover_states(components).next().is_some() {
        return Some("memberlist is disabled");
    }
    let mut states = handover_states(components);
    states.find_map(|(_, state)| state.why_slow.as_deref())
}

/// The pools that handover does not cover. All speakers must agree, because one that has just started knows only its own subnets.
fn uncovered_pools(components: &Components) -> Vec<String> {
    let common = handover_states(components)
        .map(|(_, state)| state.uncovered_pools.clone())
        .reduce(|common, pools| &common & &pools);
    Vec::from_iter(common.unwrap_or_default())
}

fn active_text(components: &Components) -> String {
    let mut parts = vec!["active".to_owned()];
    let uncovered = uncovered_pools(components);
    if !uncovered.is_empty() {
        let noun = if uncovered.len() == 1 {
            "pool"
        } else {
            "pools"
        };
        parts.push(format!("except for the IPs of {noun} {} that are outside the nodes' subnets (a move resets their connections)", names(&uncovered)));
    }
    let remaining: u32 = components
        .speakers()
        .map(Component::remaining_connections)
        .sum();
    if remaining > 0 {
        parts.push(format!("{} on former nodes", connections_text(remaining)));
    }
    parts.join(", ")
}

/// Writes the lines of `status`. None of them is a warning: MetalLB behaves the same.
pub(crate) fn write_handover(components: &Components, out: &mut dyn Write) -> io::Result<()> {
    if handover_states(components).next().is_none() {
        return Ok(());
    }
    let inactive = why_no_handover(components);
    let text = match &inactive {
        Some(why) => format!("inactive, so open connections are reset when an IP moves: {why}"),
        None => active_text(components),
    };
    writeln!(out, "handover        {text}")?;
    if components.lacks_memberlist() {
        writeln!(out, "{WITHOUT_MEMBERLIST}")?;
    } else if let Some(why) = why_slow(components) {
        let why = if inactive.is_some() {
            "handover is inactive"
        } else {
            why
        };
        writeln!(
            out,
            "failover        5 to 8 s like MetalLB, because {why}; {CHOOSE_FAST}"
        )?;
    }
    Ok(())
}

pub(crate) fn handover_json(components: &Components) -> Value {
    let why_inactive = why_no_handover(components);
    json!({
        "active": why_inactive.is_none() && handover_states(components).next().is_some(),
        "whyInactive": why_inactive,
        "uncoveredPools": uncovered_pools(components),
        "whySlowFailover": why_slow(components),
        "connections": components.speakers().map(Component::remaining_connections).sum::<u32>(),
    })
}

/// The lines of `explain` about the former nodes of these IPs.
pub(crate) fn handover_lines(components: &Components, ips: &[String]) -> Vec<String> {
    let mut lines = Vec::new();
    for (node, state) in handover_states(components) {
        let moved = ips
            .iter()
            .filter_map(|ip| state.moved.get_key_value(&ip.parse().ok()?));
        for (ip, moved) in moved {
            match (moved.connections, &moved.next) {
                (Some(0), _) | (None, None) => {}
                (Some(count), _) => lines.push(format!(
                    "{node} announced {ip} before, and still has {}",
                    connections_text(count)
                )),
                (None, Some(next)) => lines.push(format!(
                    "{node} passes the packets of older connections to {ip} on to {next}"
                )),
            }
        }
    }
    lines
}

/// What `preflight` says about handover: lines of text, and a finding if the cluster would reject a speaker with the capability.
///
/// # Manual: `capability-rejected` (installation)
/// Cause: `ferrolb preflight` found that an admission policy rejects a speaker with `NET_ADMIN`
///
/// Fix: allow the capability, or [leave it out](handover.md#without-net_admin)
pub(crate) async fn handover_summary(
    observer: &Observer,
    components: &Components,
    config: Option<&Config>,
) -> io::Result<(String, Option<Finding>)> {
    let mut text = Vec::new();
    write_handover(components, &mut text)?;

    let wants_handover = config.is_none_or(|config| {
        config.settings.layer2.handover_timeout.is_some() && !config.l2_advertisements.is_empty()
    });
    let runs_handover = components
        .speakers()
        .any(|speaker| speaker.state.handover.is_some());
    if !runs_handover && components.lacks_memberlist() {
        writeln!(text, "{WITHOUT_MEMBERLIST}")?;
    } else if !runs_handover
        && wants_handover
        && config.is_none_or(|config| config.settings.fast_detection.is_none())
    {
        writeln!(
            text,
            "failover        half a second with connection handover, which needs {CAPABILITY} (in FerroLB's manifests and chart) and kube-proxy. \
             Otherwise, as with Cilium, 5 to 8 s like MetalLB; {CHOOSE_FAST}"
        )?;
    }
    let mut finding = None;
    if wants_handover && let Some(speaker) = components.speakers().next() {
        match observer
            .dry_run_with_capability(&speaker.pod, CAPABILITY)
            .await
        {
            DryRun::Unchanged => {}
            DryRun::Accepted => writeln!(
                text,
                "{CAPABILITY}       the cluster accepts a speaker with this capability"
            )?,
            DryRun::NotChecked(why) => writeln!(text, "{CAPABILITY}       not checked: {why}")?,
            DryRun::Rejected(why) => {
                let description = Description::warning(
                    Code::CapabilityRejected,
                    format!(
                        "the cluster rejects a speaker with {CAPABILITY}, which FerroLB's manifests and chart add: {why}"
                    ),
                    format!(
                        "allow it in that policy (FerroLB's PodSecurityPolicy does), or leave it out: {MANUAL}/handover.md#without-net_admin"
                    ),
                );
                let about = object(
                    "DaemonSet",
                    &observer.namespace,
                    &components.workload("speaker"),
                );
                finding = Some(Finding::new(about, description));
            }
        }
    }
    Ok((String::from_utf8_lossy(&text).into_owned(), finding))
}
