//! Reads and validates both formats. Each rule exists once: [`rules`] checks what [`config_map`] and [`resources`] have read.
//!
//! For the ConfigMap, the first error is the one that MetalLB 0.12.1 reports. MetalLB stops there; the others follow here.

use ferrolb_compat::Format;
use ferrolb_compat::yaml::decode::{Record, decode};
use ferrolb_compat::yaml::{Document, NodeId, NodeRef, comments};
use serde_json::Value;

use super::error::{ConfigError, Diagnostic};
use super::{BgpType, Config};
use crate::reason::Code;
use crate::text::excerpt;
use crate::view::{ConfigSource, SETTINGS_KEY};

mod addresses;
mod config_map;
mod modes;
mod peers;
mod pools;
mod resources;
mod rules;
mod selectors;
mod settings;

#[cfg(test)]
pub(crate) mod tests;

pub use self::addresses::request_help;
pub(crate) use self::addresses::{cidrs, ends_in_different_families};
pub(crate) use self::peers::DEFAULT_HOLD_TIME;
pub(crate) use self::selectors::is_subdomain;

/// The limit of `as-path-prepend` and `asPathPrepend`. Most AS paths have fewer than 10 numbers, and some networks reject long ones.
const MAX_PREPEND: u8 = 10;

/// The code for a range whose start and end are in different IP families.
pub const MIXED_RANGE: &str = "mixed-range";

const NO_PEERS: &str = "no-peers";

/// The warnings about pools that no speaker would announce.
const NOT_ANNOUNCED: [&str; 2] = [Code::NoAdvertisement.as_str(), NO_PEERS];

#[derive(Debug, Default)]
pub struct Validation {
    /// `None` if there are errors.
    pub config: Option<Config>,
    /// Starts with the error that MetalLB 0.12 reports.
    pub errors: Vec<Diagnostic>,
    /// The number of errors that are not in `errors`.
    pub omitted: usize,
    /// Valid settings that are probably mistakes.
    pub warnings: Vec<Diagnostic>,
}

/// Parses `data.config` of the ConfigMap.
///
/// # Errors
/// The configuration is invalid.
pub fn parse(text: &str) -> Result<Config, ConfigError> {
    parse_with_settings(text, None)
}

/// Parses `data.config` of the ConfigMap together with `data.ferrolb`, if it exists.
///
/// # Errors
/// One of them is invalid.
pub fn parse_with_settings(text: &str, settings: Option<&str>) -> Result<Config, ConfigError> {
    validate(text, settings, None).result()
}

/// Like [`parse_with_settings`], with warnings. `limits` also checks whether this implementation of MetalLB 0.12 supports the
/// configuration. FerroLB supports all of them.
pub fn validate(text: &str, settings: Option<&str>, limits: Option<BgpType>) -> Validation {
    let mut validation = Validation::default();
    let document = validation.document(text);
    if let Some(root) = document.as_ref().and_then(Document::root) {
        validation.read_config_map(root, limits);
    }
    validation.name_foreign_comments(text);
    validation.add_settings(settings);
    validation
}

/// Like [`validate`], for a configuration that is a part of a document, such as Helm values.
pub fn validate_node(
    node: NodeRef<'_>,
    settings: Option<&str>,
    limits: Option<BgpType>,
) -> Validation {
    let mut validation = Validation::default();
    validation.read_config_map(node, limits);
    validation.add_settings(settings);
    validation
}

