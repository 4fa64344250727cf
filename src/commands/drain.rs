//! `ferrolb drain NODE`: moves the addresses of a node to others before maintenance.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, Write};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::view::ObjectKey;
use tokio::time::{Instant, sleep};

use crate::commands::shared::cluster::handover::{connections_text, why_no_handover};
use crate::commands::shared::cluster::options::{ClusterOptions, block_on};
use crate::commands::shared::cluster::{ClusterSnapshot, Component, names, text_or};
use crate::kubernetes::Observer;

/// How long to wait for the drain. The speaker withdraws its routes after 5 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);

/// How long to wait for the speaker to count the connections of the IPs that have moved.
const COUNT_TIMEOUT: Duration = Duration::from_secs(4);

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(500);

type Announced = BTreeSet<(String, ObjectKey)>;

/// kubectl's names for the kind in `KIND/NAME`.
const NODE_KINDS: [&str; 3] = ["no", "node", "nodes"];

/// Move the addresses of a node to others, before maintenance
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
    block_on(async {
        if !args.undo {
            let observer = args.cluster.find().await?;
            let is_drained = drain(&observer, node, args.wait.is_some(), out).await?;
            return match args.wait {
                Some(timeout) if is_drained => wait(&observer, node, timeout, out).await,
                _ => Ok(is_drained),
            };
        }
        args.cluster
            .connect()
            .await?
            .set_drained(node, false)
            .await?;
        writeln!(out, "{node} announces addresses again")?;
        Ok(true)
    })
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

/// The connections that still go through a node, or `None` if its speaker is still counting them.
/// `moved` are the layer 2 IPs that have just left the node.
async fn count_connections(
    observer: &Observer,
    speaker: &Component,
    moved: &[&String],
) -> anyhow::Result<Option<u32>> {
    let end = Instant::now() + COUNT_TIMEOUT;
    loop {
        let speaker = poll(observer, speaker).await?;
        let is_counted = |ip: &&String| {
            let moved = speaker
                .state
                .handover
                .as_ref()
                .and_then(|state| state.moved.get(&ip.parse().ok()?));
            moved.is_some_and(|moved| moved.connections.is_some())
        };
        if moved.iter().all(is_counted) || Instant::now() >= end {
            return Ok(speaker.counted_connections());
        }
    }
}

/// Waits until no connection goes through a drained node any more. Returns whether that has happened within the timeout.
///
/// # Errors
/// The node's speaker stops replying.
pub async fn wait(
    observer: &Observer,
    node: &str,
    timeout: Option<Duration>,
    out: &mut dyn Write,
) -> anyhow::Result<bool> {
    let started = Instant::now();
    let cluster = ClusterSnapshot::read(observer, None).await?;
    let speaker = cluster.components.speaker_on(node)?;
    anyhow::ensure!(
        speaker.is_reachable(),
        "the speaker on {node} no longer replies"
    );
    let is_terminal = std::io::stdout().is_terminal();
    let (mut count, mut shown) = (speaker.counted_connections(), None);
    while count != Some(0) && timeout.is_none_or(|timeout| started.elapsed() < timeout) {
        let elapsed = humantime::format_duration(Duration::from_secs(started.elapsed().as_secs()));
        let progress = match count {
            Some(count) => format!("waiting for {} ({elapsed})", connections_text(count)),
            None => format!("{node} is still counting its connections ({elapsed})"),
        };
        if is_terminal {
            write!(out, "\r{progress}\x1b[K")?;
        } else if shown != Some(count) {
            writeln!(out, "{progress}")?;
        }
        out.flush()?;
        shown = Some(count);
        count = poll(observer, speaker).await?.counted_connections();
    }
    if is_terminal && shown.is_some() {
        writeln!(out)?;
    }
    match count {
        Some(0) if !speaker.has_handover() => {}
        Some(0) => writeln!(out, "{node} has no open layer 2 connections")?,
        None => writeln!(out, "timeout: {node} is still counting its connections")?,
        Some(count) => writeln!(out, "timeout: {node} still has {}", connections_text(count))?,
    }
    Ok(count == Some(0))
}

/// Drains a node. Returns whether it no longer announces anything. `will_wait` says whether [`wait`] follows.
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
    observer.set_drained(node, true).await?;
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
