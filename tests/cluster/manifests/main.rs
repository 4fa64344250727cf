//! The chart, the overlays, the alerts and the dashboard. `tests/run release` runs these tests, and `tests/run cluster charts` those that
//! need a cluster.

#![expect(clippy::unwrap_used, reason = "tests")]

mod helm;
#[expect(dead_code, reason = "shared with other tests")]
#[path = "../../support/lab.rs"]
mod lab;
mod monitoring;
#[path = "../../support/old_chart.rs"]
mod old_chart;
