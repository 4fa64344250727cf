//! The work behind the commands that an operator runs. [`crate::cli`] parses their arguments.
//!
//! None of this runs in a controller, a speaker or `ferrolb vip`. `tests/run lint` fails if their code imports it.

pub mod input;
pub mod inspect;
#[cfg(target_os = "linux")]
pub mod standalone;
