//! Finds speaker pods that Kubernetes refuses to create while other speakers still run, as in a rollout of an invalid pod template.
//!
//! A pod is also missing for a moment in every rollout, and an Event outlives its cause, so only both together are an error.
//! A user who may not read DaemonSets or Events gets no finding.

use ferrolb_core::reason::{Code, Description};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::commands::shared::cluster::backends::labels;
use crate::commands::shared::cluster::stalled::timestamp;
use crate::commands::shared::cluster::{Components, Finding, object};
use crate::kubernetes::Observer;

/// The DaemonSet controller retries with a backoff of up to 1000 s, so a refusal that persists has a newer Event than this.
const MAX_EVENT_AGE: SignedDuration = SignedDuration::from_mins(20);

pub(super) async fn findings(observer: &Observer, components: &Components) -> Vec<Finding> {
    let path = format!("/apis/apps/v1/namespaces/{}/daemonsets", observer.namespace);
    let mut findings = Vec::new();
    for daemon_set in observer.list(&path).await.unwrap_or_default() {
        findings.extend(finding(observer, components, &daemon_set).await);
    }
    findings
}

async fn finding(
    observer: &Observer,
    components: &Components,
    daemon_set: &Value,
) -> Option<Finding> {
    let selector = labels(&daemon_set["spec"]["selector"]["matchLabels"]);
    let speakers = components
        .speakers()
        .map(|speaker| &speaker.pod)
        .filter(|pod| {
            selector
                .iter()
                .all(|(key, value)| pod.labels.get(key) == Some(value))
        })
        .count();
    if selector.is_empty() || speakers == 0 {
        return None;
    }
    let count = |field: &str| usize::try_from(daemon_set["status"][field].as_u64()?).ok();
    let desired = count("desiredNumberScheduled")?;
    // Older releases of Kubernetes do not update the status while they fail to create a pod.
    let existing = count("currentNumberScheduled")?.min(speakers);
    if existing >= desired {
        return None;
    }

    let namespace = &observer.namespace;
    let (refused_at, refusal) = recent_refusal(observer, daemon_set).await?;
    // The pods are read again, because a rollout may have created the missing one meanwhile.
    let pods = observer
        .list(&format!("/api/v1/namespaces/{namespace}/pods"))
        .await
        .ok()?;
    let has_created_pod_since = pods
        .iter()
        .map(|pod| &pod["metadata"])
        .filter(|pod| pod["ownerReferences"][0]["uid"] == daemon_set["metadata"]["uid"])
        .filter_map(|pod| timestamp(&pod["creationTimestamp"]))
        .any(|created_at| created_at > refused_at);
    if has_created_pod_since {
        return None;
    }

    let description = Description::error(
        Code::NoSpeaker,
        format!(
            "Kubernetes refuses to create {} of {desired} speaker pods: {refusal}",
            desired - existing
        ),
        "correct the pod template, or the quota or admission policy that the message names. Until then, do not delete the running \
         speakers, because Kubernetes may refuse their replacements too",
    );
    let name = daemon_set["metadata"]["name"].as_str()?;
    Some(Finding::new(
        object("DaemonSet", namespace, name),
        description,
    ))
}

/// The time and the message of the DaemonSet's newest `FailedCreate` Event, unless that is old by the API server's clock.
async fn recent_refusal(observer: &Observer, daemon_set: &Value) -> Option<(Timestamp, String)> {
    let namespace = &observer.namespace;
    let path = format!("/api/v1/namespaces/{namespace}/events?fieldSelector=reason%3DFailedCreate");
    let (events, now) = observer.get_with_time(&path).await?;
    let (time, message) = events["items"]
        .as_array()?
        .iter()
        .filter(|event| event["involvedObject"]["uid"] == daemon_set["metadata"]["uid"])
        .filter_map(|event| {
            Some((
                timestamp(&event["lastTimestamp"])?,
                event["message"].as_str()?,
            ))
        })
        .max()?;
    (now.duration_since(time) <= MAX_EVENT_AGE).then(|| (time, message.to_owned()))
}
