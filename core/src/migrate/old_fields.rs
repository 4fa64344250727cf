//! Gives the fields of custom resources the names that they have in MetalLB 0.12's format.

use ferrolb_compat::raw;
use ferrolb_compat::yaml::decode::Record as _;
use serde_json::Value;

/// An object with the names of 0.12, without absent fields and those with their default value.
pub(super) fn old_fields(value: Value) -> Value {
    let is_default = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(true) => false,
    };
    match value {
        Value::Object(all) => {
            let all = all.into_iter();
            all.filter(|(name, value)| {
                name == "autoAssign" && *value == false || !is_default(value)
            })
            .map(|(name, value)| match &*name {
                // The keys of these maps are labels and aliases, which must not be renamed.
                "matchLabels" | "bgp-communities" => (old_name(&name).to_owned(), value),
                _ => (old_name(&name).to_owned(), old_fields(value)),
            })
            .collect()
        }
        Value::Array(items) => items.into_iter().map(old_fields).collect(),
        value => value,
    }
}

/// The name of a custom resource's field in the 0.12 format.
fn old_name(name: &str) -> &str {
    let records = [
        raw::AddressPool::FIELDS,
        raw::BgpAdvertisement::FIELDS,
        raw::BfdProfile::FIELDS,
        raw::LabelSelector::FIELDS,
        raw::Peer::FIELDS,
    ];
    let mut names = records.iter().flat_map(|names| *names);
    names
        .find(|[_, old, new]| *new == name && !old.is_empty())
        .map_or(name, |[_, old, _]| old)
}
