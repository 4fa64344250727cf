//! FerroLB's decisions: which address a Service gets, and which node announces it.
//!
//! The controller and the speaker receive events and return effects. Nothing here does I/O, reads a clock or starts a task.

pub mod allocator;
mod announcer;
pub mod classes;
pub mod config;
pub mod controller;
pub mod dead_nodes;
pub mod handover;
pub mod ip;
pub mod ip_conflicts;
pub mod kernel;
mod log;
pub mod migrate;
pub mod nodes;
pub mod reachability;
pub mod reason;
pub mod rebalance;
pub mod speaker;
pub mod status;
pub mod text;
pub mod view;
pub mod vip;

#[cfg(test)]
#[path = "../../tests/support/log.rs"]
mod test_log;
