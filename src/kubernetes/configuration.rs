//! Reads all objects that configure the load balancer: the ConfigMap, MetalLB's custom resources, and their Secrets. They are interpreted
//! in [`ferrolb_core::config`].

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_compat::names::{ANNOTATION_ALLOCATED_FROM_POOL, STORED_CONFIGURATION};
use ferrolb_core::classes::Classes;
use ferrolb_core::view::Evidence;
use ferrolb_core::view::{ConfigSnapshot, ObjectKey, ObjectReference};
use k8s_openapi::api::core::v1::{Namespace, Service};
use kube::ResourceExt as _;
use kube::api::ListParams;
use kube::core::{ApiResource, DynamicObject};
use kube::runtime::reflector::store::Writer;
use kube::runtime::watcher::{Config, Event};
use tokio::sync::{SetOnce, mpsc, watch as value};
use tokio::time::{Instant, timeout, timeout_at};

use self::cache::{ConfigObjects, manifest};
use super::api::Api;
use super::client::{Server, status_code};
use super::first_installation::SpeakerPods;
use super::objects::{self, resource};
use super::resource_status::{CONFIGURATION, api_resource};
use super::retry::{Backoff, Limits};
use super::watch::{self, Watch};
use super::{Tasks, name_for_class, secrets};
use crate::cluster::{Change, Kind};

mod cache;

/// The custom resources that configure MetalLB 0.13 and later.
pub(crate) const RESOURCES: [(&str, &str, &str); 7] = [
    ("v1beta1", "IPAddressPool", "ipaddresspools"),
    ("v1beta1", "AddressPool", "addresspools"),
    ("v1beta1", "L2Advertisement", "l2advertisements"),
    ("v1beta1", "BGPAdvertisement", "bgpadvertisements"),
    ("v1beta2", "BGPPeer", "bgppeers"),
    ("v1beta1", "BFDProfile", "bfdprofiles"),
    ("v1beta1", "Community", "communities"),
];

const POOLS: &str = "ipaddresspools";
const SECRETS: &str = "secrets";
const CONFIG_MAPS: &str = "configmaps";

/// `kubectl apply` writes several resources one after another: the snapshot is taken when nothing has changed for this long.
const PAUSE: Duration = Duration::from_millis(200);

/// The longest debounce delay, so that objects that never stop changing cannot hold back the configuration.
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// How often to look for missing CRDs, with and without a configuration in the ConfigMap.
const RARE_SEARCH: Duration = Duration::from_secs(600);
const SEARCH: Duration = Duration::from_secs(10);

/// A speaker with gossip watches only its own Node until there are custom resources.
pub(super) struct AllNodes {
    pub(super) are_needed: SetOnce<()>,
    pub(super) are_known: SetOnce<()>,
}

impl AllNodes {
    /// `are_watched` says whether all Nodes are watched from startup.
    pub(super) fn new(are_watched: bool) -> Self {
        let state = || SetOnce::new_with(are_watched.then_some(()));
        Self {
            are_needed: state(),
            are_known: state(),
        }
    }
}

/// Sends the configuration whenever it changes, and for the controller the namespaces, which pools may select.
pub(super) async fn run(tasks: Tasks, place: ConfigOrigin, nodes: Arc<AllNodes>) {
    let reader = Reader {
        server: &tasks.server,
        changes: &tasks.sender,
        place: &place,
        nodes: &nodes,
        known: &value::Sender::default(),
    };
    let custom = RESOURCES.map(|(version, kind, plural)| {
        let resource = resource("metallb.io", version, kind, plural);
        reader.watch(resource, watch::config())
    });
    let secrets = watch::config().fields("type=kubernetes.io/basic-auth");
    let name = format!("metadata.name={}", place.config_map.name());
    let config_map = watch::config().fields(&name);
    tokio::join!(
        reader.watch(resource("", "v1", "ConfigMap", CONFIG_MAPS), config_map),
        reader.watch(resource("", "v1", "Secret", SECRETS), secrets),
        futures::future::join_all(custom),
        reader.search_definitions(),
        reader.watch_namespaces(),
        reader.publish(),
    );
}

/// Collects the configuration objects, with one permanent watch for each kind, and sends snapshots of them.
#[derive(Clone, Copy)]
struct Reader<'a> {
    server: &'a Server,
    changes: &'a mpsc::Sender<Change>,
    place: &'a ConfigOrigin,
    nodes: &'a AllNodes,
    known: &'a value::Sender<ConfigObjects>,
}

