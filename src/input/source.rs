//! Validates a configuration in each of its forms, with positions in the files.

use std::collections::HashMap;
use std::sync::Arc;

use ferrolb_compat::names::{CONFIG_KEY, DEFAULT_CONFIG_MAP};
use ferrolb_compat::yaml::{Content, Document, NodeRef, Position, Style, emit};
use ferrolb_core::config::BgpType;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::config::parse::{Validation, validate, validate_node, validate_resources};
use ferrolb_core::view::{ConfigSource, ObjectKey, SETTINGS_KEY};
use serde_json::Value;

use super::{File, INLINE, is_name, to_value};

/// A configuration in one of the formats.
#[derive(Debug)]
pub struct Source<'i> {
    /// The name of the file, or of the folder if the configuration can span several files.
    pub name: &'i str,
    /// The namespace, or empty if it is unknown.
    pub namespace: &'i str,
    pub(super) form: Form<'i>,
}

#[derive(Debug)]
pub(super) enum Form<'i> {
    /// The text of the ConfigMap.
    Text(&'i str),
    ConfigMap(&'i File, NodeRef<'i>),
    /// Helm values that contain `configInline`.
    Values(NodeRef<'i>),
    /// Helm values as a text inside an object.
    ValuesText(&'i File, NodeRef<'i>),
    /// Custom resources, and optionally the key `ferrolb` of a ConfigMap that has no other configuration.
    Resources(
        Vec<(&'i File, NodeRef<'i>)>,
        Option<(&'i File, NodeRef<'i>)>,
    ),
}

impl<'i> Source<'i> {
    pub fn is_resources(&self) -> bool {
        matches!(self.form, Form::Resources(..))
    }

    /// Validates the configuration. Positions are those in the files.
    pub fn check(&self, mode: Option<BgpType>) -> Validation {
        match &self.form {
            Form::Text(text) => validate(text, None, mode),
            Form::ConfigMap(file, object) => {
                let settings = object.get(&["data", SETTINGS_KEY]);
                let settings = settings.map(|node| node.text(&[]));
                let mut found = validate(object.text(&["data", CONFIG_KEY]), settings, mode);
                for diagnostic in found.errors.iter_mut().chain(&mut found.warnings) {
                    if let Some(node) = object.get(&["data", diagnostic.key]) {
                        file.locate(diagnostic, node);
                    }
                }
                let name = object.text(&["metadata", "name"]);
                // A ConfigMap from Helm may have any name, because charts set `--config`.
                let manager = ["metadata", "labels", "app.kubernetes.io/managed-by"];
                if ![DEFAULT_CONFIG_MAP, ""].contains(&name) && object.text(&manager) != "Helm" {
                    let node = object.get(&["metadata", "name"]).unwrap_or(*object);
                    let position = object.document.position(node.id);
                    let message =
                        format!("the ConfigMap is called {name:?}, not {DEFAULT_CONFIG_MAP:?}");
                    let warning = Diagnostic::new("not-read", "metadata.name", position, message);
                    let help = if is_name(name) {
                        format!("rename it, or start FerroLB with --config={name}")
                    } else {
                        "rename it".to_owned()
                    };
                    found.warnings.push(warning.help(help));
                }
                found
            }
            Form::Values(values) => validate_values(*values, mode),
            Form::ValuesText(file, node) => {
                let mut found = match Document::parse(node.text(&[])) {
                    Ok(document) => find_values(&document)
                        .map(|values| validate_values(values, mode))
                        .unwrap_or_default(),
                    Err(error) => Validation {
                        errors: vec![error],
                        ..Validation::default()
                    },
                };
                for diagnostic in found.errors.iter_mut().chain(&mut found.warnings) {
                    file.locate(diagnostic, *node);
                }
                found
            }
            Form::Resources(objects, settings) => {
                let objects: Vec<_> = objects.iter().map(|(_, object)| *object).collect();
                let text = settings.map(|(_, node)| node.text(&[]));
                let mut found = validate_resources(&objects, text).with_peer_errors();
                let diagnostics = found.errors.iter_mut().chain(&mut found.warnings);
                for diagnostic in diagnostics.filter(|diagnostic| diagnostic.key == SETTINGS_KEY) {
                    settings.map(|(file, node)| file.locate(diagnostic, node));
                }
                found
            }
        }
    }

    /// Returns a function that names the file of an error or a warning.
    pub fn files(&self) -> impl Fn(&Diagnostic) -> &'i str {
        // The first and the last file with an object of this name.
        let mut files: HashMap<String, (&'i str, &'i str)> = HashMap::new();
        let mut name_of_settings = self.name;
        if let Form::Resources(objects, settings) = &self.form {
            name_of_settings = settings.map_or(self.name, |(file, _)| &file.name);
            for (file, object) in objects {
                let (kind, name) = (object.text(&["kind"]), object.text(&["metadata", "name"]));
                let entry = files.entry(format!("{kind} {name}"));
                entry.or_insert((&file.name, &file.name)).1 = &file.name;
            }
        }
        let name = self.name;
        move |diagnostic| match files.get(&*diagnostic.path) {
            _ if diagnostic.key == SETTINGS_KEY => name_of_settings,
            Some((_, last)) if diagnostic.code == "duplicate-resource" => last,
            Some((first, _)) => first,
            None => name,
        }
    }

    /// The texts of the ConfigMap's keys `config` and `ferrolb`.
    pub fn texts(&self) -> (String, Option<String>) {
        let text = |node: NodeRef<'_>| emit::to_string(&to_value(node));
        let values = |values: NodeRef<'_>| {
            let config = values.get(&[INLINE]).map(text).unwrap_or_default();
            (config, values.get(&["settings"]).map(text))
        };
        match &self.form {
            Form::Text(text) => ((*text).to_owned(), None),
            Form::ConfigMap(_, object) => {
                let text = |key| Some(object.get(&["data", key])?.text(&[]).to_owned());
                (text(CONFIG_KEY).unwrap_or_default(), text(SETTINGS_KEY))
            }
            Form::Values(node) => values(*node),
            Form::ValuesText(_, node) => {
                let document = Document::parse(node.text(&[])).unwrap_or_default();
                find_values(&document).map(values).unwrap_or_default()
            }
            Form::Resources(_, settings) => {
                let settings = settings.map(|(_, node)| node.text(&[]).to_owned());
                (String::new(), settings)
            }
        }
    }

    /// The configuration as controller and speaker read it from a cluster.
    pub fn to_view(&self) -> ConfigSource {
        let (config, settings) = self.texts();
        let namespace = match self.namespace {
            "" => "metallb-system",
            namespace => namespace,
        };
        ConfigSource {
            key: ObjectKey::new(namespace, DEFAULT_CONFIG_MAP),
            config: (!self.is_resources()).then(|| config.into()),
            settings: settings.map(Into::into),
            resources: self.is_resources().then(|| Arc::new(self.resources())),
            ..ConfigSource::default()
        }
    }

    /// The custom resources, and Secrets that they may refer to.
    pub fn resources(&self) -> Vec<Value> {
        let Form::Resources(objects, _) = &self.form else {
            return Vec::new();
        };
        let objects = objects.iter();
        objects.map(|(_, object)| to_value(*object)).collect()
    }
}

