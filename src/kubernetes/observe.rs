//! The connection of a command to a cluster. It reads objects once, without watches. Only [`annotations`] writes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ferrolb_compat::names::{DEFAULT_CONFIG_MAP, LABELS_CONTROL_PLANE};
use ferrolb_core::view::{ObjectKey, ObjectReference};
use http::Request;
use http::header::DATE;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::client::{Caller, Credentials, Server, cannot, describe};
use super::configuration::RESOURCES;
use super::failure::request_failure;
use super::permissions::is_allowed;
use super::{decode, lease};
use crate::http::client as http_client;

mod annotations;
mod changes;
mod daemon_set;
mod discovery;
mod dry_run;
mod pod;
mod speaker_status;

pub use daemon_set::DaemonSet;
pub use dry_run::DryRun;
pub use pod::Pod;
pub(crate) use pod::{HostPorts, why_not_ready};
pub(crate) use speaker_status::SpeakerStatus;

const PAGE_TIMEOUT: Duration = Duration::from_secs(5);

const DEFAULT_VIP_METRICS_PORT: u16 = 7474;

/// Where MetalLB's manifests install it.
pub(crate) const DEFAULT_NAMESPACE: &str = "metallb-system";

pub struct Observer {
    server: Server,
    /// Where the load balancer runs, after [`Observer::find_load_balancer`].
    pub namespace: String,
    /// The flags of kubectl for the same connection, each after a space.
    pub flags: String,
}

impl Observer {
    /// Connects with the credentials and the namespace that kubectl would use, or with those of this pod.
    ///
    /// # Errors
    /// There are no credentials, or the API server does not respond.
    pub async fn connect(
        kubeconfig: Option<&Path>,
        context: Option<&str>,
        namespace: Option<&str>,
    ) -> anyhow::Result<Self> {
        let credentials = Credentials::Kubeconfig {
            path: kubeconfig,
            context,
        };
        let server = Server::connect(credentials, namespace).await?;
        let path = kubeconfig.map(|path| path.display().to_string());
        let kubeconfig = path.map(|path| format!(" --kubeconfig={}", shell_word(&path)));
        let context = context.map(|name| format!(" --context={}", shell_word(name)));
        Ok(Self {
            namespace: server.client.default_namespace().to_owned(),
            server,
            flags: { kubeconfig.into_iter() }.chain(context).collect(),
        })
    }

    /// Connects to a fake server.
    pub fn fake(http: super::client::Http, namespace: &str) -> Self {
        Self {
            server: Server::fake(http, namespace, Caller::Command),
            namespace: namespace.to_owned(),
            flags: String::new(),
        }
    }

    async fn text(&self, path: &str) -> anyhow::Result<String> {
        let request = Request::get(path).body(Vec::new())?;
        let answer = self.server.client.request_text(request).await;
        answer.map_err(|error| request_failure(&error, describe(&error)))
    }

    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Value> {
        Ok(decode::json(&self.text(path).await?)?)
    }

    /// An object, if it can be read, and the current time by the API server's clock.
    pub(crate) async fn get_with_time(&self, path: &str) -> Option<(Value, Timestamp)> {
        let request = Request::get(path).body(Body::empty()).ok()?;
        let (head, body) = self.server.client.send(request).await.ok()?.into_parts();
        let date = head
            .headers
            .get(DATE)
            .filter(|_| head.status.is_success())?;
        let now = DateTimeParser::new().parse_timestamp(date).ok()?;
        let body = body.collect_bytes().await.ok()?;
        let object = decode::json(str::from_utf8(&body).ok()?).ok()?;
        Some((object, now))
    }

    /// The current time by the API server's clock, or by this machine's if the API server does not tell.
    pub(crate) async fn now(&self) -> Timestamp {
        let response = self.get_with_time("/version").await;
        response.map_or_else(Timestamp::now, |(_, now)| now)
    }

