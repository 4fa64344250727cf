//! `ferrolb drain NODE`: moves the addresses of a node to others before maintenance.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::view::ObjectKey;

use super::{Cluster, Component, names, text_or};
use crate::kubernetes::Observer;

/// How long to wait for the drain. The speaker withdraws its routes after 5 s.
const TIME: Duration = Duration::from_secs(8);

const INTERVAL: Duration = Duration::from_millis(500);

type Announced = BTreeSet<(String, ObjectKey)>;

fn announced(speaker: &Component) -> Announced {
    let all = speaker.state.announced.iter();
    all.map(|one| (one.ip.clone(), one.service.clone()))
        .collect()
}

/// Drains a node. Returns whether it no longer announces anything.
///
/// # Errors
/// There is no such node, a speaker does not support draining, or the API server rejects a request.
pub async fn drain(observer: &Observer, node: &str, out: &mut dyn Write) -> anyhow::Result<bool> {
    let cluster = Cluster::read(observer, None).await?;
    let cannot = cluster
        .speakers()
        .filter(|speaker| speaker.state.is_drained.is_none());
    let cannot: Vec<Arc<str>> = cannot.map(|speaker| speaker.pod.node.clone()).collect();
    anyhow::ensure!(
        cannot.is_empty(),
        "the speakers on {} cannot hand addresses over: they are of another release, or their metrics cannot be read",
        names(&cannot)
    );
    let speaker = cluster.speaker_on(node)?;
    let before = announced(speaker);
    observer.set_drained(node, true).await?;
    let mut left = before.clone();
    let end = tokio::time::Instant::now() + TIME;
    while !left.is_empty() && tokio::time::Instant::now() < end {
        tokio::time::sleep(INTERVAL).await;
        let speaker = Component::read(observer, speaker.pod.clone()).await;
        anyhow::ensure!(
            speaker.is_reachable(),
            "the speaker on {node} no longer replies"
        );
        left = announced(&speaker);
    }
    let cluster = Cluster::read(observer, None).await?;
    let decisions = cluster
        .decisions_about(observer, left.iter().map(|(_, service)| service))
        .await;
    for (ip, service) in &before {
        let others: Vec<Arc<str>> = cluster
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
    let undo = format!("To undo: ferrolb drain{} --undo {node}", observer.flags);
    match left.len() {
        0 => writeln!(out, "{node} announces nothing. {undo}")?,
        1 => writeln!(out, "{node} still announces 1 address. {undo}")?,
        count => writeln!(out, "{node} still announces {count} addresses. {undo}")?,
    }
    Ok(left.is_empty())
}
