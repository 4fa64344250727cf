//! `ferrolb check`: validates a configuration without a cluster.

use std::collections::{BTreeSet, HashMap};
use std::io::{self, Read, Write};
use std::path::PathBuf;

use ferrolb_compat::yaml::Position;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::config::{BgpType, Config};
use ferrolb_core::text::list;
use ferrolb_core::view::ConfigSource;

use crate::commands::shared::files::repository::{self, Group};
use crate::commands::shared::files::{
    Causes, Contents, NO_CONFIG, NOT_CHECKED, Problem, Role, Source, Unlisted, Usages,
};
use crate::terminal::plain::{Plain, write_json};

mod backends;
mod clashes;
mod classes;
mod indirect;
mod manifest;
mod objects;
mod report;
mod services;

use report::{Pools, Report};

#[cfg(test)]
mod tests;

pub const VALID: u8 = 0;
pub const INVALID: u8 = 1;
pub const USAGE: u8 = 2;

/// Check a configuration without a cluster
///
/// Reads a ConfigMap or its text, Helm values and parameters (also in a HelmRelease, an Argo CD Application or a k3s HelmChart), Kubespray's
/// variables, custom resources, and the annotations of Services.
///
/// Exit codes: 0 no errors, 1 errors or nothing was checked, 2 usage error or unreadable file.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Files, or folders with their subfolders, which are checked together; `-` for standard input
    #[arg(value_name = "FILE", default_value = "-")]
    pub files: Vec<PathBuf>,
    /// What must support the configuration: MetalLB 0.12 with native BGP, MetalLB 0.12 with FRR, or FerroLB
    #[arg(long, value_name = "native|frr|ferrolb", default_value = "ferrolb", value_parser = parse_mode)]
    pub mode: std::option::Option<BgpType>,
    /// The output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t)]
    pub output: Format,
    /// The same as -o json
    #[arg(long, conflicts_with = "output")]
    pub json: bool,
    /// Also fail if there are warnings, or if input was not checked
    #[arg(long)]
    pub strict: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    #[default]
    Text,
    Json,
}

impl Args {
    pub fn reads_stdin(&self) -> bool {
        self.files.iter().any(|path| path.as_os_str() == "-")
    }
}

fn parse_mode(mode: &str) -> Result<Option<BgpType>, String> {
    match mode {
        "native" => Ok(Some(BgpType::Native)),
        "frr" => Ok(Some(BgpType::Frr)),
        "ferrolb" => Ok(None),
        _ => Err("must be native, frr or ferrolb".to_owned()),
    }
}

/// Checks files and folders, and returns the exit code.
///
/// # Errors
/// The result cannot be written.
pub fn run(
    args: &Args,
    stdin: &mut dyn Read,
    stdout: &mut dyn Write,
    stderr: &mut dyn Write,
) -> io::Result<u8> {
    let (stdout, stderr) = (&mut Plain(stdout), &mut Plain(stderr));
    let groups = match repository::read_all(&args.files, stdin) {
        Ok(groups) => groups,
        Err(error) => {
            writeln!(stderr, "error: cannot read {error}")?;
            return Ok(USAGE);
        }
    };
    let name = match &groups[..] {
        [only] if !args.files.iter().any(|path| path.is_dir()) => only.input.name.clone(),
        _ => list(
            &args
                .files
                .iter()
                .map(|path| path.display())
                .collect::<Vec<_>>(),
        ),
    };
    let mut reports = check_all(&name, &groups, args.mode);
    if let Err(error) = report_unlisted(&name, &groups, args, &mut reports) {
        writeln!(stderr, "error: cannot read {error}")?;
        return Ok(USAGE);
    }
    if args.json || args.output == Format::Json {
        write_json(stdout, &report::to_json(&reports))?;
    } else {
        report::write(&reports, stdout)?;
    }
    match Outcome::of(&reports) {
        Outcome::Errors => Ok(INVALID),
        Outcome::Warnings if args.strict => {
            writeln!(
                stderr,
                "error: --strict accepts neither warnings nor input that was not checked"
            )?;
            Ok(INVALID)
        }
        Outcome::Warnings | Outcome::Clean => Ok(VALID),
    }
}

/// From the best to the worst.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Clean,
    /// Only `--strict` fails.
    Warnings,
    Errors,
}