    /// The Lease of the controllers with this class, as [`Observer::get_with_time`] returns it.
    pub(crate) async fn lease(&self, class: Option<&str>) -> Option<(Value, Timestamp)> {
        let namespace = &self.namespace;
        for name in lease::names(class) {
            let path = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}");
            if let Some(found) = self.get_with_time(&path).await {
                return Some(found);
            }
        }
        None
    }

    pub(crate) async fn list(&self, path: &str) -> anyhow::Result<Vec<Value>> {
        Ok(match self.get(path).await?["items"].take() {
            Value::Array(items) => items,
            _ => Vec::new(),
        })
    }

    /// # Errors
    /// The API server rejects the request.
    pub async fn pods(&self) -> anyhow::Result<Vec<Pod>> {
        self.pods_in(&self.namespace).await
    }

    /// The controllers and speakers in any namespace.
    pub(crate) async fn pods_in(&self, namespace: &str) -> anyhow::Result<Vec<Pod>> {
        let path = format!("/api/v1/namespaces/{namespace}/pods");
        let pods = self.list(&path).await;
        let pods = pods.with_context(|| format!("cannot list the pods in {namespace}"))?;
        Ok(pods.iter().filter_map(Pod::read).collect())
    }

    /// The last error in the log of a pod, if the account may read it.
    pub async fn last_error(&self, pod: &Pod) -> Option<LoggedError> {
        let (namespace, name, container) = (&pod.namespace, &pod.name, &pod.container);
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/log");
        let path = format!("{path}?container={container}&tailLines=10");
        let log = timeout(PAGE_TIMEOUT, self.text(&path)).await.ok()?.ok()?;
        let lines = log.lines().flat_map(serde_json::from_str::<Value>);
        let line = lines
            .rev()
            .take_while(|line| line["event"] != "connected")
            .filter(|line| line["level"] == "error")
            // An outage of the API server is logged only once, and causes the errors that follow.
            .min_by_key(|line| line["op"] != "apiRequest")?;
        let (what, why) = (line["msg"].as_str()?, line["error"].as_str()?);
        Some(LoggedError {
            text: format!("{what}: {why}"),
            is_about_api_server: line["op"] == "apiRequest",
        })
    }

    /// # Errors
    /// The API server rejects the request.
    pub async fn daemon_sets(&self) -> anyhow::Result<Vec<DaemonSet>> {
        let all = self.list("/apis/apps/v1/daemonsets").await;
        let all = all.context("cannot list the DaemonSets")?;
        let mut is_k3s = false;
        if all.iter().any(daemon_set::has_servicelb_labels) {
            // RKE2 has the same ServiceLB.
            let version = self.version().await.unwrap_or_default();
            is_k3s = version.contains("k3s") || version.contains("rke2");
        }
        Ok(all.iter().map(|one| DaemonSet::read(one, is_k3s)).collect())
    }

    /// Whether RBAC allows a ServiceAccount of the load balancer an operation in this namespace, or with `None` in all namespaces.
    ///
    /// # Errors
    /// The API server rejects the access review.
    pub async fn is_permitted(
        &self,
        account: &str,
        verb: &str,
        resource: &str,
        namespace: Option<&str>,
    ) -> anyhow::Result<bool> {
        let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let accounts = "system:serviceaccounts";
        let spec = json!({
            "user": format!("system:serviceaccount:{}:{account}", self.namespace),
            "groups": [accounts, format!("{accounts}:{}", self.namespace), "system:authenticated"],
            "resourceAttributes": {
                "verb": verb,
                "group": group,
                "resource": resource,
                "subresource": subresource,
                "namespace": namespace.unwrap_or_default(),
            },
        });
        let answer = is_allowed(&self.server, "SubjectAccessReview", spec).await;
        answer.map_err(cannot("check permissions"))
    }

    /// The level of pod security that the namespace enforces.
    ///
    /// # Errors
    /// The API server rejects the request.
    pub async fn pod_security(&self) -> anyhow::Result<Option<String>> {
        let path = format!("/api/v1/namespaces/{}", self.namespace);
        let namespace = self.get(&path).await?;
        let level = &namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"];
        Ok(level.as_str().map(str::to_owned))
    }

    /// # Errors
    /// The API server does not respond.
    pub async fn version(&self) -> anyhow::Result<String> {
        let version = self.server.client.apiserver_version().await?;
        Ok(version.git_version.trim_start_matches('v').to_owned())
    }

    /// Configurations in other namespaces, which have no effect here, as far as this account may look there.
    pub async fn elsewhere(&self) -> Vec<ObjectReference> {
        let resources = RESOURCES
            .map(|(version, kind, plural)| (kind, format!("/apis/metallb.io/{version}/{plural}")));
        let name = format!("metadata.name%3D{DEFAULT_CONFIG_MAP}");
        let config_maps = format!("/api/v1/configmaps?fieldSelector={name}");
        let mut found = Vec::new();
        for (kind, path) in resources.into_iter().chain([("ConfigMap", config_maps)]) {
            let all = self.list(&path).await.unwrap_or_default();
            let is_other = |object: &&Value| {
                let config = object["data"]["config"].as_str().unwrap_or_default();
                object["metadata"]["namespace"] != *self.namespace
                    && (kind != "ConfigMap" || config.contains("address-pools"))
            };
            let others = all.iter().filter(is_other);
            found.extend(others.map(|object| reference(kind, object)));
        }
        found
    }

    /// The pods of `ferrolb vip`, or none if this account may not list them.
    pub async fn vip_pods(&self) -> Vec<Pod> {
        let path = "/api/v1/namespaces/kube-system/pods?labelSelector=app%3Dferrolb-vip";
        let pods = self.list(path).await.unwrap_or_default();
        pods.iter()
            .filter_map(|pod| Pod::with_container(pod, "vip"))
            .map(|pod| {
                let port = pod.flag("metrics-port").and_then(|port| port.parse().ok());
                let port = port.unwrap_or(DEFAULT_VIP_METRICS_PORT);
                Pod { port, ..pod }
            })
            .collect()
    }

    /// The names of the control plane nodes, or none if this account may not list them.
    pub async fn control_plane_nodes(&self) -> BTreeSet<Arc<str>> {
        let mut names = BTreeSet::new();
        for label in LABELS_CONTROL_PLANE {
            let nodes = self
                .list(&format!("/api/v1/nodes?labelSelector={label}"))
                .await;
            names.extend(
                nodes
                    .iter()
                    .flatten()
                    .filter(|node| node["metadata"]["labels"].get(label).is_some())
                    .filter_map(|node| node["metadata"]["name"].as_str().map(Arc::from)),
            );
        }
        names
    }

    /// Fetches an HTTP path of a pod, such as `metrics`, through the API server, or directly from within the cluster.
    ///
    /// # Errors
    /// The pod does not respond, or does not serve this path.
    pub async fn page(&self, pod: &Pod, page: &str) -> anyhow::Result<String> {
        let (namespace, name, port) = (&pod.namespace, &pod.name, pod.port);
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}:{port}/proxy/{page}");
        let read = async {
            match self.text(&path).await {
                Err(_) if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() => {
                    let address = SocketAddr::new(pod.address.parse()?, port);
                    Ok(http_client::get(address, &format!("/{page}")).await?)
                }
                answer => answer,
            }
        };
        timeout(PAGE_TIMEOUT, read).await?
    }
}

/// A line of a pod's log.
pub struct LoggedError {
    pub text: String,
    /// Whether the pod cannot reach the API server.
    pub is_about_api_server: bool,
}

fn reference(kind: &'static str, object: &Value) -> ObjectReference {
    let text = |field| object["metadata"][field].as_str().unwrap_or_default();
    ObjectReference {
        kind,
        key: ObjectKey::new(text("namespace"), text("name")),
        uid: "".into(),
    }
}

/// A text as one word of a shell command, in quotes if it needs them.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_./:@=-".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
