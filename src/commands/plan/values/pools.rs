//! What happens to the pools and the settings if the Helm values lack them.
//!
//! This is the only deletion of a configuration that `plan` takes as certain. [`crate::commands::shared::pruning`] finds the likely ones.

use std::sync::Arc;

use ferrolb_compat::Format;
use ferrolb_compat::names::CONFIG_KEY;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::prediction::{Access, ConfigFault, Prediction, State};
use ferrolb_core::reason::Code;
use ferrolb_core::view::SETTINGS_KEY;
use serde_json::Value;

use super::Values;
use super::reading::{Outcome, Reading};
use crate::commands::plan::remarks::Remarks;
use crate::commands::shared::cluster::backends::text;
use crate::commands::shared::files::Origin;
use crate::commands::shared::helm::{Texts, key};
use crate::kubernetes::Observer;

/// The values that decide what the ConfigMap has.
pub(super) const KEYS: [&str; 3] = [key::CONFIG_INLINE, key::EXISTING_CONFIG_MAP, key::SETTINGS];

/// The values that decide the ConfigMap's name.
const NAMING_KEYS: [&str; 3] = [key::EXISTING_CONFIG_MAP, key::NAME, key::FULL_NAME];

/// Gives the state the ConfigMap that values without `configInline` result in.
///
/// # Errors
/// That ConfigMap cannot be read.
pub(super) async fn apply(
    reading: &Reading,
    input: &Values<'_>,
    observer: &Observer,
    outcome: &mut Outcome,
) -> anyhow::Result<()> {
    let (values, installed) = (&reading.values, input.installed);
    let has_pools = input
        .selection
        .counted
        .iter()
        .any(|one| one.values.has_pools());
    if has_pools || has_config_map(reading, input) {
        return Ok(());
    }
    let live = Texts::of(&installed.config_map);
    let next = next_texts(reading, input, &live, observer).await?;
    let config_map = &installed.config_key;
    let removes_config = live.config.is_some() && next.config.is_none();
    let access = outcome.state.program.access;
    if removes_config && has_pool_resources(&outcome.state) && !can_read_resources(access) {
        // The prediction would lack the RBAC rules that the same upgrade can add.
        outcome.caveats.push(format!(
            "{}: whether custom resources replace the pools in ConfigMap {config_map}, because the controller is not known to have the \
             permission to read them (give the values to `ferrolb preflight --values`)",
            input.selection.file_names()
        ));
        return Ok(());
    }
    let is_outside_chart =
        installed.release_name().is_some() && !installed.owns(&installed.config_map);
    let key_of_pools = match is_outside_chart && values.text(key::EXISTING_CONFIG_MAP).is_none() {
        true => key::EXISTING_CONFIG_MAP,
        false => key::CONFIG_INLINE,
    };
    let mut describe = |key, name: &str, next: &Option<String>| {
        let change = match next {
            Some(_) => "is replaced by that of another ConfigMap",
            None => "is removed",
        };
        outcome.add_effect(
            vec![key],
            format!("key {name:?} of ConfigMap {config_map}"),
            change,
        );
    };
    let changes_config = next.config != live.config;
    let changes_settings =
        next.settings != live.settings && values.rendered(key::SETTINGS).is_none();
    if changes_config {
        describe(key_of_pools, CONFIG_KEY, &next.config);
    }
    if changes_settings {
        describe(key::SETTINGS, SETTINGS_KEY, &next.settings);
    }
    if let Some(newest) = outcome.state.configs.last_mut() {
        if changes_config {
            newest.source.config = next.config.map(Arc::from);
        }
        if changes_settings {
            newest.source.settings = Some(next.settings.unwrap_or_default().into());
        }
    }
    Ok(())
}

