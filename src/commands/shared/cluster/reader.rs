//! Reads the objects of a cluster for a prediction. Unlike a [`ClusterSnapshot`](super::ClusterSnapshot), this needs no running pod,
//! and no permission beyond the objects that a command asks for.

use std::sync::Arc;

use anyhow::Context as _;
use ferrolb_compat::Format;
use ferrolb_compat::names::CONFIG_KEY;
use ferrolb_core::config::parse;
use ferrolb_core::prediction::Access;
use ferrolb_core::view::{ConfigSource, ObjectKey, SETTINGS_KEY};
use serde_json::Value;

pub(crate) use self::state::{Wanted, installation, namespace};
use super::{Components, formats};
use crate::commands::shared::configuration::{Errors, NamespacedConfig, nothing_to_convert};
use crate::commands::shared::helm::Installed;
use crate::kubernetes::{Observer, Pod, RESOURCES, http_status};

mod differences;
mod history;
mod state;

const ADDRESS_POOLS: &str = "addresspools";

pub(crate) struct ClusterReader {
    pub(crate) config_name: String,
    observer: Observer,
    /// RBAC may permit only the configuration.
    pods: anyhow::Result<Vec<Pod>>,
    controllers: Components,
}

impl ClusterReader {
    pub(crate) async fn new(observer: Observer, config_name: Option<&str>) -> Self {
        let pods = observer.pods().await;
        Self::with_pods(observer, config_name, pods).await
    }

    /// For the load balancer that has these pods.
    pub(crate) async fn with_pods(
        observer: Observer,
        config_name: Option<&str>,
        pods: anyhow::Result<Vec<Pod>>,
    ) -> Self {
        let known = pods.as_deref().unwrap_or_default();
        let config_name = config_name.unwrap_or(Pod::config_map_of(known));
        let controllers = known.iter().filter(|pod| !pod.is_speaker).cloned();
        Self {
            config_name: config_name.to_owned(),
            controllers: Components::read(&observer, controllers.collect()).await,
            observer,
            pods,
        }
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.observer.namespace
    }

    pub(crate) fn observer(&self) -> &Observer {
        &self.observer
    }

    pub(crate) fn flags(&self) -> &str {
        &self.observer.flags
    }

    pub(crate) fn config_key(&self) -> ObjectKey {
        ObjectKey::new(self.namespace(), &self.config_name)
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        let object = self.observer.get(path).await;
        object.with_context(|| format!("cannot read {path}"))
    }

    async fn list(&self, path: &str) -> anyhow::Result<Vec<Value>> {
        let list = self.observer.list(path).await;
        list.with_context(|| format!("cannot read {path}"))
    }

    /// The keys of MetalLB's ConfigMap, if it exists.
    async fn config_map_keys(&self) -> anyhow::Result<Option<ConfigSource>> {
        let (namespace, name) = (self.namespace(), &self.config_name);
        let object = match self
            .get(&format!("/api/v1/namespaces/{namespace}/configmaps/{name}"))
            .await
        {
            Err(error) if has_status(&error, 404) => return Ok(None),
            result => result?,
        };
        let text = |key: &str| object["data"][key].as_str().map(Arc::from);
        Ok(Some(ConfigSource {
            key: self.config_key(),
            config: text(CONFIG_KEY),
            settings: text(SETTINGS_KEY),
            ..ConfigSource::default()
        }))
    }

    pub(crate) async fn config_map(&self) -> Result<NamespacedConfig, Errors> {
        let help = "if the cluster does not use custom resources yet, name MetalLB's ConfigMap with --namespace and --config-name";
        let missing = |what: &str| {
            nothing_to_convert(&format!("ConfigMap {} {what} ({help})", self.config_key()))
        };
        let view = self
            .config_map_keys()
            .await?
            .ok_or_else(|| missing("does not exist"))?;
        let text = view
            .config
            .as_deref()
            .ok_or_else(|| missing("has no key `config`"))?;
        let config = parse::parse_with_settings(text, view.settings.as_deref());
        Ok(NamespacedConfig {
            config: config.map_err(anyhow::Error::from)?,
            namespace: self.namespace().to_owned(),
            manifest: None,
            view,
        })
    }

