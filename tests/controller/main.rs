//! The controller's decisions, with an API server in memory.

#![expect(clippy::unwrap_used, reason = "tests")]

mod golden_histories;
#[path = "../support/histories.rs"]
mod histories;
mod model;
mod properties;
