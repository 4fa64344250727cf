use std::fmt;

use granit_parser::Marker;

use crate::shorten;

/// The maximum length of a message. A message can quote user input, which may be a whole file if a script went wrong.
const MAX_LENGTH: usize = 1_000;

/// A position in a text, starting at 1. 0 if unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Position {
    pub line: usize,
    /// In characters.
    pub column: usize,
}

impl From<&Marker> for Position {
    fn from(marker: &Marker) -> Self {
        Self {
            line: marker.line(),
            column: marker.col() + 1,
        }
    }
}

/// An error or a warning about a text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// The key of the ConfigMap that contains the text.
    pub key: &'static str,
    /// A stable identifier such as `unknown-field`.
    pub code: &'static str,
    /// For example `address-pools[1].protocol`, or the custom resource `IPAddressPool web`; empty for the document itself.
    pub path: Box<str>,
    /// The field of a custom resource, such as `spec.addresses[1]`.
    pub field: Box<str>,
    pub position: Position,
    pub message: Box<str>,
    /// How to fix it.
    pub help: Option<String>,
}

impl Diagnostic {
    // The codes that other modules compare with.
    pub const DUPLICATE_RESOURCE: &str = "duplicate-resource";
    pub const SYNTAX: &str = "syntax";
    pub const UNKNOWN_FIELD: &str = "unknown-field";
    pub const UNKNOWN_SECRET: &str = "unknown-secret";
    pub const WRONG_TYPE: &str = "wrong-type";

    pub fn new(
        code: &'static str,
        path: impl Into<String>,
        position: Position,
        message: impl Into<String>,
    ) -> Self {
        let message: String = message.into();
        Self {
            key: crate::names::CONFIG_KEY,
            code,
            path: path.into().into(),
            field: Box::default(),
            position,
            message: shorten(&message, MAX_LENGTH).into(),
            help: None,
        }
    }

    /// For the second occurrence of a key in a mapping.
    pub fn duplicate_key(key: &str, position: Position, first_line: usize) -> Self {
        let message = format!("{key:?} is there twice, first at line {first_line}");
        Self::new("duplicate-key", "", position, message).help("remove one of them")
    }

    pub fn help(mut self, help: impl Into<String>) -> Self {
        let help: String = help.into();
        self.help = Some(shorten(&help, MAX_LENGTH));
        self
    }
}

impl fmt::Display for Diagnostic {
    /// `line 12, column 5: address-pools[1].protocol: unknown protocol "layer3" (write layer2 or bgp) [unknown-protocol]`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.key != crate::names::CONFIG_KEY {
            write!(f, "data.{}: ", self.key)?;
        }
        if self.position.line > 0 {
            write!(
                f,
                "line {}, column {}: ",
                self.position.line, self.position.column
            )?;
        }
        for part in [&self.path, &self.field] {
            if !part.is_empty() {
                write!(f, "{part}: ")?;
            }
        }
        f.write_str(&self.message)?;
        if let Some(help) = &self.help {
            write!(f, " ({help})")?;
        }
        write!(f, " [{}]", self.code)
    }
}
