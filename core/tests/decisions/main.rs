//! The decisions, compared with MetalLB's recorded ones, and run on a simulated memberlist network.

#![expect(clippy::unwrap_used, reason = "tests")]

mod golden_config;
mod golden_migrate;
mod golden_rejections;
#[path = "../../../tests/support/log.rs"]
mod log;
#[path = "../../../protocols/tests/protocols/network.rs"]
mod network;
mod ownership;
mod vip;
