//! Fast failover for pods on dead nodes. Speakers report the nodes that they detect as dead, and a controller marks the pods of such a node
//! NotReady, as Kubernetes would do later. The leader does this or, if the leader was on the dead node, the standby controllers.
//!
//! MetalLB's RBAC permits neither the reports nor the pod updates. With that RBAC, dead nodes are left to Kubernetes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::dead_nodes::{DeadNodes, Endpoint, HoldDowns, Leader, Pod, Services, Slice};
use ferrolb_core::view::{KubernetesEvent, ObjectKey, ObjectReference};
use futures::StreamExt as _;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1;
use k8s_openapi::api::discovery::v1::{Endpoint as SliceEndpoint, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::runtime::watcher::Event;
use kube::{Api, Resource as _, ResourceExt as _};
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch as value};
use tokio::time::{Instant, sleep};

use super::client::status_code;
use super::endpoints::LABEL_SERVICE;
use super::lease::{Role, pod_of_holder};
use super::objects::{self, key, node_of};
use super::watch::{DeletionTracker, Watch};
use super::{Kubernetes, watch};
use crate::cluster::Cluster as _;
use crate::process::system;

mod report;

pub(super) use report::report;

/// Annotation of a speaker's Lease: the nodes that the speaker detects as dead, separated by spaces.
const ANNOTATION: &str = "ferrolb.io/dead-nodes";

/// Annotation of the controllers' Lease: the nodes for which fast failover is suspended and left to Kubernetes.
const HOLD_DOWNS_ANNOTATION: &str = "ferrolb.io/failover-pauses";

/// A speaker's Lease is named with this prefix and the node name. The access rules in `manifests/dead-nodes.yaml` depend on that name.
const PREFIX: &str = "ferrolb-speaker-";

/// Selects the Leases with reports.
const LABEL: (&str, &str) = ("ferrolb.io/reports", "dead-nodes");

/// How often to list our own pods while a speaker reports a dead node. In a large cluster, the list has several megabytes.
const LIST_INTERVAL: Duration = Duration::from_secs(30);

/// The initial and the maximum backoff between checks for a missing RBAC permission.
const PERMISSION_BACKOFF: (Duration, Duration) =
    (Duration::from_secs(10), Duration::from_secs(600));

/// The number of pods that are marked NotReady concurrently.
const WRITES: usize = 32;

/// Kubernetes limits the length of a pod name, but not of the name in an endpoint's `targetRef`. A longer name cannot refer to a pod, and
/// is not kept in memory.
const MAX_POD_NAME: usize = 253;

/// The `reason` in the `Ready` condition of a pod that a controller has marked NotReady.
const MARK: &str = "NodeDead";

/// A speaker, and the nodes that it finds dead.
type Report = (Arc<str>, BTreeSet<Arc<str>>);

/// Reads the dead-node reports. Only changes count, because a report that already existed may come from a speaker that has since died.
#[derive(Default)]
struct Reports {
    versions: BTreeMap<Arc<str>, Option<String>>,
    tracker: DeletionTracker<Arc<str>>,
    has_listed: bool,
}

impl Reports {
    fn handle(&mut self, event: Event<Lease>, reports: &mut Vec<Report>) {
        let speaker = |lease: &Lease| {
            let name = lease.metadata.name.as_deref()?;
            name.strip_prefix(PREFIX).map(Arc::<str>::from)
        };
        for deleted in self.tracker.observe(&event, speaker) {
            self.versions.remove(&deleted);
            reports.push((deleted, BTreeSet::new()));
        }
        self.has_listed |= matches!(event, Event::InitDone);
        if let Event::InitApply(lease) | Event::Apply(lease) = event
            && let Some(speaker) = speaker(&lease)
        {
            let version = lease.resource_version();
            let before = self.versions.insert(speaker.clone(), version.clone());
            if self.has_listed && before != Some(version) {
                let nodes = lease.annotations().get(ANNOTATION);
                let nodes = nodes.map_or("", String::as_str).split(' ');
                reports.push((speaker, nodes.map(Arc::from).collect()));
            }
        }
    }
}

