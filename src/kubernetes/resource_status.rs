//! Writes the custom resources in which MetalLB 0.16 shows its state.
//!
//! Announcements and Services come first: the objects are written one after another at a steady rate, each with its newest state. An object
//! is only written again if its state has changed, or if it was deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use ferrolb_core::status::ResourceStatus;
use ferrolb_core::view::ObjectKey;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{ApiResource, DynamicObject, PartialObjectMeta};
use kube::runtime::watcher::Event;
use kube::{Resource as _, ResourceExt as _};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tokio::sync::watch as value;
use tokio::time::Instant;

use super::api::Api;
use super::client::{Server, status_code};
use super::objects::resource;
use super::retry::{Backoff, Limits};
use super::watch::{Watch, config, is_outage};
use crate::process::system;

/// Changes within this time are written together.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The delay after each object is written.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// How often to look for new CRDs and for deleted objects.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// The kind of a resource, and its plural name.
pub(super) type Kind = (&'static str, &'static str);

const POOL: Kind = ("IPAddressPool", "ipaddresspools");
pub(super) const CONFIGURATION: Kind = ("ConfigurationState", "configurationstates");
pub(super) const LAYER2: Kind = ("ServiceL2Status", "servicel2statuses");
pub(super) const BGP: Kind = ("ServiceBGPStatus", "servicebgpstatuses");

/// The kind and name of an object.
type Key = (Kind, String);

/// An object that exists, or that the API server has rejected.
#[derive(Debug, Clone, Default)]
struct Object {
    uid: String,
    /// Whether this pod owns the object. Kubernetes garbage-collects the objects of other pods when those pods are deleted.
    is_ours: bool,
    /// The status last written, or `None` if an earlier process wrote the object.
    status: Option<ResourceStatus>,
}

/// Writes the status resources of one component: the controller or a speaker.
pub(super) struct Writer {
    pub(super) server: Server,
    /// The speaker's node, or `None` for the controller.
    pub(super) node: Option<String>,
    /// The name of this pod, if known.
    pub(super) pod: Option<String>,
}

/// What this component has discovered from the API server.
#[derive(Default)]
struct Discovered {
    /// The kinds that this component can write.
    kinds: Vec<Kind>,
    /// The owner reference to this pod.
    owners: Option<Vec<OwnerReference>>,
    objects: BTreeMap<Key, Object>,
}

impl Writer {
    /// Writes statuses until the sender is gone.
    pub(super) async fn run(
        self,
        mut statuses: value::Receiver<Vec<ResourceStatus>>,
    ) -> Option<()> {
        // There are no statuses while the ConfigMap is the configuration: MetalLB 0.12's RBAC does not permit these requests.
        statuses.wait_for(|all| !all.is_empty()).await.ok()?;
        let mut known = Discovered::default();
        let mut check_at = Instant::now();
        let mut backoff = Backoff::new(Limits::DEFAULT);
        loop {
            if Instant::now() >= check_at {
                if let Err(error) = self.check(&mut known).await {
                    self.server.log_rejection("list status resources", &error);
                    if self.server.is_permanent(&error) {
                        tokio::time::sleep(CHECK_INTERVAL).await
                    } else {
                        self.server.pause(&mut backoff, &error).await
                    }
                    continue;
                }
                check_at = Instant::now() + CHECK_INTERVAL.mul_f64(system::random(1.0..1.5));
            }
            tokio::time::sleep(SETTLE_TIME).await;
            let mut wanted = self.objects(&known, &statuses.borrow_and_update());
            let current = |key: &Key| known.objects.get(key)?.status.as_ref();
            let new = wanted
                .iter()
                .filter(|(key, status)| current(key) != Some(status));
            let old = known.objects.keys().filter(|key| !wanted.contains_key(key));
            let changed: Vec<Key> = old.chain(new.map(|(key, _)| key)).cloned().collect();
            for key in &changed {
                if statuses.has_changed().ok()? {
                    wanted = self.objects(&known, &statuses.borrow_and_update());
                }
                let written = self.write(&mut known, key, wanted.get(key)).await;
                if let Err(error) = written {
                    self.server
                        .log_rejection(&format!("write {}", key.0.1), &error);
                    let code = status_code(&error);
                    if code == Some(404) {
                        // The object was deleted externally, so create it again.
                        known.objects.remove(key);
                    }
                    if is_outage(&error) {
                        check_at = Instant::now();
                    }
                    if !self.server.is_permanent(&error) || matches!(code, Some(404 | 409)) {
                        self.server.pause(&mut backoff, &error).await;
                    } else if let Some(status) = wanted.get(key) {
                        // Try again when the state changes, or after the next check.
                        known.objects.entry(key.clone()).or_default().status = Some(status.clone());
                    } else {
                        known.objects.remove(key);
                    }
                } else {
                    backoff.reset();
                }
                tokio::time::sleep(WRITE_INTERVAL).await;
            }
            if changed.is_empty() {
                tokio::select! {
                    biased;
                    changed = statuses.changed() => {
                        changed.ok()?;
                        if known.kinds.is_empty() {
                            check_at = Instant::now();
                        }
                    }
                    () = tokio::time::sleep_until(check_at) => {}
                    () = self.configuration_deleted(&known) => check_at = Instant::now(),
                    () = self.pool_changed(&known) => check_at = Instant::now(),
                }
            }
        }
    }

