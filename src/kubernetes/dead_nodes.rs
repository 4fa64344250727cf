//! Fast failover for pods on dead nodes. Speakers report the nodes that they detect as dead, and a controller marks the pods of such a node
//! NotReady, as Kubernetes would do later. The leader does this or, if the leader was on the dead node, the standby controllers.
//!
//! MetalLB's RBAC permits neither the reports nor the pod updates. With that RBAC, dead nodes are left to Kubernetes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::controller::dead_nodes::{DeadNodes, HoldDowns, Leader, Pod, Services};
use ferrolb_core::view::{KubernetesEvent, ObjectKey, ObjectReference};
use futures::StreamExt as _;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use kube::ResourceExt as _;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::runtime::watcher::Event;
use serde_json::json;
use tokio::sync::{mpsc, watch as value};
use tokio::time::{Instant, sleep};

use super::api::Api;
use super::client::{Server, status_code};
use super::lease::{self, Role, pod_of_holder};
use super::retry::{Backoff, Limits};
use super::watch::{DeletionTracker, Watch};
use super::{Kubernetes, objects, pods, watch};
use crate::cluster::Cluster as _;
use crate::process::system;

mod report;
mod slices;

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

/// The backoff after a failed check. It stays short, because Kubernetes itself takes over after 40 s.
const BACKOFF: Limits = Limits::new(Duration::from_millis(100), Duration::from_secs(2));