impl Kubernetes {
    /// Marks the pods of dead nodes as not ready while [`Cluster::mark_dead`](crate::cluster::Cluster::mark_dead) is on. `class` is the
    /// `loadBalancerClass` of this controller.
    pub async fn mark_pods_of_dead_nodes(self, class: Option<String>) {
        let permission = json!({"verb": "patch", "resource": "pods", "subresource": "status"});
        let mut refusals = 0;
        let refused = || {
            refusals += 1;
            // Log only the second denial: an API server that has just started has not loaded its RBAC rules yet.
            if refusals == 2 {
                tracing::info!(
                    event = "deadNodesIgnored",
                    "no permission to update pods/status, Kubernetes detects dead nodes by itself"
                );
            }
        };
        self.wait_for_permission(&permission, refused).await;
        let (sender, received) = mpsc::channel(64);
        let server = &self.0.server;
        let config = watch::config().labels(&format!("{}={}", LABEL.0, LABEL.1));
        let leases: Api<Lease> = Api::default_namespaced(server.client.clone());
        let mut reports = Reports::default();
        let handle = |event, changes: &mut Vec<Report>| reports.handle(event, changes);
        let watch = Watch::new(server, leases, config);
        let services = value::Sender::default();
        let marker = Marker {
            kubernetes: &self,
            class,
            services: &services,
            state: DeadNodes::default(),
            controllers: BTreeMap::new(),
            listed_at: None,
        };
        tokio::join!(
            watch.send(&sender, handle),
            self.watch_services_of_pods(&services),
            marker.run(received)
        );
    }

    /// Keeps `services` up to date, if this account may read EndpointSlices.
    async fn watch_services_of_pods(&self, services: &value::Sender<Services>) {
        let mut is_on = self.0.marks_dead.subscribe();
        let _ = is_on.wait_for(|is_on| *is_on).await;
        let permission =
            json!({"verb": "watch", "group": "discovery.k8s.io", "resource": "endpointslices"});
        let mut denials = 0;
        let forbidden = || {
            denials += 1;
            // An API server that has just started denies everything once.
            if denials == 2 {
                tracing::warn!(
                    event = "endpointSlicesIgnored",
                    "no permission to watch endpointslices, not marking the pods of dead nodes: apply dead-nodes.yaml of this release"
                );
            }
        };
        self.wait_for_permission(&permission, forbidden).await;
        let slices: Api<EndpointSlice> = Api::all(self.0.server.client.clone());
        // A single one can have a megabyte.
        let config = watch::config().page_size(100);
        let mut watch = Watch::new(&self.0.server, slices, config);
        let mut listed = BTreeMap::new();
        loop {
            match watch.next().await {
                Ok(event) => handle_slices(event, &mut listed, services),
                // The permission was revoked, or Kubernetes serves only older API versions of EndpointSlices.
                Err(_) => {
                    services.send_replace(Services::Unknown);
                    watch.list_again();
                }
            }
        }
    }

    /// Waits until this ServiceAccount has an RBAC permission. Calls `refused` after each denial.
    async fn wait_for_permission(&self, attributes: &Value, mut refused: impl FnMut()) {
        let mut pause = PERMISSION_BACKOFF.0;
        loop {
            match self.is_permitted(attributes.clone()).await {
                Ok(true) => return,
                Ok(false) => refused(),
                Err(_) => {}
            }
            sleep(pause).await;
            pause = (2 * pause).min(PERMISSION_BACKOFF.1);
        }
    }

    async fn mark(&self, pod: Pod, node: Arc<str>) -> (Pod, kube::Result<()>) {
        // The patch is conditional on the version: a newer one may come from the kubelet, which means that the node is alive.
        let metadata = json!({"uid": &*pod.uid, "resourceVersion": &*pod.resource_version});
        let condition = json!({
            "type": "Ready",
            "status": "False",
            "reason": MARK,
            "message": format!("FerroLB: the other nodes cannot reach {node}"),
            "lastTransitionTime": Time(system::time()),
        });
        let patch = json!({"metadata": metadata, "status": {"conditions": [condition]}});
        let (name, patch) = (pod.key.name(), Patch::Strategic(patch));
        let client = self.0.server.client.clone();
        let api: Api<v1::Pod> = Api::namespaced(client, pod.key.namespace());
        let params = PatchParams::default();
        let written = api.patch_status(name, &params, &patch).await;
        (pod, written.map(drop))
    }

