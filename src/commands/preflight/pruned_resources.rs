//! Whether the Application in the file of `--values` would prune custom resources that a Service needs.

use ferrolb_core::prediction::State;
use ferrolb_core::reason::{Code, Description};

use super::values_file::ValuesFile;
use crate::commands::shared::cluster::{ClusterSnapshot, Finding, object};
use crate::commands::shared::predictor::Predictor;
use crate::commands::shared::pruning;
use crate::kubernetes::Observer;

/// # Errors
/// The custom resources cannot be listed.
pub(super) async fn finding(
    observer: &Observer,
    cluster: &ClusterSnapshot,
    file: Option<&ValuesFile>,
) -> anyhow::Result<Option<Finding>> {
    let release = file.and_then(|file| file.release.as_ref());
    let (Some(release), Some(replacement)) = (release, &cluster.replacement) else {
        return Ok(None);
    };
    // Argo CD prunes after it has applied the chart, so the deletion is an edit for a running FerroLB.
    let switched = State {
        is_replacement: false,
        ..replacement.after.clone()
    };
    let predictor = Predictor {
        before: &switched,
        observer,
        workloads: Vec::new(),
        subnets: None,
    };
    let baseline = &replacement.prediction;
    let pruning = pruning::predict(&release.inventory, &predictor, &switched, baseline).await?;
    Ok(pruning.and_then(|pruning| {
        let description = Description::error(
            Code::ValuesDiffer,
            format!(
                "the load balancer's chart has no custom resources, so {}. Without these, {}",
                pruning.deletion, pruning.consequence
            ),
            pruning.for_plain_chart?,
        );
        Some(Finding::new(
            object("Namespace", "", &observer.namespace),
            description,
        ))
    }))
}
