//! Takes the chart's values out of those of a parent chart, which has them below the name or alias of its dependency.

use serde_json::Value;

use super::{READ_VALUES, ValuesFile};
use crate::commands::preflight::owner::Installed;

/// Values that show in any place that a mapping is meant for the load balancer's chart.
const TYPICAL_VALUES: [&str; 6] = [
    "configInline",
    "existingConfigMap",
    "settings",
    "loadBalancerClass",
    "watchServicesWithoutClass",
    "speaker",
];

/// The values of MetalLB's charts that have a key `speaker` below them.
const WITH_NESTED_SPEAKER: [&str; 2] = ["prometheus", "serviceAccounts"];

/// The part of the file's values that Helm passes to the load balancer's chart.
///
/// # Errors
/// The file is meant for a parent chart, but that part cannot be told, or is incomplete.
pub(super) fn values_of_chart<'a>(
    file: &'a ValuesFile,
    installed: &Installed,
) -> anyhow::Result<&'a Value> {
    let (values, key) = (&file.values, &installed.chart.name);
    // If the release is known to be the chart's own, Helm ignores that key.
    let is_own_release = installed
        .release
        .as_ref()
        .is_some_and(|release| release.revision.is_ok());
    let nested = values.get(key).filter(|_| !is_own_release);
    if let Some(release) = &file.release
        && (nested.is_some() || installed.has_parent_chart())
    {
        anyhow::bail!(
            "{} only overrides the values of a parent chart. Merge the values of both into one file, keep the key {key} in it, \
             and name that file",
            release.title
        );
    }
    if let Some(nested) = nested {
        anyhow::ensure!(
            nested.is_object() || nested.is_null(),
            "the key {key} must have a YAML mapping"
        );
        return Ok(nested);
    }
    // Helm passes no top-level value to a dependency. With the plain chart in the parent's place, Helm deletes the parent's own objects.
    let is_empty = values.as_object().is_none_or(|fields| fields.is_empty());
    anyhow::ensure!(
        is_empty || !installed.has_parent_chart(),
        "it lacks the key {key}, below which the installed parent chart has the load balancer's values. Keep the parent chart, and name \
         its values file with that key. Moving the values to the top level, or replacing the parent chart, can delete the pools"
    );
    if READ_VALUES.iter().any(|name| values.get(name).is_some()) {
        return Ok(values);
    }
    if let Some(other) = key_with_typical_values(values) {
        anyhow::bail!(
            "the installed chart would ignore the values below the key {other}. Move the load balancer's values to the top level, or for a \
             parent chart, below the key {key}"
        );
    }
    Ok(values)
}

/// By convention, keys that begin with `x-`, `_` or a dot only hold YAML anchors.
fn key_with_typical_values(values: &Value) -> Option<&String> {
    values
        .as_object()?
        .iter()
        .filter(|(key, _)| !WITH_NESTED_SPEAKER.contains(&key.as_str()))
        .filter(|(key, _)| !key.starts_with("x-") && !key.starts_with(['_', '.']))
        .find(|(_, value)| has_typical_value(value))
        .map(|(key, _)| key)
}

fn has_typical_value(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields
            .iter()
            .any(|(key, value)| TYPICAL_VALUES.contains(&key.as_str()) || has_typical_value(value)),
        Value::Array(items) => items.iter().any(has_typical_value),
        _ => false,
    }
}
