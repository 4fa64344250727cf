//! `ferrolb drain NODE`: moves the addresses of a node to others before maintenance.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_compat::names::ANNOTATION_DRAIN;
use ferrolb_core::view::DrainRequest;
use tokio::time::{Instant, sleep};

use self::connections::{count_connections, write_count};
pub use self::connections::{reset, wait};
use self::moves::Moves;
use crate::commands::shared::cluster::handover::why_no_handover;
use crate::commands::shared::cluster::options::{ClusterOptions, block_on};
use crate::commands::shared::cluster::{ClusterSnapshot, Component, Purpose, names};
use crate::kubernetes::{Observer, shell_word};
use crate::terminal::progress::Progress;

mod connections;
mod moves;

/// How long to wait for the drain. The speaker withdraws its routes after 5 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);

/// How long an IP may have no announcer before the drain is undone. The other speakers normally announce it before this node withdraws it.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(3);

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(500);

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
    /// Wait until the open TCP connections through the node have ended, at most for TIMEOUT, such as 10m
    #[arg(long, value_name = "TIMEOUT", num_args = 0..=1, require_equals = true, value_parser = humantime::parse_duration, conflicts_with = "undo")]
    wait: Option<Option<Duration>>,
    /// End the open TCP connections through the node, for example because it is broken; with --wait=TIMEOUT, those that are left by then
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
/// The node cannot be drained, or the output cannot be written.
pub fn run(args: &Args, out: &mut dyn Write, stderr: &mut dyn Write) -> anyhow::Result<bool> {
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
            ensure_node_exists(&observer, node).await?;
            return undo(&observer, node, out).await;
        }
        let observer = args.cluster.find().await?;
        let moves = drain(&observer, node, args.wait.is_some() || args.reset, out).await?;
        let kept = moves.kept_ips();
        if kept.is_empty() {
            return end_connections(&observer, args, out).await;
        }
        if args.reset {
            end_connections(&observer, args, out).await?;
        }
        // The lines about the connections read like those of a successful drain. A closed standard error must not change the exit code.
        let _ = writeln!(
            stderr,
            "error: the drain is incomplete, because {node} has kept {}. Correct the cause that is printed above, and repeat the command",
            names(&kept)
        );
        Ok(false)
    })
}

/// Carries out `--wait` and `--reset`. Returns false if they have left connections open.
async fn end_connections(
    observer: &Observer,
    args: &Args,
    out: &mut dyn Write,
) -> anyhow::Result<bool> {
    let node = &args.node;
    let is_free = match args.wait {
        Some(timeout) => wait(observer, node, timeout, out).await?,
        None => !args.reset,
    };
    if is_free {
        return Ok(true);
    }
    if args.reset {
        return reset(observer, node, out).await;
    }
    let flags = &observer.flags;
    writeln!(
        out,
        "To end the connections: ferrolb drain{flags} --reset {node}"
    )?;
    Ok(false)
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
            "{node} stays drained, because it is cordoned and failover.drain-cordoned-nodes is on. To end that: kubectl uncordon{} {node}",
            observer.flags
        )?;
    } else {
        writeln!(out, "{node} announces addresses again")?;
    }
    Ok(true)
}

async fn read_cluster(observer: &Observer) -> anyhow::Result<ClusterSnapshot> {
    ClusterSnapshot::read_for(observer, None, Purpose::Drain).await
}

/// Reads the state of a speaker again, after a pause.
async fn poll(observer: &Observer, speaker: &Component) -> anyhow::Result<Component> {
    sleep(DRAIN_POLL_INTERVAL).await;
    let speaker = Component::read(observer, speaker.pod.clone()).await;
    anyhow::ensure!(
        speaker.is_reachable(),
        "the speaker on {} no longer replies. The node stays drained, by its annotation {ANNOTATION_DRAIN}",
        speaker.pod.node
    );
    Ok(speaker)
}

/// Drains a node. Returns what has become of its IPs. `will_wait` says whether [`wait`] or [`reset`] follows.
///
/// # Errors
/// There is no such node, a speaker does not support draining, an IP has lost its last announcer, or the API server rejects a request.
async fn drain(
    observer: &Observer,
    node: &str,
    will_wait: bool,
    out: &mut dyn Write,
) -> anyhow::Result<Moves> {
    let before = read_cluster(observer).await?;
    let speaker = drainable_speaker(observer, &before, node).await?;
    observer.set_drain(node, DrainRequest::Drain).await?;
    wait_for_withdrawals(observer, speaker).await?;
    let (after, moves) = follow_moves(observer, &before, speaker).await?;
    // An output that fails, as on a full disk, must not prevent the undo.
    let written = moves.write(observer, &after, out).await;

    let undo = format!("ferrolb drain{} --undo {node}", observer.flags);
    if moves.has_lost_ip() {
        let failure = format!("no other node has taken over all IPs of {node}");
        anyhow::ensure!(
            speaker.state.is_drained == Some(false),
            "{failure}. The node was already drained, and stays so. To undo: {undo}"
        );
        observer.set_drain(node, DrainRequest::None).await?;
        anyhow::bail!(
            "{failure}, so the drain is undone. To find the cause: ferrolb status{}",
            observer.flags
        );
    }
    written?;

    let moved = moves.moved_layer2_ips();
    match why_no_handover(&after.components) {
        Some(why) if !moved.is_empty() => writeln!(
            out,
            "open connections may have been reset, because handover is inactive: {why}"
        )?,
        _ if speaker.has_handover() => {
            let outside: Vec<&String> = speaker
                .state
                .outside_subnets
                .iter()
                .filter(|ip| moved.contains(&ip.as_str()))
                .collect();
            if !outside.is_empty() {
                writeln!(
                    out,
                    "open connections to {} may have been reset, because handover covers only IPs in the node's subnets",
                    names(&outside)
                )?;
            }
            let counted = count_connections(observer, speaker, &moved).await?;
            if !will_wait {
                write_count(&counted, out)?;
            }
        }
        _ => {}
    }
    match moves.staying() {
        0 => writeln!(out, "{node} announces nothing. To undo: {undo}")?,
        1 => writeln!(out, "{node} still announces 1 address. To undo: {undo}")?,
        count => writeln!(
            out,
            "{node} still announces {count} addresses. To undo: {undo}"
        )?,
    }
    Ok(moves)
}

