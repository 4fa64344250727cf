//! Tells a first installation from one whose configuration was deleted. A speaker that starts without a configuration checks this once.
//!
//! Services can show IPs in both cases, because a removed load balancer leaves them in the status. After a deletion, older speakers still
//! announce those IPs, and the new speaker must stay unready, so that a rollout stops. Any doubt counts as a deletion.

use k8s_openapi::api::core::v1::Secret;
use kube::api::ListParams;

use super::api::Api;
use super::client::Server;
use super::pods::{self, Phase, Pod};
use crate::process::options::Speaker;

/// The time in which Kubernetes creates all pods of a new DaemonSet. At its default of 20 requests per second, that covers 1,000 nodes.
const CREATION_SECONDS: i64 = 60;

/// How a speaker finds its own pod and those of the other speakers.
#[derive(Clone)]
pub(super) struct SpeakerPods {
    labels: Option<String>,
    node_name: String,
    pod_name: Option<String>,
}

impl SpeakerPods {
    pub(super) fn of(options: &Speaker) -> Self {
        Self {
            labels: options.speaker_labels.clone(),
            node_name: options.node_name.clone(),
            pod_name: options.common.pod_name.clone(),
        }
    }

    /// Whether no controller has stored a configuration in the Secret of this name, and no speaker is older than this one.
    pub(super) async fn is_first_installation(&self, server: &Server, stored: &str) -> bool {
        let operation = "look for older speakers";
        let secrets: Api<Secret> = Api::default_namespaced(server.client.clone());
        let secret = server.ask(operation, || secrets.get_opt(stored)).await;
        if !matches!(secret, Ok(None)) {
            return false;
        }
        // The list bypasses the API server's cache, which may still have this pod's predecessor.
        let params = ListParams {
            label_selector: self.labels.clone(),
            ..ListParams::default()
        };
        let listed = server
            .ask(operation, || pods::list(&server.client, &params))
            .await;
        listed.is_ok_and(|pods| self.has_no_older_speaker(&pods))
    }

    fn has_no_older_speaker(&self, pods: &[Pod]) -> bool {
        let (own, others): (Vec<&Pod>, Vec<&Pod>) = pods
            .iter()
            .filter(|pod| pod.phase != Phase::Terminating)
            .partition(|pod| self.is_own(pod));
        let [own] = own[..] else {
            return false;
        };
        others
            .into_iter()
            // Without memberlist, the chart gives a speaker no labels, so the list has all pods of the namespace.
            .filter(|pod| self.labels.is_some() || pod.owners == own.owners)
            .all(|pod| !may_be_older(pod, own))
    }

    fn is_own(&self, pod: &Pod) -> bool {
        match &self.pod_name {
            Some(name) => pod.key.name() == name,
            None => self.labels.is_some() && pod.node.as_deref() == Some(&self.node_name),
        }
    }
}

/// Readiness does not tell, because the pods of a first installation become Ready one after the other, as their images arrive.
fn may_be_older(other: &Pod, own: &Pod) -> bool {
    let is_created_earlier = own
        .created_at
        .as_ref()
        .zip(other.created_at.as_ref())
        .is_some_and(|(own, other)| own.0.duration_since(other.0).as_secs() > CREATION_SECONDS);
    other.revision != own.revision || is_created_earlier || own.has_restarted
}
