//! Lists pods for the controller and the speaker, with only the fields that they read.
//!
//! The load balancer's namespace has a pod for each node, and a whole pod takes about 80 KiB once it is decoded.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_compat::names;
use ferrolb_core::view::ObjectKey;
use k8s_openapi::api::core::v1;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Client;
use kube::api::ListParams;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::api::Api;

/// The label in which the pods of a DaemonSet differ during a rollout.
const REVISION: &str = "controller-revision-hash";

#[derive(Debug, Clone, Deserialize)]
#[serde(from = "Fields")]
pub(super) struct Pod {
    pub(super) key: ObjectKey,
    pub(super) uid: Arc<str>,
    pub(super) resource_version: Arc<str>,
    pub(super) created_at: Option<Time>,
    pub(super) owners: Vec<Owner>,
    /// The revision of the pod's DaemonSet.
    pub(super) revision: Option<String>,
    /// Whether a label excludes the pod from the failover for dead nodes.
    pub(super) declines_failover: bool,
    pub(super) node: Option<Arc<str>>,
    pub(super) ip: Option<IpAddr>,
    containers: Vec<Container>,
    pub(super) phase: Phase,
    pub(super) has_restarted: bool,
    pub(super) is_ready: bool,
    /// The reason in the condition `Ready`.
    pub(super) ready_reason: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Pending,
    /// Running or finished.
    Started,
    /// The pod is being deleted.
    Terminating,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub(super) struct Owner {
    pub(super) kind: String,
    name: String,
    uid: String,
}

impl Pod {
    /// The pod's node, if it is a pod of this component (the controller or the speaker).
    pub(super) fn node_of(&self, component: &str) -> Option<Arc<str>> {
        let is_of_component = self
            .containers
            .iter()
            .any(|container| container.name == component);
        self.node.clone().filter(|_| is_of_component)
    }
}

/// The pods in the load balancer's namespace.
pub(super) async fn list(client: &Client, params: &ListParams) -> kube::Result<Vec<Pod>> {
    let pods: Api<v1::Pod> = Api::default_namespaced(client.clone());
    pods.list_as(params).await
}

/// The pods of all namespaces on one node, from the API server's cache.
pub(super) async fn list_on_node(client: &Client, node: &str) -> kube::Result<Vec<Pod>> {
    let pods: Api<v1::Pod> = Api::all(client.clone());
    pods.list_as(&on_node(node)).await
}

/// Selects the pods on one node, from the API server's cache.
pub(super) fn on_node(node: &str) -> ListParams {
    ListParams::default()
        .match_any()
        .fields(&format!("spec.nodeName={node}"))
}

/// The JSON of a pod. Every field may be absent or null. `decode/fields.rs` lists the fields that are read here.
#[derive(Deserialize)]
struct Fields {
    metadata: Option<Metadata>,
    spec: Option<Spec>,
    status: Option<Status>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    namespace: Option<String>,
    name: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    creation_timestamp: Option<Time>,
    deletion_timestamp: Option<IgnoredAny>,
    labels: Option<BTreeMap<String, String>>,
    owner_references: Option<Vec<Owner>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
    containers: Option<Vec<Container>>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Container {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    phase: Option<String>,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    conditions: Option<Vec<Condition>>,
    container_statuses: Option<Vec<ContainerStatus>>,
}

#[derive(Default, Deserialize)]
struct Condition {
    r#type: Option<String>,
    status: Option<String>,
    reason: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerStatus {
    restart_count: Option<i32>,
}

impl From<Fields> for Pod {
    fn from(fields: Fields) -> Self {
        let metadata = fields.metadata.unwrap_or_default();
        let spec = fields.spec.unwrap_or_default();
        let status = fields.status.unwrap_or_default();
        let mut labels = metadata.labels.unwrap_or_default();
        let ready = status
            .conditions
            .into_iter()
            .flatten()
            .find(|condition| condition.r#type.as_deref() == Some("Ready"))
            .unwrap_or_default();
        let phase = if metadata.deletion_timestamp.is_some() {
            Phase::Terminating
        } else if status.phase.as_deref() == Some("Pending") {
            Phase::Pending
        } else {
            Phase::Started
        };
        Self {
            key: ObjectKey::new(
                &metadata.namespace.unwrap_or_default(),
                &metadata.name.unwrap_or_default(),
            ),
            uid: metadata.uid.unwrap_or_default().into(),
            resource_version: metadata.resource_version.unwrap_or_default().into(),
            created_at: metadata.creation_timestamp,
            owners: metadata.owner_references.unwrap_or_default(),
            revision: labels.remove(REVISION),
            declines_failover: labels
                .get(names::LABEL_DEAD_NODE_FAILOVER)
                .is_some_and(|value| value == "false"),
            node: spec
                .node_name
                .filter(|name| !name.is_empty())
                .map(Arc::from),
            ip: status.pod_ip.and_then(|ip| ip.parse().ok()),
            containers: spec.containers.unwrap_or_default(),
            phase,
            has_restarted: status
                .container_statuses
                .iter()
                .flatten()
                .any(|container| container.restart_count > Some(0)),
            is_ready: ready.status.as_deref() == Some("True"),
            ready_reason: ready.reason,
        }
    }
}
