//! `ferrolb migrate`: converts between MetalLB 0.12's ConfigMap and the custom resources of 0.13 and later.
//!
//! Each subcommand reads its [`Inputs`], lets `ferrolb_core::migrate` decide, and reports the problems on standard error.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use ferrolb_compat::go::flag::FlagSet;

pub use self::convert::ConvertArgs;
use self::inputs::Inputs;
use self::options::CommonArgs;
pub use self::reverse::ReverseArgs;
pub use self::verify::VerifyArgs;
use crate::commands::shared::cluster::reader::ClusterReader;
use crate::commands::shared::configuration::Errors;
use crate::kubernetes::Observer;
use crate::process::go_flags::{parse_flags, switch, text};
use crate::terminal::plain::Plain;

mod convert;
mod inputs;
mod options;
mod output;
mod report;
mod reverse;
mod states;
mod target;
mod verify;

#[cfg(test)]
pub(super) mod tests;

/// The volume of the image of `configmaptocrs`.
const DIRECTORY: &str = "/var/input";

pub const SUCCESS: u8 = 0;
/// The configuration cannot be converted, or the two formats differ.
pub const FAILURE: u8 = 1;

#[derive(Debug, Clone, clap::Subcommand)]
pub enum MigrateCommand {
    Convert(ConvertArgs),
    Verify(VerifyArgs),
    Reverse(ReverseArgs),
}

impl MigrateCommand {
    fn common(&self) -> &CommonArgs {
        match self {
            Self::Convert(args) => &args.common,
            Self::Verify(args) => &args.common,
            Self::Reverse(args) => &args.common,
        }
    }

    /// The command that reads the ConfigMap, or with `is_resources` the custom resources, from a pipe.
    fn with_standard_input(&self, is_resources: bool) -> String {
        match self {
            Self::Convert(_) => "ferrolb migrate convert -".to_owned(),
            Self::Verify(args) => args.with_standard_input(is_resources),
            Self::Reverse(_) => "ferrolb migrate reverse -".to_owned(),
        }
    }

    fn reads_cluster(&self) -> bool {
        match self {
            Self::Convert(args) => args.input.is_none(),
            Self::Verify(args) => args.input.is_none() || args.resources.is_none(),
            Self::Reverse(args) => args.input.is_none(),
        }
    }

    /// Returns the exit code. `observer` is the connection to the cluster, unless all input comes from files.
    pub async fn run_with(
        &self,
        observer: Option<Observer>,
        stdin: &mut dyn Read,
        stdout: &mut dyn Write,
        stderr: &mut dyn Write,
    ) -> u8 {
        let stderr = &mut Plain(stderr);
        let cluster = match observer {
            Some(observer) => {
                Some(ClusterReader::new(observer, self.common().config_name.as_deref()).await)
            }
            None => None,
        };
        let mut inputs = Inputs::new(self, cluster.as_ref(), stdin);
        let (result, path) = match self {
            Self::Convert(args) => (args.run(&mut inputs, stderr).await, args.output.as_deref()),
            Self::Verify(args) => (args.run(&mut inputs, stderr).await, None),
            Self::Reverse(args) => (args.run(&mut inputs, stderr).await, args.output.as_deref()),
        };
        match result.and_then(|text| Ok(output::write(path, &text, &inputs, stdout, stderr)?)) {
            Ok(()) => SUCCESS,
            Err(errors) => fail(errors, stderr),
        }
    }
}

fn fail(errors: Errors, stderr: &mut dyn Write) -> u8 {
    errors.write(stderr);
    FAILURE
}

/// Runs a command and returns the exit code.
pub fn run(
    command: &MigrateCommand,
    stdin: &mut dyn Read,
    stdout: &mut dyn Write,
    stderr: &mut dyn Write,
) -> u8 {
    let work = async {
        let mut observer = None;
        if command.reads_cluster() {
            observer = Some(command.common().connect().await?);
        }
        anyhow::Ok(command.run_with(observer, stdin, stdout, stderr).await)
    };
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(anyhow::Error::from)
        .and_then(|runtime| runtime.block_on(work))
        .unwrap_or_else(|error| fail(error.into(), &mut Plain(stderr)))
}

/// `configmaptocrs`: `ferrolb migrate convert` with the flags and files of MetalLB's image of that name.
pub fn configmaptocrs(name: &str, args: &[String]) -> ExitCode {
    let flags = [
        text("source", "./config.yaml").usage("name of the configmap file to convert"),
        switch("only-data").usage("ignored: the format of the file is detected"),
        switch("stdout").usage("set this to true to write to stdout"),
    ];
    let flags = parse_flags(&FlagSet::new(name, flags), args);
    let file = |name: &str| PathBuf::from(format!("{DIRECTORY}/{name}"));
    let command = MigrateCommand::Convert(ConvertArgs::of_files(
        file(flags.text("source")),
        (!flags.bool("stdout")).then(|| file("resources.yaml")),
    ));
    run(
        &command,
        &mut io::empty(),
        &mut io::stdout(),
        &mut io::stderr(),
    )
    .into()
}
