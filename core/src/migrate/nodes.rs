//! The nodes that announce with the ConfigMap, and stop when custom resources replace it.

use ferrolb_compat::names::LABEL_EXCLUDED_NODE;

use super::{MigrationProblem, Release};
use crate::prediction::{Feature, Prediction, Product, State};
use crate::reason::NodeReason;
use crate::text::list;
use crate::view::Node;

pub(super) const EXCLUDED: &str = "excluded-nodes";
const NO_NETWORK: &str = "network-unavailable";
const UNKNOWN: &str = "nodes-not-checked";

/// The codes of the errors about nodes, which `ferrolb migrate verify --allow` accepts.
pub const CODES: [&str; 3] = [EXCLUDED, NO_NETWORK, UNKNOWN];

fn has_exclude_label(node: &Node) -> bool {
    node.labels.contains_key(LABEL_EXCLUDED_NODE)
}

fn names<'n>(nodes: impl IntoIterator<Item = &'n Node>) -> Vec<&'n str> {
    nodes.into_iter().map(|node| &*node.name).collect()
}

fn how_to_keep_announcing(product: Product) -> &'static str {
    if product.has(Feature::IgnoreExcludeFlag) {
        "to keep announcing, remove the label, or start the speakers with --ignore-exclude-lb, Helm value speaker.ignoreExcludeLB"
    } else {
        "to keep announcing, remove the label"
    }
}

/// For `convert`: warns of all nodes with the label, because the speakers that will read the resources are not known yet.
pub fn check_labels(nodes: &[Node], target: Release) -> Option<MigrationProblem> {
    let excluded = names(nodes.iter().filter(|node| has_exclude_label(node)));
    let product = Product::MetalLb(target);
    (!excluded.is_empty() && product.has(Feature::ExcludeLabel)).then(|| {
        let message = format!(
            "with custom resources, FerroLB and MetalLB {target} announce nothing from nodes with the label {LABEL_EXCLUDED_NODE}: {} ({})",
            list(&excluded),
            how_to_keep_announcing(product)
        );
        MigrationProblem::warning(EXCLUDED, message)
    })
}

/// Reports the nodes that may announce now, and not in the `next` state.
pub fn check_speakers(next: &State, prediction: &Prediction) -> Vec<MigrationProblem> {
    let Some(([before, after], target)) =
        prediction.speakers.as_ref().zip(prediction.after.format())
    else {
        return Vec::new();
    };
    let nodes_with = |verdict: Result<(), NodeReason>| {
        next.speaker_nodes.iter().filter(move |node| {
            before.may_announce(node).is_ok() && after.may_announce(node) == verdict
        })
    };
    let mut excluded = names(nodes_with(Err(NodeReason::Excluded)));
    let without_network = names(nodes_with(Err(NodeReason::NoNetwork)));
    let label_counts =
        target.select_nodes() && !next.program.effective_params().ignore_exclude_label;
    let mut kept = names(nodes_with(Ok(())).filter(|node| label_counts && has_exclude_label(node)));
    if !next.program.product.has(Feature::Extensions) {
        excluded.append(&mut kept);
    }

    let mut problems = Vec::new();
    if !excluded.is_empty() {
        let message = format!(
            "{} would stop announcing, because custom resources exclude nodes with the label {LABEL_EXCLUDED_NODE}. A Service with externalTrafficPolicy Local then needs a pod on another node ({})",
            subject(&excluded),
            how_to_keep_announcing(next.program.product)
        );
        problems.push(MigrationProblem::error(EXCLUDED, message));
    }
    if !kept.is_empty() {
        let message = format!(
            "all nodes with a speaker have the label {LABEL_EXCLUDED_NODE}: FerroLB keeps announcing from {} until a node without the label has a speaker, but MetalLB 0.14 and later would stop (remove the label, or start the speakers with --ignore-exclude-lb, which MetalLB has since 0.14.4)",
            subject(&kept)
        );
        problems.push(MigrationProblem::warning(EXCLUDED, message));
    }
    if !without_network.is_empty() {
        let message = format!(
            "{} would stop announcing, because custom resources exclude nodes with the condition NetworkUnavailable (to keep announcing, repair the CNI plugin there until it clears the condition)",
            subject(&without_network)
        );
        problems.push(MigrationProblem::error(NO_NETWORK, message));
    }
    problems
}

pub(super) fn subject(names: &[&str]) -> String {
    match names {
        [name] => format!("node {name}"),
        _ => format!("the nodes {}", list(names)),
    }
}

/// The warning for a comparison of two files.
pub fn not_compared() -> MigrationProblem {
    let message = "only the files were compared: to check that the same nodes keep announcing, apply the custom resources and verify without --resources";
    MigrationProblem::warning(UNKNOWN, message.to_owned())
}

/// The error if the nodes or the speakers' pods cannot be read.
pub fn unreadable(error: &str) -> MigrationProblem {
    let message = format!(
        "cannot check that the same nodes keep announcing: {error} (use an account that may list nodes and pods)"
    );
    MigrationProblem::error(UNKNOWN, message)
}
