//! Finds the workloads that Helm cannot upgrade to FerroLB's chart, because Kubernetes does not let a selector change.

use ferrolb_core::reason::{Code, Description, MANUAL};
use ferrolb_core::view::Labels;

use crate::commands::shared::cluster::backends::labels;
use crate::commands::shared::cluster::{Finding, by_name, object};
use crate::commands::shared::helm::{NAME_LABEL, Names};
use crate::kubernetes::Observer;

/// The component, and the kind and resource of its workload.
const WORKLOADS: [(&str, &str, &str); 2] = [
    ("controller", "Deployment", "deployments"),
    ("speaker", "DaemonSet", "daemonsets"),
];

/// # Manual: `selector-changes` (installation)
/// Cause: `ferrolb preflight` found a Deployment or DaemonSet that has the same name in FerroLB's chart, but another selector, as with
/// the chart `stable/metallb`. Helm would fail with `field is immutable`
///
/// Fix: set the values that the message names, or [delete both workloads right before the switch](replace-with-helm.md#if-a-selector-changes),
/// once the chart has rendered with your values. After that deletion, no IP is announced until FerroLB's speakers run
pub(super) async fn findings(observer: &Observer, names: &Names<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (component, kind, plural) in WORKLOADS {
        let name = names.workload(component);
        // Not every user may list Deployments. A chart with another selector has it in its DaemonSet too.
        let workload = by_name::workload(observer, plural, &name)
            .await
            .unwrap_or_default();
        let live = labels(&workload["spec"]["selector"]["matchLabels"]);
        let next = names.selector(component);
        if !workload.is_null() && live != next {
            let description = Description::error(
                Code::SelectorChanges,
                "FerroLB's chart has the same name and another selector, so Helm would fail with `field is immutable`",
                advice(&live, next, names),
            );
            let about = object(kind, &observer.namespace, &name);
            findings.push(Finding::new(about, description));
        }
    }
    findings
}

fn advice(live: &Labels, mut next: Labels, names: &Names<'_>) -> String {
    if let Some(name) = live.get(NAME_LABEL) {
        next.insert(NAME_LABEL.to_owned(), name.clone());
        if next == *live {
            return format!(
                "keep the selector, by setting the values nameOverride to {name:?} and fullnameOverride to {:?}",
                names.full_name()
            );
        }
    }
    format!(
        "once no other error is left, and a dry run of the Helm upgrade has rendered FerroLB's chart with your values, delete the Deployment \
         and the DaemonSet, and switch at once. No IP is announced until FerroLB's speakers run: {MANUAL}/replace-with-helm.md#if-a-selector-changes"
    )
}
