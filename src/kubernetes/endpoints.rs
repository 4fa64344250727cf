//! The endpoints of each Service, from EndpointSlices or, where they are missing, from Endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use ferrolb_core::view::{self, ObjectKey};
use futures::{StreamExt as _, stream};
use kube::ResourceExt as _;
use kube::api::ListParams;
use kube::core::ApiResource;
use kube::runtime::watcher::Event;
use tokio::sync::{mpsc, watch as value};
use tokio::time::{Instant, sleep_until};

use super::Tasks;
use super::api::Api;
use super::client::Server;
use super::objects::{Endpoints, key, reduce, resource};
use super::watch::{self, DeletionTracker, Watch, send_all};
use crate::cluster::{Change, Kind};

/// How often to check whether another API version of EndpointSlices has become readable.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// The delay before the endpoints of a Service are merged again, per thousand endpoints. Merging takes about a tenth of that. A tenant can
/// create hundreds of thousands of endpoints.
const PAUSE_PER_THOUSAND: Duration = Duration::from_millis(10);

/// The label of an EndpointSlice with the name of its Service.
pub(super) const LABEL_SERVICE: &str = "kubernetes.io/service-name";

/// Reports endpoints.
pub(super) async fn run(tasks: Tasks, disable_slices: bool) {
    let (server, changes) = (&tasks.server, &tasks.sender);
    let mut services = ServiceEndpoints::default();
    // The watches of all API versions share it.
    let is_open = value::Sender::new(true);
    let mut version = if disable_slices {
        None
    } else {
        slice_version(server).await
    };
    loop {
        let resource = source(version);
        tracing::info!(
            event = "endpointsSource",
            source = resource.api_version,
            "watching {}",
            resource.plural
        );
        // A single slice can have a megabyte.
        let config = watch::config().page_size(100);
        let api = Api::all_with(server.client.clone(), &resource);
        let mut watch = Watch::new(server, api, config);
        watch.is_open = is_open.clone();
        tokio::select! {
            biased;
            () = services.send(watch, version.is_some(), changes) => return,
            other = other_version(server, version), if !disable_slices => version = other,
        }
    }
}

/// The endpoints of all Services, or of one, read once.
pub(super) async fn list(
    server: &Server,
    service: Option<&ObjectKey>,
) -> kube::Result<Vec<Change>> {
    let version = slice_version(server).await;
    let resource = source(version);
    let mut params = ListParams::default().match_any();
    let client = server.client.clone();
    let api = match service {
        Some(service) => {
            let name = service.name();
            params = match version {
                Some(_) => params.labels(&format!("{LABEL_SERVICE}={name}")),
                None => params.fields(&format!("metadata.name={name}")),
            };
            Api::namespaced_with(client, service.namespace(), &resource)
        }
        None => Api::all_with(client, &resource),
    };
    let (mut services, mut changes) = (ServiceEndpoints::default(), Vec::new());
    let listed = api.list(&params).await?.into_iter().map(Event::InitApply);
    for event in listed.chain([Event::InitDone]) {
        services.handle(event, version.is_some(), &mut changes);
    }
    Ok(changes)
}

/// EndpointSlices of this version, or Endpoints.
fn source(slice_version: Option<&str>) -> ApiResource {
    match slice_version {
        Some(version) => {
            let (group, kind) = ("discovery.k8s.io", "EndpointSlice");
            resource(group, version, kind, "endpointslices")
        }
        None => resource("", "v1", "Endpoints", "endpoints"),
    }
}

/// Waits until EndpointSlices of another version than `used` can be read.
async fn other_version(server: &Server, used: Option<&str>) -> Option<&'static str> {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let version = slice_version(server).await;
        if version.is_some() && version != used {
            return version;
        }
    }
}

