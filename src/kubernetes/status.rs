//! Writes the load balancer IPs of Services to their status.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use ferrolb_compat::names::ANNOTATION_ALLOCATED_FROM_POOL;
use ferrolb_core::view::{ObjectKey, StatusWrite};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use kube::api::{GetParams, PostParams};
use kube::runtime::watcher::Event;
use serde_json::{Map, Value, json};

use super::Kubernetes;
use super::api::Api;
use super::client::{describe, status_code};
use super::decode::{Omitted, remove_managed_fields};
use super::objects::key;
use super::retry::retry_after;
use crate::cluster::WriteError;

/// Services whose status will probably be written, as JSON. For others a write takes an additional request.
///
/// A copy stays until the watch replaces it, so that the retry of a write needs no read either.
#[derive(Debug, Default)]
pub(super) struct Pending(Mutex<BTreeMap<ObjectKey, Box<[u8]>>>);

impl Pending {
    /// At most this many objects of this size are kept: 16 MiB.
    const OBJECTS: usize = 4096;
    const SIZE: usize = 4096;

    pub(super) fn observe(&self, event: &Event<Service>, omitted: &Omitted) {
        let mut pending = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            Event::Init => pending.clear(),
            Event::InitApply(service) | Event::Apply(service) => {
                pending.remove(&key(service));
                let type_ = service.spec.as_ref().and_then(|spec| spec.type_.as_deref());
                let is_load_balancer = type_ == Some("LoadBalancer");
                if is_load_balancer == ingress(service).is_empty()
                    && *omitted == Omitted::Nothing
                    && pending.len() < Self::OBJECTS
                    && let Ok(json) = serde_json::to_vec(&without_managed_fields(service.clone()))
                    && json.len() <= Self::SIZE
                {
                    pending.insert(key(service), json.as_slice().into());
                }
            }
            Event::Delete(service) => drop(pending.remove(&key(service))),
            Event::InitDone => {}
        }
    }

    fn get(&self, key: &ObjectKey) -> Option<Value> {
        let pending = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        serde_json::from_slice(pending.get(key)?).ok()
    }
}

impl Kubernetes {
    /// Sends nothing while this controller is not the leader. A request in flight is not cancelled, because otherwise no write would ever
    /// complete on a slow API server. The API server rejects the writes of a replaced leader, because the new leader has changed the
    /// Service.
    pub(super) async fn write(&self, write: &StatusWrite) -> Result<(), WriteError> {
        let server = &self.0.server;
        let services = Api::namespaced(server.client.clone(), write.key.namespace());
        let term = self.0.role.borrow().term();
        let written = match self.change(&services, write).await {
            Ok(service) => {
                self.confirm(term).await?;
                let params = PostParams::default();
                services
                    .replace_status(write.key.name(), &params, &service)
                    .await
            }
            Err(error) => Err(error),
        };
        let Err(error) = written else {
            return Ok(());
        };
        Err(match status_code(&error) {
            Some(404) => WriteError::Gone,
            Some(409) => WriteError::Conflict,
            _ if server.is_permanent(&error) => WriteError::Refused(describe(&error)),
            _ => {
                server.log_rejection("update services/status", &error);
                WriteError::Unavailable(retry_after(&error))
            }
        })
    }

    /// The version that the decision was based on, with the new status. MetalLB 0.12's RBAC allows `update`, not `patch`.
    ///
    /// The Service is edited as JSON, because a [`Service`] cannot hold everything that others have written, such as some dates.
    async fn change(&self, services: &Api<Service>, write: &StatusWrite) -> kube::Result<Value> {
        let key = &write.key;
        // The whole object is sent back, because an update of the status also replaces labels and annotations. The API
        // server's cache has this version: the watch sent it.
        let mut service = match self.0.pending.get(key) {
            Some(service) => service,
            None => {
                let version = GetParams::at(&write.resource_version);
                services.get_json(key.name(), &version).await?
            }
        };
        remove_managed_fields(&mut service);
        let metadata = field(&mut service, "metadata");
        // The read may have returned a newer version, for which the API server would accept the write.
        *field(metadata, "resourceVersion") = json!(&*write.resource_version);
        match write.pool.as_deref() {
            None => {}
            Some("") => {
                if let Some(Value::Object(annotations)) = metadata.get_mut("annotations") {
                    annotations.remove(ANNOTATION_ALLOCATED_FROM_POOL);
                }
            }
            Some(pool) => {
                let annotations = field(metadata, "annotations");
                *field(annotations, ANNOTATION_ALLOCATED_FROM_POOL) = json!(pool);
            }
        }
        let load_balancer = field(field(&mut service, "status"), "loadBalancer");
        let ingress = field(load_balancer, "ingress");
        // Entries of addresses that stay keep their other fields (`ipMode`, `ports`).
        let entry = |address: &IpAddr| {
            let ip = |entry: &Value| entry["ip"].as_str()?.parse().ok();
            let mut before = ingress.as_array().into_iter().flatten();
            let known = before.find(|entry| ip(entry) == Some(*address));
            known.cloned().unwrap_or_else(|| json!({"ip": address}))
        };
        *ingress = write.addresses.iter().map(entry).collect();
        Ok(service)
    }
}

/// A field to assign to. Indexing alone would panic if `parent` is not an object.
fn field<'a>(parent: &'a mut Value, name: &str) -> &'a mut Value {
    if !parent.is_object() {
        *parent = Value::Object(Map::new());
    }
    &mut parent[name]
}

/// The managed fields are half of a Service's JSON, and the API server keeps them if an update leaves them out.
fn without_managed_fields(mut service: Service) -> Service {
    service.metadata.managed_fields = None;
    service
}

fn ingress(service: &Service) -> &[LoadBalancerIngress] {
    let status = service.status.as_ref();
    let load_balancer = status.and_then(|status| status.load_balancer.as_ref());
    let ingress = load_balancer.and_then(|status| status.ingress.as_deref());
    ingress.unwrap_or_default()
}
