//! The chart, the overlays, the alerts and the dashboard. `tests/run release` runs these tests, and `tests/run cluster api_server charts`
//! those that need a cluster.

#![expect(clippy::unwrap_used, reason = "tests")]

mod blocks;
mod dead_nodes;
mod helm;
mod in_place;
#[expect(dead_code, reason = "shared with other tests")]
#[path = "../../support/lab.rs"]
mod lab;
#[expect(dead_code, reason = "shared with other tests")]
#[path = "../../support/manual.rs"]
mod manual;
mod monitoring;
#[path = "../../support/old_chart.rs"]
mod old_chart;
mod pipes;
#[path = "../../support/renamed_chart.rs"]
mod renamed_chart;
mod values;
