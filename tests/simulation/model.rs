//! The simulated cluster, what can happen to it, and what must hold afterwards.

pub(crate) mod api;
mod api_restart;
pub(crate) mod checks;
pub(crate) mod cluster;
pub(crate) mod conditions;
pub(crate) mod ending;
pub(crate) mod event;
pub(crate) mod history;
pub(crate) mod invariants;
pub(crate) mod lan;
pub(crate) mod manifest;
pub(crate) mod nodes;
pub(crate) mod objects;
pub(crate) mod programs;
pub(crate) mod random;
pub(crate) mod routine;
pub(crate) mod tally;

pub(crate) fn node_name(node: usize) -> String {
    format!("node-{node}")
}
