//! Chooses the one configuration that `ferrolb migrate` takes from a file or a repository. The inputs and the messages are those of
//! `ferrolb check`.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::path::Path;
use std::slice;

use anyhow::Context as _;
use ferrolb_compat::Format;
use ferrolb_core::migrate::address_pools::is_address_pool;
use ferrolb_core::text::list;
use serde_json::Value;

use super::inputs::NamespacedConfig;
use super::report::{Errors, nothing_to_convert};
use crate::commands::shared::files::repository::{self, Group};
use crate::commands::shared::files::{
    self, Contents, File, Input, NO_CONFIG, NOT_CHECKED, PIPE_TO_CHECK, to_value,
};

const SEVERAL: &str = "several-configurations";

pub(super) fn read_input(path: &Path, stdin: &mut dyn Read) -> anyhow::Result<Input> {
    Input::read(path, stdin).with_context(|| format!("cannot read {}", path.display()))
}

fn services_in(input: &Input) -> impl Iterator<Item = Value> {
    input
        .objects()
        .filter(|(_, object)| object.text(&["kind"]) == "Service")
        .map(|(_, object)| to_value(object))
}

/// `is_resources` is whether custom resources are expected. Otherwise the result consists of custom resources only if the input has
/// AddressPools instead of a ConfigMap. The Services of the same files are added to `services`.
pub(super) fn read(
    path: &Path,
    is_resources: bool,
    stdin: &mut dyn Read,
    services: &mut Vec<Value>,
    stderr: &mut dyn Write,
) -> Result<NamespacedConfig, Errors> {
    let mut warnings = Vec::new();
    let result = choose(path, is_resources, stdin, services, &mut warnings);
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
    services: &mut Vec<Value>,
    warnings: &mut Vec<String>,
) -> Result<NamespacedConfig, Errors> {
    let input = read_input(path, stdin);
    if !repository::is_repository(path) {
        let input = input?;
        services.extend(services_in(&input));
        return choose_in_input(&input, is_resources, warnings);
    }
    let name = path.display().to_string();
    let groups = repository::read(path, &mut io::empty());
    services.extend(
        groups
            .iter()
            .flatten()
            .flat_map(|group| services_in(&group.input)),
    );
    // A configuration directly in a folder has precedence over those in its subfolders, unless it needs the variables of the repository.
    let has_own = |input: &Input| match input.source(is_resources) {
        Ok(Some(source)) => {
            !input.files().any(File::has_variables) || source.check(None).config.is_some()
        }
        _ => false,
    };
    let Some(input) = input.ok().filter(has_own) else {
        let groups = groups.with_context(|| format!("cannot read {name}"))?;
        return choose_in_repository(&name, &groups, is_resources, warnings);
    };
    let chosen = choose_in_input(&input, is_resources, warnings)?;
    match groups {
        Ok(groups) => compare_with_repository(path, &chosen, &groups, warnings)?,
        Err(error) => warnings.push(format!(
            "warning: {name}: only the files directly in this folder were read: {error} [{NOT_CHECKED}]"
        )),
    }
    Ok(chosen)
}

/// Chooses among the configurations of one file, or of the files directly in a folder.
fn choose_in_input(
    input: &Input,
    is_resources: bool,
    warnings: &mut Vec<String>,
) -> Result<NamespacedConfig, Errors> {
    let contents = input.contents();
    let is_resources = is_resources || has_only_address_pools(slice::from_ref(&contents));
    let source = input.source(is_resources).map_err(Errors)?;
    let skipped = input.messages(contents.skipped.iter().cloned());
    warnings.extend(skipped.iter().map(|message| format!("warning: {message}")));
    let Some(source) = source else {
        return Err(
            if contents.sources.is_empty() && !contents.has_helm_values() {
                Errors(vec![format!("{}: {}", input.name, input.not_found())])
            } else {
                other_format(&input.name, &[contents], is_resources)
            },
        );
    };
    let chosen = validate(input, &source, warnings)?;
    let different = differing(input, &contents, &chosen);
    if !different.is_empty() {
        let names = [source.name].into_iter().chain(different).collect();
        return Err(Errors(vec![several(&input.name, &names)]));
    }
    warnings.extend(ignored_address_pools(slice::from_ref(&contents), &chosen));
    Ok(chosen)
}

