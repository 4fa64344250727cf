//! Formats of Go's standard library and go-kit that are visible to users of MetalLB.

pub mod duration;
pub mod flag;
pub mod ip;
pub mod json_log;
pub mod quote;
