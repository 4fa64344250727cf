//! What is wrong with the installation: why its pods do not run, and settings that they do not read.

use ferrolb_core::reason::{Code, Description};
use ferrolb_core::text::MAX_NAMES;
use ferrolb_core::text::suffix;
use ferrolb_core::view::SETTINGS_KEY;

use super::{Components, Finding, object};
use crate::kubernetes::{Observer, Pod};

const SEE_POD: &str = "see the Events and the log of the pod";

pub(super) const CHECK_API_ACCESS: &str = "check the way to the Service default/kubernetes: NetworkPolicies in the pod's namespace (egress to the API server's port), and kube-proxy, the pod network and the firewall of its node";

/// The message with which Kubernetes rejects the creation of a component's pods, or an empty string.
pub(super) async fn refusal(observer: &Observer, program: &str) -> String {
    let namespace = &observer.namespace;
    let path = format!("/api/v1/namespaces/{namespace}/events?fieldSelector=reason%3DFailedCreate");
    // Not every user may read Events.
    let events = observer.list(&path).await.unwrap_or_default();
    let ours = events.iter().filter(|event| {
        let name = event["involvedObject"]["name"].as_str();
        name.is_some_and(|name| name.contains(program))
    });
    let newest = ours.max_by_key(|event| event["lastTimestamp"].as_str());
    let message = newest.and_then(|event| event["message"].as_str());
    message.unwrap_or_default().to_owned()
}

/// Why a pod is not ready, and what to do about it. Only the pod's status is used without `reads_log`.
async fn why_not_ready(observer: &Observer, pod: &Pod, reads_log: bool) -> (String, &'static str) {
    let state = pod.why_not_ready.clone().unwrap_or_default();
    let error = if reads_log {
        observer.last_error(pod).await
    } else {
        None
    };
    let Some(error) = error else {
        return (state, SEE_POD);
    };
    let advice = if error.is_about_api_server {
        CHECK_API_ACCESS
    } else {
        SEE_POD
    };
    (
        format!("{state}; its log ends with: {}", error.text),
        advice,
    )
}

/// `needs_speakers` says whether the absence of speakers is a problem.
///
/// # Manual: `no-controller` (installation)
/// Cause: no controller pod is ready, or none renews the Lease; the message has the cause from the pod's status or log
///
/// Fix: see the pod's Events and log
///
/// # Manual: `no-speaker` (installation)
/// Cause: the speaker of a node is not ready, or no speaker runs; the message has the cause from the pod's status or log, or why
/// Kubernetes rejects the pods
///
/// Fix: see the pod's Events and log
pub(super) async fn missing_components(
    observer: &Observer,
    components: &Components,
    needs_speakers: bool,
) -> Vec<Finding> {
    let mut problems = Vec::new();
    let mut add = |kind, name: &str, description| {
        problems.push(Finding::new(
            object(kind, &observer.namespace, name),
            description,
        ));
    };
    if !components
        .controllers()
        .any(|controller| controller.pod.is_ready)
    {
        let (why, advice) = match components.controllers().next() {
            Some(controller) => why_not_ready(observer, &controller.pod, true).await,
            None => (refusal(observer, "controller").await, SEE_POD),
        };
        let message = format!(
            "no controller is ready, so no Service gets an address{}",
            suffix(&why)
        );
        add(
            "Deployment",
            &components.workload("controller"),
            Description::error(Code::NoController, message, advice),
        );
    }
    let waiting = components
        .speakers()
        .map(|speaker| &speaker.pod)
        .filter(|pod| !pod.is_ready);
    for (index, pod) in waiting.enumerate() {
        let (why, advice) = why_not_ready(observer, pod, index < MAX_NAMES).await;
        let message = format!("the speaker on {} is not ready{}", pod.node, suffix(&why));
        add(
            "Pod",
            &pod.name,
            Description::error(Code::NoSpeaker, message, advice),
        );
    }
    if needs_speakers && components.speakers().next().is_none() {
        let why = refusal(observer, "speaker").await;
        // The level can also be the default of the cluster, as on Talos.
        let level = why.split_once("violates PodSecurity \"");
        let level = level.and_then(|(_, rest)| rest.split(':').next());
        let refusal = match level {
            Some(level) => Some(refused_by(&observer.namespace, level.to_owned())),
            // Not everyone may read the namespace.
            None => pod_security(observer).await.ok().flatten(),
        };
        let why = if refusal.is_some() {
            String::new()
        } else {
            why
        };
        let message = format!(
            "no speaker runs, so no address is announced{}",
            suffix(&why)
        );
        add(
            "DaemonSet",
            &components.workload("speaker"),
            Description::error(Code::NoSpeaker, message, "see the Events of the DaemonSet"),
        );
        problems.extend(refusal);
    }
    problems
}

/// The ConfigMaps of the namespace with settings that no pod reads. `active` is the name of the one that this installation reads.
///
/// # Manual: `not-read` (installation)
/// Cause: a ConfigMap in FerroLB's namespace has the key `ferrolb`, but no pod reads that ConfigMap
///
/// Fix: move the settings to the ConfigMap that the message names, or to the Helm value `settings`
pub(super) async fn unread_settings(
    observer: &Observer,
    components: &Components,
    active: &str,
) -> Vec<Finding> {
    let description = Description::warning(
        Code::NotRead,
        format!(
            "the settings in its key `{SETTINGS_KEY}` have no effect, because FerroLB reads the ConfigMap {active}"
        ),
        format!(
            "move them to the ConfigMap {active}, or to the value `settings` if Helm manages that ConfigMap"
        ),
    );
    let path = format!("/api/v1/namespaces/{}/configmaps", observer.namespace);
    // RBAC may permit only single ConfigMaps.
    let config_maps = observer.list(&path).await.unwrap_or_default();
    config_maps
        .iter()
        .filter(|config_map| config_map["data"][SETTINGS_KEY].is_string())
        .filter_map(|config_map| config_map["metadata"]["name"].as_str())
        .filter(|name| {
            components
                .iter()
                .all(|component| component.pod.config_map() != *name)
        })
        .map(|name| {
            Finding::new(
                object("ConfigMap", &observer.namespace, name),
                description.clone(),
            )
        })
        .collect()
}

/// Whether the namespace's Pod Security level rejects the speaker pods.
pub(crate) async fn pod_security(observer: &Observer) -> anyhow::Result<Option<Finding>> {
    let level = observer.pod_security().await?;
    let level = level.filter(|level| level != "privileged");
    Ok(level.map(|level| refused_by(&observer.namespace, level)))
}

/// # Manual: `pod-security` (installation)
/// Cause: the namespace, or the default of the cluster, enforces a Pod Security level that rejects the speaker pods
///
/// Fix: label the namespace `pod-security.kubernetes.io/enforce=privileged`
fn refused_by(namespace: &str, level: String) -> Finding {
    let description = Description::error(
        Code::PodSecurity,
        format!("pod security {level:?} refuses the speakers, which use the network of the host"),
        "label the namespace pod-security.kubernetes.io/enforce=privileged",
    );
    Finding::new(object("Namespace", "", namespace), description)
}
