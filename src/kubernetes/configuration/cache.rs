//! Holds the configuration objects that the watches have delivered, and makes a snapshot once every kind is there.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use ferrolb_core::view::{ConfigSnapshot, ConfigSource, Evidence, ObjectKey};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::core::{ApiResource, DynamicObject};
use serde_json::{Value, json};

use super::{CONFIG_MAPS, ConfigOrigin, POOLS, RESOURCES, SECRETS};
use crate::kubernetes::client::status_code;
use crate::kubernetes::{decode, objects};

/// The fields of an object that matter. Changes of the status are ignored.
pub(super) fn manifest(resource: &ApiResource, object: &DynamicObject) -> Value {
    let (metadata, data) = (&object.metadata, &object.data);
    json!({
        // The API server leaves out `apiVersion` and `kind` in lists of Secrets.
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "metadata": {
            "name": metadata.name,
            "namespace": metadata.namespace,
            "uid": metadata.uid,
            "labels": metadata.labels,
        },
        "spec": data["spec"],
        "type": data["type"],
        "data": data["data"],
    })
}

type Manifests = BTreeMap<ObjectKey, Value>;

/// The configuration objects that have been read so far.
#[derive(Debug, Default)]
pub(super) struct ConfigObjects {
    /// The ConfigMap, the custom resources and the Secrets, by the plural name of their kind.
    objects: BTreeMap<String, Manifests>,
    /// The plural names of the custom resources that the API server serves and that this ServiceAccount may read.
    pub(super) definitions: Option<HashSet<String>>,
    /// The plural names of deleted CRDs. As soon as one of these CRDs is back, all of them are read again.
    pub(super) missing: HashSet<String>,
    /// The plural names of the kinds that have not been listed since an outage of the API server.
    pub(super) outdated: HashSet<String>,
    pub(super) evidence: Evidence,
    pub(super) is_first_installation: bool,
}

impl ConfigObjects {
    /// Whether the CRD exists, or `None` before the first API discovery.
    pub(super) fn defines(&self, plural: &str) -> Option<bool> {
        Some(self.definitions.as_ref()?.contains(plural))
    }

    pub(super) fn update(&mut self, plural: &str, objects: kube::Result<Manifests>) {
        let is_deleted = |error: &kube::Error| status_code(error) == Some(404);
        let is_deleted = objects.as_ref().is_err_and(is_deleted);
        if is_deleted {
            self.missing.insert(plural.to_owned());
        } else if objects.is_ok() && self.missing.remove(plural) {
            self.missing.clear();
        }
        match &mut self.definitions {
            Some(all) if objects.is_ok() => drop(all.insert(plural.to_owned())),
            // Without the IPAddressPool CRD, the custom resources are not a configuration at all.
            Some(all) if is_deleted && plural == POOLS => drop(all.remove(plural)),
            _ => {}
        }
        // Keep the cached objects while they cannot be read.
        let known = self.objects.entry(plural.to_owned()).or_default();
        if let Ok(objects) = objects {
            *known = objects;
        }
    }

    pub(super) fn needs_no_resources(&self) -> bool {
        let mut maps = self.objects.get(CONFIG_MAPS).into_iter().flatten();
        self.evidence.uses_resources != Some(true)
            && maps.any(|(_, map)| map["data"]["config"].is_string())
    }

    /// All custom resources and the Secrets that they reference. Returns `None` until all have been read, and `Some(None)` if the CRDs are
    /// not installed.
    fn resources(&self) -> Option<Option<Vec<Value>>> {
        if !self.defines(POOLS)? {
            return Some(None);
        }
        let mut all = Vec::new();
        for (_, _, plural) in RESOURCES {
            if self.defines(plural)? {
                all.extend(self.objects.get(plural)?.values().cloned());
            }
        }
        // Secrets that no BGPPeer references belong to other applications.
        let is_used = |secret: &&Value| {
            let name = &secret["metadata"]["name"];
            let mut resources = all.iter();
            resources.any(|peer| peer["spec"]["passwordSecret"]["name"] == *name)
        };
        let secrets = self.objects.get(SECRETS)?.values();
        let used: Vec<Value> = secrets.filter(is_used).cloned().collect();
        Some(Some([all, used].concat()))
    }

    /// Returns `None` until all objects have been read, at startup and after an outage.
    pub(super) fn snapshot(&self, place: &ConfigOrigin) -> Option<ConfigSnapshot> {
        if !self.outdated.is_empty() {
            return None;
        }
        let map = self.objects.get(CONFIG_MAPS)?.values().next();
        let map = map.and_then(|map| decode::from_value::<ConfigMap>(map.clone()).ok());
        let map = map.map(objects::config_source);
        Some(ConfigSnapshot {
            source: ConfigSource {
                key: place.config_map.clone(),
                resources: self.resources()?.map(Arc::new),
                ..map.unwrap_or_default()
            },
            evidence: Evidence {
                prefers_resources: !place.has_flag,
                ..self.evidence.clone()
            },
            is_first_installation: self.is_first_installation,
            ..ConfigSnapshot::default()
        })
    }
}
