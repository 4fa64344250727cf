//! Reads what a cluster's load balancer does and why, for `ferrolb status`, `explain`, `preflight`, `drain` and `rebalance`.
//!
//! The components serve their decisions and problems as JSON (see [`crate::telemetry::state`]). For MetalLB's, `metallb_metrics` and
//! `replay` take that place. The commands also run the controller's decisions on the cluster's objects (`assignments`).
//!
//! [`ClusterSnapshot`] only holds what was read. Each kind of finding is a function of the parts that it needs, and `problems` calls them all.
//! The snapshot also has what the components may not read, such as the pods and NetworkPolicies behind a Service.

use std::collections::BTreeMap;

use ferrolb_core::controller::Controller;
use ferrolb_core::view::{Change, ObjectKey, ObjectReference};
use futures::future::OptionFuture;
use futures::{StreamExt as _, stream};

use crate::kubernetes::{DaemonSet, Observer, Pod, http_status};
use crate::telemetry::state::{MoveReport, ServiceDecision};

pub(crate) mod applications;
mod assignments;
pub(crate) mod backends;
pub(crate) mod by_name;
pub(crate) mod classes;
mod component;
mod components;
mod degraded;
mod finding;
mod formats;
pub(crate) mod handover;
pub(crate) mod installation;
mod ip_changes;
mod metallb_metrics;
mod metallb_status;
pub(crate) mod moves;
pub(crate) mod node_ips;
mod nodes;
pub(crate) mod older_election;
pub(crate) mod on_hold;
pub mod options;
pub(crate) mod other_load_balancers;
pub(crate) mod parked;
pub(crate) mod permissions;
mod port_conflicts;
pub(crate) mod probes;
mod problems;
pub(crate) mod reachability;
pub(crate) mod reader;
pub(crate) mod replacement;
pub(crate) mod replay;
pub(crate) mod report;
mod resource_access;
mod routed_ips;
mod split_configuration;
pub(crate) mod stalled;
pub(crate) mod strict_arp;
pub mod vip;
mod webhooks;

pub(crate) use assignments::Assignments;
use backends::Backends;
pub(crate) use component::Component;
pub(crate) use components::Components;
pub(crate) use finding::Finding;
use nodes::Nodes;
use parked::Parked;
use port_conflicts::PortConflicts;
use replacement::Replacement;
use replay::Replay;
use report::Report;
use vip::Vips;

/// The number of concurrent requests.
const REQUESTS: usize = 32;

/// At most this many nodes are listed.
pub(crate) const MAX_NODES: usize = 10;

/// How many speakers are queried about a Service before giving up. One may just be restarting.
const ATTEMPTS: usize = 3;

/// What a snapshot is read for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Diagnosis,
    /// Decisions are made as if FerroLB's manifest had replaced the one that is installed.
    Preflight,
    /// The snapshot has no controllers, and only the findings about nodes. A controller on the broken node that is being drained would
    /// delay each reading until its timeout.
    Drain,
}

/// What a command has read about a load balancer, and the problems that follow from it.
pub struct ClusterSnapshot {
    pub(crate) components: Components,
    pub(crate) assignments: Assignments,
    /// The local replay of the speakers' decisions, or `None` if the speakers serve their own.
    pub(crate) replay: Option<Replay>,
    /// Only for [`Purpose::Preflight`].
    pub(crate) replacement: Option<Replacement>,
    pub(crate) nodes: Nodes,
    /// `None` if this account may not list them.
    daemon_sets: Option<Vec<DaemonSet>>,
    /// Empty for [`Purpose::Drain`].
    pub(crate) port_conflicts: PortConflicts,
    pub(crate) vips: Vips,
    /// The Service that `explain` is about. Other Services then have no findings.
    pub(crate) service: Option<ServiceDetails>,
    pub(crate) findings: Vec<Finding>,
    /// The Services that are not announced because their workloads are scaled to zero. That is not among the findings.
    pub(crate) parked: Parked,
}

/// What is read only for the Service that `explain` is about.
pub(crate) struct ServiceDetails {
    pub(crate) key: ObjectKey,
    /// Where the Service is announced.
    pub(crate) decision: Option<ServiceDecision>,
    /// The newest move comes first.
    pub(crate) moves: Vec<MoveReport>,
    pub(crate) backends: Backends,
}

impl ClusterSnapshot {
    /// Reads what `explain` needs to know about one Service, or everything.
    ///
    /// # Errors
    /// The API server does not respond, or rejects a request.
    pub async fn read(observer: &Observer, only: Option<&ObjectKey>) -> anyhow::Result<Self> {
        Self::read_for(observer, only, Purpose::Diagnosis).await
    }

    pub(crate) async fn read_for(
        observer: &Observer,
        only: Option<&ObjectKey>,
        purpose: Purpose,
    ) -> anyhow::Result<Self> {
        Self::with_pods(observer, observer.pods().await?, only, purpose).await
    }

