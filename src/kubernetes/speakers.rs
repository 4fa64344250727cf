//! The speakers' pods: which nodes have a ready one, and which addresses gossip should join.
//!
//! MetalLB 0.12's RBAC allows listing pods, not watching them.

use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::view::SpeakerPods;
use ferrolb_protocols::memberlist::Status;
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use tokio::sync::watch as value;
use tokio::time::{Instant, timeout};

use super::Tasks;
use super::api::Api;
use super::client::{Server, is_connect_error, status_code};
use super::pods::{self, Phase, Pod};
use crate::cluster::{Change, Kind};
use crate::process::options::Speaker;

/// Without gossip, this list is the only way to detect a failed speaker.
const INTERVAL: Duration = Duration::from_secs(2);

/// MetalLB's interval. With gossip the list is only needed to find members after a partition.
const INTERVAL_WITH_GOSSIP: Duration = Duration::from_secs(300);

/// How often a speaker that stops tries to read its pod, and the pause in between. A single request can fail, for example on a
/// connection that has just been closed.
const POD_ATTEMPTS: u32 = 3;
const POD_RETRY: Duration = Duration::from_millis(50);

/// Reports the speakers, once if there are no labels to select them by.
pub(super) async fn run(
    tasks: Tasks,
    labels: Option<String>,
    gossip: Option<value::Receiver<Status>>,
) {
    let (server, changes) = (&tasks.server, &tasks.sender);
    let started_at = Instant::now();
    // From the API server's cache, because many speakers send this request often.
    let params = labels.map(|labels| ListParams::default().labels(&labels).match_any());
    let mut reported = None;
    let mut has_only_failed_joins = false;
    loop {
        let listed_at = Instant::now();
        let mut starting = Vec::new();
        let found = match &params {
            None => None,
            Some(params) => {
                let listed = server
                    .ask("list pods", || pods::list(&server.client, params))
                    .await;
                if let Err(error) = &listed {
                    server.log_rejection("list pods", error);
                }
                listed.ok().map(|pods| {
                    starting = nodes_without_address(&pods);
                    speaker_pods(&pods)
                })
            }
        };
        // Keep the last reported speakers if RBAC forbids the list.
        let is_new = found.is_some() && reported.as_ref() != Some(&found);
        if is_new || reported.is_none() {
            let _ = changes.send(Change::Speakers(found.clone())).await;
            if reported.replace(found).is_none() {
                let _ = changes.send(Change::Synced(Kind::Speakers)).await;
            }
        }
        if params.is_none() {
            return;
        }
        let mut interval = || {
            let status = gossip.as_ref().map(|status| status.borrow());
            has_only_failed_joins = match status.as_deref() {
                Some(Status::Isolated) => true,
                Some(Status::Members(members)) if members.len() > 1 => false,
                _ => has_only_failed_joins,
            };
            // An isolated speaker becomes the only member while no other pod is listed. If that pod returns, its speaker cannot join this
            // one either, and both announce its IPs until the next list.
            if has_only_failed_joins {
                return INTERVAL;
            }
            list_interval(status.as_deref(), &starting, listed_at - started_at)
        };
        tokio::time::sleep(INTERVAL).await;
        while listed_at.elapsed() < interval() {
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// The time between a list and the next one. `starting` are the nodes whose pods had no IP in that list, and `uptime` is this speaker's
/// age at that time.
fn list_interval(gossip: Option<&Status>, starting: &[Arc<str>], uptime: Duration) -> Duration {
    let Some(Status::Members(members)) = gossip else {
        return INTERVAL;
    };
    if starting.iter().all(|node| members.contains_key(&**node)) {
        return INTERVAL_WITH_GOSSIP;
    }
    // Speakers that start together can all list before the kubelets have reported any IP. Each would then announce every IP.
    // The interval doubles with each list, because a pod on a dead node never gets an IP.
    uptime.clamp(INTERVAL, INTERVAL_WITH_GOSSIP)
}

/// Selects this speaker's pod. MetalLB 0.12's manifests give a speaker only the labels, and a chart without memberlist only the pod's name.
pub(super) fn own_pod_selector(options: &Speaker) -> Option<ListParams> {
    let all = ListParams::default();
    Some(match &options.speaker_labels {
        Some(labels) => all
            .labels(labels)
            .fields(&format!("spec.nodeName={}", options.node_name)),
        None => all.fields(&format!(
            "metadata.name={}",
            options.common.pod_name.as_ref()?
        )),
    })
}

/// Whether this speaker's pod exists and is not being deleted. The list bypasses the API server's cache, which may lack the deletion.
///
/// An API server that is down has not just deleted the pod, and often shuts down together with this node. One that throttles still works.
pub(super) async fn pod_stays(server: &Server, own_pod: &ListParams) -> bool {
    // A pending pod is the successor of one that was deleted by force.
    let stays = |pod: &Pod| pod.phase == Phase::Started;
    for attempt in 0..POD_ATTEMPTS {
        if attempt > 0 {
            tokio::time::sleep(POD_RETRY).await;
        }
        match pods::list(&server.client, own_pod).await {
            Ok(pods) => return !pods.is_empty() && pods.iter().all(stays),
            Err(error) if status_code(&error).is_some_and(|code| code < 500) => return false,
            // The client has already made several attempts to connect, which leaves no time for more.
            Err(error) if is_connect_error(&error) => return true,
            Err(_) => {}
        }
    }
    true
}

/// Whether the Node of a departed speaker is deleted. The speaker repeats the request, so an error needs no retry.
pub(super) async fn is_node_gone(server: &Server, name: &str) -> bool {
    // The name comes from gossip, and becomes a part of the URL.
    if !name
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
    {
        return false;
    }
    let nodes: Api<Node> = Api::all(server.client.clone());
    let result = timeout(INTERVAL, nodes.get(name)).await;
    matches!(result, Ok(Err(error)) if status_code(&error) == Some(404))
}

/// The nodes of the speaker pods whose IP the kubelet has not reported yet.
fn nodes_without_address(pods: &[Pod]) -> Vec<Arc<str>> {
    pods.iter()
        .filter(|pod| pod.phase != Phase::Terminating && pod.ip.is_none())
        .filter_map(|pod| pod.node.clone())
        .collect()
}

fn speaker_pods(pods: &[Pod]) -> SpeakerPods {
    let running = pods.iter().filter(|pod| pod.phase != Phase::Terminating);
    let ready = running
        .clone()
        .filter(|pod| pod.is_ready)
        .filter_map(|pod| pod.node.clone())
        .collect();
    let ips = running
        .filter_map(|pod| pod.node.clone().zip(pod.ip))
        .collect();
    SpeakerPods { ready, ips }
}
