//! Starts the watches of Services and Nodes, and any other task that sends changes to a controller or speaker.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::controller::dead_nodes::ServiceSpecs;
use ferrolb_core::view::ObjectKey;
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Node, Service};
use kube::Resource;
use kube::runtime::watcher::Event;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch as value};
use tokio::time::timeout;

use super::api::{Api, PAGE_SIZE};
use super::client::Server;
use super::configuration::AllNodes;
use super::decode::Omitted;
use super::lease::Role;
use super::objects;
use super::status::Pending;
use super::watch::{self, FirstList, ObjectChanges, Watch};
use crate::cluster::{Change, Kind};
use crate::process::system;

/// How long a starting controller waits for the IPs of nodes and of the control plane, which it must not assign to Services.
const OWNERS_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn service_changed(service: Service, omitted: &Omitted) -> Change {
    let mut service = objects::service(service);
    service.is_incomplete = matches!(omitted, Omitted::UsedField(_));
    Change::Service(Box::new(service))
}

pub(super) fn node_changed(node: Node) -> Change {
    Change::Node(objects::node(node))
}

fn node_deleted(key: ObjectKey) -> Change {
    Change::NodeDeleted(key.name().into())
}

/// Waits for another takeover than the `known` one. Returns `None` if the role can no longer change.
async fn next_takeover(role: &mut value::Receiver<Role>, known: u32) -> Option<u32> {
    let is_new = |role: &Role| role.unlisted_takeover(known).is_some();
    role.wait_for(is_new).await.ok()?.unlisted_takeover(known)
}

/// Starts the tasks that send changes.
#[derive(Clone)]
pub(super) struct Tasks {
    pub(super) server: Server,
    pub(super) sender: mpsc::Sender<Change>,
}

impl Tasks {
    /// Speakers need only Services of type LoadBalancer. A Service that changes its type is reported as deleted.
    pub(super) fn watch_load_balancers(&self) {
        let watch = self.services(Some("spec.type=LoadBalancer"));
        let deleted = Change::ServiceDeleted;
        let changed = |service| Change::Service(Box::new(objects::service(service)));
        self.watch(watch, Some(Kind::Services), deleted, changed);
    }

    /// The controller needs all Services, to clean up those that are no longer of type LoadBalancer. Before it assigns an IP, it waits for
    /// `owners`, the first lists of the IPs that are in use by something other than Services.
    ///
    /// Each takeover in `role` starts another list.
    pub(super) fn watch_services(
        &self,
        pending: Arc<Pending>,
        specs: value::Sender<ServiceSpecs>,
        owners: Vec<FirstList>,
        mut role: value::Receiver<Role>,
    ) {
        let (mut watch, sender) = (self.services(None), self.sender.clone());
        let mut services = ObjectChanges::new(Some(Kind::Services), Change::ServiceDeleted);
        self.spawn(async move {
            let all = join_all(owners.iter().map(|known| known.wait()));
            let _ = timeout(OWNERS_TIMEOUT, all).await;
            let mut is_listed = false;
            // The takeover before the newest list, and the one that the controller knows to be listed.
            let (mut takeover, mut reported) = (0, 0);
            loop {
                let next = tokio::select! {
                    biased;
                    Some(number) = next_takeover(&mut role, takeover) => {
                        takeover = number;
                        watch.restart();
                        continue;
                    }
                    next = watch.next_decoded() => next,
                };
                // Keep the cached Services while they cannot be read.
                let Ok((event, omitted)) = next else {
                    continue;
                };
                let mut changes = Vec::new();
                if matches!(event, Event::Init) && std::mem::take(&mut is_listed) {
                    changes.push(Change::ServicesOutdated);
                }
                let is_complete = matches!(event, Event::InitDone);
                is_listed |= is_complete;
                pending.observe(&event, &omitted);
                let changed = |service| service_changed(service, &omitted);
                services.handle(event, changed, &mut changes);
                if is_complete && std::mem::replace(&mut reported, takeover) != takeover {
                    changes.push(Change::ServicesListedAfterTakeover(takeover));
                }
                specs.send_modify(|specs| changes.iter().for_each(|change| specs.apply(change)));
                watch::send_all(&sender, changes, is_complete).await;
            }
        });
    }

    fn services(&self, selector: Option<&str>) -> Watch<Service> {
        let api = Api::all(self.server.client.clone());
        // Until 1.20, Kubernetes silently drops watches of Services that do not keep up with a burst of changes.
        let mut config = watch::config().timeout(system::random(60..=90));
        config.page_size = Some(PAGE_SIZE);
        config.field_selector = selector.map(str::to_owned);
        let mut watch = Watch::new(&self.server, api, config);
        // An older API server does not know `spec.type`. Without the selector it sends more than needed.
        watch.is_selector_optional = true;
        watch
    }

    /// The controller needs the addresses of all nodes. MetalLB's RBAC does not permit it to read Nodes.
    pub(super) fn watch_all_nodes(&self) -> FirstList {
        let config = watch::config().page_size(100);
        let nodes = Api::all(self.server.client.clone());
        let mut watch = Watch::new(&self.server, nodes, config);
        watch.is_optional = true;
        self.watch(watch, None, node_deleted, node_changed)
    }

    /// Reports the objects of a watch.
    pub(super) fn watch<K>(
        &self,
        watch: Watch<K>,
        kind: Option<Kind>,
        deleted: fn(ObjectKey) -> Change,
        changed: impl Fn(K) -> Change + Send + Sync + 'static,
    ) -> FirstList
    where
        K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let (known, sender) = (watch.known.clone(), self.sender.clone());
        let mut objects = ObjectChanges::new(kind, deleted);
        self.spawn(async move {
            let handle = |event, changes: &mut _| objects.handle(event, &changed, changes);
            watch.send(&sender, handle).await;
        });
        known
    }

    /// Speakers need all nodes without gossip, or if custom resources are the configuration; otherwise only their own.
    pub(super) fn watch_nodes(&self, own: String, nodes: Arc<AllNodes>) {
        let (server, sender) = (self.server.clone(), self.sender.clone());
        let mut known = ObjectChanges::new(Some(Kind::Nodes), node_deleted);
        self.spawn(async move {
            let api = Api::all(server.client.clone());
            if !nodes.are_needed.initialized() {
                let config = watch::config().fields(&format!("metadata.name={own}"));
                let handle = |event, changes: &mut _| known.handle(event, node_changed, changes);
                let watch = Watch::new(&server, api.clone(), config);
                tokio::select! {
                    biased;
                    () = watch.send(&sender, handle) => {}
                    () = nodes.are_needed.wait() => {}
                }
            }
            // A Node lists its images, which can take tens of kilobytes.
            let config = watch::config().page_size(100);
            let handle = |event, changes: &mut Vec<Change>| {
                let is_listed = matches!(event, Event::InitDone);
                known.handle(event, node_changed, changes);
                if is_listed {
                    let _ = nodes.are_known.set(());
                }
            };
            let watch = Watch::new(&server, api, config);
            watch.send(&sender, handle).await;
        });
    }

    /// Runs a task until the receiver of the changes is gone.
    pub(super) fn spawn<T>(&self, task: impl Future<Output = T> + Send + 'static) {
        let sender = self.sender.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = task => {}
                () = sender.closed() => {}
            }
        });
    }
}
