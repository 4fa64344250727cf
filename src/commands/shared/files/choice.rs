//! Chooses the one configuration that `ferrolb migrate` takes from a file or a repository. The inputs and the messages are those of
//! `ferrolb check`.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::slice;

use anyhow::Context as _;
use ferrolb_compat::Format;
use ferrolb_compat::yaml::Budget;
use ferrolb_core::config::BgpType;
use ferrolb_core::config::sources::is_address_pool;
use ferrolb_core::migrate::compare;
use ferrolb_core::text::list;

use super::disk::kustomization_in;
use super::repository::{self, Group};
use super::{
    Contents, File, Input, NO_CONFIG, NOT_CHECKED, PIPE_TO_CHECK, Problem, Role, Source, Unlisted,
    Usages,
};
use crate::commands::shared::configuration::{Errors, NamespacedConfig, nothing_to_convert};

const SEVERAL: &str = "several-configurations";

/// How the advice of each error with the code [`SEVERAL`] begins.
const NAME_INSTEAD: &str = " (name ";

/// How that advice ends if files that were not checked may change the configuration, as the patches of another overlay or of Flux do.
const IF_UNCHANGED: &str = " instead if they do not)";

/// Returns the configuration, and all files that were read. `is_resources` is whether custom resources are expected. Otherwise the result
/// consists of custom resources only if the input has AddressPools instead of a ConfigMap.
pub(crate) fn choose(
    path: &Path,
    is_resources: bool,
    stdin: &mut dyn Read,
    budget: &mut Budget,
    warnings: &mut Vec<String>,
) -> Result<(NamespacedConfig, Vec<Group>), Errors> {
    let unused_budget = budget.clone();
    choose_in_path(path, is_resources, stdin, budget, warnings).map_err(|Errors(mut errors)| {
        let code = format!("[{SEVERAL}]");
        if let Some(error) = errors.iter_mut().find(|error| error.ends_with(&code))
            && let Some((cause, advice)) = error.split_once(NAME_INSTEAD)
            && let Some(file) = sufficient_kustomization(path, is_resources, unused_budget)
        {
            let end = match advice.contains(IF_UNCHANGED) {
                true => IF_UNCHANGED,
                false => " instead, to use what it applies)",
            };
            *error = format!("{cause}{NAME_INSTEAD}{}{end} {code}", file.display());
        }
        Errors(errors)
    })
}

/// The kustomization directly in a folder, if naming that file gives one configuration.
fn sufficient_kustomization(
    folder: &Path,
    is_resources: bool,
    mut budget: Budget,
) -> Option<PathBuf> {
    let file = kustomization_in(folder)?;
    let (stdin, warnings) = (&mut io::empty(), &mut Vec::new());
    let chosen = choose_in_path(&file, is_resources, stdin, &mut budget, warnings);
    chosen.is_ok().then_some(file)
}

fn choose_in_path(
    path: &Path,
    is_resources: bool,
    stdin: &mut dyn Read,
    budget: &mut Budget,
    warnings: &mut Vec<String>,
) -> Result<(NamespacedConfig, Vec<Group>), Errors> {
    let name = path.display().to_string();
    let mut read = |budget: &mut Budget| {
        Input::read_within(path, stdin, budget).with_context(|| format!("cannot read {name}"))
    };
    if !repository::is_repository(path) {
        let input = read(budget)?;
        let chosen = choose_in_input(&input, is_resources, warnings)?;
        return Ok((chosen, vec![input.into()]));
    }
    // The repository has the folder's files too. They count once, so this copy is dropped before the repository is read.
    let mut without_subfolders = budget.clone();
    let own = read(&mut budget.clone())
        .ok()
        .filter(|input| has_precedence(input, is_resources))
        .map(|input| choose_in_input(&input, is_resources, warnings))
        .transpose()?;
    let groups = repository::read_within(path, &mut io::empty(), budget);
    let (mut chosen, groups) = match (own, groups) {
        (None, groups) => {
            let groups = groups.with_context(|| format!("cannot read {name}"))?;
            (
                choose_in_repository(&name, &groups, is_resources, warnings)?,
                groups,
            )
        }
        (Some(chosen), Ok(groups)) => {
            compare_with_repository(path, &chosen, &groups, warnings)?;
            (chosen, groups)
        }
        (Some(chosen), Err(error)) => {
            let input = read(&mut without_subfolders)?;
            *budget = without_subfolders;
            let unread =
                format!("{name}: only the files directly in this folder were read: {error}");
            warnings.push(format!("warning: {unread} [{NOT_CHECKED}]"));
            (
                chosen,
                vec![Group {
                    unread: Some(unread),
                    ..input.into()
                }],
            )
        }
    };
    apply_kustomizations(&mut chosen, &groups, warnings);
    Ok((chosen, groups))
}