impl Reader<'_> {
    /// Looks for CRDs until all exist: they can be installed one by one, and permissions can be granted later.
    async fn search_definitions(self) {
        let mut is_logged = false;
        let mut known = self.known.subscribe();
        loop {
            let find = || self.find_resources();
            let found = self.server.ask("find custom resources", find).await;
            let found = found.unwrap_or_else(|error| {
                if self.server.is_forbidden(&error) && !std::mem::replace(&mut is_logged, true) {
                    tracing::error!(
                        event = "resourcesForbidden",
                        "no permission to read MetalLB's custom resources, using only the ConfigMap"
                    );
                }
                HashSet::new()
            });
            let is_complete = RESOURCES.iter().all(|resource| found.contains(resource.2));
            self.known
                .send_modify(|known| known.definitions.get_or_insert_default().extend(found));
            if is_complete {
                return;
            }
            let needs_none = known.borrow_and_update().needs_no_resources();
            let interval = if needs_none { RARE_SEARCH } else { SEARCH };
            let interval = interval.mul_f64(crate::process::system::random(1.0..1.5));
            let changed = known.wait_for(|now| now.needs_no_resources() != needs_none);
            let _ = timeout(interval, changed).await;
        }
    }

    /// The plural names of the custom resources that the API server serves, if RBAC permits reading them. The set differs between MetalLB
    /// releases.
    async fn find_resources(self) -> kube::Result<HashSet<String>> {
        let mut served = HashSet::new();
        for version in ["metallb.io/v1beta1", "metallb.io/v1beta2"] {
            match self.server.client.list_api_group_resources(version).await {
                Ok(list) => served.extend(list.resources.into_iter().map(|resource| resource.name)),
                // Without v1beta1 there are no pools, which saves a request in each search.
                Err(error) if status_code(&error) == Some(404) => break,
                Err(error) if self.server.is_forbidden(&error) => {
                    return self.find_without_discovery().await;
                }
                Err(error) => return Err(error),
            }
        }
        if served.contains(POOLS) {
            // RBAC returns 403 whether or not a resource exists, so the permission is checked after API discovery.
            self.list_one(RESOURCES[0]).await?;
        }
        Ok(served)
    }

    /// API discovery needs a ClusterRoleBinding, which a starting API server can load later than the RoleBindings. Going on without the
    /// custom resources would then activate a stale ConfigMap.
    async fn find_without_discovery(self) -> kube::Result<HashSet<String>> {
        let mut served = HashSet::new();
        for names @ (_, _, plural) in RESOURCES {
            match self.list_one(names).await {
                Ok(()) => _ = served.insert(plural.to_owned()),
                Err(error) if plural != POOLS && self.server.is_permanent(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(served)
    }

    /// Checks that a custom resource exists, and that RBAC permits listing it.
    async fn list_one(self, (version, kind, plural): (&str, &str, &str)) -> kube::Result<()> {
        let api = self.api(&resource("metallb.io", version, kind, plural));
        api.list_metadata(&ListParams::default().limit(1)).await?;
        Ok(())
    }

    async fn until_defined(self, plural: &str) {
        let mut known = self.known.subscribe();
        let _ = known
            .wait_for(|known| known.defines(plural) == Some(true))
            .await;
    }

    /// If the CRD `plural` was deleted, waits until one of the CRDs deleted with it is back. Never returns if the CRD exists.
    async fn until_found(self, plural: &str) {
        let mut known = self.known.subscribe();
        let is_missing = |known: &ConfigObjects| known.missing.contains(plural);
        if !is_missing(&known.borrow()) {
            std::future::pending().await
        }
        let _ = known.wait_for(|known| !is_missing(known)).await;
    }

    async fn watch(self, resource: ApiResource, config: Config) {
        match &*resource.plural {
            CONFIG_MAPS => {}
            SECRETS => self.until_defined(POOLS).await,
            plural => self.until_defined(plural).await,
        }
        let mut watch = Watch::new(self.server, self.api(&resource), config);
        let mut store = Writer::<DynamicObject>::new(resource.clone());
        let stored = store.as_reader();
        loop {
            let event = tokio::select! {
                biased;
                event = watch.next() => event,
                () = self.until_found(&resource.plural) => continue,
            };
            if let Ok(event) = &event {
                store.apply_watcher_event(event);
            }
            self.set_outdated(&resource.plural, watch.is_outdated);
            if matches!(event, Ok(Event::Init | Event::InitApply(_))) {
                continue;
            }
            let objects = event.map(|_| {
                let objects = stored.state().into_iter();
                let manifest =
                    |object: Arc<_>| (objects::key(&*object), manifest(&resource, &object));
                objects.map(manifest).collect()
            });
            self.known
                .send_modify(|known| known.update(&resource.plural, objects));
        }
    }

    async fn watch_namespaces(self) {
        if !self.place.is_controller {
            return;
        }
        self.until_defined(POOLS).await;
        let api = Api::all(self.server.client.clone());
        let deleted = |key: ObjectKey| Change::NamespaceDeleted(key.name().into());
        let mut known = watch::ObjectChanges::new(None, deleted);
        let mut watch = Watch::new(self.server, api, watch::config());
        loop {
            let mut batch = Vec::new();
            // Keep the cached namespaces while they cannot be read.
            if let Ok(event) = watch.next().await {
                known.handle(event, namespace, &mut batch);
            }
            watch::send_all(self.changes, batch, false).await;
            self.set_outdated("namespaces", watch.is_outdated);
        }
    }

    /// Records whether a kind has to be listed again after an outage. Only the controller waits for that, because a speaker assigns nothing.
    fn set_outdated(self, plural: &str, is_outdated: bool) {
        self.known.send_if_modified(|known| {
            if is_outdated && self.place.is_controller {
                known.outdated.insert(plural.to_owned())
            } else {
                known.outdated.remove(plural)
            }
        });
    }

    fn api(self, resource: &ApiResource) -> Api<DynamicObject> {
        let namespace = self.place.config_map.namespace();
        Api::namespaced_with(self.server.client.clone(), namespace, resource)
    }

    /// Sends all objects whenever some have changed.
    async fn publish(self) {
        let mut known = self.known.subscribe();
        // A starting controller or speaker continues with the stored configuration, which was the active one before.
        if self.place.reads_stored
            && let Some(source) = secrets::read(self.server, self.place).await
        {
            let uses_resources = Some(source.resources.is_some());
            self.known
                .send_modify(|known| known.evidence.uses_resources = uses_resources);
            self.send(source.into()).await;
        }
        let mut sent = self.read(&mut known).await;
        let has_both = sent.source.config.is_some() && sent.source.has_resources();
        if has_both && sent.evidence.uses_resources.is_none() {
            let evidence = self.read_evidence().await;
            self.known.send_modify(|known| known.evidence = evidence);
            sent = self.read(&mut known).await;
        }
        if self.is_first_installation(&sent).await {
            self.known
                .send_modify(|known| known.is_first_installation = true);
            sent = self.read(&mut known).await;
        }
        self.send(sent.clone()).await;
        let _ = self.changes.send(Change::Synced(Kind::Config)).await;
        loop {
            let _ = timeout(SEARCH, known.changed()).await;
            let is_outdated = !known.borrow().outdated.is_empty();
            if is_outdated || self.read(&mut known).await != sent {
                sent.is_changing = true;
                self.send(sent).await;
                let end = Instant::now() + MAX_PAUSE;
                let next = || end.min(Instant::now() + PAUSE);
                while timeout_at(next(), known.changed()).await.is_ok() {}
                sent = self.read(&mut known).await;
                self.send(sent.clone()).await;
            }
        }
    }

    /// A speaker that has any configuration, even a stored one, sends no request for this.
    async fn is_first_installation(self, first: &ConfigSnapshot) -> bool {
        let has_config = first.source.config.is_some()
            || first.source.has_resources()
            || first.evidence.uses_resources.is_some();
        match &self.place.speaker_pods {
            Some(pods) if !has_config => {
                pods.is_first_installation(self.server, &self.place.stored())
                    .await
            }
            _ => false,
        }
    }

    /// Waits until every kind of configuration object has been listed, and returns a snapshot of them all.
    async fn read(self, known: &mut value::Receiver<ConfigObjects>) -> ConfigSnapshot {
        let mut snapshot = loop {
            if let Some(snapshot) = known.borrow_and_update().snapshot(self.place) {
                break snapshot;
            }
            let _ = known.changed().await;
        };
        let source = &snapshot.source;
        if self.place.is_controller && !source.has_config_map() && !source.has_resources() {
            snapshot.misnamed = self.find_misnamed().await;
        }
        snapshot
    }

    /// Looks for a ConfigMap that contains a MetalLB configuration but does not have the expected name.
    async fn find_misnamed(self) -> Option<ObjectReference> {
        let ours = &self.place.config_map;
        let api = Api::namespaced(self.server.client.clone(), ours.namespace());
        let if_misnamed = |map| {
            let map = objects::config_source(map);
            let text = map.config.as_deref().unwrap_or_default();
            (text.contains("address-pools") && map.key != *ours).then(|| map.config_map())
        };
        let misnamed = api.list_in_pages(&ListParams::default(), if_misnamed).await;
        // The controller of MetalLB 0.13 to 0.15 may not read ConfigMaps.
        misnamed.ok()?.into_iter().min()
    }

    async fn send(self, snapshot: ConfigSnapshot) {
        if snapshot.source.has_resources() {
            // The labels of all nodes decide which one announces, and all speakers must elect the same one.
            let _ = self.nodes.are_needed.set(());
            self.nodes.are_known.wait().await;
        }
        let _ = self.changes.send(Change::Config(snapshot)).await;
    }

    /// Reads the objects that show whether the ConfigMap or the custom resources were the active configuration.
    async fn read_evidence(self) -> Evidence {
        let addresses = self.list_assigned_ips().await;
        // Each speaker has a ConfigurationState, and any of them is enough.
        let states = self.api(&api_resource(CONFIGURATION));
        let first = ListParams::default().limit(1);
        let operation = "read the configuration in use";
        let states = self.server.ask(operation, || states.list(&first)).await;
        Evidence {
            has_state: states.is_ok_and(|list| !list.items.is_empty()),
            addresses,
            ..Evidence::default()
        }
    }

    /// A component retries after every error. A failed list would look as if no Service had an IP, and then a stale ConfigMap could change all IPs.
    /// Waiting costs nothing, because no component works without the Services.
    async fn list_assigned_ips(self) -> Vec<(IpAddr, Option<String>)> {
        let services: Api<Service> = Api::all(self.server.client.clone());
        let all = ListParams::default();
        let mut backoff = Backoff::new(Limits::DEFAULT);
        loop {
            let list = services.list_in_pages(&all, |service| self.assigned_ips(service));
            match list.await {
                Ok(assigned) => return assigned.concat(),
                // A command changes nothing, and says by itself that it may not list the Services.
                Err(error) if self.server.is_command() && self.server.is_permanent(&error) => {
                    return Vec::new();
                }
                Err(error) => {
                    self.server.log_rejection("list services", &error);
                    self.server.pause(&mut backoff, &error).await;
                }
            }
        }
    }

    /// See [`Evidence::addresses`]. Returns `None` for a Service that this load balancer does not handle.
    fn assigned_ips(self, service: Service) -> Option<Vec<(IpAddr, Option<String>)>> {
        let pool = service
            .annotations()
            .get(ANNOTATION_ALLOCATED_FROM_POOL)
            .cloned();
        let service = objects::service(service);
        let is_ours = service.is_load_balancer && self.place.classes.contains(&service);
        let ips = service.ingress.iter().filter_map(|ip| ip.parse().ok());
        is_ours.then(|| ips.map(|ip| (ip, pool.clone())).collect())
    }
}

pub(super) fn namespace(namespace: Namespace) -> Change {
    Change::Namespace {
        name: namespace.metadata.name.unwrap_or_default().into(),
        labels: namespace.metadata.labels.unwrap_or_default(),
    }
}

/// Where the configuration comes from.
#[derive(Clone)]
pub(super) struct ConfigOrigin {
    pub(super) config_map: ObjectKey,
    /// Whether the process was started with `--config`.
    pub(super) has_flag: bool,
    /// The Services that this load balancer handles.
    pub(super) classes: Classes,
    /// Whether the stored configuration counts. It is outdated once MetalLB has run.
    pub(super) reads_stored: bool,
    /// Only the controller watches namespaces and looks for misnamed ConfigMaps.
    pub(super) is_controller: bool,
    /// `None` unless this process is a speaker.
    pub(super) speaker_pods: Option<SpeakerPods>,
}

impl ConfigOrigin {
    /// The name of the Secret that stores the active configuration.
    pub(super) fn stored(&self) -> String {
        let class = self.classes.class_in_names();
        class.map_or(STORED_CONFIGURATION.to_owned(), |class| {
            name_for_class(STORED_CONFIGURATION, class)
        })
    }
}
