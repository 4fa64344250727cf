//! The simulated cluster: the real controllers and speakers in one process and in virtual time, with an API server in memory and a simulated
//! network. Random events happen, and when it is quiet again, everything that users rely on must be as it should be.
//!
//! A failure prints the seed, which repeats it exactly: `SEED=7 cargo test --workspace --test simulation -- --exact scenarios::random::one --ignored --nocapture`. With `SHRINK=1`, it
//! prints the log of the shortest history that still fails.

#![cfg(test)]
#![cfg(target_os = "linux")]

#[path = "../support/answer.rs"]
#[expect(dead_code, reason = "shared with other tests")]
mod answer;
#[path = "../support/edits.rs"]
mod edits;
#[path = "../support/heap.rs"]
#[expect(dead_code, reason = "shared with other tests")]
mod heap;
mod model;
mod scenarios;

// For `answer`.
use ferrolb::kubernetes::Http;
