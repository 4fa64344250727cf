//! `ferrolb drain NODE`: moves the addresses of a node to others before maintenance.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::view::{DrainRequest, ObjectKey};
use tokio::time::{Instant, sleep};

use self::connections::count_connections;
pub use self::connections::{reset, wait};
use crate::commands::shared::cluster::handover::{connections_text, why_no_handover};
use crate::commands::shared::cluster::options::{ClusterOptions, block_on};
use crate::commands::shared::cluster::{ClusterSnapshot, Component, names, text_or};
use crate::kubernetes::Observer;

mod connections;

/// How long to wait for the drain. The speaker withdraws its routes after 5 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(500);

type Announced = BTreeSet<(String, ObjectKey)>;

/// kubectl's names for the kind in `KIND/NAME`.
const NODE_KINDS: [&str; 3] = ["no", "node", "nodes"];

/// Move a node's load balancer IPs to other nodes, before maintenance
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// `NAME` or `node/NAME`
    #[arg(value_name = "NODE", value_parser = node_name)]
    node: String,
    /// Let the node announce addresses again
    #[arg(long)]
    undo: bool,
    /// Wait until the open connections through the node have ended, at most for TIMEOUT, such as 10m
    #[arg(long, value_name = "TIMEOUT", num_args = 0..=1, require_equals = true, value_parser = humantime::parse_duration, conflicts_with = "undo")]
    wait: Option<Option<Duration>>,
    /// End the open connections through the node, for example because it is broken; with --wait=TIMEOUT, those that are left by then
    #[arg(long, conflicts_with = "undo")]
    reset: bool,
    #[command(flatten)]
    cluster: ClusterOptions,
}

fn node_name(text: &str) -> Result<String, &'static str> {
    let (kind, name) = text.split_once('/').unwrap_or(("node", text));
    if !NODE_KINDS.contains(&kind) || name.is_empty() || name.contains('/') {
        return Err("must be NAME or node/NAME");
    }
    Ok(name.to_owned())
}

/// # Errors
/// The node cannot be drained, or the output is closed.
pub fn run(args: &Args, out: &mut dyn Write) -> anyhow::Result<bool> {
    let node = &args.node;
    anyhow::ensure!(
        !args.reset || args.wait != Some(None),
        "with --reset, --wait needs a timeout, such as --wait=10m"
    );
    block_on(async {
        if args.undo {
            let mut observer = args.cluster.connect().await?;
            if args.cluster.namespace.is_none() {
                // The annotation can be removed without a load balancer.
                let _ = observer.find_load_balancer().await;
            }
            return undo(&observer, node, out).await;
        }
        let observer = args.cluster.find().await?;
        let is_drained = drain(&observer, node, args.wait.is_some() || args.reset, out).await?;
        let is_free = match args.wait {
            Some(timeout) if is_drained || args.reset => {
                wait(&observer, node, timeout, out).await?
            }
            Some(_) => return Ok(false),
            None => !args.reset,
        };
        if is_free {
            Ok(is_drained)
        } else if args.reset {
            Ok(reset(&observer, node, out).await? && is_drained)
        } else {
            let flags = &observer.flags;
            writeln!(
                out,
                "To end the connections: ferrolb drain{flags} --reset {node}"
            )?;
            Ok(false)
        }
    })
}

/// Removes the annotation of a drain.
///
/// # Errors
/// There is no such node, or the API server rejects the change.
pub async fn undo(observer: &Observer, node: &str, out: &mut dyn Write) -> anyhow::Result<bool> {
    observer.set_drain(node, DrainRequest::None).await?;
    let pods = observer.pods().await.unwrap_or_default();
    let speaker = pods
        .into_iter()
        .find(|pod| pod.is_speaker && *pod.node == *node);
    let is_cordoned = match speaker {
        Some(pod) => {
            Component::read(observer, pod)
                .await
                .state
                .is_drained_by_cordon
        }
        None => false,
    };
    if is_cordoned {
        writeln!(
            out,
            "{node} stays drained, because it is cordoned and failover.drain-cordoned-nodes is on. To end that: kubectl uncordon {node}"
        )?;
    } else {
        writeln!(out, "{node} announces addresses again")?;
    }
    Ok(true)
}

fn announced(speaker: &Component) -> Announced {
    let all = speaker.state.announced.iter();
    all.map(|one| (one.ip.clone(), one.service.clone()))
        .collect()
}