/// The speaker of a node, if the command can drain that node and see the result.
async fn drainable_speaker<'a>(
    observer: &Observer,
    cluster: &'a ClusterSnapshot,
    node: &str,
) -> anyhow::Result<&'a Component> {
    let components = &cluster.components;
    let speaker = components.speaker_on(node);
    if speaker.is_err() {
        ensure_node_exists(observer, node).await?;
    }
    let speaker = speaker?;
    anyhow::ensure!(
        !cluster.nodes.is_off(speaker),
        "{node} is NotReady, and its speaker does not reply. A node that is off announces nothing, and needs no drain"
    );
    // A node that is off takes over no IP, so its speaker does not matter.
    let nodes_where = |applies: fn(&Component) -> bool| -> Vec<Arc<str>> {
        components
            .speakers()
            .filter(|speaker| !cluster.nodes.is_off(speaker) && applies(speaker))
            .map(|speaker| speaker.pod.node.clone())
            .collect()
    };
    let hidden = nodes_where(Component::is_hidden);
    anyhow::ensure!(
        hidden.is_empty(),
        "the speakers on {} still run and could take over IPs, but the API server cannot reach them. To find the cause: ferrolb status{}",
        names(&hidden),
        observer.flags
    );
    let unreadable = nodes_where(|speaker| !speaker.is_reachable());
    anyhow::ensure!(
        unreadable.is_empty(),
        "cannot read the speakers on {}: if they are running, open their port for metrics, TCP 7472 by default, to the API server. This account also needs the permission to get pods/proxy. \
         To drain {node} anyway, without a check that other nodes take over its IPs: kubectl{} annotate --overwrite node {} {ANNOTATION_DRAIN}=true",
        names(&unreadable),
        observer.flags,
        shell_word(node)
    );
    let unable = nodes_where(|speaker| speaker.state.is_drained.is_none());
    anyhow::ensure!(
        unable.is_empty(),
        "the speakers on {} cannot hand addresses over, because they are MetalLB's: finish the switch to FerroLB first",
        names(&unable)
    );
    if let Some(problem) = speaker.api_server_problem() {
        anyhow::bail!(
            "{node} would not see the drain: {} ({})",
            problem.message,
            problem.fix
        );
    }
    Ok(speaker)
}

/// Passes if this account may not list the Nodes.
async fn ensure_node_exists(observer: &Observer, node: &str) -> anyhow::Result<()> {
    let Ok(nodes) = observer.list("/api/v1/nodes").await else {
        return Ok(());
    };
    let existing: Vec<&str> = nodes
        .iter()
        .filter_map(|node| node["metadata"]["name"].as_str())
        .collect();
    anyhow::ensure!(
        existing.contains(&node),
        "node {node} does not exist. The nodes are {}",
        names(&existing)
    );
    Ok(())
}

/// Waits until a drained speaker announces nothing, or has had the time to withdraw all that it can.
async fn wait_for_withdrawals(observer: &Observer, speaker: &Component) -> anyhow::Result<()> {
    let mut progress = Progress::start();
    let end = Instant::now() + DRAIN_TIMEOUT;
    let mut is_announcing = !speaker.state.announced.is_empty();
    while is_announcing && Instant::now() < end {
        progress.show(format!("moving the IPs of {}", speaker.pod.node));
        is_announcing = !poll(observer, speaker).await?.state.announced.is_empty();
    }
    Ok(())
}

/// Reads the cluster after the withdrawals, and again while an IP has no announcer.
async fn follow_moves(
    observer: &Observer,
    before: &ClusterSnapshot,
    speaker: &Component,
) -> anyhow::Result<(ClusterSnapshot, Moves)> {
    let mut progress = Progress::start();
    let end = Instant::now() + TAKEOVER_TIMEOUT;
    loop {
        // While a node is off, a single reading can take longer than the timeout.
        let is_last_reading = Instant::now() >= end;
        let after = read_cluster(observer).await?;
        let moves = Moves::between(before, &after, &speaker.pod.node)?;
        if !moves.has_lost_ip() || is_last_reading {
            return Ok((after, moves));
        }
        progress.show("no other node has taken over yet".to_owned());
        sleep(DRAIN_POLL_INTERVAL).await;
    }
}
