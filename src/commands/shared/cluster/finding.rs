//! A problem as the commands show it, whether a component has reported it or a command has found it.

use std::io::{self, Write};

use ferrolb_core::reason::{Code, Description, Facts, ProbeFailure, Problem, Severity};
use ferrolb_core::view::ObjectReference;
use serde_json::{Value, json};

use super::object;
use crate::telemetry::state::ProblemReport;

/// Problems of a node, which break whatever that node announces.
const NODE_FAULTS: [Code; 3] = [Code::DuplicateNodeIp, Code::NoApiServer, Code::NodeNotReady];

/// Problems that often follow from another one.
const CONSEQUENCES: [Code; 5] = [
    Code::AddressConflict,
    Code::AddressOutsidePools,
    Code::IntermittentTimeouts,
    Code::NeverAnswered,
    Code::NoAnswer,
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) about: ObjectReference,
    /// A component of a later release can report a code that [`Code`] lacks.
    code_name: String,
    pub(crate) severity: Severity,
    pub(crate) text: String,
    pub(crate) fix: String,
    /// A shell command that `fix` introduces.
    pub(crate) command: Option<String>,
    /// See [`ProblemReport::subject`].
    pub(crate) subject: String,
    pub(super) facts: Facts,
    /// Whether the cause is MetalLB's controller at 0 replicas, which a switch to FerroLB repairs.
    pub(super) is_stopped_metallb: bool,
}

impl From<Problem> for Finding {
    fn from(Problem { about, reason }: Problem) -> Self {
        Self {
            subject: reason.subject(),
            facts: reason.facts().unwrap_or_default(),
            ..Self::new(about, reason.describe())
        }
    }
}

impl Finding {
    pub(crate) fn new(about: ObjectReference, description: Description) -> Self {
        Self {
            about,
            code_name: description.code.to_string(),
            severity: description.severity,
            text: description.message,
            fix: description.advice,
            command: None,
            subject: String::new(),
            facts: Facts::default(),
            is_stopped_metallb: false,
        }
    }

    /// Converts a component's report. Returns `None` for a kind of object about which no component of this release reports problems.
    pub(super) fn reported(report: &ProblemReport) -> Option<Self> {
        let kind = ObjectReference::watched_kind(&report.object.kind)?;
        Some(Self {
            about: object(kind, &report.object.namespace, &report.object.name),
            code_name: report.code.clone(),
            severity: report.severity,
            text: report.message.clone(),
            fix: report.fix.clone(),
            command: None,
            subject: report.subject.clone(),
            facts: report.facts.clone().unwrap_or_default(),
            is_stopped_metallb: false,
        })
    }

    /// `None`: this release does not know the code.
    pub(crate) fn code(&self) -> Option<Code> {
        Code::from_name(&self.code_name)
    }

    /// For sorting and grouping, which must also tell unknown codes apart.
    pub(super) fn code_name(&self) -> &str {
        &self.code_name
    }

    pub(crate) fn is(&self, code: Code) -> bool {
        self.code() == Some(code)
    }

    pub(crate) fn is_any(&self, codes: &[Code]) -> bool {
        self.code().is_some_and(|code| codes.contains(&code))
    }

    pub(super) fn is_probe_failure(&self, failure: ProbeFailure) -> bool {
        self.facts.probe_failure == Some(failure)
    }

    /// See [`Facts::is_excluded_by_selectors`].
    pub(crate) fn is_excluded_by_selectors(&self) -> bool {
        self.facts.is_excluded_by_selectors
    }

    pub(crate) fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    /// The sort key: errors before warnings, causes before consequences.
    pub(crate) fn weight(&self) -> (Severity, bool, bool) {
        (
            self.severity,
            !self.is_any(&NODE_FAULTS),
            self.is_any(&CONSEQUENCES),
        )
    }

    pub(crate) fn write(&self, out: &mut dyn Write, objects: &str) -> io::Result<()> {
        let severity = self.severity.name();
        writeln!(
            out,
            "{severity}[{}] {objects}: {}",
            self.code_name, self.text
        )?;
        if !self.fix.is_empty() {
            writeln!(out, "  fix: {}", self.fix)?;
        }
        if let Some(command) = &self.command {
            writeln!(out, "    {command}")?;
        }
        Ok(())
    }

    pub(crate) fn to_json(&self, objects: &[&ObjectReference]) -> Value {
        json!({
            "code": self.code_name,
            "severity": self.severity.name(),
            "objects": objects.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "message": self.text,
            "fix": self.fix,
        })
    }
}
