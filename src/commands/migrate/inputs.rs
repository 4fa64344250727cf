//! Takes configurations, Services and nodes from the files that the user has named, or else from the cluster.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use ferrolb_compat::names::DEFAULT_CONFIG_MAP;
use ferrolb_core::config::{BgpType, Config};
use ferrolb_core::migrate::switch::Cluster;
use ferrolb_core::migrate::{MigrationProblem, nodes, services};
use ferrolb_core::text::list;
use ferrolb_core::view::{ConfigSource, Node, ObjectKey, Service};
use serde_json::Value;

use super::cluster::ClusterReader;
use super::files;
use super::options::CommonArgs;
use super::report::{Errors, nothing_to_convert};
use crate::kubernetes::{DEFAULT_NAMESPACE, decode, objects};

/// A configuration, and the namespace that it is for.
pub(super) struct NamespacedConfig {
    pub(super) config: Config,
    /// The namespace, or empty if it is unknown.
    pub(super) namespace: String,
    /// The configuration as controller and speaker read it.
    pub(super) view: ConfigSource,
}

impl NamespacedConfig {
    /// Whether two configurations are copies of each other. Helm values, for example, do not name their namespace.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        let namespaces = [&self.namespace, &other.namespace];
        self.config == other.config
            && (self.namespace == other.namespace || namespaces.iter().any(|name| name.is_empty()))
    }

    /// The components tolerate an invalid BGPPeer, but nothing can be said about its settings.
    pub(super) fn with_valid_peers(self) -> Result<Self, Errors> {
        match &self.config.invalid_peers[..] {
            [] => Ok(self),
            peers => Err(Errors(
                peers.iter().map(|peer| peer.error.to_string()).collect(),
            )),
        }
    }

    /// The namespace for the result.
    pub(super) fn target<'a>(&'a self, args: &'a CommonArgs, stderr: &mut dyn Write) -> &'a str {
        match (&args.namespace, &*self.namespace) {
            (Some(namespace), _) => namespace,
            (None, "") => {
                let _ = writeln!(
                    stderr,
                    "warning: assuming the namespace {DEFAULT_NAMESPACE}: if the load balancer runs in another one, name it with --namespace [namespace-assumed]"
                );
                DEFAULT_NAMESPACE
            }
            (None, namespace) => namespace,
        }
    }
}

/// The objects for a dry run, and what is missing from them.
#[derive(Default)]
pub(super) struct State {
    pub(super) cluster: Cluster,
    /// Also those without a speaker.
    pub(super) all_nodes: Vec<Node>,
    pub(super) unread_nodes: Option<MigrationProblem>,
    pub(super) unread_services: Vec<MigrationProblem>,
}

/// Keeps a copy of standard input, by which the file behind it can be recognized.
struct Recorded<'a> {
    reader: &'a mut dyn Read,
    bytes: Vec<u8>,
}

impl Read for Recorded<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.reader.read(buffer)?;
        self.bytes.extend(&buffer[..length]);
        Ok(length)
    }
}

pub(super) struct Inputs<'a> {
    args: &'a CommonArgs,
    pub(super) cluster: Option<&'a ClusterReader>,
    stdin: Recorded<'a>,
    /// The files and folders that have been read.
    paths: Vec<PathBuf>,
    /// The Services beside the configurations in those files.
    services: Vec<Value>,
}

impl<'a> Inputs<'a> {
    pub(super) fn new(
        args: &'a CommonArgs,
        cluster: Option<&'a ClusterReader>,
        stdin: &'a mut dyn Read,
    ) -> Self {
        Self {
            args,
            cluster,
            stdin: Recorded {
                reader: stdin,
                bytes: Vec::new(),
            },
            paths: args.services.iter().cloned().collect(),
            services: Vec::new(),
        }
    }

    /// kubectl with the flags for the same cluster.
    pub(super) fn kubectl(&self) -> String {
        format!("kubectl{}", self.cluster.map_or("", ClusterReader::flags))
    }

    pub(super) fn config_name(&self) -> &str {
        match self.cluster {
            Some(cluster) => &cluster.config_name,
            None => self
                .args
                .config_name
                .as_deref()
                .unwrap_or(DEFAULT_CONFIG_MAP),
        }
    }

    pub(super) fn running_bgp_type(&self) -> Option<BgpType> {
        Some(self.cluster?.speakers().next()?.bgp_type)
    }

    /// The BGP implementation of the speakers, or without any, the one that a configuration needs.
    pub(super) fn bgp_type(&self, config: &Config) -> BgpType {
        self.running_bgp_type()
            .unwrap_or_else(|| BgpType::of(config))
    }

    /// Whether the command may have read the file with this canonical path and this content.
    pub(super) fn includes(&self, file: &Path, content: &[u8]) -> bool {
        let mut paths = self.paths.iter().flat_map(fs::canonicalize);
        content == self.stdin.bytes || paths.any(|path| file.starts_with(path))
    }