/// Reads the state of a speaker again, after a pause.
async fn poll(observer: &Observer, speaker: &Component) -> anyhow::Result<Component> {
    sleep(DRAIN_POLL_INTERVAL).await;
    let speaker = Component::read(observer, speaker.pod.clone()).await;
    anyhow::ensure!(
        speaker.is_reachable(),
        "the speaker on {} no longer replies",
        speaker.pod.node
    );
    Ok(speaker)
}

/// Drains a node. Returns whether it no longer announces anything. `will_wait` says whether [`wait`] or [`reset`] follows.
///
/// # Errors
/// There is no such node, a speaker does not support draining, or the API server rejects a request.
pub async fn drain(
    observer: &Observer,
    node: &str,
    will_wait: bool,
    out: &mut dyn Write,
) -> anyhow::Result<bool> {
    let cluster = ClusterSnapshot::read(observer, None).await?;
    let cannot = cluster
        .components
        .speakers()
        .filter(|speaker| speaker.state.is_drained.is_none());
    let cannot: Vec<Arc<str>> = cannot.map(|speaker| speaker.pod.node.clone()).collect();
    anyhow::ensure!(
        cannot.is_empty(),
        "the speakers on {} cannot hand addresses over: they are of another release, or their metrics cannot be read",
        names(&cannot)
    );
    let speaker = cluster.components.speaker_on(node)?;
    anyhow::ensure!(
        speaker.api_server_problem().is_none(),
        "the speaker on {node} cannot reach the API server, so it would not see the drain: restore that connection, or shut the node down"
    );
    let before = announced(speaker);
    observer.set_drain(node, DrainRequest::Drain).await?;
    let mut left = before.clone();
    let end = Instant::now() + DRAIN_TIMEOUT;
    while !left.is_empty() && Instant::now() < end {
        left = announced(&poll(observer, speaker).await?);
    }
    let moved: Vec<&String> = speaker
        .state
        .announced
        .iter()
        .filter(|one| {
            one.protocol == "layer2" && !left.contains(&(one.ip.clone(), one.service.clone()))
        })
        .map(|one| &one.ip)
        .collect();
    let connections = match speaker.has_handover() {
        true => count_connections(observer, speaker, &moved).await?,
        false => None,
    };
    let cluster = ClusterSnapshot::read(observer, None).await?;
    let decisions = cluster
        .decisions_about(observer, left.iter().map(|(_, service)| service))
        .await;
    for (ip, service) in &before {
        let others: Vec<Arc<str>> = cluster
            .components
            .all_announcers()
            .filter(|(key, address, _)| (key, address) == (service, ip))
            .flat_map(|(_, _, nodes)| nodes)
            .filter(|other| **other != *node)
            .collect();
        if left.contains(&(ip.clone(), service.clone())) {
            let decision = decisions.get(service);
            let why: Vec<String> = decision
                .iter()
                .flat_map(|decision| &decision.passed_over)
                .filter(|(other, _)| other != node)
                .map(|(other, why)| format!("{other}: {why}"))
                .collect();
            let why = text_or(why.join(", "), "there is no other node");
            writeln!(out, "{ip:<16} {service}  stays on {node}: {why}")?;
        } else {
            writeln!(out, "{ip:<16} {service}  {node} -> {}", names(&others))?;
        }
    }
    match (
        why_no_handover(&cluster.components).filter(|_| !moved.is_empty()),
        connections,
    ) {
        (Some(why), _) => writeln!(
            out,
            "open connections may have been reset, because handover is inactive: {why}"
        )?,
        (None, _) if will_wait || !speaker.has_handover() => {}
        (None, Some(0)) => writeln!(out, "{node} has no open layer 2 connections")?,
        (None, Some(count)) => writeln!(
            out,
            "{node} still has {}; --wait waits for their end",
            connections_text(count)
        )?,
        (None, None) => writeln!(
            out,
            "{node} is still counting its connections; --wait waits for their end"
        )?,
    }
    let undo = format!("To undo: ferrolb drain{} --undo {node}", observer.flags);
    match left.len() {
        0 => writeln!(out, "{node} announces nothing. {undo}")?,
        1 => writeln!(out, "{node} still announces 1 address. {undo}")?,
        count => writeln!(out, "{node} still announces {count} addresses. {undo}")?,
    }
    Ok(left.is_empty())
}
