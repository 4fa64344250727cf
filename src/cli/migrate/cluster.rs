//! Reads the configuration of a cluster.

use std::collections::HashMap;
use std::path::PathBuf;

use anyhow::Context as _;
use ferrolb_core::migrate::nodes::Speaker;
use ferrolb_core::view::Node;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::kubernetes::{DEFAULT_NAMESPACE, Observer, Pod, RESOURCES, objects};

#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct ClusterArgs {
    /// MetalLB's namespace [default: that of the input, or metallb-system]
    #[arg(long, value_name = "NAMESPACE")]
    pub(super) namespace: Option<String>,
    /// The name of the ConfigMap [default: config]
    #[arg(long, value_name = "NAME")]
    config_name: Option<String>,
    /// The kubeconfig file to use
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The context in the kubeconfig
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

impl ClusterArgs {
    pub(super) fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE)
    }

    pub(super) fn config_name(&self) -> &str {
        self.config_name.as_deref().unwrap_or("config")
    }
}

pub(super) struct Cluster<'a> {
    args: &'a ClusterArgs,
    observer: Observer,
    runtime: Runtime,
}

impl<'a> Cluster<'a> {
    pub(super) fn connect(args: &'a ClusterArgs) -> anyhow::Result<Self> {
        let runtime = Runtime::new()?;
        let (kubeconfig, context) = (args.kubeconfig.as_deref(), args.context.as_deref());
        let observer = Observer::connect(kubeconfig, context, Some(args.namespace()));
        Ok(Self {
            args,
            observer: runtime.block_on(observer)?,
            runtime,
        })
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
        let (namespace, name) = (self.args.namespace(), self.args.config_name());
        match self.get(&format!("/api/v1/namespaces/{namespace}/configmaps/{name}")) {
            Err(error) if error.root_cause().to_string().ends_with("(HTTP 404)") => Ok(None),
            result => result.map(Some),
        }
    }

    pub(super) fn nodes(&self) -> anyhow::Result<Vec<Node>> {
        self.list("/api/v1/nodes")?
            .into_iter()
            .map(|node| Ok(objects::node(serde_json::from_value(node)?)))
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

    /// MetalLB's custom resources and the Secrets that they refer to.
    pub(super) fn resources(&self) -> anyhow::Result<Vec<Value>> {
        let namespace = self.args.namespace();
        let mut resources = Vec::new();
        // New releases no longer have the kind AddressPool.
        let kinds = RESOURCES
            .into_iter()
            .filter(|resource| resource.1 != "AddressPool");
        for (version, kind, plural) in kinds {
            let path = format!("/apis/metallb.io/{version}/namespaces/{namespace}/{plural}");
            for mut object in self.list(&path)? {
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
