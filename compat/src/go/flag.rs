//! Command lines with the rules of Go's package `flag`, which MetalLB uses:
//!
//! * `-x v`, `-x=v`, `--x v` and `--x=v` are the same, and the last of several wins;
//! * a boolean has a value only after `=`;
//! * flags end at the first argument that is not a flag, or at `--`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flag {
    /// Without dashes.
    pub name: &'static str,
    /// Also determines the type.
    pub default: Value,
    /// For the usage text, which omits the flag if this is empty. A word in back quotes names the value.
    pub usage: &'static str,
}

impl Flag {
    pub fn usage(self, usage: &'static str) -> Self {
        Self { usage, ..self }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Bool(bool),
    Int(i64),
    Text(String),
}

/// The flags of a program, ordered by name as in the usage text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlagSet {
    program: String,
    flags: BTreeMap<&'static str, Flag>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parsed {
    values: BTreeMap<&'static str, Value>,
    given: BTreeSet<&'static str>,
    /// The arguments after the flags.
    pub rest: Vec<String>,
}

/// Why the process must exit instead of running. The text of both variants goes to stderr.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stop {
    /// The usage text was requested: exit code 0.
    Help(String),
    /// The command line is invalid: exit code 2.
    Usage(String),
}

impl FlagSet {
    pub fn new(program: impl Into<String>, flags: impl IntoIterator<Item = Flag>) -> Self {
        Self {
            program: program.into(),
            flags: flags.into_iter().map(|flag| (flag.name, flag)).collect(),
        }
    }

    /// Parses the arguments after the program's name.
    ///
    /// # Errors
    /// The program must exit.
    pub fn parse<I>(&self, arguments: I) -> Result<Parsed, Stop>
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        let defaults = self.flags.values();
        let mut parsed = Parsed {
            values: defaults
                .map(|flag| (flag.name, flag.default.clone()))
                .collect(),
            given: BTreeSet::new(),
            rest: Vec::new(),
        };
        let mut arguments = arguments.into_iter().map(Into::into);
        while let Some(argument) = arguments.next() {
            if argument == "--" {
                break;
            }
            let Some(flag) = argument.strip_prefix('-').filter(|flag| !flag.is_empty()) else {
                parsed.rest.push(argument);
                break;
            };
            let flag = flag.strip_prefix('-').unwrap_or(flag);
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (flag, None),
            };
            let Some(flag) = self.flags.get(name) else {
                return Err(if matches!(name, "h" | "help") {
                    Stop::Help(self.usage())
                } else {
                    self.invalid(&format!("flag provided but not defined: -{name}"))
                });
            };
            let value = match (&flag.default, value) {
                (Value::Bool(_), None) => Value::Bool(true),
                (default, value) => {
                    let value = value
                        .or_else(|| arguments.next())
                        .ok_or_else(|| self.invalid(&format!("flag needs an argument: -{name}")))?;
                    parse_value(default, &value).ok_or_else(|| {
                        self.invalid(&format!(
                            "invalid value {value:?} for flag -{name}: parse error"
                        ))
                    })?
                }
            };
            parsed.values.insert(flag.name, value);
            parsed.given.insert(flag.name);
        }
        parsed.rest.extend(arguments);
        Ok(parsed)
    }

    pub fn usage(&self) -> String {
        let mut text = format!("Usage of {}:\n", self.program);
        for flag in self.flags.values().filter(|flag| !flag.usage.is_empty()) {
            let (value_name, default) = match &flag.default {
                Value::Bool(false) => ("", String::new()),
                Value::Bool(true) => ("", " (default true)".to_owned()),
                Value::Int(default) => (" int", format!(" (default {default})")),
                Value::Text(default) if default.is_empty() => (" string", String::new()),
                Value::Text(default) => (" string", format!(" (default {default:?})")),
            };
            let value_name = match flag.usage.split('`').nth(1) {
                Some(name) => format!(" {name}"),
                None => value_name.to_owned(),
            };
            let usage = flag.usage.replace('`', "");
            // Writing to a String cannot fail.
            let _ = writeln!(text, "  -{}{value_name}\n    \t{usage}{default}", flag.name);
        }
        text
    }

    fn invalid(&self, error: &str) -> Stop {
        Stop::Usage(format!("{error}\n{}", self.usage()))
    }
}

fn parse_value(default: &Value, text: &str) -> Option<Value> {
    Some(match default {
        Value::Text(_) => Value::Text(text.to_owned()),
        Value::Int(_) => Value::Int(text.parse().ok()?),
        Value::Bool(_) => Value::Bool(match text {
            "1" | "t" | "T" | "TRUE" | "true" | "True" => true,
            "0" | "f" | "F" | "FALSE" | "false" | "False" => false,
            _ => return None,
        }),
    })
}

/// Unknown names and names of another type return an empty value.
impl Parsed {
    /// Whether the flag is on the command line.
    pub fn is_given(&self, name: &str) -> bool {
        self.given.contains(name)
    }

    pub fn text(&self, name: &str) -> &str {
        match self.values.get(name) {
            Some(Value::Text(value)) => value,
            _ => "",
        }
    }

    pub fn int(&self, name: &str) -> i64 {
        match self.values.get(name) {
            Some(Value::Int(value)) => *value,
            _ => 0,
        }
    }

    pub fn bool(&self, name: &str) -> bool {
        self.values.get(name) == Some(&Value::Bool(true))
    }
}

#[cfg(test)]
mod tests;
