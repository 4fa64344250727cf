//! Reports the input for which `plan` cannot tell which pools the cluster gets, because that depends on what the input is meant for.

use std::collections::BTreeSet;

use ferrolb_compat::shorten;
use ferrolb_core::prediction::State;

use super::Values;
use super::pools::{has_pool_resources, is_pool};
use super::selection::Counted;
use crate::commands::plan::remarks::Remarks;
use crate::commands::shared::files::{Origin, SHOW_ONLY_POOLS, UnreadReference};
use crate::commands::shared::helm::{Texts, key};

/// How much of an unknown key a message quotes.
const MAX_QUOTED: usize = 100;

/// Reports the values without pools that may still change them, through the templates of another chart.
pub(super) fn report_values(input: &Values<'_>, before: &State, remarks: &mut Remarks) {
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
        let unknown = shorten(&unknown, MAX_QUOTED);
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