    /// Waits until the ConfigurationState is deleted, or any object may have been in an outage. Other deletions are only found by the next check.
    async fn configuration_deleted(&self, known: &Discovered) {
        let mut objects = known.objects.iter();
        if !objects.any(|((kind, _), object)| *kind == CONFIGURATION && !object.uid.is_empty()) {
            return std::future::pending().await;
        }
        let (kind, label) = &self.labels()[0];
        let api = self.api(&api_resource(*kind));
        let mut watch = Watch::new(&self.server, api, config().labels(label));
        let mut exists = false;
        loop {
            match watch.next().await {
                Ok(Event::Init) if watch.is_outdated => return,
                Ok(Event::Init) => exists = false,
                Ok(Event::InitApply(_)) => exists = true,
                Ok(Event::InitDone) if !exists => return,
                Ok(Event::Delete(_)) => return,
                Ok(Event::InitDone | Event::Apply(_)) | Err(_) => {}
            }
        }
    }

    /// Waits until another process changes the status of an IPAddressPool.
    async fn pool_changed(&self, known: &Discovered) {
        if !known.kinds.contains(&POOL) {
            return std::future::pending().await;
        }
        let mut watch = Watch::new(&self.server, self.api(&api_resource(POOL)), config());
        loop {
            let (Ok(Event::InitApply(pool)) | Ok(Event::Apply(pool))) = watch.next().await else {
                continue;
            };
            let ours = known.objects.get(&(POOL, pool.name_any()));
            let ours = ours.and_then(|object| object.status.as_ref());
            if ours.is_some_and(|status| self.describe(status).1 != pool.data["status"]) {
                return;
            }
        }
    }

    /// Finds the kinds that can be written, and the objects of this component.
    async fn check(&self, known: &mut Discovered) -> kube::Result<()> {
        let client = &self.server.client;
        let served = match client.list_api_group_resources("metallb.io/v1beta1").await {
            Err(error) if status_code(&error) == Some(404) => {
                *known = Discovered::default();
                return Ok(());
            }
            served => served?.resources,
        };
        let is_served = |kind: Kind| served.iter().any(|resource| resource.name == kind.1);
        if let Some(pod) = &self.pod {
            let pods: Api<Pod> = Api::default_namespaced(client.clone());
            let only = ListParams::default().fields(&format!("metadata.name={pod}"));
            let found = pods.list_metadata(&only).await?.items;
            let owner = found.first().and_then(|pod| pod.owner_ref(&()));
            known.owners = owner.map(|owner| vec![owner]);
        }
        // MetalLB 0.15 added both the status of IPAddressPools and ServiceBGPStatus, so the second implies the first.
        let has_status = self.node.is_none() && is_served(BGP);
        known.kinds = Vec::from_iter(has_status.then_some(POOL));
        let mut objects = BTreeMap::new();
        for (kind, label) in self.labels() {
            if !is_served(kind) {
                continue;
            }
            known.kinds.push(kind);
            let ours = ListParams::default().labels(&label);
            let reduce = |object: PartialObjectMeta<DynamicObject>| {
                let key = (kind, object.name_any());
                let uid = object.uid().unwrap_or_default();
                let object = match known.objects.get(&key) {
                    Some(known) if known.uid == uid => known.clone(),
                    _ => Object {
                        uid,
                        is_ours: object.metadata.owner_references == known.owners,
                        status: None,
                    },
                };
                Some((key, object))
            };
            let api = self.api(&api_resource(kind));
            objects.extend(api.list_metadata_in_pages(&ours, reduce).await?);
        }
        known.objects = objects;
        Ok(())
    }

