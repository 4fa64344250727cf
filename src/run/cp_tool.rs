//! `cp-tool`, with which the init containers of MetalLB 0.14.6 and later copy files out of the speaker's image.

#![expect(clippy::print_stderr, reason = "command line")]

use std::process::ExitCode;

pub fn main(name: &str, args: &[String]) -> ExitCode {
    let [source, target] = args else {
        eprintln!("Usage: {name} SOURCE TARGET");
        return ExitCode::from(2);
    };
    match std::fs::copy(source, target) {
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cannot copy {source} to {target}: {error}");
            ExitCode::FAILURE
        }
    }
}
