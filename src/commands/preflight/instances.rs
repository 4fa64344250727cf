//! What `preflight --values` does if several releases of the chart have pods in the namespace.

use ferrolb_core::reason::{Code, Description, MANUAL};
use serde_json::Value;

use super::values_file::ValuesFile;
use crate::commands::shared::cluster::{Finding, object};
use crate::commands::shared::helm::instances::{self, Choice, RESTORE_CLASS};
use crate::kubernetes::Pod;

const GUIDE: &str = "helm-values.md#several-releases-in-one-namespace";

/// Keeps only the pods of the release that the file is meant for.
///
/// # Errors
/// The file does not show which release that is.
pub(super) fn choose(
    pods: &mut Vec<Pod>,
    file: &ValuesFile<Value>,
) -> anyhow::Result<Option<Choice>> {
    match instances::choose(pods, || file.target.clone()) {
        Some(choice) if choice.is_open() => anyhow::bail!(
            "the releases {} run in the load balancer's namespace, and {} has neither the name nor the class of exactly one of them. Name a \
             file with the HelmRelease, HelmChart or Application of one release, or values with the loadBalancerClass that it has today: {MANUAL}/{GUIDE}",
            choice.releases(),
            file.name
        ),
        choice => Ok(choice),
    }
}

/// Warns if the release is only assumed. The usual advice would then copy that release's pools into the values of another one.
pub(super) fn add_doubt(choice: &Choice, namespace: &str, findings: &mut Vec<Finding>) {
    let Some(release) = choice.assumed_release() else {
        return;
    };
    for finding in findings
        .iter_mut()
        .filter(|finding| finding.is(Code::ValuesDiffer))
    {
        finding.fix = format!(
            "{RESTORE_CLASS}. Only if they are those of the release {release}: {}",
            finding.fix
        );
    }
    let description = Description::warning(
        Code::ValuesNotChecked,
        format!(
            "has several releases, and the values were compared only with the release {release}, because they have no loadBalancerClass"
        ),
        format!("{RESTORE_CLASS}: {MANUAL}/{GUIDE}"),
    );
    findings.push(Finding::new(
        object("Namespace", "", namespace),
        description,
    ));
}