    /// The kinds of objects that this component creates, each with the label that selects only this component's objects.
    fn labels(&self) -> Vec<(Kind, String)> {
        match &self.node {
            None => vec![(
                CONFIGURATION,
                "metallb.io/component-type=controller".to_owned(),
            )],
            Some(node) => vec![
                (CONFIGURATION, format!("metallb.io/node-name={node}")),
                (LAYER2, format!("metallb.io/node={node}")),
                (BGP, format!("metallb.io/node={node}")),
            ],
        }
    }

    /// The objects that should exist.
    fn objects(
        &self,
        known: &Discovered,
        statuses: &[ResourceStatus],
    ) -> BTreeMap<Key, ResourceStatus> {
        let node = self.node.as_deref().unwrap_or_default();
        let dotted = |service: &ObjectKey| service.as_str().replace('/', ".");
        let name = |status: &ResourceStatus| match status {
            ResourceStatus::Configuration(_) if node.is_empty() => {
                (CONFIGURATION, "controller".to_owned())
            }
            ResourceStatus::Configuration(_) => (CONFIGURATION, format!("speaker-{node}")),
            ResourceStatus::Pool(usage) => (POOL, usage.name.clone()),
            // The name does not contain the node, because only one node may announce the Service.
            ResourceStatus::Layer2(service, _) => (LAYER2, format!("l2-{}", dotted(service))),
            ResourceStatus::Bgp(service, _) => {
                let name = format!("bgp-{}.{node}", dotted(service));
                (BGP, object_name(name))
            }
        };
        statuses
            .iter()
            .map(|status| (name(status), status.clone()))
            .filter(|((kind, _), _)| known.kinds.contains(kind))
            .collect()
    }

    /// Writes or deletes an object, unless it has this status.
    async fn write(
        &self,
        known: &mut Discovered,
        key: &Key,
        status: Option<&ResourceStatus>,
    ) -> kube::Result<()> {
        let (kind, name) = key;
        let api = self.api(&api_resource(*kind));
        let before = known.objects.get(key);
        let Some(status) = status else {
            // All controllers use the same label, so a former leader also finds the object of the new leader.
            if let Some(before) = before
                && *kind != POOL
                && (before.is_ours || self.node.is_some())
            {
                // Delete by UID, because another node may have replaced the object.
                delete(&api, name, Some(before.uid.clone())).await?;
            }
            known.objects.remove(key);
            return Ok(());
        };
        if before.is_some_and(|before| before.status.as_ref() == Some(status)) {
            return Ok(());
        }
        let (labels, value) = self.describe(status);
        let uid = if *kind == POOL {
            // MetalLB's RBAC permits `update`, not `patch`.
            if let Some(mut pool) = api.get_opt(name).await?
                && pool.data["status"] != value
            {
                pool.data["status"] = value;
                api.replace_status(name, &PostParams::default(), &pool)
                    .await?;
            }
            String::new()
        } else {
            let uid = match before {
                Some(before) if before.is_ours => before.uid.clone(),
                _ => {
                    let mut object = DynamicObject::new(name, &api_resource(*kind));
                    object.metadata.labels = serde_json::from_value(labels).ok();
                    object.metadata.owner_references.clone_from(&known.owners);
                    create(&api, &object).await?.uid().unwrap_or_default()
                }
            };
            let patch = Patch::Merge(json!({ "status": value }));
            let params = PatchParams::apply(self.reconciler());
            let written = api.patch_status(name, &params, &patch).await?;
            if written.uid().as_ref() != Some(&uid) {
                // Another node has replaced the object and may delete it, so create it again.
                known.objects.remove(key);
                return Ok(());
            }
            uid
        };
        let object = Object {
            uid,
            is_ours: true,
            status: Some(status.clone()),
        };
        known.objects.insert(key.clone(), object);
        Ok(())
    }

