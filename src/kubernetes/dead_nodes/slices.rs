//! Reads the EndpointSlices of all Services, and withdraws marked pods from them if Kubernetes does not.
//!
//! Only the leading kube-controller-manager updates EndpointSlices. If it ran on the dead node, the next one takes over after 15 s.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ferrolb_core::controller::dead_nodes::{Endpoint, ServiceSpecs, Services, Slice};
use ferrolb_core::view::ObjectKey;
use futures::StreamExt as _;
use k8s_openapi::api::discovery::v1::{Endpoint as SliceEndpoint, EndpointSlice};
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use kube::core::{ApiResource, DynamicObject};
use kube::runtime::watcher::Event;
use serde_json::json;
use tokio::sync::watch as value;
use tokio::time::timeout;

use super::WRITES;
use crate::kubernetes::Kubernetes;
use crate::kubernetes::api::Api;
use crate::kubernetes::client::{Server, describe, status_code};
use crate::kubernetes::endpoints::LABEL_SERVICE;
use crate::kubernetes::objects::key;
use crate::kubernetes::watch::{self, Watch};
use crate::process::system;

/// Kubernetes limits the length of a pod name, but not of the name in an endpoint's `targetRef`. A longer name cannot refer to a pod, and
/// is not kept in memory.
const MAX_POD_NAME: usize = 253;

/// How long kube-controller-manager gets to update the EndpointSlices. It usually needs less than 50 ms.
const CONTROLLER_MANAGER_DELAY: Duration = Duration::from_millis(100);

/// The label of the EndpointSlices that kube-controller-manager derives from pods. It reverts any change that the pods do not justify.
const MANAGED: (&str, &str) = (
    "endpointslice.kubernetes.io/managed-by",
    "endpointslice-controller.k8s.io",
);

/// The label of the EndpointSlices of headless Services, which kube-proxy ignores.
const LABEL_HEADLESS: &str = "service.kubernetes.io/headless";

impl Kubernetes {
    /// Keeps `services` up to date, if this account may read EndpointSlices.
    pub(super) async fn watch_services_of_pods(&self, services: &value::Sender<Services>) {
        let permission =
            json!({"verb": "watch", "group": "discovery.k8s.io", "resource": "endpointslices"});
        let report_missing = || {
            tracing::warn!(
                event = "endpointSlicesIgnored",
                "no permission to watch endpointslices, not marking the pods of dead nodes: apply dead-nodes.yaml of this release"
            );
        };
        self.wait_for_permission(&permission, report_missing).await;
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
pub(super) fn read_slice(slice: &EndpointSlice) -> Option<Slice> {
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

/// Sets the endpoints of pods that were just marked NotReady to not ready, wherever Kubernetes has not done that in time.
///
/// Each EndpointSlice gets one attempt. After a failure, it is left to Kubernetes. So are those of a Service with
/// `publishNotReadyAddresses`, for which Kubernetes guarantees that every endpoint is ready.
pub(super) async fn withdraw(
    server: &Server,
    services: &value::Sender<Services>,
    specs: &value::Sender<ServiceSpecs>,
    pods: &BTreeSet<ObjectKey>,
) {
    let stale_slices = |services: &Services| -> Vec<ObjectKey> {
        services
            .slices_with_ready(pods)
            .filter(|(_, slice)| specs.borrow().follows_readiness(&slice.service))
            .map(|(name, _)| name.clone())
            .collect()
    };
    let mut services = services.subscribe();
    let updated = services.wait_for(|services| stale_slices(services).is_empty());
    if timeout(CONTROLLER_MANAGER_DELAY, updated).await.is_ok() {
        return;
    }
    let stale = stale_slices(&services.borrow());
    let results: Vec<kube::Result<bool>> = futures::stream::iter(stale)
        .map(|slice| withdraw_from(server, slice, pods))
        .buffer_unordered(WRITES)
        .collect()
        .await;
    let count = results
        .iter()
        .filter(|result| matches!(result, Ok(true)))
        .count();
    if count > 0 {
        tracing::info!(
            event = "endpointSlicesUpdated",
            count,
            "kube-controller-manager has not reacted to the marked pods yet, set their endpoints to not ready"
        );
    }
    // After a 404 or 409, Kubernetes has deleted or updated the EndpointSlice in the meantime.
    let failure = results
        .iter()
        .filter_map(|result| result.as_ref().err())
        .find(|error| !matches!(status_code(error), Some(404 | 409)));
    if let Some(error) = failure {
        tracing::warn!(
            op = "apiRequest",
            error = describe(error),
            "cannot update EndpointSlices, leaving them to kube-controller-manager; dead-nodes.yaml of this release has the RBAC"
        );
    }
}

/// Returns whether the EndpointSlice needed a change.
async fn withdraw_from(
    server: &Server,
    name: ObjectKey,
    pods: &BTreeSet<ObjectKey>,
) -> kube::Result<bool> {
    // The patch replaces the whole list. Untyped endpoints keep the fields of newer Kubernetes releases.
    let resource = ApiResource::erase::<EndpointSlice>(&());
    let api: Api<DynamicObject> =
        Api::namespaced_with(server.client.clone(), name.namespace(), &resource);
    let mut slice = api.get(name.name()).await?;
    let labels = slice.labels();
    let is_managed = labels.get(MANAGED.0).is_some_and(|name| name == MANAGED.1);
    if !is_managed || labels.contains_key(LABEL_HEADLESS) {
        return Ok(false);
    }
    let mut endpoints = slice.data["endpoints"].take();
    let mut has_changed = false;
    for endpoint in endpoints.as_array_mut().into_iter().flatten() {
        let pod = endpoint["targetRef"]["name"].as_str().unwrap_or_default();
        let is_marked = pods.contains(&ObjectKey::new(name.namespace(), pod));
        if is_marked && endpoint["conditions"]["serving"] != false {
            endpoint["conditions"]["ready"] = json!(false);
            endpoint["conditions"]["serving"] = json!(false);
            has_changed = true;
        }
    }
    if has_changed {
        let metadata = json!({"resourceVersion": slice.resource_version()});
        let patch = Patch::Merge(json!({"metadata": metadata, "endpoints": endpoints}));
        api.patch(name.name(), &PatchParams::default(), &patch)
            .await?;
    }
    Ok(has_changed)
}
