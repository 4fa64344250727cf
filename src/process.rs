//! What a process gets from its environment: its options, the time of day, and random numbers.

pub mod options;
pub mod system;
