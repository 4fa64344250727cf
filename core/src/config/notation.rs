//! Writes parts of a configuration as users do, for messages and for converted configurations.

use ferrolb_compat::yaml::decode::Record as _;
use ferrolb_compat::{Format, raw};
use ipnet::IpNet;
use serde_json::Value;

use super::Selector;
use super::parse::cidrs;

/// A format as a part of a sentence.
pub fn format_name(format: Format) -> &'static str {
    match format {
        Format::ConfigMap => "the ConfigMap",
        Format::Resources => "the custom resources",
    }
}

pub(crate) fn community_text(value: u32) -> String {
    format!("{}:{}", value >> 16, value & 0xffff)
}

/// Writes CIDRs as they are, and those that a range was split into as a range.
pub(crate) fn address_entries(mut rest: &[IpNet]) -> Vec<String> {
    let mut entries = Vec::new();
    while let Some((first, others)) = rest.split_first() {
        let start = first.network();
        let mut entry = first.to_string();
        let mut count = 1;
        for last in others.iter().map(IpNet::broadcast) {
            if rest.get(..=count) != Some(&*cidrs(start, last)) {
                break;
            }
            entry = format!("{start}-{last}");
            count += 1;
        }
        entries.push(entry);
        rest = rest.get(count..).unwrap_or_default();
    }
    entries
}

/// 0.12 accepts a value twice in a match expression, but newer releases reject that.
pub(crate) fn without_repeated_values(selector: &Selector) -> Selector {
    let mut selector = selector.clone();
    for requirement in &mut selector.requirements {
        requirement.values.dedup();
    }
    selector
}

/// An object with the names of 0.12, without absent fields and those with their default value.
pub(crate) fn old_fields(value: Value) -> Value {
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
