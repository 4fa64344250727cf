//! The open connections through a drained node: counting them, waiting for their end, and ending them.

use std::io::{IsTerminal as _, Write};
use std::time::Duration;

use ferrolb_core::view::DrainRequest;
use tokio::time::Instant;

use super::poll;
use crate::commands::shared::cluster::handover::connections_text;
use crate::commands::shared::cluster::{ClusterSnapshot, Component};
use crate::kubernetes::Observer;

/// How long to wait for the speaker to count the connections of the IPs that have moved.
const COUNT_TIMEOUT: Duration = Duration::from_secs(4);

/// How long to wait for the speaker to confirm a reset. It pauses between two readings of a large conntrack table.
const RESET_TIMEOUT: Duration = Duration::from_secs(30);

/// The connections that still go through a node, or `None` if its speaker is still counting them.
/// `moved` are the layer 2 IPs that have just left the node.
pub(super) async fn count_connections(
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

/// Has a drained node end its connections to the IPs that other nodes announce. Returns whether it has none left.
///
/// # Errors
/// The node's speaker does not confirm the reset, or the API server rejects a request.
pub async fn reset(observer: &Observer, node: &str, out: &mut dyn Write) -> anyhow::Result<bool> {
    let cluster = ClusterSnapshot::read(observer, None).await?;
    let mut speaker = poll(observer, cluster.components.speaker_on(node)?).await?;
    let handover = speaker.state.handover.as_ref();
    if let Some(why) = handover.and_then(|state| state.why_inactive.as_ref()) {
        anyhow::bail!(
            "{node} cannot reset its connections, because handover is inactive there: {why}. As with MetalLB, each client is reset at its next packet"
        );
    }
    let before = speaker.counted_connections();
    observer.set_drain(node, DrainRequest::Reset).await?;
    let is_confirmed = |speaker: &Component| {
        let handover = speaker.state.handover.as_ref();
        handover.is_some_and(|state| state.resets_connections)
    };
    let is_done =
        |speaker: &Component| is_confirmed(speaker) && speaker.counted_connections() == Some(0);
    let end = Instant::now() + RESET_TIMEOUT;
    while !is_done(&speaker) && Instant::now() < end {
        speaker = poll(observer, &speaker).await?;
    }
    anyhow::ensure!(
        is_confirmed(&speaker),
        "the speaker on {node} has not confirmed the reset: it is of an older release, or gets no changes from the API server. The node stays drained"
    );
    match (speaker.counted_connections(), before) {
        (Some(0), Some(0) | None) => writeln!(out, "{node} has no open layer 2 connections")?,
        (Some(0), Some(count)) => writeln!(out, "{node} has reset {}", connections_text(count))?,
        (Some(count), _) => writeln!(
            out,
            "{node} still has {}, to IPs that BGP announces too, or that no other node with handover announces",
            connections_text(count)
        )?,
        (None, _) => writeln!(out, "timeout: {node} is still counting its connections")?,
    }
    Ok(is_done(&speaker))
}