/// The keys of the ConfigMap after the upgrade. What the reading does not know stays as it is.
async fn next_texts(
    reading: &Reading,
    input: &Values<'_>,
    live: &Texts,
    observer: &Observer,
) -> anyhow::Result<Texts> {
    let values = &reading.values;
    let mut next = Texts::after_upgrade(observer, input.installed, values).await?;
    let names_config_map = values.text(key::EXISTING_CONFIG_MAP).is_some() && next.config.is_some();
    if names_config_map {
        return Ok(next);
    }
    let may_have_other_name = NAMING_KEYS
        .iter()
        .any(|key| reading.undecided.contains(key));
    // Other values can have what these lack, unless `null` removes it.
    let may_stay = |key| {
        let is_null = values.given(key).is_some_and(Value::is_null);
        may_have_other_name || reading.is_certain && !input.selection.has_all_values() && !is_null
    };
    if may_stay(key::CONFIG_INLINE) {
        next.config.clone_from(&live.config);
    }
    if may_stay(key::SETTINGS) {
        next.settings.clone_from(&live.settings);
    }
    Ok(next)
}

/// Whether the input has the ConfigMap that the values lead to, or its text. Other Helm values do not count, because the release does not
/// refer to them.
fn has_config_map(reading: &Reading, input: &Values<'_>) -> bool {
    let next_name = config_map_name(reading, input);
    input
        .contents
        .iter()
        .flat_map(|contents| &contents.sources)
        .filter(|source| !source.is_resources() && source.origin() != Origin::Values)
        .any(|source| {
            let names = source.config_map_name().zip(next_name.as_ref());
            names.is_none_or(|(name, next_name)| name == next_name)
        })
}

/// The name of the ConfigMap that the load balancer reads after the upgrade, if the reading knows it.
fn config_map_name(reading: &Reading, input: &Values<'_>) -> Option<String> {
    let is_known = reading.values.text(key::EXISTING_CONFIG_MAP).is_some()
        || !NAMING_KEYS.iter().any(|key| reading.is_unknown(key));
    let names = input.installed.names(&reading.values)?;
    is_known.then(|| names.config_map())
}

fn can_read_resources(access: Access) -> bool {
    matches!(access, Access::Both | Access::Only(Format::Resources))
}

pub(super) fn has_pool_resources(state: &State) -> bool {
    state
        .newest_config()
        .is_some_and(|source| source.resources().iter().any(is_pool))
}

pub(super) fn is_pool(resource: &Value) -> bool {
    text(&resource["kind"]).ends_with("AddressPool")
}

/// Gives the cause if a release's values leave no configuration.
pub(super) fn report_loss(
    input: &Values<'_>,
    outcome: &Outcome,
    prediction: &Prediction,
    remarks: &mut Remarks,
) {
    if !prediction.config_faults.contains(&ConfigFault::Missing) {
        return;
    }
    let lost_key = outcome
        .effects
        .iter()
        .flat_map(|effect| &effect.keys)
        .find(|key| [key::CONFIG_INLINE, key::EXISTING_CONFIG_MAP].contains(key));
    let mut counted = input.selection.counted.iter();
    let of_release = counted.find_map(|one| Some((one.release()?, &one.values)));
    let (Some(lost_key), Some((release, values))) = (lost_key, of_release) else {
        return;
    };
    let (title, config_map) = (release.title(), &input.installed.config_key);
    let message = match *lost_key {
        key::CONFIG_INLINE => format!(
            "the values of {title} have no configInline at their top level, so the upgrade would delete the pools in ConfigMap {config_map}"
        ),
        _ => format!(
            "the values of {title} have neither configInline nor existingConfigMap at their top level, so the load balancer would no longer \
             read the pools in ConfigMap {config_map}"
        ),
    };
    let help = match text(&values.get(key::EXISTING_CONFIG_MAP).unwrap_or_default()) {
        "" => format!(
            "restore {lost_key}, or the reference to the values that have it, and check its spelling and indentation; if other files provide \
             values or pools, name those too"
        ),
        name => format!(
            "existingConfigMap {name:?} is no ConfigMap with pools that stays: first create one outside the release"
        ),
    };
    let help = match remarks.advice_for_skipped_pool() {
        Some(first_step) => {
            format!("{first_step}. Only if that output has no pools either: {help}")
        }
        None => help,
    };
    let (file, object) = release.object();
    let position = object.document.position(object.id);
    let error = Diagnostic::new(Code::ConfigMissing.as_str(), "", position, message);
    remarks.errors.push((file.name.clone(), error.help(help)));
}
