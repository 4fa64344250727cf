//! The objects that configure the load balancer, before [`config`](crate::config) interprets them.

use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_compat::Format;
use serde_json::Value;

use super::{ObjectKey, ObjectReference};

/// The key of the ConfigMap with settings that 0.12 does not have.
pub const SETTINGS_KEY: &str = "ferrolb";

/// What users have written: the ConfigMap of MetalLB 0.12, and the custom resources of later releases.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConfigSource {
    /// The ConfigMap, even if it does not exist.
    pub key: ObjectKey,
    /// Empty in standalone mode.
    pub uid: Arc<str>,
    /// `data.config`.
    pub config: Option<Arc<str>>,
    /// Without `data.config`: the first other keys of `data`, one of which may be meant as `config`.
    pub other_keys: Vec<String>,
    /// `data.ferrolb` ([`SETTINGS_KEY`]). Empty if only the ConfigMap exists.
    pub settings: Option<Arc<str>>,
    /// The custom resources, and Secrets that they may refer to. `None`: the CRDs are not installed.
    pub resources: Option<Arc<Vec<Value>>>,
    /// Whether the CRDs were deleted while in use, and no pool has existed since. In that case, all custom resources are kept.
    pub has_lost_definitions: bool,
}

impl ConfigSource {
    /// The format of a source that has only one.
    pub fn format(&self) -> Format {
        match self.resources {
            Some(_) => Format::Resources,
            None => Format::ConfigMap,
        }
    }

    pub fn has_config_map(&self) -> bool {
        self.config.is_some() || self.settings.is_some()
    }

    pub fn has_resources(&self) -> bool {
        !self.resources().is_empty()
    }

    /// The custom resources. Empty if the CRDs are not installed.
    pub fn resources(&self) -> &[Value] {
        self.resources.as_ref().map_or(&[], |all| all)
    }

    pub fn config_map(&self) -> ObjectReference {
        ObjectReference::new("ConfigMap", &self.key, &self.uid)
    }

    /// The object to report an error about: a resource such as `BGPPeer router-1`, or the ConfigMap.
    pub fn object(&self, path: &str) -> ObjectReference {
        let mut objects = self
            .resources()
            .iter()
            .filter_map(|resource| self.reference(resource));
        let found = objects.find(|object| format!("{} {}", object.kind, object.key.name()) == path);
        found.unwrap_or_else(|| self.config_map())
    }

    /// The custom resource that represents the whole configuration: a pool, if there is one.
    pub(crate) fn first_resource(&self) -> Option<ObjectReference> {
        let objects = self
            .resources()
            .iter()
            .filter_map(|resource| self.reference(resource));
        objects.min_by_key(|object| RESOURCE_KINDS.iter().position(|kind| *kind == object.kind))
    }

    /// `None` for a Secret.
    pub(crate) fn reference(&self, resource: &Value) -> Option<ObjectReference> {
        let text = |pointer| {
            let value = resource.pointer(pointer).and_then(Value::as_str);
            value.unwrap_or_default()
        };
        let kind = RESOURCE_KINDS
            .into_iter()
            .find(|kind| *kind == text("/kind"))?;
        Some(ObjectReference {
            kind,
            key: ObjectKey::new(self.key.namespace(), text("/metadata/name")),
            uid: text("/metadata/uid").into(),
        })
    }
}

/// Evidence of which configuration format was in use before this process started, the strongest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Evidence {
    /// Whether a controller or speaker has used the custom resources, if that is known.
    pub uses_resources: Option<bool>,
    /// Whether the running controller still uses the custom resources, although all of them are deleted. Only commands set this.
    pub uses_empty_resources: bool,
    /// There is a ConfigurationState, which only components that use the custom resources write.
    pub has_state: bool,
    /// The addresses of the Services that this load balancer handles, each with the pool in the annotation that MetalLB writes since 0.13.9.
    pub addresses: Vec<(IpAddr, Option<String>)>,
    /// This process was started without `--config`, as by the manifests of MetalLB 0.13 and later.
    pub prefers_resources: bool,
}

/// What the API server has now.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConfigSnapshot {
    pub source: ConfigSource,
    pub evidence: Evidence,
    /// While there is no configuration: a ConfigMap that is only ignored because of its name. Only the controller needs it.
    pub misnamed: Option<ObjectReference>,
    /// Whether more changes follow at once. Addresses of deleted pools must not be assigned until then.
    pub is_changing: bool,
    /// Whether the speaker has started without a configuration, and has found no older speaker that may still have one.
    pub is_first_installation: bool,
    /// Whether deleted objects stop counting at once. In standalone mode, no tool deletes objects to create them again.
    pub has_final_deletions: bool,
}

impl From<ConfigSource> for ConfigSnapshot {
    fn from(source: ConfigSource) -> Self {
        Self {
            source,
            ..Self::default()
        }
    }
}

/// MetalLB's custom resources (`metallb.io/v1beta1`).
pub const RESOURCE_KINDS: [&str; 7] = [
    "IPAddressPool",
    "AddressPool",
    "L2Advertisement",
    "BGPAdvertisement",
    "BGPPeer",
    "BFDProfile",
    "Community",
];
