//! What happens to the pools and the settings if the Helm values lack them.
//!
//! This is the only deletion of a configuration that `plan` infers: it assumes that all other objects which the input lacks stay.

use std::collections::BTreeSet;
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
use super::selection::Counted;
use crate::commands::plan::remarks::Remarks;
use crate::commands::shared::cluster::backends::text;
use crate::commands::shared::files::{Origin, SHOW_ONLY_POOLS, UnreadReference};
use crate::commands::shared::helm::{Texts, key};
use crate::kubernetes::Observer;

/// The values that decide what the ConfigMap has.
pub(super) const KEYS: [&str; 3] = [key::CONFIG_INLINE, key::EXISTING_CONFIG_MAP, key::SETTINGS];

/// How much of an unknown key a message quotes.
const MAX_QUOTED: usize = 100;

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
    if has_pools || has_config_map(input) {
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
    let may_have_other_name = [key::EXISTING_CONFIG_MAP, key::NAME, key::FULL_NAME]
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

/// Whether the input has the ConfigMap itself, or its text. Other Helm values do not count, because the release does not refer to them.
fn has_config_map(input: &Values<'_>) -> bool {
    input.contents.iter().any(|contents| {
        let mut sources = contents.sources.iter();
        sources.any(|source| !source.is_resources() && source.origin() != Origin::Values)
    })
}

fn can_read_resources(access: Access) -> bool {
    matches!(access, Access::Both | Access::Only(Format::Resources))
}

fn has_pool_resources(state: &State) -> bool {
    state
        .newest_config()
        .is_some_and(|source| source.resources().iter().any(is_pool))
}

fn is_pool(resource: &Value) -> bool {
    text(&resource["kind"]).ends_with("AddressPool")
}

/// Gives the cause if a release's values leave no configuration.
pub(super) fn report_loss(
    input: &Values<'_>,
    outcome: &Outcome,
    prediction: &Prediction,
    remarks: &mut Remarks,
) {
    let mut keys = outcome.effects.iter().flat_map(|effect| &effect.keys);
    let Some((lost_key, (release, values))) = keys
        .find(|key| [key::CONFIG_INLINE, key::EXISTING_CONFIG_MAP].contains(key))
        .zip(
            input
                .selection
                .counted
                .iter()
                .find_map(|one| Some((one.release()?, &one.values))),
        )
        .filter(|_| prediction.config_faults.contains(&ConfigFault::Missing))
    else {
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
    let (file, object) = release.object();
    let position = object.document.position(object.id);
    let error = Diagnostic::new(Code::ConfigMissing.as_str(), "", position, message);
    remarks.errors.push((file.name.clone(), error.help(help)));
}

/// Reports the values without pools that may still change them, through the templates of another chart.
pub(super) fn report_unknown(input: &Values<'_>, before: &State, remarks: &mut Remarks) {
    let (selection, installed) = (&input.selection, input.installed);
    let has_chart = installed.release_name().is_some();
    let mut sources = input.contents.iter().flat_map(|contents| &contents.sources);
    let has_resources =
        has_pool_resources(before) || sources.any(|source| source.resources().iter().any(is_pool));
    let with_configuration: BTreeSet<usize> = selection
        .counted
        .iter()
        .filter(|one| one.values.has_configuration())
        .map(|one| one.group)
        .collect();
    let lacks_configuration = |one: &&Counted<'_>| !with_configuration.contains(&one.group);
    let advice = format!("if a chart of your own makes the pools, use: {SHOW_ONLY_POOLS}");

    for one in selection.counted.iter().filter(lacks_configuration) {
        let file = &one.values.file.name;
        let existing = one.values.get(key::EXISTING_CONFIG_MAP).unwrap_or_default();
        let has_unread_values = one
            .release()
            .is_some_and(|release| release.unread_references().any(UnreadReference::may_decide));
        if !has_chart && !one.values.is_recognized || has_unread_values {
            continue;
        }
        if !has_chart && !has_resources && existing != installed.config_key.name() {
            remarks.skipped.insert(format!(
                "{file}: these Helm values have neither configInline nor settings, and no chart is installed, so their pools are unknown ({advice})"
            ));
            continue;
        }
        remarks.has_values = true;
        // If the chart has the pools today, the prediction shows that they go. The release of another chart is reported as not rendered.
        let is_predicted = has_inline_pools(input)
            || one
                .release()
                .is_some_and(|release| !release.is_own() || !one.values.is_recognized);
        if let Some(why) = why_of_other_chart(one, input).filter(|_| !is_predicted) {
            remarks.caveats.insert(format!(
                "{file}: the pools, because these Helm values have none, and {why} ({advice})"
            ));
        }
    }
    for one in selection.unrecognized.iter().filter(lacks_configuration) {
        remarks.has_values = true;
        let why = why_of_other_chart(one, input).unwrap_or_default();
        remarks.caveats.insert(format!(
            "{}: these Helm values, because they have no pools, and {why} (correct that key, or give `plan` the rendered objects; {advice})",
            one.values.file.name
        ));
    }
}

/// Why the values may be those of a parent chart or of an application.
fn why_of_other_chart(one: &Counted<'_>, input: &Values<'_>) -> Option<String> {
    if let Some(unknown) = one.values.unknown_key() {
        let unknown = ferrolb_compat::shorten(&unknown, MAX_QUOTED);
        return Some(format!(
            "have the key {unknown:?}, which the load balancer's charts lack"
        ));
    }
    // These values can have lost the very keys from which the parent chart makes the pools.
    let may_have_parent = match input.installed.revision() {
        Some(revision) => revision.has_other_values,
        None => one.values.are_nested(),
    };
    may_have_parent.then(|| "are those of a parent chart".to_owned())
}

fn has_inline_pools(input: &Values<'_>) -> bool {
    let config_map = &input.installed.config_map;
    input.installed.owns(config_map) && Texts::of(config_map).config.is_some()
}

/// The text of the ConfigMap looks like Helm values that have lost the line `configInline:`.
pub(super) fn report_texts(input: &Values<'_>, remarks: &mut Remarks) {
    let sources = input.contents.iter().flat_map(|contents| &contents.sources);
    for source in
        sources.filter(|source| source.origin() == Origin::Text && has_inline_pools(input))
    {
        remarks.caveats.insert(format!(
            "{}: whether Helm gets these pools. ConfigMap {} comes from the Helm value configInline, which this file lacks, so an upgrade \
             with this file as its values would delete the pools (put the text below configInline, and name the file with the values)",
            source.name, input.installed.config_key
        ));
    }
}