/// Validates custom resources, and Secrets that they may refer to. Other objects are ignored. Errors of BGPPeers are only in
/// [`Config::invalid_peers`].
pub fn validate_resources(objects: &[NodeRef<'_>], settings: Option<&str>) -> Validation {
    let mut validation = Validation::default();
    resources::read(objects, &mut validation);
    validation.add_settings(settings);
    validation
}

/// Parses the custom resources together with `data.ferrolb`, if it exists.
///
/// # Errors
/// A resource or the settings are invalid, except for BGPPeers: see [`Config::invalid_peers`].
pub fn parse_resources(objects: &[Value], settings: Option<&str>) -> Result<Config, ConfigError> {
    validate_values(objects, settings).result()
}

/// The settings of a configuration that are valid, but probably mistakes.
pub fn warnings(source: &ConfigSource) -> Vec<Diagnostic> {
    let settings = source.settings.as_deref();
    let validation = match (&source.config, &source.resources) {
        (_, Some(resources)) => validate_values(resources, settings),
        (text, None) => validate(text.as_deref().unwrap_or_default(), settings, None),
    };
    validation.warnings
}

fn validate_values(objects: &[Value], settings: Option<&str>) -> Validation {
    let documents: Vec<Document> = objects.iter().map(Document::from).collect();
    let objects: Vec<_> = documents.iter().filter_map(Document::root).collect();
    validate_resources(&objects, settings)
}

/// Parses a configuration in one format.
pub(super) fn parse_source(source: &ConfigSource) -> Result<Config, ConfigError> {
    let settings = source.settings.as_deref();
    match (&source.config, &source.resources) {
        (_, Some(resources)) => parse_resources(resources, settings),
        (Some(text), None) => parse_with_settings(text, settings),
        (None, None) => {
            let message = format!("ConfigMap {} has no key `config`", source.key);
            let error = Diagnostic::new("no-config-key", "", Default::default(), message);
            let help = match &source.other_keys[..] {
                [] => "put the configuration into data.config".to_owned(),
                [key] => format!("rename the key {key:?} to \"config\""),
                keys => format!("rename one of the keys {keys:?} to \"config\""),
            };
            Err(ConfigError::new(error.help(help), Vec::new(), 0))
        }
    }
}

impl Validation {
    fn read_config_map(&mut self, node: NodeRef<'_>, limits: Option<BgpType>) {
        if let Some(error) = config_map::whole_manifest(node) {
            self.errors.push(error);
            return;
        }
        let raw = self.decode(node, node.id, Format::ConfigMap);
        self.config = raw.map(|raw| config_map::read(node, &raw, limits, self));
        if self
            .config
            .as_ref()
            .is_some_and(|config| config.pools.is_empty())
            && self.errors.is_empty()
        {
            let warning = Diagnostic::new("no-pools", "", Default::default(), "no address pools");
            self.warnings
                .push(warning.help("add `address-pools`, or no Service gets an address"));
        }
    }

    fn name_foreign_comments(&mut self, text: &str) {
        if self.errors.is_empty() {
            return;
        }
        let lines: Vec<&str> = text.lines().collect();
        for error in &mut self.errors {
            let index = error.position.line.checked_sub(1);
            if let Some(line) = index.and_then(|index| lines.get(index)) {
                comments::explain(error, line);
            }
        }
    }

    /// Reads `data.ferrolb`, whose settings may refer to peers, and completes the validation.
    fn add_settings(&mut self, text: Option<&str>) {
        let mut config = self.config.take().filter(|_| self.errors.is_empty());
        if let Some(text) = text {
            let mut found = Self::default();
            if let Some(document) = found.document(text) {
                let settings = settings::parse(&document, config.as_mut(), &mut found);
                if let Some(config) = &mut config {
                    config.settings = settings;
                }
            }
            for diagnostic in found.errors.iter_mut().chain(&mut found.warnings) {
                diagnostic.key = SETTINGS_KEY;
            }
            self.errors.extend(found.errors);
            self.warnings.extend(found.warnings);
            self.omitted += found.omitted;
        }
        self.config = config.filter(|_| self.errors.is_empty());
        if self
            .config
            .as_ref()
            .is_some_and(|config| config.settings.is_controller_only)
        {
            self.warnings
                .retain(|warning| !NOT_ANNOUNCED.contains(&warning.code));
        }
        let config = self.config.iter();
        self.warnings
            .extend(config.flat_map(settings::doubtful_peers));
    }

    /// Treats errors of BGPPeers like all others.
    pub fn with_peer_errors(mut self) -> Self {
        let peers = self.config.iter().flat_map(|config| &config.invalid_peers);
        let errors: Vec<_> = peers.map(|peer| peer.error.clone()).collect();
        self.errors.extend(errors);
        self.config = self.config.filter(|_| self.errors.is_empty());
        self
    }

    /// # Errors
    /// The configuration is invalid.
    pub fn result(self) -> Result<Config, ConfigError> {
        let mut errors = self.errors.into_iter();
        match errors.next() {
            Some(first) => Err(ConfigError::new(first, errors.collect(), self.omitted)),
            None => Ok(self.config.unwrap_or_default()),
        }
    }

    /// `None` if the text is not valid YAML.
    fn document(&mut self, text: &str) -> Option<Document> {
        let document = valid(Document::parse(text), &mut self.errors)?;
        if let Some(position) = document.next_document {
            let start = document.root().map(|root| document.position(root.id).line);
            let mut lines = text.lines().take(position.line);
            let first = lines.nth(start.map_or(0, |line| line.saturating_sub(1)));
            if !lines.any(|line| line.starts_with("---") || line.starts_with("...")) {
                // The rest of the line can contain a password.
                let first = first.unwrap_or_default().trim().split([':', ' ']).next();
                let first = excerpt(first.unwrap_or_default());
                let message = format!("wrong indentation: this line starts left of {first:?}");
                let error = Diagnostic::new(Diagnostic::SYNTAX, "", position, message);
                self.errors
                    .push(error.help("start both in the same column"));
                return None;
            }
            let message = "ignoring this YAML document, only the first one is used";
            self.warnings
                .push(Diagnostic::new("ignored-document", "", position, message));
        }
        if document.root().is_none() {
            return Some(Document::from(&Value::Null));
        }
        Some(document)
    }

    /// `None` if there are type errors.
    fn decode<T: Record>(&mut self, node: NodeRef<'_>, root: NodeId, format: Format) -> Option<T> {
        let decoded = decode(node, root, format);
        self.omitted += decoded.omitted;
        let is_valid = decoded.errors.is_empty();
        self.errors.extend(decoded.errors);
        is_valid.then_some(decoded.value)
    }
}

/// The value, or `None` if it is invalid. Then the error is added to the others.
fn valid<T>(result: Result<T, Diagnostic>, errors: &mut Vec<Diagnostic>) -> Option<T> {
    result.map_err(|error| errors.push(error)).ok()
}

/// The name that a field of the ConfigMap has in custom resources.
fn in_resources(name: &str) -> String {
    let mut parts = name.split('-');
    let first = parts.next().unwrap_or_default().to_owned();
    let rest = parts.map(|part| match part {
        "asn" => "ASN".to_owned(),
        part => part[..1].to_uppercase() + &part[1..],
    });
    first + &rest.collect::<String>()
}

/// The ConfigMap's text or a custom resource. Errors name it, and the path to the value.
#[derive(Debug, Clone)]
struct Scope<'d> {
    root: NodeRef<'d>,
    /// Such as `IPAddressPool web`; empty for the ConfigMap.
    object: String,
}

impl Scope<'_> {
    fn error(&self, code: &'static str, node: NodeId, message: impl Into<String>) -> Diagnostic {
        let document = self.root.document;
        let mut path = document.path(self.root.id, node);
        // A missing field has no location in the text, but the error code identifies the field.
        let missing = match code {
            "no-addresses" => Some("addresses"),
            "invalid-peer-address" => Some("peer-address"),
            code => code.strip_prefix("missing-"),
        };
        if let Some(missing) = missing {
            let is_config_map = self.object.is_empty();
            let missing = if is_config_map {
                missing.to_owned()
            } else {
                in_resources(missing)
            };
            if !path.ends_with(&missing) {
                path = format!("{path}.{missing}");
            }
        }
        let mut error = Diagnostic::new(code, path, document.position(node), message);
        self.locate(&mut error);
        error
    }

    /// Adds the object's name to an error whose path is relative to that object.
    fn locate(&self, error: &mut Diagnostic) {
        if !self.object.is_empty() {
            error.field = std::mem::replace(&mut error.path, self.object.as_str().into());
        }
    }
}
