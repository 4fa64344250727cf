//! Takes configurations, Services and nodes from the files that the user has named, or else from the cluster.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use ferrolb_compat::names::DEFAULT_CONFIG_MAP;
use ferrolb_compat::yaml::Budget;
use ferrolb_core::config::{BgpType, Config};
use ferrolb_core::prediction::{State, Subject, Unchecked};

use super::MigrateCommand;
use super::options::CommonArgs;
use crate::commands::shared::cluster::reader::{ClusterReader, Wanted};
use crate::commands::shared::configuration::{Errors, NamespacedConfig, nothing_to_convert};
use crate::commands::shared::files::repository::{self, Group};
use crate::commands::shared::files::{PIPE_TO_CHECK, Services, advice_for_path, choice};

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
    command: &'a MigrateCommand,
    args: &'a CommonArgs,
    pub(super) cluster: Option<&'a ClusterReader>,
    stdin: Recorded<'a>,
    /// The limits apply to the files of all options together.
    budget: Budget,
    /// The files and folders that have been read.
    paths: Vec<PathBuf>,
    /// The files of the configurations, which can also have Services.
    groups: Vec<Group>,
    /// Why Kustomize may apply another configuration than the one in those files.
    doubts: BTreeSet<String>,
    /// Whether the last state has the Services of a cluster, or at least one of type LoadBalancer.
    knows_services: bool,
}

impl<'a> Inputs<'a> {
    pub(super) fn new(
        command: &'a MigrateCommand,
        cluster: Option<&'a ClusterReader>,
        stdin: &'a mut dyn Read,
    ) -> Self {
        Self {
            command,
            args: command.common(),
            cluster,
            stdin: Recorded {
                reader: stdin,
                bytes: Vec::new(),
            },
            budget: Budget::default(),
            paths: Vec::new(),
            groups: Vec::new(),
            doubts: BTreeSet::new(),
            knows_services: false,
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
        let mut warnings = Vec::new();
        let result = choice::choose(
            path,
            is_resources,
            &mut self.stdin,
            &mut self.budget,
            &mut warnings,
        );
        // The commands in the advice must lead back here.
        let pipe = format!("| {}", self.command.with_standard_input(is_resources));
        let adapt = |message: &String| advice_for_path(message, path).replace(PIPE_TO_CHECK, &pipe);
        for warning in &warnings {
            let _ = writeln!(stderr, "{}", adapt(warning));
        }
        let (chosen, groups) =
            result.map_err(|Errors(errors)| Errors(errors.iter().map(adapt).collect()))?;
        let unlisted = choice::needed_unlisted_files(path, is_resources, &chosen, &groups);
        let broken = groups.iter().flat_map(Group::broken_kustomizations);
        for (file, warning) in broken.chain(unlisted) {
            let help = warning.help.unwrap_or_default();
            self.doubts
                .insert(format!("{file}: {} ({help})", warning.message));
        }
        self.record(path, &groups);
        self.groups.extend(groups);
        Ok(chosen)
    }

    /// A kustomization or a symbolic link can lead to files outside of `path`.
    fn record(&mut self, path: &Path, groups: &[Group]) {
        self.paths.push(path.to_owned());
        self.paths.extend(groups.iter().flat_map(Group::paths));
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
        let mut state = match self.cluster {
            Some(cluster) => {
                let wanted = Wanted {
                    services: self.args.services.is_none(),
                    namespaces: configs.iter().any(|config| config.needs_namespaces()),
                };
                cluster.state(wanted).await
            }
            None => State::default(),
        };
        let mut groups = std::mem::take(&mut self.groups);
        if let Some(path) = &self.args.services {
            groups = repository::read_within(path, &mut self.stdin, &mut self.budget)
                .with_context(|| format!("cannot read {}", path.display()))?;
            self.record(path, &groups);
            for group in &groups {
                group.input.ensure_yaml().map_err(Errors)?;
            }
        }
        let Services {
            mut found,
            unchecked,
        } = Services::read(&groups, "default");
        state.unchecked.extend(unchecked);
        // The cluster knows more about a Service than its manifest.
        state.services.retain(|service| service.is_load_balancer);
        for service in &state.services {
            found.remove(&service.key);
        }
        // An export of a cluster has at least the Service of the API server.
        self.knows_services = self.cluster.is_some() && self.args.services.is_none()
            || found.values().any(|found| {
                let service = &found.manifest.service;
                service.is_load_balancer || !service.uid.is_empty()
            });
        state.services.extend(
            found
                .into_values()
                .map(|found| found.manifest.service)
                .filter(|service| service.is_load_balancer),
        );
        Ok(state)
    }

    /// Like [`Inputs::state`], for a verdict on all Services, which files without any cannot give. Nor can a configuration that
    /// its kustomization may not apply.
    pub(super) async fn complete_state(&mut self, configs: &[&Config]) -> Result<State, Errors> {
        let mut state = self.state(configs).await?;
        let doubts = self.doubts.iter();
        state
            .unchecked
            .extend(doubts.map(|why| Unchecked::new(Subject::Configuration, why)));
        if !self.knows_services {
            let why = "the files have none of type LoadBalancer";
            state
                .unchecked
                .push(Unchecked::new(Subject::SomeServices, why));
        }
        Ok(state)
    }
}
