//! What a cluster's load balancer does and why, for `ferrolb status` and `ferrolb explain`.
//!
//! The decisions of the controller and of all speakers are made once more, from the same objects and by the same code. What only
//! the running programs know comes from their metrics, which have the names of MetalLB 0.12, and from `/problems`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context as _;
use ferrolb_core::allocator::IncompatiblePools;
use ferrolb_core::config::parse;
use ferrolb_core::config::sources::SETTLE_TIME;
use ferrolb_core::controller::{Controller, Effect};
use ferrolb_core::reason::causes::remove_symptoms;
use ferrolb_core::reason::{Problem, Reason, Severity};
use ferrolb_core::speaker::{self, Event, Speaker};
use ferrolb_core::view::{Change, Kind, ObjectKey, ObjectReference, Service, StatusWrite};
use ferrolb_protocols::memberlist::{Metadata, Networks, PodNetwork, Reach};
use futures::future::OptionFuture;
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};

use crate::kubernetes::{Observer, Pod};

pub(crate) mod backends;
mod degraded;
pub mod drain;
pub mod explain;
mod installation;
mod metrics;
mod permissions;
pub mod preflight;
mod reachability;
pub mod rebalance;
pub mod status;
pub mod vip;

use backends::Backends;
use metrics::Metrics;
use vip::Vips;

/// Requests at the same time.
const REQUESTS: usize = 32;

/// At most this many nodes are listed.
const MAX_NODES: usize = 10;

/// Problems that often follow from another one.
const CONSEQUENCES: [&str; 2] = ["address-conflict", "address-outside-pools"];

pub struct Cluster {
    controller: Controller,
    speaker: Speaker,
    /// Those that this load balancer handles.
    services: BTreeMap<ObjectKey, Service>,
    /// Those of another `loadBalancerClass`.
    others: BTreeMap<ObjectKey, Service>,
    /// That which this load balancer handles.
    class: Option<String>,
    /// Statuses that FerroLB's controller would write now.
    changes: Vec<StatusWrite>,
    /// The pods of the load balancer. Metrics that cannot be read are empty.
    pods: Vec<(Pod, Metrics)>,
    vips: Vips,
    findings: Vec<Finding>,
    /// Whether the controller uses an earlier configuration that is not stored, because the newest one is refused or deleted. Then its
    /// decisions cannot be repeated.
    has_earlier_config: bool,
    /// Only this Service has endpoints and findings.
    only: Option<ObjectKey>,
    /// Of that Service.
    backends: Backends,
    /// Of this host, if it answers the client that is asked about.
    policy_rules: Option<Vec<String>>,
    namespace: String,
    /// For commands to copy.
    connection: String,
}

/// A problem, as commands show it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Finding {
    about: ObjectReference,
    code: String,
    severity: Severity,
    text: String,
    fix: String,
}

impl From<Problem> for Finding {
    fn from(Problem { about, reason }: Problem) -> Self {
        Self {
            about,
            code: reason.code().to_owned(),
            severity: reason.severity(),
            text: reason.to_string(),
            fix: reason.fix(),
        }
    }
}

impl Finding {
    fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    /// The lowest comes first: errors before warnings, causes before consequences.
    fn weight(&self) -> (Severity, bool) {
        (self.severity, CONSEQUENCES.contains(&&*self.code))
    }

    fn to_json(&self, objects: &[&ObjectReference]) -> Value {
        json!({
            "code": self.code,
            "severity": self.severity.name(),
            "objects": objects.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "message": self.text,
            "fix": self.fix,
        })
    }
}

impl Cluster {
    /// Reads what [`Cluster::explain`] needs to know about one Service, or everything.
    ///
    /// # Errors
    /// The API server does not answer, or refuses something.
    pub async fn read(observer: &Observer, only: Option<&ObjectKey>) -> anyhow::Result<Self> {
        Self::read_as(observer, only, false).await
    }

