//! FerroLB, a drop-in replacement for MetalLB 0.12. This crate contains all code that does I/O.
//!
//! The decisions are in `ferrolb_core`, the protocols in `ferrolb_protocols`, MetalLB's formats in `ferrolb_compat`.
//!
//! Other systems than Linux have only `ferrolb check` and `ferrolb migrate`.

pub mod cli;
pub mod cluster;
pub mod commands;
pub mod http;
pub mod kubernetes;
#[cfg(target_os = "linux")]
pub mod net;
pub mod process;
#[cfg(target_os = "linux")]
pub mod run;
pub mod telemetry;
mod terminal;
pub mod tls;

#[cfg(test)]
#[path = "../tests/support/log.rs"]
mod test_log;

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The version of this build's images and chart. Unless the build is a tagged release, `release/build` gives it one of its own.
pub const BUILD_VERSION: &str = match option_env!("FERROLB_VERSION") {
    Some(version) => version,
    None => VERSION,
};

/// The commit of this build, from `build.rs` or `release/build`. Debug builds do not know it.
pub const COMMIT: &str = match option_env!("FERROLB_COMMIT") {
    Some(commit) => commit,
    None => "unknown",
};
