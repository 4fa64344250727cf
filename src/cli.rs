//! Selects what runs: a component in [`crate::run`], or one of the [`crate::commands`].
//!
//! Called as `controller`, `speaker`, `frr-metrics`, `cp-tool` or `configmaptocrs`, or with that as the first argument, the binary acts as
//! MetalLB's binary of that name and takes Go's flags. Everything else is `ferrolb`'s own command line.
//! The images have the binary only as `controller` or `speaker`, so the commands also run under those two names.

use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::{io, iter};

use clap::builder::styling::{AnsiColor, Styles};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand as _};

mod cluster_options;
mod examples;
mod migrate_hint;
#[cfg(not(target_os = "linux"))]
mod needs_linux;
mod wait_hint;

#[cfg(not(target_os = "linux"))]
use self::needs_linux::{cp_tool, flags, frr_metrics, standalone, vip};
use crate::VERSION;
use crate::commands::{check, drain, explain, migrate, plan, preflight, rebalance, status};
#[cfg(target_os = "linux")]
use crate::commands::{standalone, vip};
#[cfg(target_os = "linux")]
use crate::run::{cp_tool, flags, frr_metrics};
use crate::terminal::color;
use crate::terminal::output::{Output, println};
use crate::terminal::plain::Plain;

const HELP_STYLES: Styles = Styles::styled()
    .header(AnsiColor::Green.on_default().bold())
    .usage(AnsiColor::Green.on_default().bold())
    .literal(AnsiColor::Cyan.on_default().bold());

/// The names of the binary in the images.
const COMPONENTS: [&str; 2] = ["controller", "speaker"];

/// The entry point for each binary in MetalLB's images. It takes the binary's name and its arguments.
fn program(name: &str) -> Option<fn(&str, &[String]) -> ExitCode> {
    match name {
        "controller" => Some(flags::run_controller),
        "speaker" => Some(flags::run_speaker),
        "configmaptocrs" => Some(migrate::configmaptocrs),
        "frr-metrics" => Some(frr_metrics::flags::main),
        "cp-tool" => Some(cp_tool::main),
        _ => None,
    }
}

/// A load balancer for bare-metal Kubernetes, a drop-in replacement for MetalLB 0.12
#[derive(Debug, Parser)]
#[command(
    name = "ferrolb",
    disable_version_flag = true,
    styles = HELP_STYLES,
    max_term_width = 120,
    after_help = "Commands that read a cluster take -n, --context and --kubeconfig, before or after their name.\n\nExit codes: 0 success, 1 problems or a failure, 2 a usage error, or the command cannot do its work, as without a cluster. `migrate` exits with 1 if it cannot do its work"
)]
enum Cli {
    Status(status::Args),
    Explain(explain::Args),
    /// Show what would change if FerroLB replaced the load balancer of a cluster
    Preflight(preflight::Args),
    Check(check::Args),
    Plan(plan::Args),
    Drain(drain::Args),
    /// Convert between MetalLB 0.12's ConfigMap and the custom resources of 0.13 and later
    #[command(subcommand)]
    Migrate(migrate::MigrateCommand),
    Standalone(standalone::Args),
    Rebalance(rebalance::Args),
    Vip(Box<vip::Args>),
    /// Assign IPs to Services (see `ferrolb controller -h` for its flags)
    Controller,
    /// Announce IPs from this node (see `ferrolb speaker -h` for its flags)
    Speaker,
    /// Print the script that completes commands and flags in a shell
    Completion {
        shell: Shell,
    },
    /// Print the version
    Version,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

/// Runs the component or command that `args` selects. The first argument is the name of the binary, as in `argv`.
pub fn run(args: &[String]) -> ExitCode {
    let Some((path, args)) = args.split_first() else {
        return run_ferrolb(args);
    };
    let name = Path::new(path).file_name().unwrap_or_default();
    let name = name.to_string_lossy();
    let reordered = cluster_options::move_behind_command(args);
    let first = reordered.first().map_or("", String::as_str);
    if COMPONENTS.contains(&&*name) && is_command(first) {
        run_ferrolb(&reordered)
    } else if let Some(main) = program(&name) {
        main(path, args)
    } else if let Some(main) = program(first) {
        main(&format!("ferrolb {first}"), &reordered[1..])
    } else {
        run_ferrolb(&reordered)
    }
}

/// Whether a word selects one of `ferrolb`'s commands other than a component. clap adds `help` to those of [`Cli`].
fn is_command(word: &str) -> bool {
    word == "help" || Cli::has_subcommand(word) && !COMPONENTS.contains(&word)
}

/// The definition of the command line, with the complete help.
fn command() -> clap::Command {
    examples::add(Cli::command(), "ferrolb")
}

fn run_ferrolb(args: &[String]) -> ExitCode {
    if matches!(args.first().map(String::as_str), Some("--version" | "-V")) {
        return version();
    }
    let stdin = &mut io::stdin();
    let out = &mut Plain(&mut color::stdout());
    let stderr = &mut Plain(&mut color::stderr());
    let matches = command()
        .try_get_matches_from(iter::once("ferrolb").chain(args.iter().map(String::as_str)))
        .map_err(|error| wait_hint::add(error, args))
        .map_err(|error| migrate_hint::add(error, args))
        .unwrap_or_else(|error| error.exit());
    match Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()) {
        Cli::Controller => flags::run_controller("ferrolb controller", &[]),
        Cli::Speaker => flags::run_speaker("ferrolb speaker", &[]),
        Cli::Standalone(args) => standalone::run(args),
        Cli::Check(args) => {
            if args.reads_stdin() && stdin.is_terminal() {
                let _ = writeln!(
                    stderr,
                    "note: reading from the terminal until Ctrl-D. To check files, name them: ferrolb check FILE..."
                );
            }
            let code = check::run(&args, stdin, out, stderr);
            code.unwrap_or(check::USAGE).into()
        }
        Cli::Plan(args) => exit_code(plan::run(&args, stdin, out)),
        Cli::Migrate(args) => migrate::run(&args, stdin, &mut Output, stderr).into(),
        Cli::Status(args) => exit_code(status::run(&args, out, stderr)),
        Cli::Explain(args) => exit_code(explain::run(&args, out, stderr)),
        Cli::Preflight(args) => exit_code(preflight::run(&args, out)),
        Cli::Drain(args) => exit_code(drain::run(&args, out, stderr)),
        Cli::Rebalance(args) => exit_code(rebalance::run(&args, out)),
        Cli::Vip(args) => vip::run(*args),
        Cli::Completion { shell } => completion(shell),
        Cli::Version => version(),
    }
}

/// Converts a command's result to an exit code. `Ok(false)` means that the command has found problems or left some unresolved.
fn exit_code(result: anyhow::Result<bool>) -> ExitCode {
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            let _ = writeln!(Plain(&mut color::stderr()), "error: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn completion(shell: Shell) -> ExitCode {
    let generator = match shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };
    // The generator panics if a write fails, so it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(generator, &mut Cli::command(), "ferrolb", &mut script);
    println!("{}", String::from_utf8_lossy(&script).trim_end());
    ExitCode::SUCCESS
}

fn version() -> ExitCode {
    println!("ferrolb {VERSION} (commit {})", crate::COMMIT);
    ExitCode::SUCCESS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }
}