/// The version of EndpointSlices to use; `None` if there are none or reading them is forbidden.
///
/// As in MetalLB, this relies on the slice of `default/kubernetes`, which exists wherever slices are maintained. Kubernetes 1.17
/// serves them without maintaining them.
async fn slice_version(server: &Server) -> Option<&'static str> {
    for version in ["v1", "v1beta1"] {
        let resource = source(Some(version));
        let slices: Api<Endpoints> =
            Api::namespaced_with(server.client.clone(), "default", &resource);
        let find = || slices.get("kubernetes");
        match server.ask("get endpointslices", find).await {
            Ok(_) => return Some(version),
            Err(error) if server.is_forbidden(&error) => {
                tracing::info!(
                    event = "endpointsSource",
                    "not allowed to read endpointslices, using endpoints"
                );
                return None;
            }
            // The API server does not have this version.
            Err(_) => {}
        }
    }
    None
}

/// The endpoints that one EndpointSlice or Endpoints object has.
#[derive(PartialEq)]
struct Slice {
    key: ObjectKey,
    endpoints: Vec<view::Endpoint>,
    /// See [`view::Endpoints::ips`].
    ips: Option<view::EndpointIps>,
    port_names: Option<view::PortNames>,
}

/// The endpoints of a Service.
#[derive(Default)]
struct Slices {
    /// Sorted by key. Most Services have one, for which a `BTreeMap` would take 800 bytes.
    objects: Vec<Slice>,
    /// The earliest time at which the slices may be merged again.
    merge_at: Option<Instant>,
}

impl Slices {
    /// Returns whether anything has changed.
    fn set(&mut self, slice: Slice) -> bool {
        match self
            .objects
            .binary_search_by(|known| known.key.cmp(&slice.key))
        {
            Ok(index) if self.objects[index] == slice => return false,
            Ok(index) => self.objects[index] = slice,
            Err(index) => {
                self.objects.reserve_exact(1);
                self.objects.insert(index, slice);
            }
        }
        true
    }
}

#[derive(Default)]
struct ServiceEndpoints {
    services: BTreeMap<ObjectKey, Slices>,
    /// Each slice with its Service.
    tracker: DeletionTracker<(ObjectKey, ObjectKey)>,
    /// The Services to report, when the list is complete and their endpoints can be merged.
    changed: BTreeSet<ObjectKey>,
    is_listing: bool,
}

impl ServiceEndpoints {
    async fn send(
        &mut self,
        watch: Watch<Endpoints>,
        are_slices: bool,
        changes: &mpsc::Sender<Change>,
    ) {
        let mut is_open = watch.is_open.subscribe();
        let events = stream::unfold(watch, |mut watch| async {
            let event = watch.next().await;
            Some((event, watch))
        });
        let mut events = pin!(events);
        loop {
            let mut batch = Vec::new();
            let merge_at = |service| self.services.get(service)?.merge_at;
            let next = self.changed.iter().filter_map(merge_at).min();
            tokio::select! {
                biased;
                Ok(()) = is_open.changed() => batch.push(Change::EndpointsWatched(*is_open.borrow_and_update())),
                // Keep the cached endpoints while the objects cannot be read.
                event = events.next() => if let Some(Ok(event)) = event {
                    self.handle(event, are_slices, &mut batch);
                },
                () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() && !self.is_listing => {
                    self.merge(false, &mut batch);
                }
            }
            let is_listed = matches!(batch.last(), Some(Change::Synced(_)));
            send_all(changes, batch, is_listed).await;
        }
    }

