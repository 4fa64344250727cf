//! What a process gets from its environment: its options, its threads, the time of day, and random numbers.

#[cfg(target_os = "linux")]
pub mod clone3;
pub(crate) mod go_flags;
pub mod options;
#[cfg(target_os = "linux")]
pub(crate) mod runtime;
pub mod system;
