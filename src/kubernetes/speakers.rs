//! The speakers' pods: which nodes have a ready one, and which addresses gossip should join.
//!
//! MetalLB 0.12's RBAC allows listing pods, not watching them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ferrolb_protocols::memberlist::Status;
use futures::AsyncReadExt as _;
use http::HeaderValue;
use http::header::ACCEPT;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ListParams, ObjectList};
use kube::core::Request;
use kube::{Client, Resource as _};
use serde::de::Error as _;
use tokio::sync::watch as value;
use tokio::time::Instant;

use super::{Tasks, objects, protobuf};
use crate::cluster::{Change, Kind};

/// Without gossip, this list is the only way to detect a failed speaker.
const INTERVAL: Duration = Duration::from_secs(2);

/// Upstream's interval. With gossip the list is only needed to find members after a partition.
const INTERVAL_WITH_GOSSIP: Duration = Duration::from_secs(300);

/// Reports the speakers, once if there are no labels to select them by.
pub(super) async fn run(
    tasks: Tasks,
    labels: Option<String>,
    gossip: Option<value::Receiver<Status>>,
) {
    let (server, changes) = (&tasks.server, &tasks.sender);
    let gossip_works = || {
        let status = gossip.as_ref().map(|status| status.borrow());
        matches!(status.as_deref(), Some(Status::Members(_)))
    };
    // From the API server's cache, because many speakers send this request often.
    let params = labels.map(|labels| ListParams::default().labels(&labels).match_any());
    let mut reported = None;
    loop {
        let listed_at = Instant::now();
        let found = match &params {
            None => None,
            Some(params) => {
                let listed = server
                    .ask("list pods", || list(&server.client, params))
                    .await;
                if let Err(error) = &listed {
                    server.log_rejection("list pods", error);
                }
                listed.ok().map(|pods| nodes_and_addresses(&pods))
            }
        };
        // Keep the last reported speakers if RBAC forbids the list.
        let is_new = found.is_some() && reported.as_ref() != Some(&found);
        if is_new || reported.is_none() {
            let (nodes, addresses) = found.clone().unzip();
            let _ = changes.send(Change::Speakers(nodes)).await;
            let _ = changes.send(Change::SpeakerAddresses(addresses)).await;
            if reported.replace(found).is_none() {
                let _ = changes.send(Change::Synced(Kind::Speakers)).await;
            }
        }
        if params.is_none() {
            return;
        }
        tokio::time::sleep(INTERVAL).await;
        while gossip_works() && listed_at.elapsed() < INTERVAL_WITH_GOSSIP {
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// The fields of a speaker's pod that matter, from either encoding of the list.
struct SpeakerPod {
    node: String,
    ip: Option<IpAddr>,
    is_ready: bool,
    is_terminating: bool,
}

impl From<protobuf::Pod> for SpeakerPod {
    fn from(pod: protobuf::Pod) -> Self {
        let mut conditions = pod.status.conditions.iter();
        Self {
            is_ready: conditions
                .any(|condition| condition.kind == "Ready" && condition.status == "True"),
            is_terminating: pod.metadata.deletion_timestamp.is_some(),
            node: pod.spec.node_name,
            ip: pod.status.pod_ip.parse().ok(),
        }
    }
}

impl From<Pod> for SpeakerPod {
    fn from(pod: Pod) -> Self {
        Self {
            is_ready: objects::ready(&pod).is_some_and(|condition| condition.status == "True"),
            is_terminating: pod.metadata.deletion_timestamp.is_some(),
            node: pod.spec.and_then(|spec| spec.node_name).unwrap_or_default(),
            ip: pod.status.and_then(|status| status.pod_ip?.parse().ok()),
        }
    }
}

/// Lists pods in the client's namespace. kube's own `Api::list` supports only JSON.
async fn list(client: &Client, params: &ListParams) -> kube::Result<Vec<SpeakerPod>> {
    let path = Pod::url_path(&(), Some(client.default_namespace()));
    let mut request = Request::new(path)
        .list(params)
        .map_err(kube::Error::BuildRequest)?;
    let types = HeaderValue::from_static(protobuf::ACCEPTED_TYPES);
    request.headers_mut().insert(ACCEPT, types);
    let mut body = Vec::new();
    let mut response = std::pin::pin!(client.request_stream(request).await?);
    response
        .read_to_end(&mut body)
        .await
        .map_err(kube::Error::ReadEvents)?;
    decode(&body.into()).map_err(kube::Error::SerdeError)
}

fn decode(body: &Bytes) -> serde_json::Result<Vec<SpeakerPod>> {
    if let Some(list) = protobuf::decode::<protobuf::PodList>(body) {
        let list = list.map_err(serde_json::Error::custom)?;
        return Ok(list.items.into_iter().map(SpeakerPod::from).collect());
    }
    let list: ObjectList<Pod> = serde_json::from_slice(body)?;
    Ok(list.into_iter().map(SpeakerPod::from).collect())
}

/// The nodes of the speaker pods that are ready, and the addresses of all speaker pods.
fn nodes_and_addresses(pods: &[SpeakerPod]) -> (BTreeSet<Arc<str>>, BTreeSet<IpAddr>) {
    let running = pods.iter().filter(|pod| !pod.is_terminating);
    let ready_nodes = running
        .clone()
        .filter(|pod| pod.is_ready && !pod.node.is_empty())
        .map(|pod| pod.node.as_str().into())
        .collect();
    (ready_nodes, running.filter_map(|pod| pod.ip).collect())
}
