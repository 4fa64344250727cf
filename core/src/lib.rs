//! FerroLB's decisions: which address a Service gets, and which node announces it.
//!
//! The controller and the speaker receive inputs and return outputs. What only one of them uses is in its module; [`dry_run`],
//! [`prediction`] and [`migrate`] run both, and `effects` asks the speaker for the attributes of routes. The other modules import neither.
//! Nothing here does I/O, reads a clock or starts a task.

pub mod classes;
pub mod config;
pub mod connectivity;
pub mod controller;
pub mod dry_run;
mod effects;
pub mod ip;
pub mod ip_conflicts;
pub mod kernel;
mod log;
pub mod migrate;
mod monitors;
pub mod prediction;
pub mod reason;
pub mod rebalance;
mod release;
pub mod speaker;
pub mod status;
pub mod text;
pub mod view;
pub mod vip;

#[cfg(test)]
#[path = "../../tests/support/log.rs"]
mod test_log;
