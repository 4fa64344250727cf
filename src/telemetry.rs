//! What a running component tells about itself: its log, its metrics, and its state as JSON.

pub mod logging;
#[cfg(target_os = "linux")]
pub mod metrics;
pub mod state;
