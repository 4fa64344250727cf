//! The tests that use the [model](crate::model): random histories, and scenarios by topic.

mod api_outage;
mod api_startup;
mod busy_nodes;
mod classes;
mod configuration;
mod cordon;
mod dead_nodes;
mod election;
mod endings;
mod failed_requests;
mod first_start;
mod handover;
mod hosts;
mod ip_conflicts;
mod isolated;
mod limits;
mod memory;
mod migration;
mod mistakes;
mod moves;
mod networks;
mod plan;
mod random;
mod readiness;
mod regressions;
mod reload;
mod restore;
mod status;
mod takeover;
mod undecodable;
mod watches;
mod without_gossip;

/// A number from the environment.
fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}