    /// # Errors
    /// The ConfigMap cannot be read.
    pub(crate) async fn installed(&self) -> anyhow::Result<Installed> {
        let pods = self.pods.iter().flatten().cloned().collect();
        Installed::read(&self.observer, pods, &self.controllers).await
    }

    pub(crate) fn speakers(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().flatten().filter(|pod| pod.is_speaker)
    }

    /// The names of the controller's Deployment and of the speakers' DaemonSet.
    pub(crate) fn workloads(&self) -> [String; 2] {
        ["controller", "speaker"]
            .map(|component| Pod::workload_of(self.pods.iter().flatten(), component))
    }

    /// The format that the controller uses if there is a controller, and those that it can read.
    pub(crate) async fn active_format(&self) -> (Option<Format>, Access) {
        let access = formats::access(&self.observer, &self.controllers).await;
        let format = match access.only() {
            None => formats::active(&self.observer, &self.controllers, &self.config_name).await,
            only => only,
        };
        (format, access)
    }

    /// Whether the ConfigMap or its key `config` is absent.
    pub(crate) async fn lacks_config_map(&self) -> anyhow::Result<bool> {
        Ok(self
            .config_map_keys()
            .await?
            .is_none_or(|keys| keys.config.is_none()))
    }

    /// Whether there are AddressPools, and no ConfigMap to convert instead.
    pub(crate) async fn has_only_address_pools(&self) -> anyhow::Result<bool> {
        Ok(self.lacks_config_map().await?
            && !self.objects_of("v1beta1", ADDRESS_POOLS).await?.is_empty())
    }

    /// As far as this account may look there.
    pub(crate) async fn other_namespaces_with_pools(&self) -> Vec<String> {
        let mut namespaces: Vec<String> = self
            .observer
            .elsewhere()
            .await
            .iter()
            .filter(|object| object.kind == "IPAddressPool")
            .map(|pool| pool.key.namespace().to_owned())
            .collect();
        namespaces.dedup();
        namespaces
    }

    /// The custom resources of one kind.
    async fn objects_of(&self, version: &str, plural: &str) -> anyhow::Result<Vec<Value>> {
        let namespace = self.namespace();
        let path = format!("/apis/metallb.io/{version}/namespaces/{namespace}/{plural}");
        // Later releases have neither the CRD for AddressPools nor RBAC rules for them.
        let is_unknown = |error: &anyhow::Error| has_status(error, 404) || has_status(error, 403);
        match self.list(&path).await {
            Err(error) if plural == ADDRESS_POOLS && is_unknown(&error) => Ok(Vec::new()),
            Err(error) if has_status(&error, 404) => anyhow::bail!(
                "the cluster has no CRD for {plural}.metallb.io in version {version}: install the CRDs with manifests/metallb-native.yaml or the Helm chart, and apply the custom resources. To read custom resources from a file instead, name it (for verify, with --resources)"
            ),
            result => result,
        }
    }

    /// MetalLB's custom resources and the Secrets that they refer to.
    pub(crate) async fn resources(&self) -> anyhow::Result<NamespacedConfig> {
        let namespace = self.namespace();
        let mut resources = Vec::new();
        for (version, kind, plural) in RESOURCES {
            for mut object in self.objects_of(version, plural).await? {
                // The API server omits `apiVersion` and `kind` in lists.
                object["apiVersion"] = format!("metallb.io/{version}").into();
                object["kind"] = kind.into();
                if let Some(secret) = object["spec"]["passwordSecret"]["name"].as_str() {
                    let path = format!("/api/v1/namespaces/{namespace}/secrets/{secret}");
                    match self.get(&path).await {
                        // The parser reports a missing Secret as an error of its peer.
                        Err(error) if has_status(&error, 404) => {}
                        secret => resources.push(secret?),
                    }
                }
                resources.push(object);
            }
        }
        // An account for custom resources may lack access to the ConfigMap with the settings.
        let config_map = self.config_map_keys().await.ok().flatten();
        Ok(NamespacedConfig {
            config: parse::parse_resources(&resources, None)?,
            namespace: namespace.to_owned(),
            manifest: None,
            view: ConfigSource {
                key: self.config_key(),
                settings: config_map.and_then(|keys| keys.settings),
                resources: Some(Arc::new(resources)),
                ..ConfigSource::default()
            },
        })
    }
}

fn has_status(error: &anyhow::Error, code: u16) -> bool {
    http_status(error) == Some(code)
}