    /// The labels and the status of an object, with MetalLB's names.
    fn describe(&self, status: &ResourceStatus) -> (Value, Value) {
        let node = self.node.as_deref().unwrap_or_default();
        let of_service = |service: &ObjectKey, mut status: Value| {
            let (namespace, name) = (json!(service.namespace()), json!(service.name()));
            let labels = json!({
                "metallb.io/node": node,
                "metallb.io/service-name": name,
                "metallb.io/service-namespace": namespace,
            });
            status["node"] = json!(node);
            (status["serviceName"], status["serviceNamespace"]) = (name, namespace);
            (labels, status)
        };
        match status {
            ResourceStatus::Configuration(error) => {
                let labels = match &self.node {
                    None => json!({"metallb.io/component-type": "controller"}),
                    Some(node) => {
                        json!({"metallb.io/component-type": "speaker", "metallb.io/node-name": node})
                    }
                };
                let (result, is_valid, reason) = match error {
                    None => ("Valid", "True", "Reconciled"),
                    Some(_) => ("Invalid", "False", "ConfigurationError"),
                };
                let error = error.as_ref();
                let error = error.map(|error| format!("configuration error: {error}"));
                let condition = json!({
                    "type": format!("{}Valid", self.reconciler()),
                    "status": is_valid,
                    "reason": reason,
                    "message": error.as_deref().unwrap_or_default(),
                    "lastTransitionTime": Time(system::time()),
                });
                let status =
                    json!({"result": result, "errorSummary": error, "conditions": [condition]});
                (labels, status)
            }
            ResourceStatus::Pool(usage) => {
                let status = json!({
                    "assignedIPv4": usage.v4.in_use,
                    "assignedIPv6": usage.v6.in_use,
                    "availableIPv4": usage.v4.capacity - usage.v4.in_use,
                    "availableIPv6": usage.v6.capacity - usage.v6.in_use,
                });
                (Value::Null, status)
            }
            ResourceStatus::Layer2(service, interfaces) => {
                let names = interfaces.iter().map(|name| json!({ "name": name }));
                // As in MetalLB, the field is absent for all interfaces.
                let names = (!interfaces.is_empty()).then(|| names.collect::<Vec<_>>());
                of_service(service, json!({ "interfaces": names }))
            }
            ResourceStatus::Bgp(service, peers) => of_service(service, json!({"peers": **peers})),
        }
    }

    /// MetalLB's name for the reconciler that writes these objects.
    fn reconciler(&self) -> &'static str {
        match self.node {
            None => "poolReconciler",
            Some(_) => "configReconciler",
        }
    }

    fn api(&self, resource: &ApiResource) -> Api<DynamicObject> {
        Api::default_namespaced_with(self.server.client.clone(), resource)
    }
}

pub(super) fn api_resource((kind, plural): Kind) -> ApiResource {
    resource("metallb.io", "v1beta1", kind, plural)
}

/// Creates an object in place of one with the same name, for example of the node that announced the Service before.
async fn create(api: &Api<DynamicObject>, object: &DynamicObject) -> kube::Result<DynamicObject> {
    match api.create(&PostParams::default(), object).await {
        Err(error) if status_code(&error) == Some(409) => {
            delete(api, &object.name_any(), None).await?;
            api.create(&PostParams::default(), object).await
        }
        created => created,
    }
}

/// Deletes an object if it exists and has this UID.
async fn delete(api: &Api<DynamicObject>, name: &str, uid: Option<String>) -> kube::Result<()> {
    let only = DeleteParams::default().preconditions(Preconditions {
        uid,
        resource_version: None,
    });
    match api.delete(name, &only).await {
        Err(error) if matches!(status_code(&error), Some(404 | 409)) => Ok(()),
        deleted => deleted,
    }
}

/// Shortens a name that Kubernetes does not accept, and adds a checksum of the whole name.
fn object_name(name: String) -> String {
    if name.len() <= 253 {
        return name;
    }
    let hash = digest(&SHA256, name.as_bytes());
    let hash = hash.as_ref()[..6].iter().map(|byte| format!("{byte:02x}"));
    let hash: String = hash.collect();
    // A hyphen must not follow a dot.
    let start = name[..240].trim_end_matches(['.', '-']);
    format!("{start}-{hash}")
}

#[cfg(test)]
mod tests;