impl File {
    /// Converts a position in a text inside a document to a position in the file.
    fn locate(&self, diagnostic: &mut Diagnostic, node: NodeRef<'_>) -> Option<()> {
        let node = node.document.node(node.id)?;
        let Content::Scalar(text, style) = &node.content else {
            return None;
        };
        if *style == Style::Folded && diagnostic.code == "syntax" {
            diagnostic.message = "the lines of this text are joined".into();
            diagnostic.help = Some("write `|` instead of `>`".to_owned());
            diagnostic.position = node.position;
            return None;
        }
        let position = diagnostic.position;
        let content = text.lines().nth(position.line.checked_sub(1)?)?;
        // The parser's position of a block is its first line that is not empty.
        let empty_lines = text.lines().take_while(|line| line.is_empty()).count();
        let line = (node.position.line + position.line).saturating_sub(1 + empty_lines);
        let file_line = self.text.lines().nth(line.saturating_sub(1));
        if let Some(indent) = file_line.unwrap_or_default().strip_suffix(content)
            && *style == Style::Literal
        {
            diagnostic.position = Position {
                line,
                column: indent.chars().count() + position.column,
            };
        } else {
            // In a quoted text, the position in the text is more helpful.
            diagnostic.message = format!(
                "line {}, column {}: {}",
                position.line, position.column, diagnostic.message
            )
            .into();
            diagnostic.position = node.position;
        }
        Some(())
    }
}

fn find_values(document: &Document) -> Option<NodeRef<'_>> {
    let mut mappings = document.mappings();
    mappings.find(|values| values.get(&[INLINE]).is_some())
}

/// Validates `configInline`, and `settings` of FerroLB's chart.
fn validate_values(values: NodeRef<'_>, mode: Option<BgpType>) -> Validation {
    let settings = values.get(&["settings"]);
    let settings = settings.map(|settings| emit::to_string(&to_value(settings)));
    let config = values.get(&[INLINE]).unwrap_or(values);
    let mut found = validate_node(config, settings.as_deref(), mode);
    for diagnostic in found.errors.iter_mut().chain(&mut found.warnings) {
        if diagnostic.key == SETTINGS_KEY {
            // The position refers to the text generated above, not to the file.
            diagnostic.position = Position::default();
        }
    }
    found
}
