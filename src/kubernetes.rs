//! The Kubernetes client: watches objects, writes Service statuses and records Events.
//!
//! Needs only the RBAC of MetalLB 0.12's manifests, and works with Kubernetes 1.14 and later.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ferrolb_core::controller::dead_nodes::ServiceSpecs;
use ferrolb_core::ip_conflicts::Update;
use ferrolb_core::status::ResourceStatus;
use ferrolb_core::view::{ApiAccess, ConfigSource, KubernetesEvent, ObjectKey, StatusWrite};
use ferrolb_protocols::memberlist::Status;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::EventSource;
use kube::api::ListParams;
use tokio::sync::{mpsc, watch as value};

use crate::cluster::{Change, Cluster, WriteError};
use crate::process::options::{Common, Speaker};
use crate::process::system;

mod api;
mod client;
mod configuration;
mod control_plane;
mod dead_nodes;
pub(crate) mod decode;
mod dns;
mod endpoints;
mod events;
mod failure;
#[cfg(test)]
#[path = "kubernetes/tests/fake.rs"]
pub(crate) mod fake;
mod first_installation;
mod frr_k8s;
mod lease;
mod node_addresses;
pub(crate) mod objects;
mod observe;
mod permissions;
mod pods;
mod resource_status;
pub(crate) mod retry;
pub mod schema;
mod secrets;
mod speakers;
mod status;
mod taken_addresses;
mod tasks;
mod unavailable;
mod watch;

pub use client::Http;
#[cfg(target_os = "linux")]
pub(crate) use client::chain;
use client::{Credentials, Server};
pub(crate) use configuration::RESOURCES;
use configuration::{AllNodes, ConfigOrigin};
use events::Events;
pub use events::events_dropped;
pub(crate) use failure::http_status;
pub use lease::Role;
pub(crate) use observe::{DEFAULT_NAMESPACE, HostPorts, SpeakerStatus, shell_word, why_not_ready};
pub use observe::{DaemonSet, DryRun, LoggedError, Observer, Pod};
use status::Pending;
use tasks::Tasks;
pub(crate) use unavailable::ServerUnavailable;

/// Capacity of the channel of changes. A queued Service takes about 0.5 KiB.
const CHANGES: usize = 1024;

/// After a longer outage of the API server, each speaker lists all objects again at a random time within this period. A controller does so at
/// once, because it assigns no IP until then.
const LIST_SPREAD: Duration = Duration::from_secs(10);

/// Selects the objects that a speaker watches besides Services.
pub struct SpeakerParams<'a> {
    pub options: &'a Speaker,
    /// The status of memberlist, unless it is off.
    pub gossip: Option<value::Receiver<Status>>,
}

/// A connection to the API server; clones share it.
#[derive(Clone)]
pub struct Kubernetes(Arc<Inner>);

struct Inner {
    server: Server,
    /// Selects the pod of this speaker.
    pod: Option<ListParams>,
    pending: Arc<Pending>,
    events: Events,
    statuses: value::Sender<Vec<ResourceStatus>>,
    /// The configuration to store.
    kept: value::Sender<Option<Arc<ConfigSource>>>,
    /// The name of the Secret that stores the active configuration.
    stored: String,
    /// This controller's role in the leader election. Speakers do not use it.
    role: value::Sender<Role>,
    /// See [`Kubernetes::request_renewal`].
    is_renewal_requested: AtomicBool,
    /// The nodes that this speaker finds dead.
    dead_nodes: value::Sender<BTreeSet<Arc<str>>>,
    /// Updates that the ConfigMap of IP conflicts does not contain yet.
    conflicts: value::Sender<Update>,
    /// Whether controllers mark the pods of dead nodes NotReady.
    marks_dead: value::Sender<bool>,
    /// What a controller needs to know of each Service to mark its pods.
    service_specs: value::Sender<ServiceSpecs>,
}

impl Kubernetes {
    /// Connects and starts the watches, for a speaker or for the controller.
    ///
    /// The watches end when the receiver is dropped. While the API server is unreachable, nothing is sent.
    ///
    /// `component` is the source of Events: `metallb-controller` or `metallb-speaker`.
    pub async fn start(
        options: &Common,
        component: &str,
        speaker: Option<SpeakerParams<'_>>,
    ) -> anyhow::Result<(Self, mpsc::Receiver<Change>)> {
        let credentials = match &options.kubeconfig {
            Some(path) => Credentials::Kubeconfig {
                path: Some(path),
                context: None,
            },
            None => Credentials::ServiceAccount,
        };
        let server = Server::wait(credentials, &options.namespace).await?;
        Ok(Self::with(server, options, component, speaker))
    }

    /// Like [`Kubernetes::start`], with the simulation's API server.
    pub async fn start_simulated(
        http: Http,
        options: &Common,
        component: &str,
        speaker: Option<SpeakerParams<'_>>,
    ) -> (Self, mpsc::Receiver<Change>) {
        let server = Server::wait_for_fake(http, &options.namespace).await;
        Self::with(server, options, component, speaker)
    }

