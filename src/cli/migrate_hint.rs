//! Explains the errors for `ferrolb convert` and `ferrolb migrate FILE`, which each lack one word.

use std::path::Path;

use clap::Subcommand as _;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::commands::migrate::MigrateCommand;

pub(super) fn add(mut error: clap::Error, args: &[String]) -> clap::Error {
    if error.kind() != ErrorKind::InvalidSubcommand {
        return error;
    }
    let is_file = |word: &str| word == "-" || word.contains(['.', '/']) || Path::new(word).exists();
    let tip = match args {
        [command, ..] if MigrateCommand::has_subcommand(command) => {
            format!("the command is 'ferrolb migrate {command}'")
        }
        [command, word, ..] if command == "migrate" && is_file(word) => {
            "to convert a ConfigMap to custom resources, run 'ferrolb migrate convert FILE'"
                .to_owned()
        }
        _ => return error,
    };
    // clap suggests by spelling, such as `controller` for `convert`.
    error.remove(ContextKind::SuggestedSubcommand);
    error.insert(
        ContextKind::Suggested,
        ContextValue::StyledStrs(vec![tip.into()]),
    );
    error
}
