//! Finds the real cause of an error in its line: an invisible character, a foreign comment, or a placeholder that a tool replaces before
//! the cluster gets the file. Every error of `ferrolb check` and `ferrolb migrate` passes through here.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use ferrolb_compat::yaml::{comments, invisible};
use ferrolb_core::config::error::Diagnostic;
use regex::Regex;

use super::formats::regex;
use super::{File, Input, NOT_CHECKED, unchecked};

/// A syntax error shows up to this many lines below the variable that causes it.
const LINES_AFTER_VARIABLE: usize = 3;

/// A longer line is a whole file of JSON. A variable somewhere in it says nothing about an error.
const MAX_LINE: usize = 16 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Placeholder {
    /// A value or the metadata of SOPS.
    Encrypted,
    /// A variable that `envsubst` replaces.
    OfShell,
    /// A variable of Ansible, Terraform, ytt or an Argo CD plugin, or a shell expression.
    OfTemplate,
}

pub struct Causes<'i> {
    files: HashMap<&'i str, &'i File>,
    /// One step resolves all placeholders of a kind in a file, so only the first one is reported.
    reported: HashSet<(&'i str, Placeholder)>,
}

impl<'i> Causes<'i> {
    pub fn new(input: &'i Input) -> Self {
        Self {
            files: input
                .referenced
                .files()
                .chain(input.files())
                .map(|file| (&*file.name, file))
                .collect(),
            reported: HashSet::new(),
        }
    }

    /// The error or its cause, or `None` if the cause has been returned before. A placeholder is not an error, and has the code
    /// [`NOT_CHECKED`].
    pub fn explain(&mut self, file: &str, mut error: Diagnostic) -> Option<Diagnostic> {
        let Some(file) = self.files.get(file).filter(|_| error.code != NOT_CHECKED) else {
            return Some(error);
        };
        let number = error.position.line;
        let Some(line) = file.line(number).filter(|line| line.len() <= MAX_LINE) else {
            return Some(error);
        };
        if let Some(kind) = placeholder(file, line, &error) {
            return self
                .reported
                .insert((&file.name, kind))
                .then(|| Diagnostic {
                    path: error.path,
                    field: error.field,
                    position: error.position,
                    ..unchecked::placeholder(kind, &file.text)
                });
        }
        comments::explain(&mut error, line);
        let is_about_structure =
            [Diagnostic::WRONG_TYPE, Diagnostic::UNKNOWN_FIELD].contains(&error.code);
        let character = invisible::in_line(line, number).filter(|_| is_about_structure);
        character.or(Some(error))
    }
}

/// `line` is the line of the error.
fn placeholder(file: &File, line: &str, error: &Diagnostic) -> Option<Placeholder> {
    let number = error.position.line;
    if line.contains("ENC[") || &*error.field == "sops" {
        return Some(Placeholder::Encrypted);
    }
    // Only these variables can break the structure around them. A dollar sign inside a value may be a part of a password.
    let breaks_syntax = |line: &&str| line.contains("{{") || line.trim_start().starts_with('$');
    let above = (number.saturating_sub(LINES_AFTER_VARIABLE)..number)
        .filter(|_| error.code == Diagnostic::SYNTAX)
        .filter_map(|number| file.line(number))
        .filter(breaks_syntax);
    std::iter::once(line).chain(above).find_map(variable_in)
}

fn variable_in(line: &str) -> Option<Placeholder> {
    static OF_TEMPLATE: LazyLock<Regex> = LazyLock::new(|| {
        regex(r"^[^#]*(\$\{\w*[^\w}]|\$\(|\{\{|\{%|#[{@]|<%|<path:|!vault\b|!unsafe\b)")
    });
    static OF_SHELL: LazyLock<Regex> = LazyLock::new(|| regex(r"^[^#]*\$\{?[A-Za-z_]"));

    if OF_TEMPLATE.is_match(line) {
        Some(Placeholder::OfTemplate)
    } else {
        OF_SHELL.is_match(line).then_some(Placeholder::OfShell)
    }
}