    fn with(
        mut server: Server,
        options: &Common,
        component: &str,
        speaker: Option<SpeakerParams<'_>>,
    ) -> (Self, mpsc::Receiver<Change>) {
        if speaker.is_some() {
            server.list_delay = Some(LIST_SPREAD.mul_f64(system::random(0.0..1.0)));
        }
        let (sender, changes) = mpsc::channel(CHANGES);
        let tasks = Tasks { server, sender };
        tasks.spawn(tasks.server.undecodable.send(tasks.sender.clone()));
        let node = speaker
            .as_ref()
            .map(|speaker| speaker.options.node_name.clone());
        let has_gossip = speaker
            .as_ref()
            .is_some_and(|speaker| speaker.gossip.is_some());
        let nodes = Arc::new(AllNodes::new(!has_gossip));
        let source = EventSource {
            component: Some(component.to_owned()),
            host: node.clone(),
        };
        let place = ConfigOrigin {
            reads_stored: true,
            config_map: ObjectKey::new(&options.namespace, &options.config_map),
            has_flag: options.has_config_flag,
            classes: options.classes.clone(),
            is_controller: speaker.is_none(),
            speaker_pods: speaker
                .as_ref()
                .map(|speaker| first_installation::SpeakerPods::of(speaker.options)),
        };
        let server = tasks.server.clone();
        let client = Inner {
            events: Events::start(server.clone(), source),
            server: server.clone(),
            pod: speaker
                .as_ref()
                .and_then(|speaker| speakers::own_pod_selector(speaker.options)),
            pending: Arc::default(),
            statuses: value::Sender::default(),
            kept: value::Sender::default(),
            stored: place.stored(),
            role: value::Sender::new(Role::Follower),
            is_renewal_requested: AtomicBool::new(false),
            dead_nodes: value::Sender::default(),
            conflicts: value::Sender::default(),
            marks_dead: value::Sender::default(),
            service_specs: value::Sender::default(),
        };
        tasks.spawn(configuration::run(tasks.clone(), place, nodes.clone()));
        let writer = resource_status::Writer {
            server: server.clone(),
            node,
            pod: options.pod_name.clone(),
        };
        tasks.spawn(writer.run(client.statuses.subscribe()));
        let codec = taken_addresses::Codec::new(options.classes.class_in_names());
        let conflicts = taken_addresses::watch(&tasks, codec.clone());
        let updates = client.conflicts.subscribe();
        tasks.spawn(taken_addresses::write(tasks.clone(), codec, updates));
        if let Some(SpeakerParams { options, gossip }) = speaker {
            tasks.watch_load_balancers();
            let (node, dead) = (options.node_name.clone(), client.dead_nodes.subscribe());
            tasks.watch_nodes(node.clone(), nodes);
            tasks.spawn(dead_nodes::report(server, node, dead));
            let disable_slices = options.common.disable_endpoint_slices;
            tasks.spawn(endpoints::run(tasks.clone(), disable_slices));
            let labels = options.speaker_labels.clone();
            tasks.spawn(speakers::run(tasks.clone(), labels, gossip));
        } else {
            let owners = vec![
                conflicts,
                tasks.watch_all_nodes(),
                control_plane::watch_api_servers(&tasks),
                control_plane::watch_endpoint(&tasks),
            ];
            let specs = client.service_specs.clone();
            tasks.watch_services(
                client.pending.clone(),
                specs,
                owners,
                client.role.subscribe(),
            );
        }
        (Self(Arc::new(client)), changes)
    }
}

impl Cluster for Kubernetes {
    async fn write_status(&self, write: StatusWrite) -> Result<(), WriteError> {
        self.write(&write).await
    }

    fn api_access(&self) -> ApiAccess {
        self.0.server.access()
    }

    fn record(&self, event: KubernetesEvent) {
        self.0.events.record(event);
    }

    fn show(&self, statuses: Vec<ResourceStatus>) {
        publish(&self.0.statuses, statuses);
    }

    fn keep(&self, configuration: Option<Arc<ConfigSource>>) {
        publish(&self.0.kept, configuration);
    }

    fn report_dead(&self, nodes: BTreeSet<Arc<str>>) {
        publish(&self.0.dead_nodes, nodes);
    }

    fn update_conflicts(&self, update: Update) {
        publish(&self.0.conflicts, update);
    }

    async fn node_addresses(&self) -> BTreeMap<IpAddr, Arc<str>> {
        node_addresses::list(&self.0.server).await
    }

    async fn is_node_gone(&self, name: &str) -> bool {
        speakers::is_node_gone(&self.0.server, name).await
    }

    async fn own_pod_stays(&self) -> bool {
        match &self.0.pod {
            Some(pod) => speakers::pod_stays(&self.0.server, pod).await,
            None => false,
        }
    }

    fn mark_dead(&self, is_on: bool, bgp_prefixes: Vec<IpNet>) {
        let specs = &self.0.service_specs;
        specs.send_modify(|specs| specs.bgp_prefixes = bgp_prefixes);
        publish(&self.0.marks_dead, is_on);
    }
}

/// Wakes the receivers only if the value has changed.
fn publish<T: PartialEq>(sender: &value::Sender<T>, new: T) {
    sender.send_if_modified(|value| {
        let has_changed = *value != new;
        *value = new;
        has_changed
    });
}

/// The name of an object that only the components with this `loadBalancerClass` use. The chart's Role uses the same name.
fn name_for_class(name: &str, class: &str) -> String {
    let class = class.to_ascii_lowercase();
    let words = class.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    format!("{name}-{}", words.join("-"))
}

#[cfg(test)]
mod tests;
