//! Reads the Kubernetes objects in a folder of YAML or JSON files.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail, ensure};
use ferrolb_compat::yaml::Limit;
use ferrolb_core::view::{self, ObjectKey};
use serde::{Deserialize, Deserializer};

use crate::commands::shared::files::{File, Input, Role, ServiceManifest};
use crate::kubernetes::objects;

/// The objects that controller and speaker need.
#[derive(Debug, Default)]
pub(super) struct Objects {
    pub(super) config: view::ConfigSource,
    pub(super) services: BTreeMap<ObjectKey, view::Service>,
    pub(super) endpoints: BTreeMap<ObjectKey, view::Endpoints>,
    pub(super) nodes: BTreeMap<Arc<str>, view::Node>,
    pub(super) findings: Findings,
}

/// What is wrong in files that could be read. The controller gets an invalid configuration too, as in a cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Findings {
    pub(super) errors: Vec<Finding>,
    pub(super) warnings: Vec<Finding>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) file: String,
    pub(super) message: String,
}

impl Finding {
    fn new(file: &str, message: impl fmt::Display) -> Self {
        Self {
            file: file.to_owned(),
            message: message.to_string(),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.file, self.message)
    }
}

/// The fields that decide how the rest of a manifest is read.
#[derive(Deserialize)]
struct Header {
    #[serde(default)]
    kind: String,
    #[serde(default)]
    metadata: Metadata,
    /// The items of a `List`, which `kubectl get -o yaml` prints.
    items: Option<Vec<serde_yaml::Value>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    namespace: String,
}

impl Objects {
    /// Reads all manifests in a folder.
    ///
    /// # Errors
    ///
    /// A file is invalid, or an object is defined twice.
    pub(super) fn read(input: &Input) -> anyhow::Result<Self> {
        let mut findings = Findings::default();
        let mut objects = Self {
            config: read_config(input, &mut findings)?,
            findings,
            ..Self::default()
        };
        for file in input.files().filter(|file| file.has_objects()) {
            objects.read_file(file).with_context(|| file.name.clone())?;
        }
        Ok(objects)
    }

    fn read_file(&mut self, file: &File) -> anyhow::Result<()> {
        for object in file.services() {
            self.add_service(ServiceManifest::read(object, "default"))?;
        }
        // serde_yaml has no limits of its own, and needs several times the memory of the first parser for each document.
        let nodes = file
            .largest_document()
            .map_err(|cause| anyhow!("{cause}"))?;
        let limit = Limit::ConfigurationNodes.maximum();
        ensure!(
            nodes <= limit,
            "a List has more than {limit} YAML nodes (split it into several documents)"
        );
        let text = &file.text;
        // The second pass reads each document directly as its type, so that an error has a line number.
        let headers = serde_yaml::Deserializer::from_str(text);
        for (header, document) in headers.zip(serde_yaml::Deserializer::from_str(text)) {
            match Option::<Header>::deserialize(header)? {
                None => {}
                Some(Header {
                    items: Some(items),
                    kind,
                    ..
                }) => {
                    for item in &items {
                        let mut header = Header::deserialize(item)?;
                        // The API server omits the kind in the items of a list such as `ServiceList`.
                        if header.kind.is_empty() {
                            header.kind = kind.trim_end_matches("List").to_owned();
                        }
                        self.add(header, item)?;
                    }
                }
                Some(header) => self.add(header, document)?,
            }
        }
        Ok(())
    }

    fn add_service(&mut self, manifest: ServiceManifest<'_>) -> anyhow::Result<()> {
        let (key, service) = (manifest.service.key.clone(), manifest.service);
        check_names("Service", key.namespace(), key.name())?;
        if let Some(error) = manifest.error {
            bail!("{error}");
        }
        ensure!(
            service.ports.iter().all(|port| port.port != 0),
            "Service {key} has a port without a number"
        );
        ensure!(
            self.services.insert(key.clone(), service).is_none(),
            "Service {key} is defined twice"
        );
        Ok(())
    }

    /// Adds Endpoints or a Node, and ignores other kinds.
    fn add<'de, D>(&mut self, header: Header, document: D) -> anyhow::Result<()>
    where
        D: Deserializer<'de, Error = serde_yaml::Error>,
    {
        let kind = header.kind.as_str();
        if !["Endpoints", "Node"].contains(&kind) {
            return Ok(());
        }
        let Metadata { name, namespace } = &header.metadata;
        check_names(kind, namespace, name)?;
        let namespace = if namespace.is_empty() {
            "default"
        } else {
            namespace
        };
        let key = ObjectKey::new(namespace, name);
        let is_new = match kind {
            "Endpoints" => {
                let found = objects::Endpoints::deserialize(document)?;
                let endpoints = view::Endpoints {
                    ips: None,
                    service: key.clone(),
                    endpoints: found.endpoints,
                    port_names: found.port_names,
                };
                self.endpoints.insert(key.clone(), endpoints).is_none()
            }
            _ => {
                let node = objects::node(Deserialize::deserialize(document)?);
                self.nodes.insert(node.name.clone(), node).is_none()
            }
        };
        ensure!(is_new, "{kind} {key} is defined twice");
        Ok(())
    }
}

fn check_names(kind: &str, namespace: &str, name: &str) -> anyhow::Result<()> {
    let valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
    ensure!(
        !name.is_empty() && name.chars().chain(namespace.chars()).all(valid),
        "invalid metadata of a {kind}: name {name:?}, namespace {namespace:?}"
    );
    Ok(())
}

/// Finds the configuration, its errors, and what has no effect.
fn read_config(input: &Input, findings: &mut Findings) -> anyhow::Result<view::ConfigSource> {
    let error = |errors: Vec<String>| anyhow!(errors.join("; "));
    let config_map = input.source(false).map_err(error)?;
    let resources = input.source(true).map_err(error)?;
    let sources = || config_map.iter().chain(&resources);
    for file in input.files() {
        let is_used = file.has_objects() || sources().any(|source| source.name == file.name);
        if !is_used && !file.text.trim().is_empty() {
            let message = "ignoring this file, it has no Kubernetes objects";
            findings.warnings.push(Finding::new(&file.name, message));
        }
    }
    for (file, warning) in input.repeated_keys(&[Role::Service, Role::Password]) {
        findings.warnings.push(Finding::new(file, warning));
    }
    let Some(source) = sources().next() else {
        findings
            .warnings
            .push(Finding::new(&input.name, input.not_found()));
        return Ok(view::ConfigSource::default());
    };
    let found = source.check(None);
    let finding = |(file, problem)| Finding::new(file, problem);
    findings
        .errors
        .extend(found.errors.into_iter().map(finding));
    findings
        .warnings
        .extend(found.warnings.into_iter().map(finding));
    let view = source.to_view();
    Ok(view::ConfigSource {
        resources: resources
            .as_ref()
            .map(|source| Arc::new(source.resources())),
        settings: Some(view.settings.unwrap_or_default()),
        ..view
    })
}

#[cfg(test)]
mod tests;
