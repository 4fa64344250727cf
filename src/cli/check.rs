//! `ferrolb check`: validates a configuration without a cluster.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::path::PathBuf;

use ferrolb_compat::yaml::Position;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::config::{BgpType, Config};

use crate::input::repository::{self, Group};
use crate::input::{File, NOT_CHECKED, Source, not_found, unknown_values};
use crate::terminal::plain::{Plain, write_json};

mod backends;
mod objects;
mod report;
mod services;

use report::Report;

#[cfg(test)]
mod tests;

pub const VALID: u8 = 0;
pub const INVALID: u8 = 1;
pub const USAGE: u8 = 2;

/// Check a configuration without a cluster
///
/// Reads a ConfigMap or its text, Helm values with `configInline` (also in a HelmRelease or an Argo CD Application), custom resources, and
/// the annotations of Services.
///
/// Exit codes: 0 valid, 1 invalid, 2 usage error or unreadable file.
#[derive(Debug, Clone, clap::Args)]
pub struct CheckArgs {
    /// A file, or a folder with its subfolders; `-` for standard input
    #[arg(value_name = "FILE", default_value = "-")]
    pub file: PathBuf,
    /// What must support the configuration: MetalLB 0.12 with native BGP, MetalLB 0.12 with FRR, or FerroLB
    #[arg(long, value_name = "native|frr|ferrolb", default_value = "ferrolb", value_parser = parse_mode)]
    pub mode: std::option::Option<BgpType>,
    /// Write the result as JSON
    #[arg(long)]
    pub json: bool,
}

fn parse_mode(mode: &str) -> Result<Option<BgpType>, String> {
    match mode {
        "native" => Ok(Some(BgpType::Native)),
        "frr" => Ok(Some(BgpType::Frr)),
        "ferrolb" => Ok(None),
        _ => Err("must be native, frr or ferrolb".to_owned()),
    }
}

/// Checks a file or a folder, and returns the exit code.
///
/// # Errors
/// The result cannot be written.
pub fn run(
    args: &CheckArgs,
    stdin: &mut dyn Read,
    stdout: &mut dyn Write,
    stderr: &mut dyn Write,
) -> io::Result<u8> {
    let (stdout, stderr) = (&mut Plain(stdout), &mut Plain(stderr));
    let groups = match repository::read(&args.file, stdin) {
        Ok(groups) => groups,
        Err(error) => {
            writeln!(
                stderr,
                "error: cannot read {}: {error}",
                args.file.display()
            )?;
            return Ok(USAGE);
        }
    };
    let name = match &groups[..] {
        [only] if !args.file.is_dir() => only.input.name.clone(),
        _ => args.file.display().to_string(),
    };
    let reports = check_all(&name, &groups, args.mode);
    if args.json {
        write_json(stdout, &report::to_json(&reports))?;
    } else {
        report::write(&reports, stdout)?;
    }
    let is_valid = reports.iter().all(|report| report.errors() == 0);
    Ok(if is_valid { VALID } else { INVALID })
}

/// `name` is the file or folder that the user has named.
fn check_all<'i>(name: &'i str, groups: &'i [Group], mode: Option<BgpType>) -> Vec<Report<'i>> {
    let mut reports: Vec<Report<'_>> = groups.iter().map(|group| check(group, mode)).collect();
    if let [only] = &mut reports[..]
        && only.contents.is_empty()
        && only.errors() == 0
        && only
            .problems
            .iter()
            .all(|problem| problem.diagnostic.code != NOT_CHECKED)
    {
        only.add("error", name, not_found());
    }
    reports.retain(|report| !report.is_empty());
    if reports.is_empty() {
        let mut report = Report {
            name,
            ..Report::default()
        };
        report.add("error", name, not_found());
        reports.push(report);
    }
    reports
}

fn check(group: &Group, mode: Option<BgpType>) -> Report<'_> {
    let input = &group.input;
    let mut report = Report {
        name: &input.name,
        ..Report::default()
    };
    let (sources, problems) = input.sources();
    let has_resources = sources.iter().any(Source::is_resources);
    let mut configs = Vec::new();
    for source in &sources {
        let config = check_source(source, has_resources, mode, &mut report);
        configs.extend(config.map(|config| (source.to_view(), config)));
    }
    for (file, error) in problems {
        report.add("error", file, error);
    }
    let services = objects::check(input, &configs, &mut report);
    objects::check_schemas(input, &mut report);
    match services {
        0 => {}
        _ if sources.is_empty() => report.contents.push(format!(
            "Services: {services}, without pools to compare them with"
        )),
        _ => report.contents.push(format!("Services: {services}")),
    }
    let mut has_values = false;
    for (file, values) in input.chart_values() {
        has_values = true;
        for warning in unknown_values(values) {
            report.add("warning", &file.name, warning);
        }
    }
    if has_values && sources.is_empty() {
        report
            .contents
            .push("only the names of Helm values, which contain no pools".to_owned());
    }
    excuse_errors(group, &mut report);
    for (file, warning) in input
        .skipped()
        .chain(group.doubt.clone().map(|doubt| (&*input.name, doubt)))
    {
        report.add("warning", file, warning);
    }
    report
}

/// Returns the configuration if it is valid.
fn check_source<'i>(
    source: &Source<'i>,
    has_resources: bool,
    mode: Option<BgpType>,
    report: &mut Report<'i>,
) -> Option<Config> {
    let validation = source.check(mode);
    report.omitted += validation.omitted;
    let file = source.files();
    for error in validation.errors {
        report.add("error", file(&error), error);
    }
    for warning in validation.warnings {
        report.add("warning", file(&warning), warning);
    }
    if has_resources && !source.is_resources() {
        let message = "there are also custom resources, and only one of the two is used";
        let warning = Diagnostic::new("config-ignored", "", Position::default(), message);
        let help = "remove one; with MetalLB 0.12's manifests, the ConfigMap is used";
        report.add("warning", source.name, warning.help(help));
    }
    if source.namespace == "default" {
        let message =
            "the configuration is in the namespace default, but FerroLB reads only its own";
        let warning = Diagnostic::new("not-read", "", Position::default(), message);
        let help = "write the namespace where FerroLB runs, such as metallb-system";
        report.add("warning", source.name, warning.help(help));
    }
    let config = validation.config?;
    report.contents.push(format!(
        "pools: {}, peers: {}",
        config.pools.len(),
        config.peers.len()
    ));
    Some(config)
}

/// Turns an error into a warning where the cluster may get something different from what the file says.
fn excuse_errors(group: &Group, report: &mut Report<'_>) {
    let files: HashMap<&str, &File> = group
        .input
        .files()
        .map(|file| (&*file.name, file))
        .collect();
    for problem in report
        .problems
        .iter_mut()
        .filter(|problem| problem.severity == "error")
    {
        let file = files.get(problem.file);
        let diagnostic = &mut problem.diagnostic;
        if let Some(warning) = file.and_then(|file| file.as_placeholder(diagnostic)) {
            *diagnostic = warning;
        } else if diagnostic.code == "unknown-secret" && group.input.is_folder {
            // Repositories rarely contain plain Secrets. The error has aborted the check of that peer.
            diagnostic.code = NOT_CHECKED;
        } else if !group.is_patched && !file.is_some_and(|file| file.is_incidental) {
            continue;
        }
        problem.severity = "warning";
    }
}
