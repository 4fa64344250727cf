//! Reads the configuration of a cluster, and how its load balancer is installed.

use std::collections::HashSet;
use std::sync::Arc;

use anyhow::Context as _;
use ferrolb_compat::Format;
use ferrolb_compat::names::CONFIG_KEY;
use ferrolb_core::config::parse;
use ferrolb_core::migrate::switch::Cluster;
use ferrolb_core::speaker::Params;
use ferrolb_core::view::{Change, ConfigSource, Node, ObjectKey, SETTINGS_KEY};
use serde_json::Value;

use super::inputs::NamespacedConfig;
use super::options::CommonArgs;
use super::report::{Errors, nothing_to_convert};
use crate::commands::shared::cluster::{Components, classes, formats};
use crate::kubernetes::{Observer, Pod, RESOURCES, decode, http_status, objects};

const ADDRESS_POOLS: &str = "addresspools";

pub(super) struct ClusterReader {
    pub(super) config_name: String,
    observer: Observer,
    /// RBAC may permit only the configuration.
    pods: anyhow::Result<Vec<Pod>>,
    controllers: Components,
}

impl ClusterReader {
    pub(super) async fn new(observer: Observer, args: &CommonArgs) -> Self {
        let pods = observer.pods().await;
        let known = pods.as_deref().unwrap_or_default();
        let config_name = args
            .config_name
            .as_deref()
            .unwrap_or(Pod::config_map_of(known));
        let controllers = known.iter().filter(|pod| !pod.is_speaker).cloned();
        Self {
            config_name: config_name.to_owned(),
            controllers: Components::read(&observer, controllers.collect()).await,
            observer,
            pods,
        }
    }

    pub(super) fn namespace(&self) -> &str {
        &self.observer.namespace
    }

    pub(super) fn flags(&self) -> &str {
        &self.observer.flags
    }

    pub(super) fn config_key(&self) -> ObjectKey {
        ObjectKey::new(self.namespace(), &self.config_name)
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        let object = self.observer.get(path).await;
        object.with_context(|| format!("cannot read {path}"))
    }

    pub(super) async fn list(&self, path: &str) -> anyhow::Result<Vec<Value>> {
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

    pub(super) async fn config_map(&self) -> Result<NamespacedConfig, Errors> {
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
            view,
        })
    }

    /// # Errors
    /// The nodes cannot be read, or the pods, without which the nodes with a speaker are unknown.
    pub(super) async fn nodes(&self) -> anyhow::Result<Vec<Node>> {
        if let Err(error) = &self.pods {
            anyhow::bail!("{error:#}");
        }
        self.list("/api/v1/nodes")
            .await?
            .into_iter()
            .map(|node| Ok(objects::node(decode::from_value(node)?)))
            .collect()
    }

    pub(super) async fn namespaces(&self) -> anyhow::Result<Vec<Change>> {
        let change = |mut object: Value| Change::Namespace {
            name: object["metadata"]["name"]
                .as_str()
                .unwrap_or_default()
                .into(),
            labels: serde_json::from_value(object["metadata"]["labels"].take()).unwrap_or_default(),
        };
        Ok(self
            .list("/api/v1/namespaces")
            .await?
            .into_iter()
            .map(change)
            .collect())
    }

    pub(super) fn speakers(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().flatten().filter(|pod| pod.is_speaker)
    }

    /// What the pods contribute to a dry run.
    pub(super) fn installation(&self, nodes: &[Node]) -> Cluster {
        let ready = || self.speakers().filter(|pod| pod.is_ready);
        let with_speaker: HashSet<&str> = ready().map(|pod| &*pod.node).collect();
        // A class counts only once the speakers have its flag, too.
        let any_pod = ready().chain(self.pods.iter().flatten()).next();
        Cluster {
            params: Params {
                classes: classes::handled_by(any_pod),
                bgp_type: any_pod.map(|pod| pod.bgp_type).unwrap_or_default(),
                ignore_exclude_label: ready().all(|pod| pod.is_on("ignore-exclude-lb")),
                ..Params::default()
            },
            nodes: nodes
                .iter()
                .filter(|node| with_speaker.contains(&*node.name))
                .cloned()
                .collect(),
            has_earlier_config: self
                .controllers
                .iter()
                .any(|controller| controller.state.has_config && controller.state.is_config_stale),
            ..Cluster::default()
        }
    }

    /// The format that the controller uses, if there is a controller.
    pub(super) async fn active_format(&self) -> Option<Format> {
        formats::active(&self.observer, &self.controllers, &self.config_name).await
    }

    /// Whether there are AddressPools, and no ConfigMap to convert instead.
    pub(super) async fn has_only_address_pools(&self) -> anyhow::Result<bool> {
        let config_map = self.config_map_keys().await?.unwrap_or_default();
        Ok(config_map.config.is_none()
            && !self.objects_of("v1beta1", ADDRESS_POOLS).await?.is_empty())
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
    pub(super) async fn resources(&self) -> anyhow::Result<NamespacedConfig> {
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
