//! Tests against a real kube-apiserver without nodes. `tests/run cluster api_server` runs them.

#![expect(clippy::unwrap_used, reason = "tests")]

mod api;
mod client;
mod controller;
#[path = "../../support/edits.rs"]
mod edits;
#[path = "../../support/histories.rs"]
mod histories;
#[expect(dead_code, reason = "shared with other tests")]
#[path = "../../support/lab.rs"]
mod lab;
#[path = "../../support/log.rs"]
mod log;
#[expect(dead_code, reason = "shared with other tests")]
#[path = "../../support/manual.rs"]
mod manual;