    fn read_file(
        &mut self,
        path: &Path,
        is_resources: bool,
        stderr: &mut dyn Write,
    ) -> Result<NamespacedConfig, Errors> {
        self.paths.push(path.to_owned());
        files::read(
            path,
            is_resources,
            &mut self.stdin,
            &mut self.services,
            stderr,
        )
    }

    fn connection(&self) -> Result<&'a ClusterReader, Errors> {
        self.cluster
            .ok_or_else(|| nothing_to_convert("there is neither a file nor a cluster"))
    }

    /// Reads the ConfigMap, or AddressPools from a file without a ConfigMap. An empty configuration is an error: it is what remains
    /// after a migration.
    pub(super) async fn config_map(
        &mut self,
        path: Option<&Path>,
        stderr: &mut dyn Write,
    ) -> Result<NamespacedConfig, Errors> {
        let (source, name) = match path {
            Some(path) => (
                self.read_file(path, false, stderr)?,
                "the configuration".to_owned(),
            ),
            None => {
                let cluster = self.connection()?;
                let name = format!("ConfigMap {}", cluster.config_key());
                self.name_source(&name, stderr);
                (cluster.config_map().await?, name)
            }
        };
        let config = &source.config;
        if config.pools.is_empty() && config.peers.is_empty() && config.bfd_profiles.is_empty() {
            return Err(nothing_to_convert(&format!(
                "{name} has no address pools and no BGP peers"
            )));
        }
        Ok(source)
    }

    pub(super) async fn resources(
        &mut self,
        path: Option<&Path>,
        stderr: &mut dyn Write,
    ) -> Result<NamespacedConfig, Errors> {
        if let Some(path) = path {
            return self.read_file(path, true, stderr);
        }
        let cluster = self.connection()?;
        self.name_source(
            &format!("the custom resources in {}", cluster.namespace()),
            stderr,
        );
        Ok(cluster.resources().await?)
    }

    /// Without this note, a user who pipes a file into the command would take the result for that file's.
    fn name_source(&self, what: &str, stderr: &mut dyn Write) {
        let cluster = match self.args.context_name() {
            Some(context) => format!("the cluster of context {context}"),
            None => "the cluster".to_owned(),
        };
        let _ = writeln!(
            stderr,
            "note: reading {what} from {cluster} (for standard input, name the file `-`)"
        );
    }

    /// Reads all other objects that matter with these configurations. Call this after reading them.
    pub(super) async fn state(&mut self, configs: &[&Config]) -> Result<State, Errors> {
        let mut state = State::default();
        let mut objects = std::mem::take(&mut self.services);
        if let Some(path) = &self.args.services {
            objects = files::read_input(path, &mut self.stdin)?
                .values("Service")
                .map_err(Errors)?;
        } else if let Some(cluster) = self.cluster {
            match cluster.list("/api/v1/services").await {
                Ok(listed) => objects.extend(listed),
                Err(error) => state
                    .unread_services
                    .push(services::not_checked(&format!("{error:#}"))),
            }
        }
        if let Some(cluster) = self.cluster {
            match cluster.nodes().await {
                Ok(nodes) => state.all_nodes = nodes,
                Err(error) => state.unread_nodes = Some(nodes::unreadable(&format!("{error:#}"))),
            }
            state.cluster = cluster.installation(&state.all_nodes);
            if configs.iter().any(|config| config.needs_namespaces()) {
                match cluster.namespaces().await {
                    Ok(namespaces) => state.cluster.namespaces = namespaces,
                    Err(error) => state
                        .unread_services
                        .push(services::not_checked(&format!("{error:#}"))),
                }
            }
        }
        let (load_balancers, invalid) = load_balancers(objects);
        state.cluster.services = load_balancers;
        if !invalid.is_empty() {
            let why = format!("cannot decode {}", list(&invalid));
            state.unread_services.push(services::not_checked(&why));
        }
        Ok(state)
    }
}

/// The Services of type LoadBalancer, and the names of those that cannot be decoded. Of several with one name, the last one counts.
fn load_balancers(objects: Vec<Value>) -> (Vec<Service>, Vec<ObjectKey>) {
    let (mut services, mut invalid) = (BTreeMap::new(), Vec::new());
    for object in objects {
        if object["spec"]["type"] != "LoadBalancer" {
            continue;
        }
        let field = |name: &str| object["metadata"][name].as_str();
        let key = ObjectKey::new(
            field("namespace").unwrap_or("default"),
            field("name").unwrap_or_default(),
        );
        match decode::from_value(object) {
            Ok(service) => {
                let service = objects::new_service(service);
                services.insert(key.clone(), Service { key, ..service });
            }
            Err(_) => invalid.push(key),
        }
    }
    (services.into_values().collect(), invalid)
}
