//! Compares FerroLB's settings in the Helm values with the live ones. The values may add settings, but must not lose any.

use std::collections::BTreeMap;

use ferrolb_core::config::Config;
use ferrolb_core::config::error::ConfigError;
use ferrolb_core::reason::{Code, Description, MANUAL};
use serde_json::Value;

use super::differences;
use crate::commands::preflight::values_file::{ValuesFile, values_differ};
use crate::commands::shared::helm::{ChartValues, Texts, key};

#[derive(Default)]
pub(super) struct Comparison {
    pub(super) problems: Vec<Description>,
    /// Each added setting with its value.
    pub(super) added: Vec<String>,
    /// The setting `controller-only` after the upgrade.
    pub(super) is_controller_only: bool,
}

/// Settings can name pools and peers, so `parse` has to read them together with the configuration.
pub(super) fn compare(
    live: &Texts,
    next: &Texts,
    file: Option<&ValuesFile>,
    parse: impl Fn(Option<&str>) -> Result<Config, ConfigError>,
) -> Comparison {
    let mut comparison = Comparison::default();
    let (live, next) = (live.settings.as_deref(), next.settings.as_deref());
    // An invalid live configuration has a finding of its own.
    let Ok(live_config) = parse(live) else {
        return comparison;
    };
    let next_config = match parse(next) {
        Ok(config) => config,
        Err(error) => {
            let change = format!("install invalid settings: {error}");
            let fix = "correct the value `settings`, whose errors `ferrolb check` explains";
            comparison.problems.push(values_differ(&change, fix, file));
            return comparison;
        }
    };

    comparison.is_controller_only = next_config.settings.is_controller_only;

    let (live, next) = (fields(live), fields(next));
    let mut lost = Vec::new();
    for (path, value) in &live {
        let next_value = next.get(path).unwrap_or(&Value::Null);
        differences::compare(&format!("settings.{path}"), value, next_value, &mut lost);
    }
    // Different texts can mean the same, such as `60s` and `1m`.
    if !lost.is_empty() && next_config != live_config {
        let change = format!("lose live settings: {}", lost.join("; "));
        let fix = "copy the contents of the ConfigMap's key `ferrolb` to the value `settings`";
        comparison.problems.push(values_differ(&change, fix, file));
    }
    comparison
        .problems
        .extend(unknown_settings(&live_config, &next_config));
    comparison
        .problems
        .extend(unchecked_interfaces(&live_config, &next_config));
    comparison.added = next
        .iter()
        .filter(|(path, _)| !live.contains_key(*path))
        .map(|(path, value)| match value.as_str() {
            Some(text) => format!("{path}: {text}"),
            None => format!("{path}: {value}"),
        })
        .collect();
    comparison
}

/// Follows the check in `charts/ferrolb/templates/config.yaml`.
pub(super) fn rejected_by_chart(
    values: &ChartValues,
    file: Option<&ValuesFile>,
) -> Option<Description> {
    let name = values.text(key::EXISTING_CONFIG_MAP)?;
    if values.rendered(key::SETTINGS).is_none() || values.rendered(key::CONFIG_INLINE).is_some() {
        return None;
    }
    Some(values_differ(
        "fail, because the chart cannot write settings into an existingConfigMap",
        &format!(
            "remove `settings`, and write them into the key `ferrolb` of the ConfigMap {name} instead"
        ),
        file,
    ))
}

fn unknown_settings(live: &Config, next: &Config) -> Option<Description> {
    let unknown: Vec<&str> = next
        .settings
        .unknown
        .iter()
        .filter(|name| !live.settings.unknown.contains(name))
        .map(String::as_str)
        .collect();
    (!unknown.is_empty()).then(|| {
        Description::warning(
            Code::SettingIgnored,
            format!(
                "the Helm values add unknown settings, which have no effect: {}",
                unknown.join(", ")
            ),
            format!(
                "correct their names in the value `settings`, or remove them: {MANUAL}/settings.md"
            ),
        )
    })
}

/// Kubernetes does not know the names of a node's interfaces.
fn unchecked_interfaces(live: &Config, next: &Config) -> Option<Description> {
    let interfaces = &next.settings.layer2.interfaces;
    (!interfaces.is_empty() && *interfaces != live.settings.layer2.interfaces).then(|| {
        Description::warning(
            Code::ValuesNotChecked,
            format!(
                "the Helm values set layer2.interfaces to {}, and preflight cannot check whether the nodes have these interfaces",
                interfaces.join(", ")
            ),
            "compare the names with `ip link` on each node, because the speakers answer ARP and NDP on no other interface",
        )
    })
}

/// The value of each setting, by a path such as `gossip.fast-detection`.
fn fields(settings: Option<&str>) -> BTreeMap<String, Value> {
    let mut fields = BTreeMap::new();
    collect_fields(
        "",
        &differences::parse(settings.unwrap_or_default()),
        &mut fields,
    );
    fields
}

fn collect_fields(path: &str, value: &Value, fields: &mut BTreeMap<String, Value>) {
    if let Some(children) = differences::children(value) {
        for (step, child) in children {
            collect_fields(&format!("{path}{step}"), child, fields);
        }
    } else if !value.is_null() {
        fields.insert(path.trim_start_matches('.').to_owned(), value.clone());
    }
}