    /// Tells the other controllers which nodes are left to Kubernetes.
    async fn store_hold_downs(&self, mut lease: Lease, hold_downs: &HoldDowns) -> kube::Result<()> {
        let text = serde_json::to_string(hold_downs).map_err(kube::Error::SerdeError)?;
        lease
            .annotations_mut()
            .insert(HOLD_DOWNS_ANNOTATION.to_owned(), text);
        let (name, params) = (lease.name_any(), PostParams::default());
        let leases: Api<Lease> = Api::default_namespaced(self.0.server.client.clone());
        match leases.replace(&name, &params, &lease).await {
            // The Lease was renewed in the meantime. The next check stores the annotation.
            Err(error) if status_code(&error) == Some(409) => Ok(()),
            stored => stored.map(drop),
        }
    }

    fn record_dead(&self, node: &Arc<str>) {
        tracing::warn!(
            event = "nodeDead",
            %node,
            "other nodes cannot reach a node, marking its pods as not ready"
        );
        self.record(KubernetesEvent {
            // The same object reference as in the kubelet's Events about a Node.
            about: ObjectReference {
                kind: "Node",
                key: ObjectKey::new("", node),
                uid: node.clone(),
            },
            warning: true,
            reason: "NodeDead",
            message: "the other nodes cannot reach this node, so its pods were marked as not ready"
                .to_owned(),
        });
    }
}

/// Decides which nodes' pods to mark NotReady.
struct Marker<'a> {
    kubernetes: &'a Kubernetes,
    class: Option<String>,
    services: &'a value::Sender<Services>,
    state: DeadNodes,
    /// The nodes of the controllers, by the names of their pods.
    controllers: BTreeMap<String, Arc<str>>,
    /// When our own pods were listed.
    listed_at: Option<Instant>,
}

