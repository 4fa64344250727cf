//! Chooses the one configuration that `ferrolb migrate` takes from a file or a repository. The inputs and the messages are those of
//! `ferrolb check`.

use std::io::{self, Read, Write};
use std::path::Path;
use std::slice;

use anyhow::Context as _;

use super::{Errors, NamespacedConfig, nothing_to_convert, read_input};
use crate::commands::shared::files::repository::{self, Group};
use crate::commands::shared::files::{
    self, Contents, File, Input, NO_CONFIG, NOT_CHECKED, PIPE_TO_CHECK,
};

/// `is_resources` is whether custom resources are expected. Otherwise the result consists of custom resources only if the input has
/// AddressPools instead of a ConfigMap.
pub(super) fn read(
    path: &Path,
    is_resources: bool,
    stdin: &mut dyn Read,
    stderr: &mut dyn Write,
) -> Result<NamespacedConfig, Errors> {
    let mut warnings = Vec::new();
    let result = choose(path, is_resources, stdin, &mut warnings);
    // The commands in the advice must lead back here. `verify` takes the same inputs as these two.
    let command = if is_resources { "reverse" } else { "convert" };
    let pipe = format!("| ferrolb migrate {command} -");
    let adapt = |message: &String| message.replace(PIPE_TO_CHECK, &pipe);
    for warning in &warnings {
        let _ = writeln!(stderr, "{}", adapt(warning));
    }
    result.map_err(|Errors(errors)| Errors(errors.iter().map(adapt).collect()))
}

fn choose(
    path: &Path,
    is_resources: bool,
    stdin: &mut dyn Read,
    warnings: &mut Vec<String>,
) -> Result<NamespacedConfig, Errors> {
    let input = read_input(path, stdin);
    // A configuration directly in a folder has precedence over those in its subfolders, unless it needs the variables of the repository.
    let has_own = |input: &Input| match input.source(is_resources) {
        Ok(Some(source)) => {
            !input.files().any(File::has_variables) || source.check(None).config.is_some()
        }
        _ => false,
    };
    if repository::is_repository(path) && !input.as_ref().is_ok_and(has_own) {
        let groups = repository::read(path, &mut io::empty())
            .with_context(|| format!("cannot read {}", path.display()))?;
        return choose_in_repository(&path.display().to_string(), &groups, is_resources, warnings);
    }
    let input = input?;
    let contents = input.contents();
    let is_resources = is_resources || has_only_address_pools(slice::from_ref(&contents));
    let source = input.source(is_resources).map_err(Errors)?;
    let skipped = input.messages(contents.skipped.iter().cloned());
    warnings.extend(skipped.iter().map(|message| format!("warning: {message}")));
    match source {
        Some(source) => validate(&input, &source, warnings),
        None if contents.sources.is_empty() && !contents.has_helm_values() => {
            Err(Errors(vec![format!(
                "{}: {}",
                input.name,
                input.not_found()
            )]))
        }
        None => Err(other_format(&input.name, &[contents], is_resources)),
    }
}

/// Whether the files have AddressPools, and no ConfigMap to convert instead.
fn has_only_address_pools(all: &[Contents<'_>]) -> bool {
    let sources = || all.iter().flat_map(|contents| &contents.sources);
    sources().all(files::Source::is_resources)
        && sources()
            .flat_map(files::Source::resources)
            .any(|resource| resource["kind"] == "AddressPool")
}

/// What is not checked counts as another configuration: the readable one may be only an example.
fn choose_in_repository(
    name: &str,
    groups: &[Group],
    is_resources: bool,
    warnings: &mut Vec<String>,
) -> Result<NamespacedConfig, Errors> {
    let mut all: Vec<Contents<'_>> = groups.iter().map(|group| group.input.contents()).collect();
    let is_resources = is_resources || has_only_address_pools(&all);
    let (mut candidates, mut errors) = (Vec::new(), Vec::new());
    for (Group { input, doubt, .. }, contents) in groups.iter().zip(&mut all) {
        let sources = contents.take_sources(is_resources).into_iter();
        candidates.extend(sources.map(|source| (input, source)));
        let patches = doubt.iter().filter(|doubt| doubt.code == NOT_CHECKED);
        let patches = patches.map(|doubt| (&*input.name, doubt.clone()));
        let problems = contents.errors.iter().chain(&contents.skipped).cloned();
        errors.extend(input.messages(problems.chain(patches)));
    }
    let mut names: Vec<&str> = candidates.iter().map(|(_, source)| source.name).collect();
    // Several overlays can include one file.
    names.sort_unstable();
    names.dedup();
    errors.sort_unstable();
    errors.dedup();
    let Some(((input, first), others)) = candidates.split_first() else {
        return Err(if errors.is_empty() {
            other_format(name, &all, is_resources)
        } else {
            Errors(errors)
        });
    };
    let mut own_warnings = Vec::new();
    let chosen = validate(input, first, &mut own_warnings);
    // Copies of a configuration count as one.
    let is_same = |(input, other): &(&Input, files::Source<'_>)| match (
        &chosen,
        validate(input, other, &mut Vec::new()),
    ) {
        (Ok(chosen), Ok(other)) => *chosen == other,
        _ => names.len() == 1 && chosen.is_err(),
    };
    if !others.iter().all(is_same) {
        errors.push(format!(
            "{name}: found several configurations: {} (name one of them instead) [several-configurations]",
            names.join(", ")
        ));
    } else if errors.is_empty() {
        warnings.append(&mut own_warnings);
        return chosen;
    } else if let Err(Errors(own)) = chosen {
        errors.extend(own);
    } else {
        errors.push(format!(
            "{name}: the files above may change or replace the configuration in {} (if they do not, name it instead) [several-configurations]",
            first.name
        ));
    }
    Err(Errors(errors))
}

fn validate(
    input: &Input,
    source: &files::Source<'_>,
    warnings: &mut Vec<String>,
) -> Result<NamespacedConfig, Errors> {
    let checked = source.check(None);
    let found = checked.warnings.iter();
    warnings.extend(found.map(|(file, warning)| format!("warning: {file}: {warning}")));
    warnings.extend(
        input
            .notes()
            .map(|(file, note)| format!("note: {file}: {note}")),
    );
    let Some(config) = checked.config else {
        return Err(Errors(input.messages(checked.errors)));
    };
    let namespace = source.namespace.to_owned();
    Ok(NamespacedConfig { config, namespace })
}

/// The error for files that have no configuration in the expected format.
fn other_format(name: &str, all: &[Contents<'_>], is_resources: bool) -> Errors {
    let has_other = all.iter().any(|contents| !contents.sources.is_empty());
    let has_values = all.iter().any(Contents::has_helm_values);
    match (is_resources, has_other) {
        (true, true) => Errors(vec![format!(
            "{name}: expected custom resources, not a ConfigMap or Helm values [{NO_CONFIG}]"
        )]),
        (false, true) => nothing_to_convert(&format!(
            "the configuration in {name} already consists of custom resources"
        )),
        (false, false) if has_values => nothing_to_convert(&format!(
            "the Helm values in {name} have no `configInline` (if the pools are in a ConfigMap of the cluster, run the command without a file)"
        )),
        (_, false) => Errors(vec![format!("{name}: {}", Contents::not_found())]),
    }
}
