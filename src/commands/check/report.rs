//! The results of `ferrolb check`, as text and as JSON.

use std::collections::{BTreeSet, HashSet};
use std::io::{self, Write};
use std::path::Path;

use ferrolb_compat::yaml::Position;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::text::{self, counted};
use serde_json::{Value, json};

use crate::commands::shared::files::{NO_CONFIG, NOT_CHECKED};

/// Further problems of a group are not kept, because dense input can have millions. Errors still count.
const MAX_PROBLEMS: usize = 100_000;

/// The result for one group of files.
#[derive(Debug, Default)]
pub(super) struct Report<'i> {
    /// The file or folder.
    pub(super) name: &'i str,
    pub(super) problems: Vec<ReportLine<'i>>,
    /// Remarks that change neither the verdict nor the exit code.
    pub(super) notes: Vec<ReportLine<'i>>,
    /// Errors beyond the number that a parser or this report lists.
    pub(super) omitted: usize,
    /// Whether the files have a configuration, even an invalid one.
    pub(super) has_configuration: bool,
    /// Whether a configuration or a custom resource is valid, with or without pools.
    pub(super) has_valid_part: bool,
    pub(super) has_helm_values: bool,
    pub(super) pools: Pools<'i>,
    /// The number of Services of type LoadBalancer.
    pub(super) services: usize,
}

/// The pools that were checked, and that the Services were compared with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Pools<'i> {
    #[default]
    Missing,
    Own {
        pools: usize,
        peers: usize,
    },
    /// The pools of the group with this name, which has the only configuration of the repository.
    Of(&'i str),
    /// Other groups have configurations, but not exactly one that is valid and completely checked.
    Ambiguous,
    /// The files have neither a configuration nor Services, and get no verdict.
    NotNeeded,
}

#[derive(Debug)]
pub(super) struct ReportLine<'i> {
    pub(super) severity: &'static str,
    pub(super) file: &'i str,
    pub(super) diagnostic: Diagnostic,
}

impl<'i> Report<'i> {
    pub(super) fn add(&mut self, severity: &'static str, file: &'i str, diagnostic: Diagnostic) {
        // The verdict depends on what was skipped.
        if self.problems.len() >= MAX_PROBLEMS && diagnostic.code != NOT_CHECKED {
            self.omitted += usize::from(severity == "error");
            return;
        }
        self.problems.push(ReportLine {
            severity,
            file,
            diagnostic,
        });
    }

    pub(super) fn add_notes(&mut self, notes: impl IntoIterator<Item = (&'i str, Diagnostic)>) {
        self.notes
            .extend(notes.into_iter().map(|(file, diagnostic)| ReportLine {
                severity: "note",
                file,
                diagnostic,
            }));
    }

    pub(super) fn errors(&self) -> usize {
        let errors = self
            .problems
            .iter()
            .filter(|problem| problem.severity == "error");
        errors.count() + self.omitted
    }

    fn skipped(&self) -> usize {
        let skipped = self
            .problems
            .iter()
            .filter(|problem| problem.diagnostic.code == NOT_CHECKED);
        skipped.count()
    }

    /// Whether a configuration, a custom resource or Services were checked, or an error was found.
    pub(super) fn has_result(&self) -> bool {
        self.has_valid_part || self.services > 0 || self.errors() > 0
    }

    /// Other groups are unrelated to the load balancer or only have Services without errors. They share one line.
    pub(super) fn needs_own_verdict(&self) -> bool {
        self.has_configuration || self.errors() > 0 || self.skipped() > 0
    }

    /// Combines the reports that need no verdict of their own. All of them were compared with the same pools.
    pub(super) fn sum(name: &'i str, reports: Vec<Self>) -> Self {
        let mut sum = Self {
            name,
            ..Self::default()
        };
        for report in reports {
            sum.problems.extend(report.problems);
            sum.notes.extend(report.notes);
            sum.has_helm_values |= report.has_helm_values;
            sum.pools = report.pools;
            sum.services += report.services;
        }
        sum
    }

    /// Whether pools were found and checked, without errors, and nothing was skipped. Only then is the verdict `valid`.
    fn is_valid(&self) -> bool {
        matches!(self.pools, Pools::Own { .. } | Pools::Of(_))
            && self.errors() == 0
            && self.skipped() == 0
    }

    /// Whether the report passes `--strict`.
    pub(super) fn is_clean(&self) -> bool {
        self.problems.is_empty() && (self.is_valid() || self.pools == Pools::NotNeeded)
    }

    /// A report can be named after one file, such as an alternative ConfigMap or a kustomization, and have errors in others.
    fn verdict_with_errors(&self) -> String {
        let files: BTreeSet<&str> = self
            .problems
            .iter()
            .filter(|problem| problem.severity == "error")
            .map(|problem| problem.file)
            .collect();
        if files
            .iter()
            .all(|file| Path::new(file).starts_with(self.name))
        {
            return format!("invalid (errors: {})", self.errors());
        }
        let files = text::list(&Vec::from_iter(files));
        format!("{} in {files}", counted(self.errors(), "error"))
    }

    fn verdict(&self) -> Option<String> {
        let (errors, skipped) = (self.errors(), self.skipped());
        let services = (self.services > 0).then(|| format!("Services: {}", self.services));
        let skipped_text = (skipped > 0).then(|| format!("skipped: {skipped}"));
        let list = |first: Option<String>, second: Option<String>| {
            let parts = [first, second, skipped_text.clone()].into_iter().flatten();
            parts.collect::<Vec<_>>().join(", ")
        };
        let is_no_config = |problem: &ReportLine<'_>| problem.diagnostic.code == NO_CONFIG;
        let checked = match self.pools {
            Pools::NotNeeded => return None,
            _ if self.problems.iter().any(is_no_config) => {
                return Some("no configuration".to_owned());
            }
            _ if errors > 0 => return Some(self.verdict_with_errors()),
            Pools::Own { pools, peers } => {
                list(Some(format!("pools: {pools}, peers: {peers}")), services)
            }
            Pools::Of(name) => list(services, Some(format!("with the pools of {name}"))),
            Pools::Missing | Pools::Ambiguous => {
                let reason = match self.pools {
                    _ if skipped > 0 => None,
                    Pools::Ambiguous => Some(
                        "not compared with pools, because there is not exactly one checked configuration",
                    ),
                    _ => Some(
                        "no address pools found; check these files together with those that have the pools",
                    ),
                };
                let details = list(services, reason.map(str::to_owned));
                return Some(format!("not checked ({details})"));
            }
        };
        Some(if self.is_valid() {
            format!("valid ({checked})")
        } else {
            format!("partly checked, no errors ({checked})")
        })
    }
}

/// Several overlays can include one file. Its problems are listed with the first overlay only.
fn distinct<'r>(
    problems: impl Iterator<Item = &'r ReportLine<'r>>,
    seen: &mut HashSet<String>,
) -> Vec<&'r ReportLine<'r>> {
    let is_new =
        |problem: &&ReportLine<'_>| seen.insert(format!("{} {}", problem.file, problem.diagnostic));
    problems.filter(is_new).collect()
}