/// A configuration directly in a folder has precedence over those in its subfolders, unless it needs the variables of the repository.
fn has_precedence(folder: &Input, is_resources: bool) -> bool {
    match folder.source(is_resources) {
        Ok(Some(source)) => {
            !folder.files().any(File::has_variables) || source.check(None).config.is_some()
        }
        _ => false,
    }
}

/// The warnings about the files that their kustomization does not list, if the configuration has another effect without them. `chosen`
/// and `groups` are the result of [`choose`] for the other arguments.
pub(crate) fn needed_unlisted_files<'g>(
    path: &Path,
    is_resources: bool,
    chosen: &NamespacedConfig,
    groups: &'g [Group],
) -> Vec<Problem<'g>> {
    let Some(unlisted) = Unlisted::find(groups, &Usages::new(groups, &[path.to_owned()])) else {
        return Vec::new();
    };
    // Only a folder has unlisted files, so standard input is not read.
    let own = Input::read(path, &mut io::empty())
        .ok()
        .map(|folder| unlisted.rest_of(&folder))
        .filter(|folder| has_precedence(folder, is_resources));
    let of_rest = match own {
        Some(folder) => choose_in_input(&folder, is_resources, &mut Vec::new()),
        None => choose_in_repository("", &unlisted.rest(), is_resources, &mut Vec::new()),
    };
    let config = &chosen.config;
    let has_same_effect = of_rest.is_ok_and(|rest| {
        compare::differences(config, &rest.config, BgpType::of(config)).is_empty()
    });
    unlisted
        .warnings()
        .filter(|_| !has_same_effect)
        .map(|(_, warning)| warning)
        .collect()
}

/// Moves the configuration into the namespace that the kustomizations give it, if they agree.
fn apply_kustomizations(
    chosen: &mut NamespacedConfig,
    groups: &[Group],
    warnings: &mut Vec<String>,
) {
    let Some(file) = &chosen.manifest else {
        return;
    };
    let namespaces: BTreeSet<&String> = groups
        .iter()
        .filter(|group| group.input.files().any(|other| other.name == *file))
        .map(|group| group.namespaces.get(file).unwrap_or(&chosen.namespace))
        .collect();
    match Vec::from_iter(namespaces)[..] {
        [] => {}
        [only] => chosen.namespace = only.clone(),
        ref several => warnings.push(format!(
            "warning: {file}: the kustomizations apply this file to different namespaces: {} (name one kustomization, or the namespace with -n) [{SEVERAL}]",
            list(several)
        )),
    }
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
        return Err(Errors(vec![several(&input.name, &names, &[])]));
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
                "{}: this kustomization applies another configuration than the one directly in {name}{NAME_INSTEAD}the file to use, or run: kubectl kustomize {name} {PIPE_TO_CHECK}) [{SEVERAL}]",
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

/// `errors_above` are about the files that could not be checked.
fn several(name: &str, names: &BTreeSet<&str>, errors_above: &[String]) -> String {
    let names = Vec::from_iter(names.iter().copied()).join(", ");
    let (doubt, end) = match errors_above {
        [] => ("", " instead)"),
        _ => (
            ", which the files above may change or replace",
            IF_UNCHANGED,
        ),
    };
    format!(
        "{name}: found several configurations: {names}{doubt}{NAME_INSTEAD}one of them{end} [{SEVERAL}]"
    )
}

/// The warnings about AddressPools beside the chosen ConfigMap, unless they have its pools, as with MetalLB's operator.
fn ignored_address_pools(all: &[Contents<'_>], chosen: &NamespacedConfig) -> BTreeSet<String> {
    let has_other_pools = |source: &&Source<'_>| {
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
    sources().all(Source::is_resources)
        && sources()
            .flat_map(Source::resources)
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
    let is_same = |(input, other): &(&Input, Source<'_>)| match (
        &chosen,
        validate(input, other, &mut Vec::new()),
    ) {
        (Ok(chosen), Ok(other)) => chosen.is_same(&other),
        _ => names.len() == 1 && chosen.is_err(),
    };
    if !others.iter().all(is_same) {
        errors.push(several(name, &names, &errors));
    } else if errors.is_empty() {
        warnings.append(&mut own_warnings);
        let chosen = chosen?;
        warnings.extend(ignored_address_pools(&all, &chosen));
        return Ok(chosen);
    } else if let Err(Errors(own)) = chosen {
        errors.extend(own);
    } else {
        errors.push(format!(
            "{name}: the files above may change or replace the configuration in {}{NAME_INSTEAD}that file{IF_UNCHANGED} [{SEVERAL}]",
            first.name
        ));
    }
    Err(Errors(errors))
}

fn validate(
    input: &Input,
    source: &Source<'_>,
    warnings: &mut Vec<String>,
) -> Result<NamespacedConfig, Errors> {
    let checked = source.check(None);
    let of_secrets = input.repeated_keys(&[Role::Password]);
    let found = checked.warnings.iter().chain(&of_secrets);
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
        manifest: source.manifest().map(str::to_owned),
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
