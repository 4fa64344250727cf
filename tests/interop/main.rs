//! FerroLB with other implementations of its protocols. `tests/run net` runs these tests as root.

#![expect(clippy::unwrap_used, reason = "tests")]

mod bgp;
#[path = "../support/kernel.rs"]
mod kernel;
#[path = "../support/latency.rs"]
mod latency;
#[path = "../support/log.rs"]
mod log;
mod memberlist;
#[path = "../support/namespace.rs"]
mod namespace;