    /// `with_our_manifest`: decides as if FerroLB's manifest had replaced the one that is installed.
    async fn read_as(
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
        let config_map = flag("config").filter(|name| !name.is_empty());
        let config_map = config_map.unwrap_or("config").to_owned();
        let class = flag("lb-class").map(str::to_owned);
        let has_config_flag = with_our_manifest || flag("config").is_some();
        let has_flag = |name| pods.iter().any(|pod| pod.flag(name).is_some());
        let changes = observer.changes(&config_map, has_config_flag, class.as_deref(), only);
        let metrics = stream::iter(&pods).map(|pod| async {
            let Ok(text) = observer.page(pod, "metrics").await else {
                return Metrics::default();
            };
            let mut metrics = Metrics::parse(&text);
            // Older releases have only the metric.
            if !metrics.problems.is_empty()
                && let Ok(page) = observer.page(pod, "problems").await
                && let Some(problems) = metrics::read_problems(&page)
            {
                metrics.problems = problems;
            }
            metrics
        });
        let metrics = metrics.buffered(REQUESTS).collect::<Vec<_>>();
        let backends = OptionFuture::from(only.map(|key| Backends::read(observer, key)));
        let (changes, metrics, vips, backends) =
            tokio::join!(changes, metrics, Vips::read(observer), backends);
        let mut cluster = Self {
            controller: Controller::new(class.clone()).of_namespace(&observer.namespace),
            speaker: Speaker::new(speaker::Params {
                load_balancer_class: class.clone(),
                ignore_exclude_label: has_flag("ignore-exclude-lb"),
                ..speaker::Params::default()
            }),
            services: BTreeMap::new(),
            others: BTreeMap::new(),
            class: class.clone(),
            changes: Vec::new(),
            pods: pods.into_iter().zip(metrics).collect(),
            vips,
            findings: Vec::new(),
            has_earlier_config: false,
            only: only.cloned(),
            backends: backends.unwrap_or_default(),
            policy_rules: None,
            namespace: observer.namespace.clone(),
            connection: observer.flags.clone(),
        };
        cluster.decide(changes?, class.as_deref());
        cluster.find_problems(object("ConfigMap", &observer.namespace, &config_map));
        cluster.add_reported();
        cluster.add_warnings();
        if only.is_none() {
            cluster.findings.append(&mut cluster.vips.findings);
        }
        let missing = cluster.missing_programs(observer, !with_our_manifest).await;
        let problems = missing.into_iter().chain(cluster.problems_of_backends());
        cluster.findings.extend(problems.map(Finding::from));
        if cluster.has_errors() && !with_our_manifest {
            cluster.add_elsewhere(observer.elsewhere().await);
            // Not everyone may ask.
            let missing = cluster.missing_permissions(observer).await;
            let missing = missing.into_iter().flatten().map(Finding::from);
            cluster.findings.extend(missing);
        }
        cluster.remove_blocked_probes(observer).await;
        remove_symptoms(&mut cluster.findings, |finding| {
            (&finding.code, &finding.about)
        });
        cluster.findings.sort_by(|one, other| {
            let order = |it: &Finding| (it.weight(), it.code.clone(), it.text.clone());
            (order(one), &one.about).cmp(&(order(other), &other.about))
        });
        // Several programs can report the same.
        cluster.findings.dedup();
        Ok(cluster)
    }

