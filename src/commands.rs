//! The commands that an operator runs: one module for each, with its options, its work and its output.
//!
//! Nothing that runs in a pod imports these. `tests/run lint` checks that.

pub mod check;
pub mod drain;
pub mod explain;
pub mod migrate;
pub mod plan;
pub mod preflight;
pub mod rebalance;
pub mod shared;
#[cfg(target_os = "linux")]
pub mod standalone;
pub mod status;
#[cfg(target_os = "linux")]
pub mod vip;