/// Writes one line for each problem, like a compiler, and one verdict for each report.
pub(super) fn write(reports: &[Report<'_>], out: &mut dyn Write) -> io::Result<()> {
    let mut seen = HashSet::new();
    for report in reports {
        for problem in distinct(report.problems.iter().chain(&report.notes), &mut seen) {
            let (file, severity) = (problem.file, problem.severity);
            let Position { line, column } = problem.diagnostic.position;
            let diagnostic = Diagnostic {
                position: Position::default(),
                ..problem.diagnostic.clone()
            };
            match line {
                0 => writeln!(out, "{file}: {severity}: {diagnostic}")?,
                _ => writeln!(out, "{file}:{line}:{column}: {severity}: {diagnostic}")?,
            }
        }
        if let Some(verdict) = report.verdict() {
            writeln!(out, "{}: {verdict}", report.name)?;
        }
    }
    let reports: Vec<&Report<'_>> = reports
        .iter()
        .filter(|report| report.pools != Pools::NotNeeded)
        .collect();
    if reports.len() > 1 {
        let invalid = reports.iter().filter(|report| report.errors() > 0).count();
        let incomplete = reports
            .iter()
            .filter(|report| report.errors() == 0 && !report.is_valid())
            .count();
        writeln!(
            out,
            "{} groups of files: {invalid} with errors, {incomplete} not fully checked",
            reports.len()
        )?;
    }
    Ok(())
}

fn lines_to_json<'r>(lines: impl Iterator<Item = &'r ReportLine<'r>>) -> Vec<Value> {
    distinct(lines, &mut HashSet::new())
        .into_iter()
        .map(|problem| {
            let diagnostic = &problem.diagnostic;
            json!({
                "severity": problem.severity,
                "file": problem.file,
                "code": diagnostic.code,
                "line": diagnostic.position.line,
                "column": diagnostic.position.column,
                "path": diagnostic.path,
                "field": diagnostic.field,
                "message": diagnostic.message,
                "help": diagnostic.help,
            })
        })
        .collect()
}

pub(super) fn to_json(reports: &[Report<'_>]) -> Value {
    json!({
        "valid": reports.iter().all(|report| report.errors() == 0),
        "complete": reports.iter().all(|report| report.skipped() == 0),
        "diagnostics": lines_to_json(reports.iter().flat_map(|report| &report.problems)),
        "notes": lines_to_json(reports.iter().flat_map(|report| &report.notes)),
    })
}