impl Outcome {
    fn of(reports: &[Report<'_>]) -> Self {
        if reports.iter().any(|report| report.errors() > 0) {
            Self::Errors
        } else if reports.iter().all(Report::is_clean) {
            Self::Clean
        } else {
            Self::Warnings
        }
    }
}

/// Warns of the files that their kustomization does not list, if the outcome is worse without them.
fn report_unlisted<'i>(
    name: &str,
    groups: &'i [Group],
    args: &Args,
    reports: &mut [Report<'i>],
) -> io::Result<()> {
    let Some(unlisted) = Unlisted::find(groups, &Usages::new(groups, &args.files)) else {
        return Ok(());
    };
    let rest = unlisted.rest_with_references(&args.files)?;
    if Outcome::of(&check_all(name, &rest, args.mode)) <= Outcome::of(reports) {
        return Ok(());
    }
    let by_name: HashMap<&str, usize> = reports.iter().map(|report| report.name).zip(0..).collect();
    for (group, (file, warning)) in unlisted.warnings() {
        // The last report has the groups without a verdict of their own.
        let report = match by_name.get(&*group.input.name) {
            Some(index) => reports.get_mut(*index),
            None => reports.last_mut(),
        };
        if let Some(report) = report {
            report.add("warning", file, warning);
        }
    }
    Ok(())
}

#[derive(Clone)]
struct ValidConfig {
    /// The configuration as controller and speaker read it from a cluster.
    source: ConfigSource,
    parsed: Config,
    file_with_pools: Option<String>,
}

/// A group whose own configurations have been checked.
struct CheckedGroup<'i> {
    group: &'i Group,
    report: Report<'i>,
    configs: Vec<ValidConfig>,
    /// Whether the group has, or may have, a configuration that is not in `configs`.
    has_unknown_config: bool,
    /// The remarks on Helm settings that are in none of the group's configurations.
    separate_settings: Vec<Problem<'i>>,
    /// The classes that the load balancer's Helm values set.
    own_classes: Vec<String>,
}

/// `name` is the file or folder that the user has named.
fn check_all<'i>(name: &'i str, groups: &'i [Group], mode: Option<BgpType>) -> Vec<Report<'i>> {
    let mut checked: Vec<CheckedGroup<'_>> = groups
        .iter()
        .map(|group| check_configurations(group, mode))
        .collect();
    report_separate_settings(&mut checked);
    let only = only_configuration(&checked);
    let own_classes: BTreeSet<String> = checked
        .iter()
        .flat_map(|group| group.own_classes.clone())
        .collect();
    let reports: Vec<Report<'_>> = checked
        .into_iter()
        .map(|group| check_objects(group, only.as_ref(), &own_classes))
        .collect();
    let clashes = match &only {
        Some((_, config)) if groups.len() > 1 => clashes::find(groups, config, &reports),
        _ => Vec::new(),
    };
    let (mut reports, others): (Vec<_>, Vec<_>) =
        reports.into_iter().partition(Report::needs_own_verdict);
    let is_alone = reports.is_empty();
    let mut rest = Report::sum(if is_alone { name } else { "other files" }, others);
    if !reports.iter().chain([&rest]).any(Report::has_result) {
        let error = match groups {
            _ if !is_alone || rest.has_helm_values => nothing_checked(),
            [only] => only.input.not_found(),
            _ => Contents::not_found(),
        };
        rest.add("error", name, error);
    }
    if !is_alone {
        rest.pools = match rest.pools {
            _ if rest.services == 0 => Pools::NotNeeded,
            Pools::Missing => Pools::Ambiguous,
            pools => pools,
        };
    }
    rest.add_notes(clashes);
    reports.push(rest);
    reports
}

/// The error for input that is meant for the load balancer, but whose configuration is absent or was skipped.
fn nothing_checked() -> Diagnostic {
    let message = "neither a configuration nor Services were checked";
    let help = "follow the warnings if there are any, or also name the files that have the pools";
    Diagnostic::new(NO_CONFIG, "", Position::default(), message).help(help)
}

/// The configuration that such settings belong to can be in another group. Without any, the verdict already says that pools are missing.
fn report_separate_settings(groups: &mut [CheckedGroup<'_>]) {
    if !groups.iter().any(|group| group.report.has_configuration) {
        return;
    }
    for group in groups {
        for (file, remark) in std::mem::take(&mut group.separate_settings) {
            if remark.code == NOT_CHECKED {
                group.report.add("warning", file, remark);
            } else {
                group.report.add_notes([(file, remark)]);
            }
        }
    }
}

/// The configuration of a repository that has exactly one, and the name of its group. Several overlays or copies may have the same.
fn only_configuration<'i>(groups: &[CheckedGroup<'i>]) -> Option<(&'i str, ValidConfig)> {
    if groups.iter().any(|group| group.has_unknown_config) {
        return None;
    }
    let mut all = groups.iter().flat_map(|group| {
        let configs = group.configs.iter();
        configs.map(|config| (group.report.name, config))
    });
    let (name, first) = all.next()?;
    let is_only =
        !first.parsed.pools.is_empty() && all.all(|(_, other)| other.parsed == first.parsed);
    is_only.then(|| (name, first.clone()))
}

