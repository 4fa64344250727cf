//! Compiles the commit of a git checkout into optimised builds, as those of `cargo install`. `release/build` sets `FERROLB_COMMIT` itself.
//!
//! Debug builds do without the commit, because each new one would rebuild this crate and all tests.

use std::env;
use std::path::Path;
use std::process::Command;

/// A change of these makes the checkout dirty, and causes a rebuild anyway.
const SOURCES: [&str; 5] = [
    "src",
    "compat/src",
    "core/src",
    "protocols/src",
    "Cargo.lock",
];

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

fn main() {
    println!("cargo::rerun-if-env-changed=FERROLB_COMMIT");
    let is_optimised = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    // An unpacked archive can be inside the checkout of another project.
    let is_checkout = Path::new(".git").exists();
    if !is_optimised || !is_checkout || env::var_os("FERROLB_COMMIT").is_some() {
        return;
    }
    let Some(commit) = git(&["describe", "--always", "--dirty", "--exclude=*"]) else {
        return;
    };
    println!("cargo::rustc-env=FERROLB_COMMIT={commit}");

    let references = ["HEAD", "refs/heads", "reftable"]
        .into_iter()
        .filter_map(|name| git(&["rev-parse", "--git-path", name]));
    for path in references.chain(SOURCES.map(str::to_owned)) {
        // Cargo takes a missing file for a changed one.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
}
