//! The nodes that announce with the ConfigMap, and stop when custom resources replace it.
//!
//! The conditions are those of `Election::exclusion` in the speaker, which applies them only with custom resources.

use ferrolb_compat::names::{LABEL_EXCLUDED_NODE, LABELS_CONTROL_PLANE};

use super::{MigrationProblem, Release};
use crate::config::{Config, Selector};
use crate::text::list;
use crate::view::{NetworkCondition, Node};

const EXCLUDED: &str = "excluded-nodes";
const NO_NETWORK: &str = "network-unavailable";
const UNKNOWN: &str = "nodes-not-checked";

/// The codes of the errors about nodes, which `ferrolb migrate verify --allow` accepts.
pub const CODES: [&str; 3] = [EXCLUDED, NO_NETWORK, UNKNOWN];

/// A speaker that is ready.
#[derive(Debug, Clone)]
pub struct Speaker {
    pub node: Node,
    /// Whether the speaker runs with `--ignore-exclude-lb`.
    pub ignores_exclude_label: bool,
}

fn has_exclude_label(node: &Node) -> bool {
    node.labels.contains_key(LABEL_EXCLUDED_NODE)
}

fn names<'n>(nodes: impl IntoIterator<Item = &'n Node>) -> Vec<&'n str> {
    nodes.into_iter().map(|node| &*node.name).collect()
}

/// For `convert`: warns of all nodes with the label, because the speakers that will read the resources are not known yet.
pub fn check_labels(nodes: &[Node], target: Release) -> Option<MigrationProblem> {
    let excluded = names(nodes.iter().filter(|node| has_exclude_label(node)));
    (!excluded.is_empty() && target >= Release::new(14, 2)).then(|| {
        let message = format!(
            "with custom resources, FerroLB and MetalLB {target} announce nothing from nodes with the label {LABEL_EXCLUDED_NODE}, unless the speakers run with --ignore-exclude-lb: {}",
            list(&excluded)
        );
        MigrationProblem::warning(EXCLUDED, message)
    })
}

/// For `verify`: reports the nodes whose speakers announce with this ConfigMap, and would stop.
pub fn check_speakers(speakers: &[Speaker], config: &Config) -> Vec<MigrationProblem> {
    let all_have_label = speakers.iter().all(|other| has_exclude_label(&other.node));
    let announcing = || (speakers.iter()).filter(|speaker| announces(&speaker.node, config));
    let (kept, excluded): (Vec<&Node>, Vec<&Node>) = announcing()
        .filter(|speaker| has_exclude_label(&speaker.node) && !speaker.ignores_exclude_label)
        .map(|speaker| &speaker.node)
        .partition(|node| {
            let is_control_plane = |label: &&str| node.labels.contains_key(*label);
            all_have_label && LABELS_CONTROL_PLANE.iter().any(is_control_plane)
        });
    let without_network = announcing()
        .map(|speaker| &speaker.node)
        .filter(|node| node.network == NetworkCondition::Unavailable);
    let (kept, excluded, without_network) = (names(kept), names(excluded), names(without_network));

    let mut problems = Vec::new();
    if let Some(first) = excluded.first() {
        let message = format!(
            "{} would stop announcing, because custom resources exclude nodes with the label {LABEL_EXCLUDED_NODE} (to keep announcing, start the speakers with --ignore-exclude-lb, Helm value speaker.ignoreExcludeLB, or remove the label, as with `kubectl label node {first} {LABEL_EXCLUDED_NODE}-`; accept this with --allow {EXCLUDED})",
            subject(&excluded)
        );
        problems.push(MigrationProblem::error(EXCLUDED, message));
    }
    if !kept.is_empty() {
        let message = format!(
            "all nodes with a speaker have the label {LABEL_EXCLUDED_NODE}: FerroLB keeps announcing from {} until a node without the label has a speaker, but MetalLB 0.14.2 and later would stop (start the speakers with --ignore-exclude-lb)",
            subject(&kept)
        );
        problems.push(MigrationProblem::warning(EXCLUDED, message));
    }
    if !without_network.is_empty() {
        let message = format!(
            "{} would stop announcing, because custom resources exclude nodes with the condition NetworkUnavailable (to keep announcing, repair the CNI plugin there until it clears the condition; accept this with --allow {NO_NETWORK})",
            subject(&without_network)
        );
        problems.push(MigrationProblem::error(NO_NETWORK, message));
    }
    problems
}

/// Whether a node has a BGP session, or can be elected for a layer 2 IP.
fn announces(node: &Node, config: &Config) -> bool {
    let mut selectors = config.peers.iter().map(|peer| &peer.node_selectors);
    !config.l2_advertisements.is_empty()
        || !config.bgp_advertisements.is_empty()
            && selectors.any(|all| all.is_empty() || Selector::any(all, &node.labels))
}

fn subject(names: &[&str]) -> String {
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
        "cannot check that the same nodes keep announcing: {error} (use an account that may list nodes and pods; accept this with --allow {UNKNOWN})"
    );
    MigrationProblem::error(UNKNOWN, message)
}
