//! Reads what a cluster's load balancer does and why, for `ferrolb status`, `explain`, `preflight`, `drain` and `rebalance`.
//!
//! The components serve their decisions and problems as JSON (see [`crate::telemetry::state`]); [`legacy`] covers those that do not. The commands
//! also run the controller's decisions on the cluster's objects. That explains a pending Service while no controller is running, and shows
//! what the routes keep private, such as sharing keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use ferrolb_core::classes::Classes;
use ferrolb_core::config::sources::SETTLE_TIME;
use ferrolb_core::controller::{Controller, Effect};
use ferrolb_core::view::{Change, Kind, ObjectKey, ObjectReference, Service, StatusWrite};
use futures::future::OptionFuture;
use futures::{StreamExt as _, stream};

use crate::kubernetes::{DaemonSet, Observer, Pod};
use crate::telemetry::state::ServiceDecision;

pub(crate) mod backends;
mod classes;
mod component;
mod degraded;
mod finding;
pub(crate) mod handover;
mod installation;
mod legacy;
mod moves;
pub mod options;
pub(crate) mod other_load_balancers;
mod permissions;
pub(crate) mod probes;
mod problems;
mod reachability;
pub(crate) mod report;
mod stalled;
pub mod vip;
mod webhooks;

use backends::Backends;
pub(crate) use component::Component;
pub(crate) use finding::Finding;
use legacy::Replay;
use vip::Vips;

/// The number of concurrent requests.
const REQUESTS: usize = 32;

/// At most this many nodes are listed.
pub(crate) const MAX_NODES: usize = 10;

/// How many speakers are queried about a Service before giving up. One may just be restarting.
const ATTEMPTS: usize = 3;

pub struct Cluster {
    pub(crate) controller: Controller,
    /// The local replay of the speakers' decisions, or `None` if the speakers serve their own.
    pub(crate) replay: Option<Replay>,
    /// The Services that this load balancer handles.
    pub(crate) services: BTreeMap<ObjectKey, Service>,
    /// The Services of another `loadBalancerClass`.
    pub(crate) others: BTreeMap<ObjectKey, Service>,
    /// The Services that this load balancer handles.
    classes: Classes,
    /// Statuses that FerroLB's controller would write now.
    pub(crate) changes: Vec<StatusWrite>,
    /// The controllers and speakers.
    pub(crate) components: Vec<Component>,
    /// Empty if this account may not list them.
    pub(crate) daemon_sets: Vec<DaemonSet>,
    pub(crate) vips: Vips,
    pub(crate) findings: Vec<Finding>,
    /// Whether the controller uses an earlier configuration that is not stored, because the newest one is rejected or deleted. Then its
    /// decisions cannot be replayed.
    pub(crate) has_earlier_config: bool,
    /// The Service that `explain` is about. Other Services then have no findings.
    pub(crate) only: Option<ObjectKey>,
    /// Where that Service is announced.
    pub(crate) decision: Option<ServiceDecision>,
    /// The history of that Service, the newest move first.
    pub(crate) moves: Vec<crate::telemetry::state::MoveReport>,
    /// The pods and policies of that Service.
    pub(crate) backends: Backends,
    /// This host's policy routing rules, for `explain --client`.
    pub(crate) policy_rules: Option<Vec<String>>,
    pub(crate) namespace: String,
    /// The flags that select the cluster, for commands to copy.
    pub(crate) connection: String,
}

impl Cluster {
    /// Reads what [`Cluster::explain`] needs to know about one Service, or everything.
    ///
    /// # Errors
    /// The API server does not respond, or rejects a request.
    pub async fn read(observer: &Observer, only: Option<&ObjectKey>) -> anyhow::Result<Self> {
        Self::read_as(observer, only, false).await
    }