    /// For the load balancer that has these pods.
    pub(crate) async fn with_pods(
        observer: &Observer,
        mut pods: Vec<Pod>,
        only: Option<&ObjectKey>,
        purpose: Purpose,
    ) -> anyhow::Result<Self> {
        let with_our_manifest = purpose == Purpose::Preflight;
        if pods.is_empty() {
            let why = installation::refusal(observer, "").await;
            anyhow::bail!(
                "found no pods of FerroLB or MetalLB in the namespace {}: {}",
                observer.namespace,
                text_or(why, "name another one with -n, or see docs/install.md")
            );
        }
        let controller = pods.iter().find(|pod| !pod.is_speaker);
        let classes = classes::handled_by(controller.or(pods.first()));
        let has_config_flag =
            with_our_manifest || controller.is_some_and(|pod| pod.flag("config").is_some());
        let has_controller_only_flag = controller.is_some_and(|pod| pod.is_on("controller-only"));
        let config_map = Pod::config_map_of(&pods).to_owned();
        pods.retain(|pod| pod.is_speaker || purpose != Purpose::Drain);
        let (changes, mut components, daemon_sets, vips, backends) = tokio::join!(
            observer.changes(&config_map, has_config_flag, &classes, only),
            Components::read(observer, pods),
            observer.daemon_sets(),
            Vips::read(observer),
            OptionFuture::from(only.map(|key| Backends::read(observer, key)))
        );
        let (mut changes, daemon_sets) = (changes?, daemon_sets.ok());
        let nodes = Nodes::new(&changes);
        let findings = nodes::examine(observer, &nodes, &mut components);
        let only_format = formats::only_readable(observer, &components, &changes).await;
        if with_our_manifest && (only_format.is_some() || formats::runs_metallb(&components)) {
            changes.retain(|change| !matches!(change, Change::Config(_)));
            changes.splice(
                ..0,
                observer
                    .configuration_after_metallb(&config_map, &classes)
                    .await?,
            );
        }
        let changes = formats::with_format_in_use(
            &components,
            only_format.filter(|_| !with_our_manifest),
            changes,
        );
        let replacement = with_our_manifest
            .then(|| Replacement::predict(&components, &classes, only_format, &changes));
        let mut replay = (with_our_manifest || !components.speakers_serve_decisions())
            .then(|| Replay::new(&components, classes.clone(), &changes));
        let has_speakers = components.speakers().next().is_some();
        // MetalLB has no setting that says whether its speakers are left out on purpose.
        let stays_without_speakers = with_our_manifest
            && !has_speakers
            && lacks_speaker_daemon_set(daemon_sets.as_deref(), &observer.namespace);
        let new_controller = || {
            Controller::new(classes.clone())
                .of_namespace(&observer.namespace)
                .controller_only(has_controller_only_flag || stays_without_speakers)
        };
        let assignments =
            Assignments::replay(new_controller, classes.clone(), &components, changes);
        if assignments.controller.is_controller_only() && !has_speakers {
            replay = None;
        }
        replay::announcements::correct(&mut components, &assignments, replay.as_ref());
        let mut snapshot = Self {
            components,
            assignments,
            replay,
            replacement,
            nodes,
            daemon_sets,
            port_conflicts: PortConflicts::default(),
            vips,
            service: None,
            findings,
            parked: Parked::new(),
        };
        if purpose == Purpose::Drain {
            return Ok(snapshot);
        }
        if let Some((key, backends)) = only.zip(backends) {
            snapshot.service = Some(ServiceDetails {
                key: key.clone(),
                decision: snapshot.decision_about(observer, key).await,
                moves: moves::read(observer, &snapshot.components, key).await,
                backends,
            });
        }
        let daemon_sets = snapshot.daemon_sets.as_deref().unwrap_or_default();
        snapshot.port_conflicts =
            PortConflicts::read(observer, &snapshot.components, daemon_sets).await;
        let config_map = object("ConfigMap", &observer.namespace, &config_map);
        (snapshot.findings, snapshot.parked) =
            problems::collect(observer, &snapshot, config_map, with_our_manifest).await;
        if let Some(format) = only_format {
            formats::adapt_advice(
                &mut snapshot.findings,
                format,
                &snapshot.assignments.controller,
            );
        }
        Ok(snapshot)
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
                .filter(|_| !self.assignments.has_earlier_config);
        }
        for speaker in self
            .components
            .speakers()
            .filter(|speaker| speaker.pod.is_ready && speaker.api_server_problem().is_none())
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

    pub(crate) fn has_errors(&self) -> bool {
        self.findings.iter().any(Finding::is_error)
    }

    pub(crate) fn report(&self) -> Report<'_> {
        Report::new(&self.findings, &self.assignments.services)
    }
}

/// Whether the namespace is known to have no DaemonSet of speakers.
fn lacks_speaker_daemon_set(daemon_sets: Option<&[DaemonSet]>, namespace: &str) -> bool {
    daemon_sets.is_some_and(|all| !all.iter().any(|one| one.has_speakers_in(namespace)))
}

/// Whether findings about an object are shown. With `only`, those about other Services are not.
fn is_in_scope(only: Option<&ObjectKey>, about: &ObjectReference) -> bool {
    only.is_none_or(|only| about.kind != "Service" || about.key == *only)
}

/// Whether RBAC has denied a request of the [`Observer`].
pub(crate) fn is_forbidden(error: &anyhow::Error) -> bool {
    http_status(error) == Some(403)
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
