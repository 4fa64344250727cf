//! Writes errors and warnings with their repairs, and the command that accepts the errors.
//!
//! Write errors are ignored, because a closed standard error must not change the result.

use std::collections::BTreeSet;
use std::io::Write;

use ferrolb_core::migrate::MigrationProblem;

use super::options::CommandLine;
use crate::commands::shared::configuration::Errors;
use crate::kubernetes::shell_word;

pub(super) struct Report<'a> {
    /// kubectl with the flags for the cluster.
    kubectl: String,
    /// The codes that the command's `--allow` takes.
    allowable: &'a [&'a str],
    allowed: &'a [String],
    warnings: Vec<MigrationProblem>,
    errors: Vec<MigrationProblem>,
}

impl<'a> Report<'a> {
    pub(super) fn new(kubectl: String, allowable: &'a [&'a str], allowed: &'a [String]) -> Self {
        Self {
            kubectl,
            allowable,
            allowed,
            warnings: Vec::new(),
            errors: Vec::new(),
        }
    }

    fn is_allowable(&self, problem: &MigrationProblem) -> bool {
        !problem.is_final && self.allowable.contains(&problem.code)
    }

    /// An error whose code is allowed becomes a warning.
    pub(super) fn add(&mut self, problems: impl IntoIterator<Item = MigrationProblem>) {
        for problem in problems {
            let is_allowed =
                self.is_allowable(&problem) && self.allowed.iter().any(|code| code == problem.code);
            if problem.is_error && !is_allowed {
                self.errors.push(problem);
            } else {
                self.warnings.push(problem);
            }
        }
    }

    pub(super) fn add_errors(&mut self, code: &'static str, messages: Vec<String>) {
        self.add(
            messages
                .into_iter()
                .map(|message| MigrationProblem::error(code, message)),
        );
    }

    /// Adds errors as warnings, too.
    pub(super) fn warn(&mut self, problems: impl IntoIterator<Item = MigrationProblem>) {
        self.warnings.extend(problems);
    }

    pub(super) fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    /// The codes of the errors that have become warnings.
    pub(super) fn accepted(&self) -> impl Iterator<Item = &'static str> {
        self.warnings
            .iter()
            .filter(|problem| problem.is_error)
            .map(|problem| problem.code)
    }

    /// Writes all problems, and fails if there is an error. `command` repeats the command without `--allow`.
    pub(super) fn finish(
        &self,
        command: CommandLine,
        stderr: &mut dyn Write,
    ) -> Result<(), Errors> {
        for warning in &self.warnings {
            self.write("warning", warning, stderr);
        }
        for error in &self.errors {
            self.write("error", error, stderr);
        }
        if !self.has_errors() {
            return Ok(());
        }
        if self.errors.iter().all(|error| self.is_allowable(error)) {
            let mut codes: BTreeSet<&str> = self.errors.iter().map(|error| error.code).collect();
            codes.extend(self.allowed.iter().map(String::as_str));
            let CommandLine(command) = codes.into_iter().fold(command, |command, code| {
                command.option("--allow", Some(code))
            });
            let _ = writeln!(stderr, "to accept this, run:");
            let _ = writeln!(stderr, "    {command}");
        }
        Err(Errors(Vec::new()))
    }

    fn write(&self, severity: &str, problem: &MigrationProblem, stderr: &mut dyn Write) {
        let _ = writeln!(stderr, "{severity}: {problem}");
        if let Some(advice) = &problem.advice {
            let _ = writeln!(stderr, "  fix: {advice}");
        }
        for patch in &problem.patches {
            let key = &patch.repaired.key;
            let [namespace, name, body] =
                [key.namespace(), key.name(), &patch.body.to_string()].map(shell_word);
            let kubectl = &self.kubectl;
            let _ = writeln!(
                stderr,
                "    {kubectl} patch service -n {namespace} {name} --type=merge -p {body}"
            );
        }
    }
}