    /// `with_our_manifest`: decides as if FerroLB's manifest had replaced the one that is installed.
    pub(crate) async fn read_as(
        observer: &Observer,
        only: Option<&ObjectKey>,
        with_our_manifest: bool,
    ) -> anyhow::Result<Self> {
        let pods = observer.pods().await?;
        if pods.is_empty() {
            let why = installation::refusal(observer, "").await;
            anyhow::bail!(
                "found no pods of FerroLB or MetalLB in the namespace {}: {}",
                observer.namespace,
                text_or(why, "name another one with -n, or see docs/install.md")
            );
        }
        let program = pods.iter().find(|pod| !pod.is_speaker);
        let flag = |name| program.and_then(|pod| pod.flag(name));
        let config_map = Pod::config_map_of(&pods).to_owned();
        let classes = Classes {
            class: flag("lb-class").map(str::to_owned),
            includes_services_without_class: flag("watch-services-without-class")
                .is_some_and(|value| !["0", "f", "false"].contains(&&*value.to_lowercase())),
        };
        let has_config_flag = with_our_manifest || flag("config").is_some();
        let changes = observer.changes(&config_map, has_config_flag, &classes, only);
        let components = stream::iter(pods)
            .map(|pod| Component::read(observer, pod))
            .buffered(REQUESTS)
            .collect();
        let backends = OptionFuture::from(only.map(|key| Backends::read(observer, key)));
        let (changes, components, daemon_sets, vips, backends) = tokio::join!(
            changes,
            components,
            observer.daemon_sets(),
            Vips::read(observer),
            backends
        );
        let mut cluster = Self {
            controller: Controller::new(classes.clone()).of_namespace(&observer.namespace),
            replay: None,
            services: BTreeMap::new(),
            others: BTreeMap::new(),
            classes,
            changes: Vec::new(),
            components,
            daemon_sets: daemon_sets.unwrap_or_default(),
            vips,
            findings: Vec::new(),
            has_earlier_config: false,
            only: only.cloned(),
            decision: None,
            moves: Vec::new(),
            backends: backends.unwrap_or_default(),
            policy_rules: None,
            namespace: observer.namespace.clone(),
            connection: observer.flags.clone(),
        };
        cluster.findings = cluster.remove_superseded_speakers();
        let changes = cluster.with_format_in_use(changes?);
        if with_our_manifest || !cluster.speakers_serve_decisions() {
            cluster.replay = Some(Replay::new(
                &cluster.components,
                cluster.classes.clone(),
                &changes,
            ));
        }
        cluster.run_controller(changes);
        if let Some(replay) = &cluster.replay
            && !cluster.has_earlier_config
        {
            replay.mark_ineffective(&mut cluster.components);
        }
        cluster.remove_stale_announcements();
        if let Some(key) = only {
            cluster.decision = cluster.decision_about(observer, key).await;
            cluster.moves = cluster.read_moves(observer, key).await;
        }
        let config_map = object("ConfigMap", &observer.namespace, &config_map);
        cluster
            .collect_findings(observer, config_map, with_our_manifest)
            .await;
        Ok(cluster)
    }

    /// Each problem of a Service is reported by one speaker, so the reports are complete only if all speakers reply.
    fn speakers_serve_decisions(&self) -> bool {
        let mut ready = self
            .speakers()
            .filter(|speaker| speaker.pod.is_ready)
            .peekable();
        ready.peek().is_some()
            && ready.all(|speaker| speaker.serves_state() && speaker.state.has_config)
    }

    /// If there are both the ConfigMap and custom resources, a running controller keeps the format that it used first.
    fn with_format_in_use(&self, mut changes: Vec<Change>) -> Vec<Change> {
        let uses_resources = self
            .components
            .iter()
            .flat_map(|component| &component.state.problems)
            .find(|problem| problem.code == "config-ignored")
            .map(|problem| problem.object.kind == "ConfigMap");
        for change in &mut changes {
            if let Change::Config(snapshot) = change {
                snapshot.evidence.uses_resources = uses_resources;
            }
        }
        changes
    }

    fn run_controller(&mut self, changes: Vec<Change>) {
        if self
            .controllers()
            .any(|controller| controller.state.has_config)
        {
            self.controller.has_earlier_config = true;
        }
        for change in changes {
            // Kubernetes 1.22 cannot select Services by their type.
            if let Change::Service(service) = &change
                && service.is_load_balancer
            {
                let key = service.key.clone();
                if self.classes.contains(service) {
                    self.services.insert(key, (**service).clone());
                } else {
                    self.others.insert(key, (**service).clone());
                }
            }
            self.controller.apply(change);
        }
        self.controller.apply(Change::Synced(Kind::Services));
        let now = Instant::now();
        self.controller.pass_time(now);
        self.controller.pass_time(now + SETTLE_TIME);
        while self.controller.reconcile() {}
        self.has_earlier_config = self.uses_unknown_config();
        while let Some(effect) = self.controller.poll_effect() {
            if let Effect::WriteStatus(write) = effect {
                self.changes.push(write);
            }
        }
    }

    fn uses_unknown_config(&self) -> bool {
        let own = self.controller.stats();
        let is_stored = own.config_loaded && own.config_stale;
        !is_stored
            && self
                .controllers()
                .any(|controller| controller.state.has_config && controller.state.is_config_stale)
    }

