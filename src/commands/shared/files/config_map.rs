//! Tells MetalLB's ConfigMap from those of other applications, and finds what keeps it from being read.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use ferrolb_compat::names::{CONFIG_KEY, DEFAULT_CONFIG_MAP};
use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::config::error::Diagnostic;
use regex::Regex;
use serde_json::Value;

use super::chart::INLINE;
use super::source::{Form, Source};
use super::{File, Input, SECTIONS, formats, to_value};

/// The names of ConfigMaps that a text tells MetalLB to read: with the flag `--config`, or with the Helm value `existingConfigMap`.
pub(super) fn selected_names(text: &str) -> BTreeSet<String> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        formats::regex(
            r#"(?:[\s"'\[]--?config["']?[=,\s]+(?:-\s+)?|existingConfigMap["']?\s*[:=] *)["']?([a-z0-9][a-z0-9.-]*)"#,
        )
    });
    if !text.contains("metallb") && !text.contains("existingConfigMap") {
        return BTreeSet::new();
    }
    let code: String = formats::code_lines(text)
        .flat_map(|line| [line, "\n"])
        .collect();
    let names = PATTERN.captures_iter(&code);
    names.map(|found| found[1].to_owned()).collect()
}

/// Whether a file has MetalLB's ConfigMap under a name that something has to select.
pub(super) fn has_other_name(file: &File) -> bool {
    file.objects().any(|object| {
        object.text(&["metadata", "name"]) != DEFAULT_CONFIG_MAP
            && object.text(&["data", CONFIG_KEY]).contains(SECTIONS[0])
    })
}

/// Whether the content, the name or the namespace says that a ConfigMap is MetalLB's.
pub(super) fn is_ours(input: &Input, file: &File, object: NodeRef<'_>) -> bool {
    let [name, namespace] = ["name", "namespace"].map(|key| object.text(&["metadata", key]));
    // With wrong indentation, the key `config` or the pools are one level too high.
    let config = object
        .get(&["data", CONFIG_KEY])
        .or(object.get(&[CONFIG_KEY]));
    let text = config.map_or("", |config| config.text(&[]));
    let places = [Some(object), object.get(&["data"]), config];
    if places
        .into_iter()
        .flatten()
        .any(|node| node.get(&SECTIONS[..1]).is_some())
    {
        return true;
    }
    if formats::has_old_format(text) && !text.contains(INLINE) || text.contains("peer-address") {
        return true;
    }
    // Many applications have a ConfigMap `config`, or a key `config`.
    if name == DEFAULT_CONFIG_MAP || name.is_empty() && !input.is_folder {
        let is_of_other_application = input.is_folder
            && !text.trim().is_empty()
            && !file.name.contains("metallb")
            && !formats::may_be_for_metallb(&file.text);
        return namespace.is_empty() && !is_of_other_application
            || namespace.contains("metallb")
            || text.contains("addresses");
    }
    !input.is_folder
        && !text.is_empty()
        && (name.contains("metallb") || namespace.contains("metallb"))
}

/// Finds the configuration in a ConfigMap, which can belong to another application.
///
/// # Errors
/// The ConfigMap has a configuration in a place where it is not read.
pub(super) fn read<'i>(
    input: &Input,
    file: &'i File,
    object: NodeRef<'i>,
) -> Result<Option<Source<'i>>, Vec<Diagnostic>> {
    let name = object.text(&["metadata", "name"]);
    let data = || object.get(&["data"]).into_iter().flat_map(NodeRef::pairs);
    let is_ours = is_ours(input, file, object);
    if is_ours {
        let outside = object.pairs();
        let outside = outside.filter(|(key, _)| *key == CONFIG_KEY || SECTIONS.contains(key));
        let inside = data().filter(|(key, value)| *key == SECTIONS[0] || !is_text(*value));
        let errors = outside.chain(inside).map(|field| misplaced(object, field));
        let errors: Vec<_> = errors.collect();
        if !errors.is_empty() {
            return Err(errors);
        }
    }
    if object.get(&["data", CONFIG_KEY]).is_some() {
        let namespace = object.text(&["metadata", "namespace"]);
        let is_selected =
            name != DEFAULT_CONFIG_MAP && (input.selected.contains(name) || is_from_helm(object));
        let form = Form::ConfigMap {
            file,
            object,
            is_selected,
        };
        return Ok(is_ours.then(|| Source::new(file, namespace, form)));
    }
    // Another key can also hold Helm values or whole manifests, in which the pools are indented.
    let is_configuration = |value: NodeRef<'_>| {
        let mut lines = value.text(&[]).lines();
        lines.any(|line| line.starts_with("address-pools:"))
    };
    let Some((key, value)) = data().find(|(_, value)| is_configuration(*value)) else {
        return Ok(None);
    };
    let message = format!("ConfigMap {name} has the key {key:?}, not {CONFIG_KEY:?}");
    let help = if is_name(key) {
        format!("rename it, as with `--from-file={CONFIG_KEY}={key}`")
    } else {
        "rename it".to_owned()
    };
    Err(vec![not_read(object, value, message, help)])
}

/// A ConfigMap from a chart may have any name, because charts set `--config`. Helm 2 wrote the label `heritage`.
fn is_from_helm(object: NodeRef<'_>) -> bool {
    ["app.kubernetes.io/managed-by", "heritage"]
        .iter()
        .any(|label| {
            matches!(
                object.text(&["metadata", "labels", label]),
                "Helm" | "Tiller"
            )
        })
}

/// The warning about a name that controller and speaker do not read by default.
pub(super) fn check_name(object: NodeRef<'_>) -> Option<Diagnostic> {
    let node = object.get(&["metadata", "name"])?;
    let name = node.text(&[]);
    if [DEFAULT_CONFIG_MAP, ""].contains(&name) {
        return None;
    }
    let message = format!(
        "the ConfigMap is called {name:?}, not {DEFAULT_CONFIG_MAP:?}, and nothing in these files selects it"
    );
    let help = if is_name(name) {
        format!(
            "keep the name if controller and speaker run with --config={name}, as with the Helm value existingConfigMap; otherwise rename it"
        )
    } else {
        "rename it".to_owned()
    };
    Some(not_read(object, node, message, help))
}

/// A value of a ConfigMap that Kubernetes rejects or that FerroLB does not read, often because the configuration has lost its indentation.
fn misplaced(object: NodeRef<'_>, (key, value): (&str, NodeRef<'_>)) -> Diagnostic {
    if SECTIONS.contains(&key) {
        let message = format!("{key:?} must be a part of the text `{CONFIG_KEY}`");
        let help = format!("indent it below `{CONFIG_KEY}: |`");
        return not_read(object, value, message, help);
    }
    let help = match to_value(value) {
        Value::Null | Value::String(_) => "indent it below `data:`".to_owned(),
        Value::Array(_) | Value::Object(_) => format!("write `{key}: |`"),
        Value::Bool(_) | Value::Number(_) => "write it in quotes".to_owned(),
    };
    let message = format!("{key:?} must be text below `data`");
    not_read(object, value, message, help)
}

fn not_read(object: NodeRef<'_>, node: NodeRef<'_>, message: String, help: String) -> Diagnostic {
    let path = object.document.path(object.id, node.id);
    let position = object.document.position(node.id);
    Diagnostic::new("not-read", path, position, message).help(help)
}

/// Whether Kubernetes accepts the node as a value of `data`.
fn is_text(value: NodeRef<'_>) -> bool {
    matches!(to_value(value), Value::Null | Value::String(_))
}

/// Whether Kubernetes accepts the text as a name or a key. Anything else must not get into a command to copy.
fn is_name(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
}
