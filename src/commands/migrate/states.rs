//! Builds the states before and after a migration, and turns what was not checked into problems.

use std::time::Instant;

use ferrolb_core::migrate::switch::{Findings, Switch};
use ferrolb_core::migrate::{MigrationProblem, nodes, services};
use ferrolb_core::prediction::{Access, Product, State, Subject, Unchecked};
use ferrolb_core::view::ConfigSource;
use serde_json::Value;

use super::inputs::Inputs;

/// The code for a format that the running controller cannot read.
pub(super) const NO_PERMISSION: &str = "no-permission";

/// The `state` once `product` reads `target`.
pub(super) fn state_after(state: &State, target: &ConfigSource, product: Product) -> State {
    let mut after = state.clone().with_config(target);
    if product != Product::FerroLb {
        after.is_replacement = true;
        after.program.product = product;
        after.program.access = Access::Only(target.format());
    }
    after
}

/// What happens when `product` reads `target` instead of the active configuration. `state` has all other objects.
pub(super) fn predict(
    state: State,
    active: Option<&ConfigSource>,
    target: &ConfigSource,
    product: Product,
) -> Findings {
    let after = state_after(&state, target, product);
    let before = match active {
        Some(active) => state.with_config(active),
        None => state,
    };
    if before.services.is_empty() && before.speaker_nodes.is_empty() {
        return Findings {
            unchecked: before.unchecked,
            ..Findings::default()
        };
    }
    let switch = Switch {
        now: Instant::now(),
        before: &before,
        after: &after,
    };
    switch.check()
}

/// The Node objects, on which some of MetalLB's rules depend. Empty without a cluster, and after an error, which the state reports.
pub(super) async fn node_objects(inputs: &Inputs<'_>) -> Vec<Value> {
    match inputs.cluster {
        Some(cluster) => cluster.node_objects().await.unwrap_or_default(),
        None => Vec::new(),
    }
}

pub(super) fn not_checked(unchecked: &Unchecked) -> MigrationProblem {
    let message = &unchecked.message;
    match unchecked.subject {
        Subject::Nodes => nodes::unreadable(message),
        Subject::Access => MigrationProblem {
            is_error: false,
            ..MigrationProblem::error(NO_PERMISSION, message.clone())
        },
        Subject::AllServices | Subject::Configuration => services::not_checked(message),
        Subject::SomeServices => services::not_checked(&format!(
            "{message} (name the rendered or exported Services with --services)"
        )),
    }
}