fn check_configurations(group: &Group, mode: Option<BgpType>) -> CheckedGroup<'_> {
    let input = &group.input;
    let contents = input.contents();
    let mut report = Report {
        name: &input.name,
        has_configuration: !contents.sources.is_empty(),
        has_helm_values: contents.has_helm_values(),
        ..Report::default()
    };
    report.add_notes(input.notes());
    let has_resources = contents.sources.iter().any(Source::is_resources);
    let configs: Vec<ValidConfig> = contents
        .sources
        .iter()
        .filter_map(|source| check_source(source, has_resources, mode, &mut report))
        .collect();
    if configs.iter().any(|config| !config.parsed.pools.is_empty()) {
        report.pools = Pools::Own {
            pools: configs.iter().map(|config| config.parsed.pools.len()).sum(),
            peers: configs.iter().map(|config| config.parsed.peers.len()).sum(),
        };
    }
    let has_unknown_config = configs.len() < contents.sources.len()
        || !contents.errors.is_empty()
        || !contents.skipped.is_empty()
        || group.is_patched;
    let separate_settings = contents.separate_settings(None);
    let own_classes = classes::of_helm_values(input, &contents);
    for (file, warning) in contents.unknown_helm_values().chain(input.duplicate_keys()) {
        report.add("warning", file, warning);
    }
    let roles = [
        Role::Service,
        Role::Password,
        Role::Namespace,
        Role::Backend,
    ];
    for (file, warning) in input.repeated_keys(&roles) {
        report.add("warning", file, warning);
    }
    for (file, warning) in &group.kustomization_warnings {
        report.add("warning", file, warning.clone());
    }
    for (file, error) in contents
        .errors
        .into_iter()
        .chain(input.config_map_versions())
    {
        report.add("error", file, error);
    }
    let doubt = group.doubt.clone().map(|doubt| (&*input.name, doubt));
    for (file, warning) in contents
        .skipped
        .into_iter()
        .chain(input.unread_values())
        .chain(group.broken_kustomizations())
        .chain(doubt)
    {
        report.add("warning", file, warning);
    }
    CheckedGroup {
        group,
        report,
        configs,
        has_unknown_config,
        separate_settings,
        own_classes,
    }
}

/// Returns the configuration if it is valid.
fn check_source<'i>(
    source: &Source<'i>,
    has_resources: bool,
    mode: Option<BgpType>,
    report: &mut Report<'i>,
) -> Option<ValidConfig> {
    let checked = source.check(mode);
    report.has_valid_part |= source.has_valid_part(&checked);
    report.omitted += checked.omitted;
    for (file, error) in checked.errors {
        report.add("error", file, error);
    }
    for (file, warning) in checked.warnings {
        report.add("warning", file, warning);
    }
    if has_resources && !source.is_resources() {
        let message = "there are also custom resources, and only one of the two is used";
        let warning = Diagnostic::new("config-ignored", "", Position::default(), message);
        let help = "remove one; with MetalLB 0.12's manifests, the ConfigMap is used";
        report.add("warning", source.name, warning.help(help));
    }
    checked.config.map(|parsed| ValidConfig {
        source: source.to_view(),
        parsed,
        file_with_pools: source.file_with_pools().map(str::to_owned),
    })
}

/// Checks the Services and other objects of a group. `only` is the configuration for a group that has none of its own.
///
/// Each group is compared with it separately. [`clashes`] compares the groups with each other.
fn check_objects<'i>(
    checked: CheckedGroup<'i>,
    only: Option<&(&'i str, ValidConfig)>,
    own_classes: &BTreeSet<String>,
) -> Report<'i> {
    let CheckedGroup {
        group, mut report, ..
    } = checked;
    let configs = match only {
        Some((name, config)) if !report.has_configuration => {
            report.pools = Pools::Of(name);
            std::slice::from_ref(config)
        }
        _ => &checked.configs,
    };
    report.services = objects::check(&group.input, configs, own_classes, &mut report);
    indirect::report_patches(group, &mut report);
    objects::check_schemas(&group.input, &mut report);
    excuse_errors(group, &mut report);
    indirect::report_requests(group, configs, &mut report);
    report
}

/// Turns an error into a warning where the cluster may get something different from what the file says.
fn excuse_errors(group: &Group, report: &mut Report<'_>) {
    let mut causes = Causes::new(&group.input);
    report.problems.retain_mut(|problem| {
        if problem.severity != "error" {
            return true;
        }
        let Some(mut cause) = causes.explain(problem.file, problem.diagnostic.clone()) else {
            return false;
        };
        if cause.code == Diagnostic::UNKNOWN_SECRET && group.input.is_folder {
            // Repositories rarely contain plain Secrets. The error has aborted the check of that peer.
            cause.code = NOT_CHECKED;
        }
        if cause.code == NOT_CHECKED || group.is_patched {
            problem.severity = "warning";
        }
        problem.diagnostic = cause;
        true
    });
}
