//! Reads the configuration of a cluster.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::path::PathBuf;

use anyhow::Context as _;
use ferrolb_compat::names::{CONFIG_KEY, DEFAULT_CONFIG_MAP};
use ferrolb_core::migrate::nodes::Speaker;
use ferrolb_core::view::Node;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::kubernetes::{DEFAULT_NAMESPACE, Observer, Pod, RESOURCES, decode, objects};

const ADDRESS_POOLS: &str = "addresspools";

#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct ClusterArgs {
    /// MetalLB's namespace [default: that of the input or of the installation, or metallb-system]
    #[arg(short, long, value_name = "NAMESPACE")]
    pub(super) namespace: Option<String>,
    /// The name of the ConfigMap [default: the one that the installation reads, or config]
    #[arg(long, value_name = "NAME")]
    config_name: Option<String>,
    /// The kubeconfig file to use
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The context in the kubeconfig
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

/// Where the load balancer is installed. The cluster is contacted only when a command needs an object from it.
pub(super) struct Installation<'a> {
    args: &'a ClusterArgs,
    cluster: OnceCell<ClusterReader>,
}

impl<'a> Installation<'a> {
    pub(super) fn new(args: &'a ClusterArgs) -> Self {
        Self {
            args,
            cluster: OnceCell::new(),
        }
    }

    pub(super) fn cluster(&self) -> anyhow::Result<&ClusterReader> {
        if let Some(cluster) = self.cluster.get() {
            return Ok(cluster);
        }
        let cluster = ClusterReader::connect(self.args)?;
        Ok(self.cluster.get_or_init(|| cluster))
    }

    pub(super) fn config_name(&self) -> &str {
        match self.cluster.get() {
            Some(cluster) => &cluster.config_name,
            None => self
                .args
                .config_name
                .as_deref()
                .unwrap_or(DEFAULT_CONFIG_MAP),
        }
    }
}

pub(super) struct ClusterReader {
    config_name: String,
    observer: Observer,
    runtime: Runtime,
}

impl ClusterReader {
    /// Finds what the options leave open as `ferrolb status` does. MetalLB's defaults apply if that fails: the load balancer may be
    /// uninstalled, or RBAC may permit only the configuration.
    fn connect(args: &ClusterArgs) -> anyhow::Result<Self> {
        let runtime = Runtime::new()?;
        let (kubeconfig, context) = (args.kubeconfig.as_deref(), args.context.as_deref());
        let mut observer = runtime.block_on(Observer::connect(
            kubeconfig,
            context,
            args.namespace.as_deref(),
        ))?;
        if args.namespace.is_none() && runtime.block_on(observer.find_load_balancer()).is_err() {
            DEFAULT_NAMESPACE.clone_into(&mut observer.namespace);
        }
        let config_name = args.config_name.clone().unwrap_or_else(|| {
            let pods = runtime.block_on(observer.pods()).unwrap_or_default();
            Pod::config_map_of(&pods).to_owned()
        });
        Ok(Self {
            config_name,
            observer,
            runtime,
        })
    }

    pub(super) fn namespace(&self) -> &str {
        &self.observer.namespace
    }

    fn get(&self, path: &str) -> anyhow::Result<Value> {
        let object = self.runtime.block_on(self.observer.get(path));
        object.with_context(|| format!("cannot read {path}"))
    }

    pub(super) fn list(&self, path: &str) -> anyhow::Result<Vec<Value>> {
        let list = self.runtime.block_on(self.observer.list(path));
        list.with_context(|| format!("cannot read {path}"))
    }

    /// MetalLB's ConfigMap, if it exists.
    pub(super) fn config_map(&self) -> anyhow::Result<Option<Value>> {
        let (namespace, name) = (self.namespace(), &self.config_name);
        match self.get(&format!("/api/v1/namespaces/{namespace}/configmaps/{name}")) {
            Err(error) if has_status(&error, 404) => Ok(None),
            result => result.map(Some),
        }
    }

    pub(super) fn nodes(&self) -> anyhow::Result<Vec<Node>> {
        self.list("/api/v1/nodes")?
            .into_iter()
            .map(|node| Ok(objects::node(decode::from_value(node)?)))
            .collect()
    }

    /// The speakers that are ready, with their nodes.
    pub(super) fn speakers(&self) -> anyhow::Result<Vec<Speaker>> {
        let pods = self.runtime.block_on(self.observer.pods())?;
        let pods: HashMap<&str, &Pod> = pods
            .iter()
            .filter(|pod| pod.is_speaker && pod.is_ready)
            .map(|pod| (&*pod.node, pod))
            .collect();
        let speakers = self.nodes()?.into_iter().filter_map(|node| {
            let flag = pods.get(&*node.name)?.flag("ignore-exclude-lb");
            let is_on = |value| ["", "1", "t", "T", "true", "TRUE", "True"].contains(&value);
            Some(Speaker {
                node,
                ignores_exclude_label: flag.is_some_and(is_on),
            })
        });
        Ok(speakers.collect())
    }

    /// Whether there are AddressPools, and no ConfigMap to convert instead.
    pub(super) fn has_only_address_pools(&self) -> anyhow::Result<bool> {
        let config_map = self.config_map()?.unwrap_or_default();
        Ok(config_map["data"][CONFIG_KEY].is_null()
            && !self.objects_of("v1beta1", ADDRESS_POOLS)?.is_empty())
    }

    /// The custom resources of one kind.
    fn objects_of(&self, version: &str, plural: &str) -> anyhow::Result<Vec<Value>> {
        let namespace = self.namespace();
        let path = format!("/apis/metallb.io/{version}/namespaces/{namespace}/{plural}");
        // Later releases have neither the CRD for AddressPools nor RBAC rules for them.
        let is_unknown = |error: &anyhow::Error| has_status(error, 404) || has_status(error, 403);
        match self.list(&path) {
            Err(error) if plural == ADDRESS_POOLS && is_unknown(&error) => Ok(Vec::new()),
            Err(error) if has_status(&error, 404) => anyhow::bail!(
                "the cluster has no CRD for {plural}.metallb.io in version {version}: install the CRDs with manifests/metallb-native.yaml or the Helm chart, and apply the custom resources. To read custom resources from a file instead, name it (for verify, with --resources)"
            ),
            result => result,
        }
    }

    /// MetalLB's custom resources and the Secrets that they refer to.
    pub(super) fn resources(&self) -> anyhow::Result<Vec<Value>> {
        let namespace = self.namespace();
        let mut resources = Vec::new();
        for (version, kind, plural) in RESOURCES {
            for mut object in self.objects_of(version, plural)? {
                // The API server omits `apiVersion` and `kind` in lists.
                object["apiVersion"] = format!("metallb.io/{version}").into();
                object["kind"] = kind.into();
                if let Some(secret) = object["spec"]["passwordSecret"]["name"].as_str() {
                    let path = format!("/api/v1/namespaces/{namespace}/secrets/{secret}");
                    resources.push(self.get(&path)?);
                }
                resources.push(object);
            }
        }
        Ok(resources)
    }
}

fn has_status(error: &anyhow::Error, code: u16) -> bool {
    error
        .root_cause()
        .to_string()
        .ends_with(&format!("(HTTP {code})"))
}
