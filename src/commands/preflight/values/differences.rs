//! Lists the fields in which the Helm values differ from the ConfigMap, by their paths in the values, where the user has to correct them.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_compat::yaml::Document;
use serde_json::Value;

use crate::commands::shared::files::to_value;

/// At most this many differences are shown.
const MAX_DIFFERENCES: usize = 10;

/// The fields that identify a pool, a BFD profile or a peer in its list.
const IDENTIFIERS: [&str; 2] = ["name", "peer-address"];

pub(super) fn parse(text: &str) -> Value {
    let document = Document::parse(text).unwrap_or_default();
    document.root().map(to_value).unwrap_or_default()
}

/// Takes the texts of two valid configurations. No password appears in the result.
pub(super) fn describe(config_map: &str, values: &str) -> String {
    let mut found = Vec::new();
    compare(
        "configInline",
        &parse(config_map),
        &parse(values),
        &mut found,
    );
    if found.is_empty() {
        found.push(
            "a list has another order, or a text that looks like a number lacks its quotes"
                .to_owned(),
        );
    }
    if found.len() > MAX_DIFFERENCES {
        let omitted = found.split_off(MAX_DIFFERENCES).len();
        found.push(format!("and {omitted} more"));
    }
    found.join("; ")
}

pub(super) fn compare(path: &str, old: &Value, new: &Value, found: &mut Vec<String>) {
    if old == new {
        return;
    }
    match (children(old), children(new)) {
        (Some(old), Some(new)) => {
            let steps: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
            for step in steps {
                let [old, new] =
                    [&old, &new].map(|side| side.get(step).copied().unwrap_or(&Value::Null));
                compare(&format!("{path}{step}"), old, new, found);
            }
        }
        _ if new.is_null() => found.push(format!("{path} is only in the ConfigMap")),
        _ if old.is_null() => found.push(format!("{path} is only in the values")),
        (None, None) if !path.ends_with(".password") => {
            found.push(format!(
                "{path}: {old} in the ConfigMap, {new} in the values"
            ));
        }
        _ => found.push(format!("{path} differs")),
    }
}

/// The entries of a mapping or of a list of mappings, each with its step in a path, such as `.protocol` or `[lan]`.
pub(super) fn children(value: &Value) -> Option<BTreeMap<String, &Value>> {
    match value {
        Value::Object(fields) => Some(
            fields
                .iter()
                .map(|(key, field)| (format!(".{key}"), field))
                .collect(),
        ),
        Value::Array(items) if items.iter().any(Value::is_object) => {
            let mut children = BTreeMap::new();
            for (index, item) in items.iter().enumerate() {
                let step = IDENTIFIERS
                    .iter()
                    .find_map(|key| item[key].as_str())
                    .map(|identifier| format!("[{identifier}]"))
                    // Two peers can have the same address.
                    .filter(|step| !children.contains_key(step))
                    .unwrap_or_else(|| format!("[{index}]"));
                children.insert(step, item);
            }
            Some(children)
        }
        _ => None,
    }
}
