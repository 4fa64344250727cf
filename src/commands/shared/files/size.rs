//! Counts what the commands make of a file beyond its YAML tree: copies of objects, and the YAML inside texts.
//!
//! [`File`] calls this before anything is copied. The reader has already counted the tree itself in the same [`Budget`].

use ferrolb_compat::names::CONFIG_KEY;
use ferrolb_compat::yaml::{Budget, Document, Limit, NodeRef, TOO_LARGE};
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::view::SETTINGS_KEY;

use super::File;
use super::chart::INLINE;
use super::file::is_metallb_object;
use super::value_fields::{MAX_NESTED_TEXTS, PARAMETERS, VALUES};

/// The limit for one object, which the commands copy as a whole. The API server stores at most 1.5 MiB, about 130,000 ordinary nodes.
const MAX_OBJECT_NODES: usize = 500_000;

/// Searching this many bytes of a file for MetalLB's keys takes about as long as checking one node.
const BYTES_PER_NODE: usize = 64;

/// What it costs to check a file once more.
#[derive(Debug, Default)]
pub(super) struct Size {
    nodes: usize,
    configuration_nodes: usize,
}

/// Returns the number of nodes in the objects that the commands search.
///
/// # Errors
/// An object is too large.
pub(super) fn of_objects(documents: &[Document], budget: &mut Budget) -> Result<usize, Diagnostic> {
    let mut total = 0;
    for object in documents.iter().flat_map(Document::objects) {
        let nodes = object.size() + nodes_in_texts("", object, 0, budget);
        if nodes > MAX_OBJECT_NODES {
            let message = format!("this object has more than {MAX_OBJECT_NODES} YAML nodes");
            let position = object.document.position(object.id);
            return Err(Diagnostic::new(TOO_LARGE, "", position, message));
        }
        if object.text(&["kind"]) != "CustomResourceDefinition" {
            total += nodes;
        }
    }
    Ok(total)
}

/// Spends and returns the nodes that the texts in the value of `key` can become. `depth` is the number of texts around that value.
fn nodes_in_texts(key: &str, value: NodeRef<'_>, depth: usize, budget: &mut Budget) -> usize {
    if let Some(text) = value.document.text(value.id) {
        let is_yaml = VALUES.contains(&key)
            || [INLINE, CONFIG_KEY, SETTINGS_KEY].contains(&key)
            || text.contains("configInline:");
        // The innermost Helm values can still have the configuration as a text.
        let is_read = is_yaml && depth <= MAX_NESTED_TEXTS;
        let document = is_read
            .then(|| Document::parse_text_within(text, budget).ok())
            .flatten();
        let root = document.as_ref().and_then(Document::root);
        return root.map_or(0, |root| {
            root.size() + nodes_in_texts("", root, depth + 1, budget)
        });
    }
    let mut nodes = 0;
    if PARAMETERS.contains(&key) {
        nodes = nodes_of_parameters(value);
        // The caller checks the budget at its end.
        let _ = budget.spend(Limit::Nodes, nodes);
    }
    for (key, value) in value.pairs().chain(value.items().map(|item| ("", item))) {
        nodes += nodes_in_texts(key, value, depth, budget);
    }
    nodes
}

/// In the syntax of `helm --set`, each dot, index or comma makes up to two nodes.
fn nodes_of_parameters(parameters: NodeRef<'_>) -> usize {
    let of_mapping = parameters
        .pairs()
        .map(|(name, value)| [name, value.text(&[])]);
    let of_list = parameters
        .items()
        .map(|item| [item.text(&["name"]), item.text(&["value"])]);
    of_mapping
        .chain(of_list)
        .flatten()
        .map(|text| 2 * text.matches(['.', '[', ',']).count())
        .sum()
}

impl Size {
    /// Spends the nodes of the objects that are kept as JSON. `nodes` is the result of [`of_objects`].
    pub(super) fn of(file: &File, nodes: usize, budget: &mut Budget) -> Result<Self, Limit> {
        let mut configuration_nodes = 0;
        let is_kept = |object: &NodeRef<'_>| {
            is_metallb_object(object)
                || object.text(&["apiVersion"]).starts_with("metallb.io/")
                || object.text(&["kind"]) == "Secret"
        };
        for size in file.objects().filter(is_kept).map(NodeRef::size) {
            budget.spend(Limit::ConfigurationNodes, size)?;
            configuration_nodes += size;
        }
        Ok(Self {
            nodes: nodes + file.text.len().div_ceil(BYTES_PER_NODE),
            configuration_nodes,
        })
    }

    /// Counts the file for one more overlay or alternative.
    pub(super) fn spend_again(&self, budget: &mut Budget) -> Result<(), Limit> {
        budget.spend(Limit::SharedNodes, self.nodes)?;
        budget.spend(Limit::ConfigurationNodes, self.configuration_nodes)
    }
}
