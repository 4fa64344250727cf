//! The binary and its commands, run as a user runs them.

#![expect(clippy::unwrap_used, reason = "tests")]

mod check_advice;
mod golden;
mod inspect;
mod migrate;
mod programs;
mod standalone;
mod unreadable_files;
mod vip_manifest;
