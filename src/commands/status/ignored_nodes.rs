//! `ferrolb status --ignore-nodes`: nodes that are off on purpose, for example until a repair.
//!
//! The user has to name them, because such a node looks the same as one that is rebooting.

use std::collections::BTreeSet;

use ferrolb_core::reason::{Code, Severity};

use crate::commands::shared::cluster::{ClusterSnapshot, Finding};

/// Turns the errors about the speakers of those `ignored` nodes that are off into warnings. The errors of Services stay.
pub(super) fn tolerate(cluster: &mut ClusterSnapshot, ignored: &[String]) {
    let pods: BTreeSet<&str> = cluster
        .components
        .speakers()
        .filter(|speaker| ignored.iter().any(|node| **node == *speaker.pod.node))
        .filter(|speaker| cluster.nodes.is_off(speaker))
        .map(|speaker| &*speaker.pod.name)
        .collect();
    for finding in &mut cluster.findings {
        if finding.is(Code::NoSpeaker) && pods.contains(finding.about.key.name()) {
            finding.severity = Severity::Warning;
        }
    }
    cluster.findings.sort_by_key(Finding::weight);
}