    pub(crate) fn speakers(&self) -> impl Iterator<Item = &Component> + Clone {
        self.components
            .iter()
            .filter(|component| component.pod.is_speaker)
    }

    /// Whether the speakers run without memberlist, as those of minikube's add-on do.
    pub(crate) fn lacks_memberlist(&self) -> bool {
        // The options can also come from `envFrom`, which the pod does not show.
        let has_it =
            |speaker: &Component| speaker.pod.uses_memberlist() || speaker.state.members.is_some();
        self.speakers().next().is_some() && !self.speakers().any(has_it)
    }

    pub(crate) fn speaker_on(&self, node: &str) -> anyhow::Result<&Component> {
        self.speakers()
            .find(|speaker| *speaker.pod.node == *node)
            .with_context(|| format!("node {node} has no speaker"))
    }

    pub(crate) fn controllers(&self) -> impl Iterator<Item = &Component> + Clone {
        self.components
            .iter()
            .filter(|component| !component.pod.is_speaker)
    }

    /// The nodes that should announce a Service, and why. A Ready speaker reports this; for MetalLB, a replay of its decisions does.
    async fn decision_about(
        &self,
        observer: &Observer,
        service: &ObjectKey,
    ) -> Option<ServiceDecision> {
        if let Some(replay) = &self.replay {
            return replay
                .decision(service)
                .filter(|_| !self.has_earlier_config);
        }
        for speaker in self
            .speakers()
            .filter(|speaker| speaker.pod.is_ready)
            .take(ATTEMPTS)
        {
            if let Ok(decision) = speaker.decision(observer, service).await {
                return decision;
            }
        }
        None
    }

    pub(crate) async fn decisions_about(
        &self,
        observer: &Observer,
        services: impl Iterator<Item = &ObjectKey>,
    ) -> BTreeMap<ObjectKey, ServiceDecision> {
        stream::iter(services)
            .map(
                |key| async move { Some((key.clone(), self.decision_about(observer, key).await?)) },
            )
            .buffer_unordered(REQUESTS)
            .filter_map(std::future::ready)
            .collect()
            .await
    }

    /// Whether the state of all speakers is known.
    pub(crate) fn knows_announcers(&self) -> bool {
        let down = self.nodes_down();
        self.speakers().all(|speaker| {
            !speaker.pod.is_ready || speaker.is_reachable() || down.contains(&*speaker.pod.node)
        })
    }

    /// Each announced IP with its Service and the nodes that announce it.
    pub(crate) fn announcers(&self, protocol: &str) -> Vec<(ObjectKey, String, Vec<Arc<str>>)> {
        let mut nodes: BTreeMap<(ObjectKey, String), BTreeSet<Arc<str>>> = BTreeMap::new();
        // A speaker also reports these Services as announced, although its node has none of their interfaces.
        let mute: BTreeSet<&ObjectKey> = self
            .findings
            .iter()
            .filter(|finding| protocol == "layer2" && finding.code == "interface-missing")
            .map(|finding| &finding.about.key)
            .collect();
        for Component { pod, state, .. } in &self.components {
            for announced in &state.announced {
                if announced.protocol == protocol
                    && announced.is_effective
                    && !mute.contains(&announced.service)
                {
                    let key = (announced.service.clone(), announced.ip.clone());
                    nodes.entry(key).or_default().insert(pod.node.clone());
                }
            }
        }
        nodes
            .into_iter()
            .map(|((service, ip), nodes)| (service, ip, nodes.into_iter().collect()))
            .collect()
    }

    pub(crate) fn all_announcers(
        &self,
    ) -> impl Iterator<Item = (ObjectKey, String, Vec<Arc<str>>)> {
        ["layer2", "bgp"]
            .into_iter()
            .flat_map(|protocol| self.announcers(protocol))
    }

    pub(crate) fn has_errors(&self) -> bool {
        self.findings.iter().any(Finding::is_error)
    }
}

pub(crate) fn object(kind: &'static str, namespace: &str, name: &str) -> ObjectReference {
    ObjectReference {
        kind,
        key: ObjectKey::new(namespace, name),
        uid: "".into(),
    }
}

pub(crate) fn text_or(text: String, otherwise: &str) -> String {
    if text.is_empty() {
        otherwise.to_owned()
    } else {
        text
    }
}

/// The first names, separated by commas.
pub(crate) fn names(nodes: &[impl AsRef<str>]) -> String {
    let first: Vec<&str> = nodes.iter().take(MAX_NODES).map(AsRef::as_ref).collect();
    let mut text = first.join(", ");
    if nodes.len() > MAX_NODES {
        text.push_str(" and others");
    }
    text
}
