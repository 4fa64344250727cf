//! Flags in Go's syntax, for the binaries that stand in for MetalLB's.

#![expect(clippy::print_stderr, reason = "command line")]

use ferrolb_compat::go::flag::{Flag, FlagSet, Parsed, Stop, Value};

pub(crate) fn text(name: &'static str, default: impl Into<String>) -> Flag {
    flag(name, Value::Text(default.into()))
}

pub(crate) fn switch(name: &'static str) -> Flag {
    flag(name, Value::Bool(false))
}

/// Without a usage text, a flag is accepted but not shown.
pub(crate) fn flag(name: &'static str, default: Value) -> Flag {
    Flag {
        name,
        default,
        usage: "",
    }
}

/// Parses flags as Go does. Exits after `-h` or an error.
pub(crate) fn parse_flags(flags: &FlagSet, args: &[String]) -> Parsed {
    flags.parse(args).unwrap_or_else(|stop| {
        let (text, code) = match stop {
            Stop::Help(text) => (text, 0),
            Stop::Usage(text) => (text, 2),
        };
        eprint!("{text}");
        std::process::exit(code)
    })
}
