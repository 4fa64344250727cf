//! What a process gets from its environment: its options, the time of day, and random numbers.

#[cfg(target_os = "linux")]
pub mod clone3;
pub(crate) mod go_flags;
pub mod options;
pub mod system;
