//! `ferrolb status --wait`: what the command waits for, and its loop.

use std::time::Duration;

use ferrolb_core::reason::Code;
use jiff::SignedDuration;
use tokio::time::{sleep, timeout};

use super::{Args, Status};
use crate::commands::shared::cluster::{ClusterSnapshot, Components, stalled};
use crate::kubernetes::{Observer, ServerUnavailable};
use crate::terminal::progress::Progress;

/// The delay between two readings. Each of them lists all Services and queries every pod.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a pod may outlast its `deletionTimestamp` and still be waited for. A finalizer or a stuck kubelet can keep a pod forever.
const MAX_DELETION_DELAY: SignedDuration = SignedDuration::from_mins(1);

/// Returns the first status that gives no reason to wait, or the last result within `limit`.
///
/// API servers restart during an upgrade or a reboot, and the pods of a new installation may not exist yet, so a failed reading is
/// repeated too. Only a connection that waiting cannot repair, as with a wrong kubeconfig, ends the command at once.
pub(super) async fn until_ready(args: &Args, limit: Duration) -> anyhow::Result<Status> {
    let mut progress = Progress::start();
    let mut last = Err(anyhow::anyhow!(
        "reading the cluster takes longer; raise the timeout of --wait"
    ));
    let poll = async {
        let mut observer = loop {
            match args.cluster.connect().await {
                Err(error) if error.is::<ServerUnavailable>() => {
                    progress.show(error.to_string());
                    last = Err(error);
                }
                result => break result?,
            }
            sleep(POLL_INTERVAL).await;
        };
        loop {
            last = Status::read(args, &mut observer).await;
            match last.as_ref().map(|status| status.reason_to_wait(args)) {
                Ok(None) => return anyhow::Ok(()),
                Ok(Some(reason)) => progress.show(reason),
                Err(error) => progress.show(format!("{error:#}")),
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(limit, poll).await.unwrap_or(Ok(()))?;
    last.map_err(|error| error.context(timed_out(limit)))
}

pub(super) fn timed_out(limit: Duration) -> String {
    format!("timed out after {}", humantime::format_duration(limit))
}

/// The first error, or else the first thing that is not known to work.
pub(super) fn reason_to_wait(
    snapshot: &ClusterSnapshot,
    ignored_nodes: &[String],
) -> Option<String> {
    snapshot
        .findings
        .iter()
        .find(|finding| finding.is_error())
        .map(|error| format!("{}: {}", error.about, error.text))
        .or_else(|| still_starting(snapshot))
        .or_else(|| node_down(snapshot, ignored_nodes))
}

/// A Service or a BGP session that does not work, and is too new to count as an error.
pub(super) fn still_starting(snapshot: &ClusterSnapshot) -> Option<String> {
    waiting_service(snapshot).or_else(|| session_down(&snapshot.components))
}

fn waiting_service(snapshot: &ClusterSnapshot) -> Option<String> {
    let service = stalled::waiting_services(
        &snapshot.components,
        &snapshot.assignments,
        &snapshot.findings,
    )
    .into_iter()
    .find(|service| !snapshot.parked.contains_key(&service.key))?;
    let state = if service.ingress.is_empty() {
        "has no IP"
    } else {
        "is not announced"
    };
    Some(format!("Service {} {state} yet", service.key))
}

/// A speaker reports a session that has never been established only after a minute.
fn session_down(components: &Components) -> Option<String> {
    components.speakers().find_map(|speaker| {
        let sessions = &speaker.state.sessions;
        let session = sessions.iter().find(|session| !session.is_up)?;
        Some(format!(
            "the BGP session of {} with {} is not established yet",
            speaker.pod.node, session.peer
        ))
    })
}

/// A pod stays Ready for 40 s or more after its node has gone down, and that is only a warning meanwhile. A speaker that merely cannot be
/// read is no reason to wait, because a firewall may always block its port.
fn node_down(snapshot: &ClusterSnapshot, ignored_nodes: &[String]) -> Option<String> {
    snapshot
        .findings
        .iter()
        .filter(|finding| finding.is(Code::NodeDown))
        .find(|warning| {
            ignored_nodes
                .iter()
                .all(|node| node != warning.about.key.name())
        })
        .map(|warning| format!("{}: {}", warning.about, warning.text))
}

/// A speaker whose pod is being deleted still announces, and may get no successor. That happens if the new DaemonSet does not tolerate the
/// node's taint. The DaemonSet then no longer counts that node, so `kubectl rollout status` has not waited for the pod either.
///
/// The pods of a node that is off remain until the node returns.
pub(super) async fn terminating_speaker(
    observer: &Observer,
    snapshot: &ClusterSnapshot,
    ignored_nodes: &[String],
) -> Option<String> {
    let (deletion_timestamp, pod) = snapshot
        .components
        .speakers()
        .map(|speaker| &speaker.pod)
        .filter(|pod| !snapshot.nodes.is_not_ready(&pod.node))
        .filter(|pod| ignored_nodes.iter().all(|node| **node != *pod.node))
        .filter_map(|pod| Some((pod.deletion_timestamp?, pod)))
        .max_by_key(|(deletion_timestamp, _)| *deletion_timestamp)?;
    let delay = observer.now().await.duration_since(deletion_timestamp);
    (delay <= MAX_DELETION_DELAY).then(|| {
        format!(
            "the speaker's pod {} on {} is being deleted",
            pod.name, pod.node
        )
    })
}
