//! `ferrolb rebalance`: moves addresses from nodes that announce many to others.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::rebalance::{Move, Placement, plan};
use ferrolb_core::view::{ObjectKey, Service};

use crate::commands::shared::cluster::options::{ClusterOptions, block_on};
use crate::commands::shared::cluster::{ClusterSnapshot, Component, Components};
use crate::kubernetes::Observer;
use crate::telemetry::state::{ComponentState, ServiceDecision};

type Decisions = BTreeMap<ObjectKey, ServiceDecision>;

/// How long to wait for a move. A speaker takes over an IP as soon as it sees the annotation.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);

const MOVE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Move addresses from nodes that announce many to others
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Only show which addresses would move
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterOptions,
}

/// # Errors
/// Sticky ownership is off, a node does not take over an IP, or the output cannot be written.
pub fn run(args: &Args, out: &mut dyn Write) -> anyhow::Result<bool> {
    block_on(async { rebalance(&args.cluster.find().await?, args.dry_run, out).await })
}

/// Moves addresses one by one, or only shows the moves. Returns whether all have moved.
///
/// # Errors
/// Sticky ownership is off, or the API server rejects a request.
pub async fn rebalance(
    observer: &Observer,
    dry_run: bool,
    out: &mut dyn Write,
) -> anyhow::Result<bool> {
    let cluster = ClusterSnapshot::read(observer, None).await?;
    anyhow::ensure!(
        cluster
            .assignments
            .config()
            .is_some_and(|config| config.settings.layer2.is_sticky),
        "the hash decides which node announces an address: set `layer2: {{ownership: sticky}}` in `data.ferrolb` first"
    );
    let decisions = cluster
        .decisions_about(observer, cluster.assignments.services.keys())
        .await;
    let placements = placements(
        &cluster.components,
        &cluster.assignments.services,
        &decisions,
    );
    let moves = plan(&placements);
    if moves.is_empty() {
        writeln!(out, "no node announces many more addresses than others")?;
        return Ok(true);
    }
    for step in &moves {
        if !dry_run {
            apply(observer, &cluster.components, step, &decisions).await?;
        }
        let services: Vec<&str> = step.services.iter().map(ObjectKey::as_str).collect();
        writeln!(out, "{}  {} -> {}", services.join(", "), step.from, step.to)?;
    }
    let what = if dry_run { "would move" } else { "moved" };
    match moves.len() {
        1 => writeln!(out, "{what} 1 address")?,
        count => writeln!(out, "{what} {count} addresses")?,
    }
    Ok(true)
}

/// Each address that one node announces by layer 2. The first address of a Service decides for all.
fn placements(
    components: &Components,
    all_services: &BTreeMap<ObjectKey, Service>,
    decisions: &Decisions,
) -> Vec<Placement> {
    let mut holders: BTreeMap<&String, Vec<ObjectKey>> = BTreeMap::new();
    for (key, service) in all_services {
        for ip in &service.ingress {
            holders.entry(ip).or_default().push(key.clone());
        }
    }
    let owners = components.announcers("layer2").into_iter();
    let owners = owners.map(|(service, ip, nodes)| ((service, ip), nodes));
    let owners: BTreeMap<_, Vec<Arc<str>>> = owners.collect();
    let mut placements: BTreeMap<&String, Placement> = BTreeMap::new();
    for (key, service) in all_services {
        let Some(ip) = service.ingress.first() else {
            continue;
        };
        let owner = owners.get(&(key.clone(), ip.clone()));
        let (Some([owner]), Some(decision)) = (owner.map(Vec::as_slice), decisions.get(key)) else {
            continue;
        };
        let placement = placements.entry(ip).or_insert_with(|| Placement {
            services: Vec::new(),
            owner: owner.clone(),
            candidates: decision
                .candidates
                .iter()
                .map(|node| node.as_str().into())
                .collect(),
        });
        placement.services.push(key.clone());
        let can_announce = |node: &Arc<str>| decision.candidates.contains(&node.to_string());
        placement.candidates.retain(can_announce);
    }
    // An IP moves only if all Services that share it request the move, including those that are not announced now.
    let movable = placements.into_iter().filter_map(|(ip, placement)| {
        let services = holders.get(ip)?;
        let mut addresses = services.iter().flat_map(|key| &all_services[key].ingress);
        let have_same = addresses.all(|other| holders.get(other) == Some(services));
        have_same.then(|| Placement {
            services: services.clone(),
            ..placement
        })
    });
    movable.collect()
}

/// Requests that a node take over an IP, and waits until it has.
async fn apply(
    observer: &Observer,
    components: &Components,
    step: &Move,
    decisions: &Decisions,
) -> anyhow::Result<()> {
    let pod = &components.speaker_on(&step.to)?.pod;
    for service in &step.services {
        observer.move_to(service, Some(&step.to)).await?;
    }
    let is_announceable = |key: &&ObjectKey| {
        let decision = decisions.get(*key);
        decision.is_some_and(|decision| !decision.candidates.is_empty())
    };
    let services: Vec<&ObjectKey> = step.services.iter().filter(is_announceable).collect();
    let end = tokio::time::Instant::now() + MOVE_TIMEOUT;
    let mut is_taken = false;
    while !is_taken && tokio::time::Instant::now() < end {
        tokio::time::sleep(MOVE_POLL_INTERVAL).await;
        is_taken = has_taken(
            &Component::read(observer, pod.clone()).await.state,
            &services,
        );
    }
    // With sticky ownership, the node keeps the IP after the annotation is removed.
    for service in &step.services {
        observer.move_to(service, None).await?;
    }
    anyhow::ensure!(
        is_taken,
        "{} does not take {}: do all speakers run a release with sticky ownership, and reach each other by memberlist (TCP and UDP port 7946)?",
        step.to,
        step.services[0]
    );
    Ok(())
}

/// Whether a speaker replies to ARP or NDP for the Services. It may have announced them by BGP before.
fn has_taken(state: &ComponentState, services: &[&ObjectKey]) -> bool {
    services.iter().all(|service| {
        state
            .announced
            .iter()
            .any(|announced| announced.protocol == "layer2" && announced.service == **service)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::state::Announced;

    #[test]
    fn address_has_moved_when_the_node_answers_for_it() {
        let service = ObjectKey::new("shop", "web");
        let mut state = ComponentState::default();
        for (protocol, expected) in [("bgp", false), ("layer2", true)] {
            state.announced.push(Announced {
                service: service.clone(),
                protocol: protocol.to_owned(),
                ..Announced::default()
            });
            assert_eq!(has_taken(&state, &[&service]), expected);
        }
    }
}