impl Marker<'_> {
    async fn run(mut self, mut reports: mpsc::Receiver<Report>) {
        let mut is_on = self.kubernetes.0.marks_dead.subscribe();
        let mut role = self.kubernetes.role();
        loop {
            let pause = self.state.next_check(Instant::now().into_std());
            let pause = pause.filter(|_| self.may_decide());
            let report = tokio::select! {
                biased;
                report = reports.recv() => match report {
                    Some(report) => Some(report),
                    None => return,
                },
                Ok(()) = is_on.changed() => None,
                Ok(()) = role.changed() => None,
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => None,
            };
            let now = Instant::now().into_std();
            let more = std::iter::from_fn(|| reports.try_recv().ok());
            for (speaker, dead) in report.into_iter().chain(more) {
                self.state.report(now, speaker, dead);
            }
            if !self.may_decide() {
                self.state.stop();
            } else if self.state.next_check(now).is_some()
                && let Err(error) = self.check().await
            {
                let server = &self.kubernetes.0.server;
                server.log_rejection("mark the pods of a dead node as not ready", &error);
            }
        }
    }

    fn may_decide(&self) -> bool {
        let role = *self.kubernetes.0.role.borrow();
        // A leader that may not write has lost its connection to the API server.
        *self.kubernetes.0.marks_dead.borrow() && (role == Role::Follower || role.may_write())
    }

    async fn check(&mut self) -> kube::Result<()> {
        let kubernetes = self.kubernetes;
        if { self.listed_at }.is_none_or(|at| at.elapsed() >= LIST_INTERVAL) {
            self.list_programs().await?;
        }
        let lease = kubernetes.common_lease(self.class.as_deref()).await?;
        let holder = lease.as_ref().and_then(pod_of_holder);
        let spec = lease.as_ref().and_then(|lease| lease.spec.as_ref());
        let renewed = spec.and_then(|spec| spec.renew_time.as_ref());
        let leader = Leader {
            is_self: *kubernetes.0.role.borrow() != Role::Follower,
            node: holder.and_then(|pod| self.controllers.get(pod).cloned()),
            renewed: renewed.map_or(0, |MicroTime(time)| time.as_microsecond()),
        };
        let time = u64::try_from(system::time().as_second()).unwrap_or_default();
        self.state
            .observe(time, leader, lease.as_ref().map(hold_downs));
        let result = match self.state.current(Instant::now().into_std()) {
            Some(node) => self.compare(&node).await,
            None => Ok(()),
        };
        match lease {
            Some(lease) if hold_downs(&lease) != *self.state.hold_downs() => {
                let stored = kubernetes
                    .store_hold_downs(lease, self.state.hold_downs())
                    .await;
                result.and(stored)
            }
            _ => result,
        }
    }

    /// Finds out which nodes should have a speaker, and where the controllers run.
    async fn list_programs(&mut self) -> kube::Result<()> {
        let client = self.kubernetes.0.server.client.clone();
        let ours: Api<v1::Pod> = Api::default_namespaced(client);
        // `match_any` lets the API server respond from its cache.
        let ours = ours.list(&ListParams::default().match_any()).await?;
        let speakers = ours.iter().filter_map(|pod| node_of(pod, "speaker"));
        self.state.set_speakers(speakers);
        let controller =
            |pod: &v1::Pod| Some((pod.meta().name.clone()?, node_of(pod, "controller")?));
        self.controllers = ours.iter().filter_map(controller).collect();
        self.listed_at = Some(Instant::now());
        Ok(())
    }

    /// Marks the pods of a dead node NotReady if they are still Ready.
    async fn compare(&mut self, node: &Arc<str>) -> kube::Result<()> {
        let kubernetes = self.kubernetes;
        let nodes: Api<v1::Node> = Api::all(kubernetes.0.server.client.clone());
        let pods: Api<v1::Pod> = Api::all(kubernetes.0.server.client.clone());
        let here = ListParams::default().match_any();
        let here = here.fields(&format!("spec.nodeName={node}"));
        let (found, pods) = tokio::join!(nodes.get_opt(node), pods.list(&here));
        let is_ready = found?.is_some_and(|node| objects::node(node).ready);
        let pods: Vec<Pod> = pods?.iter().map(|pod| objects::pod(pod, MARK)).collect();
        let now = Instant::now().into_std();
        let to_mark = self
            .state
            .check(now, is_ready, &pods, &self.services.borrow());
        let mark = |pod| kubernetes.mark(pod, node.clone());
        let writes = to_mark.into_iter().map(mark);
        let mut writes = futures::stream::iter(writes).buffer_unordered(WRITES);
        let mut has_marked = pods.iter().any(|pod| pod.is_marked);
        let mut result = Ok(());
        while let Some((pod, written)) = writes.next().await {
            match written {
                Ok(()) => {
                    self.state.marked(&pod);
                    if !std::mem::replace(&mut has_marked, true) {
                        kubernetes.record_dead(node);
                    }
                }
                // The pod was deleted or has changed. The next comparison sees its new state.
                Err(error) if matches!(status_code(&error), Some(404 | 409)) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }
}

/// Applies a watch event. A relist replaces the cached EndpointSlices only when it is complete.
fn handle_slices(
    event: Event<EndpointSlice>,
    listed: &mut BTreeMap<ObjectKey, Slice>,
    services: &value::Sender<Services>,
) {
    match event {
        Event::Init => listed.clear(),
        Event::InitApply(slice) => {
            listed.extend(read_slice(&slice).map(|read| (key(&slice), read)))
        }
        Event::InitDone => {
            services.send_replace(Services::Known(std::mem::take(listed)));
            system::release_memory();
        }
        Event::Apply(slice) => services.send_modify(|all| all.set(key(&slice), read_slice(&slice))),
        Event::Delete(slice) => services.send_modify(|all| all.set(key(&slice), None)),
    }
}

/// The pods in an EndpointSlice. User-managed slices can contain addresses that are not pods, which marking pods NotReady does not affect.
fn read_slice(slice: &EndpointSlice) -> Option<Slice> {
    let service = slice.labels().get(LABEL_SERVICE)?;
    let service = ObjectKey::new(key(slice).namespace(), service);
    let pod = |endpoint: &SliceEndpoint| {
        let target = endpoint.target_ref.as_ref()?;
        let name = target
            .name
            .as_deref()
            .filter(|name| target.kind.as_deref() == Some("Pod") && name.len() <= MAX_POD_NAME)?;
        let conditions = endpoint.conditions.clone().unwrap_or_default();
        Some(Endpoint {
            pod: name.into(),
            node: endpoint.node_name.as_deref()?.into(),
            // With `publishNotReadyAddresses`, every endpoint is `ready`, but `serving` still shows the pod's real state.
            is_ready: conditions.ready != Some(false)
                && conditions.serving != Some(false)
                && conditions.terminating != Some(true),
        })
    };
    let endpoints = slice.endpoints.iter().filter_map(pod).collect();
    Some(Slice { service, endpoints })
}

/// The suspensions of fast failover that are stored in the controllers' Lease.
fn hold_downs(lease: &Lease) -> HoldDowns {
    let text = lease.annotations().get(HOLD_DOWNS_ANNOTATION);
    text.and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests;
