//! The results of `ferrolb check`, as text and as JSON.

use std::collections::HashSet;
use std::io::{self, Write};

use ferrolb_compat::yaml::Position;
use ferrolb_core::config::error::Diagnostic;
use serde_json::{Value, json};

use crate::input::NOT_CHECKED;

/// The result for one group of files.
#[derive(Debug, Default)]
pub(super) struct Report<'i> {
    /// The file or folder.
    pub(super) name: &'i str,
    pub(super) problems: Vec<ReportLine<'i>>,
    /// Errors beyond the number that a parser lists.
    pub(super) omitted: usize,
    /// What was checked, such as `pools: 1, peers: 0`.
    pub(super) contents: Vec<String>,
}

#[derive(Debug)]
pub(super) struct ReportLine<'i> {
    pub(super) severity: &'static str,
    pub(super) file: &'i str,
    pub(super) diagnostic: Diagnostic,
}

impl<'i> Report<'i> {
    pub(super) fn add(&mut self, severity: &'static str, file: &'i str, diagnostic: Diagnostic) {
        self.problems.push(ReportLine {
            severity,
            file,
            diagnostic,
        });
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

    pub(super) fn is_empty(&self) -> bool {
        self.problems.is_empty() && self.contents.is_empty()
    }

    /// Says "valid" only if nothing was skipped.
    fn verdict(&self) -> String {
        let contents = self.contents.join(", ");
        match (self.errors(), self.skipped()) {
            (0, 0) if contents.is_empty() => "no configuration".to_owned(),
            (0, 0) => format!("valid ({contents})"),
            (0, skipped) if contents.is_empty() => format!("not checked (skipped: {skipped})"),
            (0, skipped) => format!("partly checked, no errors ({contents}, skipped: {skipped})"),
            (errors, _) => format!("invalid (errors: {errors})"),
        }
    }
}

/// Several overlays can include one file. Its problems are listed with the first overlay only.
fn distinct<'r>(
    problems: &'r [ReportLine<'r>],
    seen: &mut HashSet<String>,
) -> Vec<&'r ReportLine<'r>> {
    let is_new =
        |problem: &&ReportLine<'_>| seen.insert(format!("{} {}", problem.file, problem.diagnostic));
    problems.iter().filter(is_new).collect()
}

/// Writes one line for each problem, like a compiler, and one verdict for each report.
pub(super) fn write(reports: &[Report<'_>], out: &mut dyn Write) -> io::Result<()> {
    let mut seen = HashSet::new();
    for report in reports {
        for problem in distinct(&report.problems, &mut seen) {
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
        writeln!(out, "{}: {}", report.name, report.verdict())?;
    }
    if reports.len() > 1 {
        let invalid = reports.iter().filter(|report| report.errors() > 0).count();
        let incomplete = reports
            .iter()
            .filter(|report| report.errors() == 0 && report.skipped() > 0)
            .count();
        writeln!(
            out,
            "{} groups of files: {invalid} with errors, {incomplete} not fully checked",
            reports.len()
        )?;
    }
    Ok(())
}

pub(super) fn to_json(reports: &[Report<'_>]) -> Value {
    let mut seen = HashSet::new();
    let problems = reports
        .iter()
        .flat_map(|report| distinct(&report.problems, &mut seen));
    let diagnostics = problems.map(|problem| {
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
    });
    json!({
        "valid": reports.iter().all(|report| report.errors() == 0),
        "complete": reports.iter().all(|report| report.skipped() == 0),
        "diagnostics": diagnostics.collect::<Vec<_>>(),
    })
}
