//! Stubs for the commands that need Linux, used on other systems.

#![expect(clippy::print_stderr, reason = "command line")]

use std::process::ExitCode;

pub(super) fn fail(name: &str, _args: &[String]) -> ExitCode {
    eprintln!("{name} needs Linux; on this system, only ferrolb check and ferrolb migrate work");
    ExitCode::FAILURE
}

pub(super) mod flags {
    pub(in crate::cli) use super::{fail as run_controller, fail as run_speaker};
}

pub(super) mod cp_tool {
    pub(in crate::cli) use super::fail as main;
}

pub(super) mod frr_metrics {
    pub(in crate::cli) use super::cp_tool as flags;
}

pub(super) mod standalone {
    /// Needs Linux
    #[derive(Debug, Clone, clap::Args)]
    pub(in crate::cli) struct Args {
        #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    }

    pub(in crate::cli) fn run(args: Args) -> std::process::ExitCode {
        super::fail("this command", &args.args)
    }
}

pub(super) use standalone as vip;
