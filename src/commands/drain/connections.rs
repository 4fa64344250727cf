//! The open connections through a drained node: counting them, waiting for their end, and ending them.

use std::io::{self, Write};
use std::time::Duration;

use ferrolb_core::view::DrainRequest;
use tokio::time::Instant;

use super::{poll, read_cluster};
use crate::commands::shared::cluster::handover::connections_text;
use crate::commands::shared::cluster::{ClusterSnapshot, Component};
use crate::kubernetes::Observer;
use crate::telemetry::state::HandoverState;
use crate::terminal::progress::Progress;

/// How long to wait for the speaker to count the connections of the IPs that have moved.
const COUNT_TIMEOUT: Duration = Duration::from_secs(4);

/// How long to wait for the speaker to confirm a reset, or to make further progress with it.
const RESET_TIMEOUT: Duration = Duration::from_secs(30);

/// A reset that reaches a client through another node does not remove this node's conntrack entry.
const DEAD_CONNECTIONS: &str = "Some may be dead: conntrack keeps a connection for days if its client has vanished, or was reset by another node as under MetalLB";

/// Reads a speaker until it has counted the connections of `moved`, the layer 2 IPs that have just left its node, or until a timeout.
pub(super) async fn count_connections(
    observer: &Observer,
    speaker: &Component,
    moved: &[&str],
) -> anyhow::Result<Component> {
    let end = Instant::now() + COUNT_TIMEOUT;
    loop {
        let speaker = poll(observer, speaker).await?;
        let is_counted = |ip: &&str| {
            let moved = speaker
                .state
                .handover
                .as_ref()
                .and_then(|state| state.moved.get(&ip.parse().ok()?));
            moved.is_some_and(|moved| moved.connections.is_some())
        };
        if moved.iter().all(is_counted) || Instant::now() >= end {
            return Ok(speaker);
        }
    }
}

/// Says how many connections go through a drained node, if the command does not wait for them.
pub(super) fn write_count(speaker: &Component, out: &mut dyn Write) -> io::Result<()> {
    let node = &speaker.pod.node;
    match speaker.counted_connections() {
        Some(0) => write_none_left(speaker, out),
        Some(count) => writeln!(
            out,
            "{node} still has {}; --wait waits for their end",
            connections_text(count)
        ),
        None => writeln!(
            out,
            "{node} is still counting its connections; --wait waits for their end"
        ),
    }
}

/// Reports a count of zero. A speaker counts only the TCP connections to the layer 2 IPs that have left its node.
fn write_none_left(speaker: &Component, out: &mut dyn Write) -> io::Result<()> {
    let node = &speaker.pod.node;
    if speaker.state.announced.is_empty() {
        writeln!(out, "{node} has no open layer 2 TCP connections")
    } else {
        writeln!(
            out,
            "connections to the IPs that stay on {node} are not counted, and still go through that node"
        )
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
    let cluster = read_cluster(observer).await?;
    let speaker = cluster.components.speaker_on(node)?;
    let mut speaker = poll(observer, speaker).await?;
    let mut progress = Progress::start();
    while timeout.is_none_or(|timeout| started.elapsed() < timeout) {
        progress.show(match speaker.counted_connections() {
            Some(0) => break,
            Some(count) => format!("{node} still has {}", connections_text(count)),
            None => format!("{node} is still counting its connections"),
        });
        speaker = poll(observer, &speaker).await?;
    }
    drop(progress);
    let count = speaker.counted_connections();
    match count {
        Some(0) if !speaker.has_handover() => {}
        Some(0) => write_none_left(&speaker, out)?,
        None => writeln!(out, "timeout: {node} is still counting its connections")?,
        Some(count) => {
            writeln!(out, "timeout: {node} still has {}", connections_text(count))?;
            writeln!(out, "{DEAD_CONNECTIONS}")?;
        }
    }
    Ok(count == Some(0))
}

/// Has a drained node end its connections to the IPs that other nodes announce. Returns whether it has none left, and has sent
/// each client a tickle ACK.
///
/// # Errors
/// The node's speaker does not confirm the reset or cannot send tickle ACKs, or the API server rejects a request.
pub async fn reset(observer: &Observer, node: &str, out: &mut dyn Write) -> anyhow::Result<bool> {
    let cluster = read_cluster(observer).await?;
    let speaker = poll(observer, cluster.components.speaker_on(node)?).await?;
    let handover = speaker.state.handover.as_ref();
    if let Some(why) = handover.and_then(|state| state.why_inactive.as_ref()) {
        anyhow::bail!(
            "{node} cannot reset its connections, because handover is inactive there: {why}. As with MetalLB, each client is reset at its next packet"
        );
    }
    observer.set_drain(node, DrainRequest::Reset).await?;
    let after = wait_for_reset(observer, &speaker).await?;
    let state = handover_state(&after);
    anyhow::ensure!(
        state.resets_connections,
        "the speaker on {node} has not confirmed the reset, probably because it gets no changes from the API server. The node stays drained"
    );
    anyhow::ensure!(
        state.failed_tickle_rounds <= handover_state(&speaker).failed_tickle_rounds,
        "the speaker on {node} cannot send tickle ACKs, so clients that only read can hang: search its log for tickleConnections. The node stays drained"
    );
    match (after.counted_connections(), speaker.counted_connections()) {
        _ if state.reset_progress.is_some() => writeln!(
            out,
            "timeout: the speaker on {node} makes no progress with the reset, and may not have told all clients"
        )?,
        (Some(0), Some(0) | None) => write_none_left(&after, out)?,
        (Some(0), Some(count)) => writeln!(out, "{node} has reset {}", connections_text(count))?,
        (Some(count), _) => writeln!(
            out,
            "{node} still has {}{}",
            connections_text(count),
            why_not_reset(&cluster, &state)
        )?,
        (None, _) => writeln!(out, "timeout: {node} is still counting its connections")?,
    }
    Ok(has_reset(&after))
}

fn handover_state(speaker: &Component) -> HandoverState {
    speaker.state.handover.clone().unwrap_or_default()
}

fn has_reset(speaker: &Component) -> bool {
    let state = handover_state(speaker);
    state.resets_connections
        && state.reset_progress.is_none()
        && speaker.counted_connections() == Some(0)
}

/// Reads a speaker until it has reset its connections, or has stopped making progress. A large conntrack table can take minutes.
async fn wait_for_reset(observer: &Observer, speaker: &Component) -> anyhow::Result<Component> {
    let mut progress = Progress::start();
    let (mut steps, mut advanced_at) = (None, Instant::now());
    loop {
        let speaker = poll(observer, speaker).await?;
        let current = handover_state(&speaker).reset_progress;
        if current != steps {
            (steps, advanced_at) = (current, Instant::now());
        }
        if has_reset(&speaker) || advanced_at.elapsed() >= RESET_TIMEOUT {
            return Ok(speaker);
        }
        progress.show(format!("{} is resetting its connections", speaker.pod.node));
    }
}

/// The end of the sentence about the connections that a reset has left.
fn why_not_reset(cluster: &ClusterSnapshot, state: &HandoverState) -> &'static str {
    let has_connections = |ip: &str| {
        let moved = ip.parse().ok().and_then(|ip| state.moved.get(&ip));
        moved.is_some_and(|moved| moved.connections > Some(0))
    };
    let uses_bgp = cluster
        .components
        .speakers()
        .flat_map(|speaker| &speaker.state.announced)
        .any(|announced| announced.protocol == "bgp" && has_connections(&announced.ip));
    if uses_bgp {
        ", to IPs that BGP announces too"
    } else {
        ": no other node with handover announces their IPs"
    }
}