/// The names of the configurations in the chosen format that are not copies of the chosen one.
fn differing<'i>(
    input: &Input,
    contents: &Contents<'i>,
    chosen: &NamespacedConfig,
) -> Vec<&'i str> {
    let is_copy =
        |source| validate(input, source, &mut Vec::new()).is_ok_and(|other| other.is_same(chosen));
    contents
        .sources
        .iter()
        .filter(|source| source.is_resources() == (chosen.config.format == Format::Resources))
        .filter(|source| !is_copy(source))
        .map(|source| source.name)
        .collect()
}

/// Checks the configuration directly in a folder against the rest of the repository. The folder's own kustomization says what the cluster
/// gets, so a difference from that is an error. Other subfolders may be examples or other clusters.
fn compare_with_repository(
    folder: &Path,
    chosen: &NamespacedConfig,
    groups: &[Group],
    warnings: &mut Vec<String>,
) -> Result<(), Errors> {
    let name = folder.display();
    let mut others = BTreeSet::new();
    for group in groups {
        let input = &group.input;
        let mut different = differing(input, &input.contents(), chosen);
        different.extend(group.is_patched.then_some(&*input.name));
        if repository::is_kustomization_of(input.name.as_ref(), folder) && !different.is_empty() {
            return Err(Errors(vec![format!(
                "{}: this kustomization applies another configuration than the one directly in {name} (name the file to use, or run: kubectl kustomize {name} {PIPE_TO_CHECK}) [{SEVERAL}]",
                input.name
            )]));
        }
        others.extend(different);
    }
    if !others.is_empty() {
        warnings.push(format!(
            "warning: {name}: using the configuration directly in this folder; with the subfolders, there are different ones: {} (to use one of those, name it) [{SEVERAL}]",
            list(&Vec::from_iter(others))
        ));
    }
    Ok(())
}

fn several(name: &str, names: &BTreeSet<&str>) -> String {
    let names = Vec::from_iter(names.iter().copied()).join(", ");
    format!("{name}: found several configurations: {names} (name one of them instead) [{SEVERAL}]")
}

/// The warnings about AddressPools beside the chosen ConfigMap, unless they have its pools, as with MetalLB's operator.
fn ignored_address_pools(all: &[Contents<'_>], chosen: &NamespacedConfig) -> BTreeSet<String> {
    let has_other_pools = |source: &&files::Source<'_>| {
        let config = source.check(None).config;
        config.is_none_or(|config| {
            config
                .pools
                .iter()
                .any(|pool| !chosen.config.pools.contains(pool))
        })
    };
    all.iter()
        .filter(|_| chosen.config.format == Format::ConfigMap)
        .flat_map(|contents| &contents.sources)
        .filter(|source| source.resources().iter().any(is_address_pool))
        .filter(has_other_pools)
        .map(|source| {
            format!(
                "warning: {}: using the ConfigMap, and not the AddressPools, which differ from it (to use those, name a file that has only them) [{SEVERAL}]",
                source.file_with_pools().unwrap_or(source.name)
            )
        })
        .collect()
}

/// Whether the files have AddressPools, and no ConfigMap to convert instead.
fn has_only_address_pools(all: &[Contents<'_>]) -> bool {
    let sources = || all.iter().flat_map(|contents| &contents.sources);
    sources().all(files::Source::is_resources)
        && sources()
            .flat_map(files::Source::resources)
            .any(|resource| is_address_pool(&resource))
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
    // Of several copies, use one that names its namespace.
    candidates.sort_by_key(|(_, source)| source.namespace.is_empty());
    // Several overlays can include one file.
    let names: BTreeSet<&str> = candidates.iter().map(|(_, source)| source.name).collect();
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
        (Ok(chosen), Ok(other)) => chosen.is_same(&other),
        _ => names.len() == 1 && chosen.is_err(),
    };
    if !others.iter().all(is_same) {
        errors.push(several(name, &names));
    } else if errors.is_empty() {
        warnings.append(&mut own_warnings);
        let chosen = chosen?;
        warnings.extend(ignored_address_pools(&all, &chosen));
        return Ok(chosen);
    } else if let Err(Errors(own)) = chosen {
        errors.extend(own);
    } else {
        errors.push(format!(
            "{name}: the files above may change or replace the configuration in {} (if they do not, name it instead) [{SEVERAL}]",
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
    Ok(NamespacedConfig {
        config,
        namespace,
        view: source.to_view(),
    })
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