    fn handle(&mut self, event: Event<Endpoints>, are_slices: bool, changes: &mut Vec<Change>) {
        let id = |object: &Endpoints| {
            let own = key(object);
            if !are_slices {
                return Some((own.clone(), own));
            }
            // The slices of other controllers have no such label.
            let name = object.labels().get(LABEL_SERVICE)?;
            Some((ObjectKey::new(own.namespace(), name), own))
        };
        for (service, slice) in self.tracker.observe(&event, id) {
            if let Some(slices) = self.services.get_mut(&service) {
                slices.objects.retain(|known| known.key != slice);
                self.changed.insert(service);
            }
        }
        self.is_listing = matches!(event, Event::Init | Event::InitApply(_));
        let is_listed = matches!(event, Event::InitDone);
        if let Event::InitApply(object) | Event::Apply(object) = event
            && let Some((service, slice)) = id(&object)
        {
            let slices = self.services.entry(service.clone()).or_default();
            let slice = Slice {
                key: slice,
                endpoints: object.endpoints,
                ips: are_slices.then_some(object.ips),
                port_names: object.port_names,
            };
            if slices.set(slice) {
                self.changed.insert(service);
            }
        }
        if !self.is_listing {
            self.merge(is_listed, changes);
        }
        if is_listed {
            changes.push(Change::Synced(Kind::Endpoints));
        }
    }

    /// Merges the endpoints of the changed Services, except for those that were merged shortly before. That rate limit does not apply after
    /// a list.
    fn merge(&mut self, is_listed: bool, changes: &mut Vec<Change>) {
        let now = Instant::now();
        for service in std::mem::take(&mut self.changed) {
            let Some(slices) = self.services.get_mut(&service) else {
                continue;
            };
            if slices.objects.is_empty() {
                self.services.remove(&service);
                changes.push(Change::EndpointsDeleted(service));
            } else if !is_listed && slices.merge_at.is_some_and(|at| at > now) {
                self.changed.insert(service);
            } else {
                let all = slices.objects.iter().map(|slice| &slice.endpoints);
                let ips: Option<Vec<_>> = slices
                    .objects
                    .iter()
                    .map(|slice| slice.ips.as_ref())
                    .collect();
                let sizes = slices.objects.iter().map(|slice| {
                    slice
                        .ips
                        .as_ref()
                        .map_or(0, view::EndpointIps::count)
                        .max(slice.endpoints.len())
                });
                let thousands = sizes.sum::<usize>() / 1000;
                let names = slices.objects.iter().map(|slice| slice.port_names.as_ref());
                let pause = PAUSE_PER_THOUSAND * thousands.try_into().unwrap_or(u32::MAX);
                slices.merge_at = (!is_listed).then_some(now + pause);
                changes.push(Change::Endpoints(view::Endpoints {
                    service,
                    // Many slices can have endpoints on the same nodes.
                    endpoints: reduce(all.flatten()),
                    ips: ips.map(|ips| view::EndpointIps::union(&ips)),
                    port_names: names.collect::<Option<Vec<_>>>().map(|all| {
                        all.into_iter()
                            .flat_map(view::PortNames::iter)
                            .cloned()
                            .collect()
                    }),
                }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn slice(name: &str, nodes: &[String]) -> Endpoints {
        let endpoint = |node| json!({"addresses": [node], "nodeName": node});
        let labels = json!({LABEL_SERVICE: "web"});
        let slice = json!({
            "metadata": {"name": name, "namespace": "shop", "labels": labels},
            "endpoints": nodes.iter().map(endpoint).collect::<Vec<_>>(),
        });
        serde_json::from_value(slice).unwrap()
    }

    #[test]
    fn list_ends_the_pause_of_a_changed_service() {
        let large: Vec<String> = (0..5000).map(|n| format!("n{n}")).collect();
        let large = || slice("large", &large);
        let small = |node: &str| slice("small", &[node.to_owned()]);
        let (mut services, mut changes) = (ServiceEndpoints::default(), Vec::new());
        for event in [
            Event::Apply(large()),
            Event::Apply(small("a")),
            Event::Init,
            Event::InitApply(large()),
            Event::InitApply(small("a")),
            Event::InitDone,
        ] {
            services.handle(event, true, &mut changes);
        }
        let has_node = |change: &Change| match change {
            Change::Endpoints(it) => it
                .endpoints
                .iter()
                .any(|endpoint| endpoint.node.as_deref() == Some("a")),
            _ => false,
        };
        assert!(changes.iter().any(has_node));
    }
}