    /// Makes the decisions of the controller and the speakers.
    fn decide(&mut self, changes: Vec<Change>, class: Option<&str>) {
        let ready = self.speakers().filter(|(pod, _)| pod.is_ready);
        let nodes = ready.map(|(pod, _)| pod.node.clone()).collect();
        self.speaker
            .handle(Event::Change(Change::Speakers(Some(nodes))));
        let mut reported = self.pods.iter().flat_map(|(_, it)| &it.problems);
        let ignored = reported.find(|it| it.code == "config-ignored");
        let uses_resources = ignored.map(|it| it.about.kind == "ConfigMap");
        if self.controllers().any(|(_, it)| it.has_config) {
            self.controller.has_earlier_config = true;
        }
        for mut change in changes {
            // If there are both the ConfigMap and custom resources, a running controller keeps to those that it has used first.
            if let Change::Config(snapshot) = &mut change {
                snapshot.evidence.uses_resources = uses_resources;
            }
            // Kubernetes 1.22 cannot select Services by their type.
            if let Change::Service(service) = &change
                && service.is_load_balancer
            {
                let key = service.key.clone();
                if service.load_balancer_class.as_deref() == class {
                    self.services.insert(key, (**service).clone());
                } else {
                    self.others.insert(key, (**service).clone());
                }
            }
            self.speaker.handle(Event::Change(change.clone()));
            self.controller.apply(change);
        }
        self.speaker.handle(Event::Observed(self.metadata()));
        self.speaker.handle(Event::Start);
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

    /// What decides the election beside the hash: nodes may keep their addresses, and those that clients do not reach come last.
    fn metadata(&self) -> BTreeMap<Arc<str>, Metadata> {
        let speaker = |(pod, metrics): &(Pod, Metrics)| {
            let addresses = metrics.announced.iter();
            let addresses = addresses.filter(|it| it.protocol == "layer2");
            let held = addresses.filter_map(|it| Some((it.ip.parse().ok()?, 1)));
            let networks = if metrics.is_known {
                metrics.networks.clone()
            } else {
                Networks::everywhere(Reach::Yes)
            };
            // A speaker that still announces something has not given up on its node.
            let pod_network = if metrics.announced.is_empty() {
                PodNetwork::Down
            } else {
                PodNetwork::Up
            };
            let metadata = Metadata {
                pod_network: Some(pod_network),
                held: Some(Arc::new(held.collect())),
                networks: Some(networks),
                sessions: metrics.bgp_sessions(),
                ..Metadata::default()
            };
            (pod.node.clone(), metadata)
        };
        self.speakers().map(speaker).collect()
    }

    fn uses_unknown_config(&self) -> bool {
        let own = self.controller.stats();
        let is_stored = own.config_loaded && own.config_stale;
        let mut controllers = self.controllers().map(|(_, metrics)| metrics);
        !is_stored && controllers.any(|it| it.has_config && it.is_stale)
    }

    fn speakers(&self) -> impl Iterator<Item = &(Pod, Metrics)> + Clone {
        self.pods.iter().filter(|(pod, _)| pod.is_speaker)
    }

    fn speaker_on(&self, node: &str) -> anyhow::Result<&(Pod, Metrics)> {
        let mut speakers = self.speakers();
        let speaker = speakers.find(|(pod, _)| *pod.node == *node);
        speaker.with_context(|| format!("node {node} has no speaker"))
    }

    fn controllers(&self) -> impl Iterator<Item = &(Pod, Metrics)> + Clone {
        self.pods.iter().filter(|(pod, _)| !pod.is_speaker)
    }

    /// What decides where a Service is announced, if that is known.
    fn explain_speakers(&self, service: &ObjectKey) -> Option<speaker::Explanation> {
        let is_known = !self.has_earlier_config;
        is_known.then(|| self.speaker.explain(service)).flatten()
    }

    fn find_problems(&mut self, config_map: ObjectReference) {
        let problems = self.controller.problems().chain(self.speaker.problems());
        // The speaker here belongs to no node, and has no BGP sessions.
        let problems = problems.filter(|problem| !problem.about.key.name().is_empty());
        let (services, mut problems): (Vec<Problem>, Vec<Problem>) =
            problems.partition(|problem| problem.about.kind == "Service");
        let namespace = config_map.key.namespace().to_owned();
        if self.has_earlier_config {
            // What is wrong with Services by the newest configuration is not wrong now.
            problems.extend(self.refusal(config_map, &services));
        } else {
            problems.extend(services);
        }
        problems.extend(self.degradations());
        let down = self.nodes_down();
        for (pod, metrics) in &self.pods {
            if pod.is_ready && !metrics.is_known && !down.contains(&*pod.node) {
                let (about, reason) = (object("Pod", &namespace, &pod.name), Reason::Unreachable);
                problems.push(Problem { about, reason });
            }
        }
        for (service, ip, nodes) in self.announcers("layer2") {
            if let Some(service) = self.services.get(&service)
                && nodes.len() > 1
            {
                let (about, reason) = (service.reference(), Reason::TwoAnnouncers { ip, nodes });
                problems.push(Problem { about, reason });
            }
        }
        problems.extend(self.node_addresses());
        let on_kube_vip = self.services.values().filter(|it| it.is_on_kube_vip);
        problems.extend(on_kube_vip.map(|service| Problem {
            about: service.reference(),
            reason: Reason::KubeVip,
        }));
        problems.retain(|problem| self.is_asked(&problem.about));
        self.findings = problems.into_iter().map(Finding::from).collect();
    }

    /// Why the running controller does not use the newest configuration, unless it reports that itself or there is an error.
    fn refusal(&self, about: ObjectReference, services: &[Problem]) -> Option<Problem> {
        let mut reported = self.controllers().flat_map(|(_, it)| &it.problems);
        if reported.any(|it| ["config-missing", "config-refused"].contains(&&*it.code)) {
            return None;
        }
        let result = "keeping the last valid one";
        let Some(source) = self.controller.source() else {
            let reason = Reason::ConfigMissing(result);
            return Some(Problem { about, reason });
        };
        if self.controller.refused().is_some() {
            return None;
        }
        let announced: BTreeSet<ObjectKey> = self.all_announcers().map(|(key, ..)| key).collect();
        let missing = services.iter().filter_map(|problem| match &problem.reason {
            Reason::OutsidePools { why, .. } => Some((problem.about.key.clone(), *why)),
            _ => None,
        });
        let missing: Vec<_> = missing.filter(|(key, _)| announced.contains(key)).collect();
        let error = if missing.is_empty() {
            "see the log of the controller".to_owned()
        } else {
            IncompatiblePools(missing).to_string()
        };
        let reason = Reason::ConfigRefused { error, result };
        let about = if source.starts_with("ConfigMap ") {
            about
        } else {
            // It does not say which custom resource.
            object("Deployment", about.key.namespace(), "controller")
        };
        Some(Problem { about, reason })
    }

    /// Services with the address of a node from a pool. The speakers use the network of their nodes.
    fn node_addresses(&self) -> impl Iterator<Item = Problem> {
        let nodes: BTreeMap<IpAddr, &Arc<str>> = self
            .speakers()
            .filter_map(|(pod, _)| Some((pod.address.parse().ok()?, &pod.node)))
            .collect();
        self.services.values().filter_map(move |service| {
            let mut addresses = service.ingress.iter().filter_map(|ip| ip.parse().ok());
            let (address, node) = addresses.find_map(|ip| Some((ip, nodes.get(&ip)?)))?;
            // Other load balancers write the addresses of nodes, too.
            self.explain_speakers(&service.key)?;
            let about = service.reference();
            let node = Arc::clone(node);
            let reason = Reason::NodeAddress { address, node };
            Some(Problem { about, reason })
        })
    }

    /// Whether the problems of an object matter.
    fn is_asked(&self, about: &ObjectReference) -> bool {
        let is_only = |only: &ObjectKey| about.kind != "Service" || about.key == *only;
        self.only.as_ref().is_none_or(is_only)
    }

    /// Whether the metrics of all speakers are known.
    fn knows_announcers(&self) -> bool {
        let down = self.nodes_down();
        self.speakers()
            .all(|(pod, metrics)| !pod.is_ready || metrics.is_known || down.contains(&*pod.node))
    }

    /// Each announced address with its Service and the nodes that announce it.
    fn announcers(&self, protocol: &str) -> Vec<(ObjectKey, String, Vec<Arc<str>>)> {
        let mut announced: BTreeMap<(ObjectKey, String), BTreeSet<Arc<str>>> = BTreeMap::new();
        // The speaker counts these, too, but has none of their interfaces.
        let mute = self
            .findings
            .iter()
            .filter(|it| it.code == "interface-missing");
        let mute: BTreeSet<&ObjectKey> = mute.map(|it| &it.about.key).collect();
        for (pod, metrics) in &self.pods {
            let all = metrics.announced.iter();
            let all = all.filter(|it| it.protocol != "layer2" || !mute.contains(&it.service));
            let is_announced = |one: &&metrics::Announced| {
                let ip = one.ip.parse().ok().filter(|_| protocol == "bgp");
                self.has_earlier_config
                    || ip.is_none_or(|ip| self.speaker.has_route(&pod.node, &one.service, ip))
            };
            let all = all.filter(|one| one.protocol == protocol);
            for one in all.filter(is_announced) {
                let key = (one.service.clone(), one.ip.clone());
                announced.entry(key).or_default().insert(pod.node.clone());
            }
        }
        announced
            .into_iter()
            .map(|((service, ip), nodes)| (service, ip, nodes.into_iter().collect()))
            .collect()
    }

    /// Adds the problems that only the running programs know.
    fn add_reported(&mut self) {
        let id = |it: &Finding| (it.code.clone(), it.about.kind, it.about.key.clone());
        let known: BTreeSet<_> = self.findings.iter().map(id).collect();
        let reported = self.pods.iter().flat_map(|(_, it)| &it.problems);
        let reported: Vec<Finding> = reported
            .filter(|it| self.is_asked(&it.about) && !known.contains(&id(it)))
            .cloned()
            .collect();
        self.findings.extend(reported);
    }

    /// Adds what `ferrolb check` finds in the configuration in force, and no program reports.
    fn add_warnings(&mut self) {
        let Some(source) = self.controller.source_in_force() else {
            return;
        };
        let warnings = parse::warnings(source).into_iter();
        let warnings = warnings.filter(|it| ["selects-nothing", "host-bits"].contains(&it.code));
        self.findings.extend(warnings.map(|warning| Finding {
            about: source.object(&warning.path),
            code: warning.code.to_owned(),
            severity: Severity::Warning,
            text: warning.message.into(),
            fix: warning.help.unwrap_or_default(),
        }));
    }

    /// Adds the objects in other namespaces that may be what is missing.
    fn add_elsewhere(&mut self, objects: Vec<ObjectReference>) {
        let problems = objects.into_iter().map(|about| Problem {
            about,
            reason: Reason::OtherNamespace(self.namespace.as_str().into()),
        });
        self.findings.extend(problems.map(Finding::from));
    }

    fn all_announcers(&self) -> impl Iterator<Item = (ObjectKey, String, Vec<Arc<str>>)> {
        ["layer2", "bgp"]
            .into_iter()
            .flat_map(|protocol| self.announcers(protocol))
    }

    fn has_errors(&self) -> bool {
        self.findings.iter().any(Finding::is_error)
    }
}

fn object(kind: &'static str, namespace: &str, name: &str) -> ObjectReference {
    ObjectReference {
        kind,
        key: ObjectKey::new(namespace, name),
        uid: "".into(),
    }
}

fn text_or(text: String, otherwise: &str) -> String {
    if text.is_empty() {
        otherwise.to_owned()
    } else {
        text
    }
}

/// The first names, separated by commas.
fn names(nodes: &[impl AsRef<str>]) -> String {
    let first: Vec<&str> = nodes.iter().take(MAX_NODES).map(AsRef::as_ref).collect();
    let mut text = first.join(", ");
    if nodes.len() > MAX_NODES {
        text.push_str(" and others");
    }
    text
}
