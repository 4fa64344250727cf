//! What is wrong with the installation: why its pods do not run, and settings that they do not read.

use ferrolb_core::reason::{Code, Description, MANUAL};
use ferrolb_core::text::MAX_NAMES;
use ferrolb_core::text::suffix;
use ferrolb_core::view::SETTINGS_KEY;

use super::nodes::Nodes;
use super::{Component, Components, Finding, object};
use crate::kubernetes::{Observer, Pod, shell_word};

mod controllers;
mod refused_pods;

pub(super) use controllers::findings as controller_findings;
pub(crate) use controllers::tolerate_stopped_metallb;

const SEE_POD: &str = "see the Events and the log of the pod";

const CHECK_KUBELET: &str = "check that the node and its kubelet run, with `kubectl describe node`, and then the Events and the log of the pod";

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

/// Why a pod is not ready, and what to do about it. The pod's log is not used without `reads_log`.
async fn why_not_ready(
    observer: &Observer,
    nodes: &Nodes,
    pod: &Pod,
    reads_log: bool,
) -> (String, String) {
    let mut causes: Vec<String> = pod
        .why_not_ready
        .iter()
        .filter(|why| !why.is_empty())
        .cloned()
        .collect();
    let mut advice = if pod.cannot_pull_image() {
        repair_image_pull(observer, pod)
    } else {
        SEE_POD.to_owned()
    };
    if nodes.is_not_ready(&pod.node) {
        causes.insert(0, format!("Node {} is NotReady", pod.node));
        CHECK_KUBELET.clone_into(&mut advice);
    }
    if reads_log && let Some(error) = observer.last_error(pod).await {
        causes.push(format!("its log has the error: {}", error.text));
        if error.is_about_api_server {
            CHECK_API_ACCESS.clone_into(&mut advice);
        }
    }
    (causes.join("; "), advice)
}

/// Kubernetes copies the pull Secrets of a ServiceAccount into a pod only when it creates the pod, and applying the same manifest again
/// creates no pod.
fn repair_image_pull(observer: &Observer, pod: &Pod) -> String {
    format!(
        "correct the image's name, or push the image. If the registry needs a login, add its credentials \
         ({MANUAL}/install.md#a-private-registry), and then run `kubectl{} delete pod -n {} {}`, because only a new pod gets them",
        observer.flags,
        shell_word(&pod.namespace),
        shell_word(&pod.name)
    )
}

/// # Manual: `no-speaker` (installation)
/// Cause: the speaker of a node is not ready or cannot be created, or no speaker runs; the message has the cause from the Node, from the
/// pod's status or log, or why Kubernetes rejects the pods. While other speakers run, a refused pod can go unnoticed: that of a new node
/// before Kubernetes 1.26, and before 1.32 one whose Event was dropped after many others. If the speakers of another DaemonSet have the
/// host ports, the message names both DaemonSets
///
/// Fix: see the pod's Events and log, or the Events of the DaemonSet. With two DaemonSets,
/// [remove the second installation](troubleshooting.md#two-sets-of-speakers). If you need no speakers,
/// [set `controller-only`](install.md#without-speakers)
pub(super) async fn unready_speakers(
    observer: &Observer,
    nodes: &Nodes,
    components: &Components,
) -> Vec<Finding> {
    // Kubernetes marks all pods of a NotReady node. Those that still run have a finding about their node.
    let unready = components
        .speakers()
        .filter(|speaker| !speaker.pod.is_ready)
        .filter(|speaker| !(speaker.is_running() && nodes.is_not_ready(&speaker.pod.node)));
    let mut findings = Vec::new();
    for (index, Component { pod, .. }) in unready.enumerate() {
        let (why, advice) = why_not_ready(observer, nodes, pod, index < MAX_NAMES).await;
        let state = match (&*pod.node, &pod.target_node) {
            ("", Some(node)) => format!("the speaker for {node} is not scheduled"),
            ("", None) => "the speaker is not scheduled on any node".to_owned(),
            (node, _) => format!("the speaker on {node} is not ready"),
        };
        let message = format!("{state}{}", suffix(&why));
        let about = object("Pod", &observer.namespace, &pod.name);
        findings.push(Finding::new(
            about,
            Description::error(Code::NoSpeaker, message, advice),
        ));
    }
    findings.extend(refused_pods::findings(observer, components).await);
    findings
}

/// Why there is no speaker pod at all. `lacks_daemon_set`: the speakers are known not to be installed.
pub(super) async fn missing_speakers(
    observer: &Observer,
    components: &Components,
    lacks_daemon_set: bool,
) -> Vec<Finding> {
    let about = object(
        "DaemonSet",
        &observer.namespace,
        &components.workload("speaker"),
    );
    if lacks_daemon_set {
        let description = Description::error(
            Code::NoSpeaker,
            "no speaker runs, so no address is announced: the DaemonSet does not exist",
            format!(
                "apply FerroLB's manifest or chart again. If your CNI plugin or a static route delivers the traffic instead, set `controller-only: true`: {MANUAL}/install.md#without-speakers"
            ),
        );
        return vec![Finding::new(about, description)];
    }
    let why = refusal(observer, "speaker").await;
    // The level can also be the default of the cluster, as on Talos.
    let level = why
        .split_once("violates PodSecurity \"")
        .and_then(|(_, rest)| rest.split(':').next());
    let rejection = match level {
        Some(level) => Some(refused_by(&observer.namespace, level.to_owned())),
        // Not everyone may read the namespace.
        None => pod_security(observer).await.ok().flatten(),
    };
    let why = if rejection.is_some() { "" } else { &why };
    let message = format!("no speaker runs, so no address is announced{}", suffix(why));
    let description =
        Description::error(Code::NoSpeaker, message, "see the Events of the DaemonSet");
    std::iter::once(Finding::new(about, description))
        .chain(rejection)
        .collect()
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
