//! A switch must update MetalLB's own objects, and never adds a second set of speakers. These tests need only an API server.

mod guards;
mod other_speakers;
mod parent_chart;

use crate::lab::kubectl;

/// Removes the workloads of earlier tests. Without a controller manager, a deleted namespace would never go away.
fn delete_workloads() {
    kubectl(&["delete", "deployments,daemonsets", "--all", "-A"]);
}

fn ensure_namespace(name: &str) {
    crate::lab::apply(&format!(
        "apiVersion: v1\nkind: Namespace\nmetadata: {{name: {name}}}"
    ));
}