/// The number of pods or EndpointSlices that are written concurrently.
const WRITES: usize = 32;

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
        let report_missing = || {
            tracing::info!(
                event = "deadNodesIgnored",
                "no permission to update pods/status, Kubernetes detects dead nodes by itself"
            );
        };
        self.wait_for_permission(&permission, report_missing).await;
        let mut is_on = self.0.marks_dead.subscribe();
        while is_on.wait_for(|is_on| *is_on).await.is_ok() {
            tokio::select! {
                biased;
                _ = is_on.wait_for(|is_on| !*is_on) => {}
                () = self.follow_reports(class.as_deref()) => return,
            }
        }
    }

    /// Watches the speakers' reports and acts on them. Dropping the future closes the watches, and with them the frequent pings.
    async fn follow_reports(&self, class: Option<&str>) {
        let (sender, received) = mpsc::channel(64);
        let server = &self.0.server.for_failover();
        let config = watch::config().labels(&format!("{}={}", LABEL.0, LABEL.1));
        let leases: Api<Lease> = Api::default_namespaced(server.client.clone());
        let mut reports = Reports::default();
        let handle = |event, changes: &mut Vec<Report>| reports.handle(event, changes);
        let watch = Watch::new(server, leases, config);
        let services = value::Sender::default();
        let marker = Marker {
            kubernetes: self,
            server,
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
    server: &'a Server,
    class: Option<&'a str>,
    services: &'a value::Sender<Services>,
    state: DeadNodes,
    /// The nodes of the controllers, by the names of their pods.
    controllers: BTreeMap<String, Arc<str>>,
    /// When our own pods were listed.
    listed_at: Option<Instant>,
}

impl Marker<'_> {
    async fn run(mut self, mut reports: mpsc::Receiver<Report>) {
        let mut role = self.kubernetes.role();
        let mut backoff = Backoff::new(BACKOFF);
        // After a failed check, neither a report nor a timer starts the next one before this time.
        let mut retry_at: Option<Instant> = None;
        loop {
            let pause = match retry_at {
                Some(retry_at) => Some(retry_at.saturating_duration_since(Instant::now())),
                None => self.state.next_check(Instant::now().into_std()),
            };
            let report = tokio::select! {
                biased;
                report = reports.recv() => match report {
                    Some(report) => Some(report),
                    None => return,
                },
                Ok(()) = role.changed() => None,
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => None,
            };
            let now = Instant::now().into_std();
            let more = std::iter::from_fn(|| reports.try_recv().ok());
            for (speaker, dead) in report.into_iter().chain(more) {
                self.state.report(now, speaker, dead);
            }
            retry_at = retry_at.filter(|retry_at| Instant::now() < *retry_at);
            if retry_at.is_some() {
                continue;
            }
            if self.state.next_check(now).is_some()
                && let Err(error) = self.check().await
            {
                self.server
                    .log_rejection("mark the pods of a dead node as not ready", &error);
                retry_at = Some(Instant::now() + backoff.delay_after(&error));
            } else {
                backoff.reset();
            }
        }
    }

    /// Whether this controller is the leader. If its API server has died with the node, it cannot renew its Lease for a few seconds, but
    /// the Lease shows that no other controller has taken over.
    fn is_leader(&self, spec: Option<&LeaseSpec>) -> bool {
        let role = *self.kubernetes.0.role.borrow();
        let term = spec.and_then(|spec| spec.lease_transitions);
        role.may_write() || role != Role::Follower && role.term() == term
    }

    async fn check(&mut self) -> kube::Result<()> {
        // If the report is about the leader's node, a renewal tells the standby controller that the node is alive.
        self.kubernetes.request_renewal();
        if { self.listed_at }.is_none_or(|at| at.elapsed() >= LIST_INTERVAL) {
            self.list_programs().await?;
        }
        let lease = lease::read(self.server, self.class).await?;
        let holder = lease.as_ref().and_then(pod_of_holder);
        let spec = lease.as_ref().and_then(|lease| lease.spec.as_ref());
        let renewed = spec.and_then(|spec| spec.renew_time.as_ref());
        let leader = Leader {
            is_self: self.is_leader(spec),
            node: holder.and_then(|pod| self.controllers.get(pod).cloned()),
            renewed: renewed.map_or(0, |MicroTime(time)| time.as_microsecond()),
        };
        let time = u64::try_from(system::time().as_second()).unwrap_or_default();
        self.state
            .set_lease(time, leader, lease.as_ref().map(hold_downs));
        let mut marked = BTreeSet::new();
        let result = match self.state.current(Instant::now().into_std()) {
            Some(node) => self.compare(&node, &mut marked).await,
            None => Ok(()),
        };
        let store = async {
            if let Some(lease) = lease.filter(|lease| hold_downs(lease) != *self.state.hold_downs())
            {
                store_hold_downs(self.server, lease, self.state.hold_downs()).await?;
            }
            Ok(())
        };
        let specs = &self.kubernetes.0.service_specs;
        let withdraw = slices::withdraw(self.server, self.services, specs, &marked);
        let (stored, ()) = tokio::join!(store, withdraw);
        result.and(stored)
    }

    /// Finds out which nodes should have a speaker, and where the controllers run.
    async fn list_programs(&mut self) -> kube::Result<()> {
        // `match_any` lets the API server respond from its cache.
        let ours = pods::list(&self.server.client, &ListParams::default().match_any()).await?;
        let speakers = ours.iter().filter_map(|pod| pod.node_of("speaker"));
        self.state.set_speakers(speakers);
        self.controllers = ours
            .iter()
            .filter_map(|pod| Some((pod.key.name().to_owned(), pod.node_of("controller")?)))
            .collect();
        self.listed_at = Some(Instant::now());
        Ok(())
    }

    /// Marks the pods of a dead node NotReady if they are still Ready, and adds them to `marked`.
    async fn compare(
        &mut self,
        node: &Arc<str>,
        marked: &mut BTreeSet<ObjectKey>,
    ) -> kube::Result<()> {
        let server = self.server;
        let nodes: Api<v1::Node> = Api::all(server.client.clone());
        let (found, pods) = tokio::join!(
            nodes.get_opt(node),
            pods::list_on_node(&server.client, node)
        );
        let is_ready = found?.is_some_and(|node| objects::node(node).ready);
        let pods: Vec<Pod> = pods?.into_iter().map(candidate).collect();
        let now = Instant::now().into_std();
        let (services, specs) = (self.services, &self.kubernetes.0.service_specs);
        let to_mark = self
            .state
            .check(now, is_ready, &pods, &services.borrow(), &specs.borrow());
        let writes = to_mark
            .into_iter()
            .map(|pod| mark(server, pod, node.clone()));
        let mut writes = futures::stream::iter(writes).buffer_unordered(WRITES);
        let mut has_marked = pods.iter().any(|pod| pod.is_marked);
        let mut result = Ok(());
        while let Some((pod, written)) = writes.next().await {
            match written {
                Ok(()) => {
                    self.state.marked(&pod);
                    marked.insert(pod.key);
                    if !std::mem::replace(&mut has_marked, true) {
                        self.kubernetes.record_dead(node);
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

/// What decides whether a pod of a dead node is marked NotReady.
fn candidate(pod: pods::Pod) -> Pod {
    Pod {
        key: pod.key,
        uid: pod.uid,
        resource_version: pod.resource_version,
        is_ready: pod.is_ready,
        is_marked: !pod.is_ready && pod.ready_reason.as_deref() == Some(MARK),
        is_excluded: pod.declines_failover,
        is_sensitive: pod
            .owners
            .iter()
            .any(|owner| matches!(owner.kind.as_str(), "StatefulSet" | "DaemonSet")),
    }
}

/// Marks a pod NotReady, and returns it with the result.
async fn mark(server: &Server, pod: Pod, node: Arc<str>) -> (Pod, kube::Result<()>) {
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
    let api: Api<v1::Pod> = Api::namespaced(server.client.clone(), pod.key.namespace());
    let params = PatchParams::default();
    let written = api.patch_status(name, &params, &patch).await;
    (pod, written.map(drop))
}

/// Tells the other controllers which nodes are left to Kubernetes.
async fn store_hold_downs(
    server: &Server,
    mut lease: Lease,
    hold_downs: &HoldDowns,
) -> kube::Result<()> {
    let text = serde_json::to_string(hold_downs).map_err(kube::Error::SerdeError)?;
    lease
        .annotations_mut()
        .insert(HOLD_DOWNS_ANNOTATION.to_owned(), text);
    let (name, params) = (lease.name_any(), PostParams::default());
    let leases: Api<Lease> = Api::default_namespaced(server.client.clone());
    match leases.replace(&name, &params, &lease).await {
        // The Lease was renewed in the meantime. The next check stores the annotation.
        Err(error) if status_code(&error) == Some(409) => Ok(()),
        stored => stored.map(drop),
    }
}

/// The suspensions of fast failover that are stored in the controllers' Lease.
fn hold_downs(lease: &Lease) -> HoldDowns {
    let text = lease.annotations().get(HOLD_DOWNS_ANNOTATION);
    text.and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests;
