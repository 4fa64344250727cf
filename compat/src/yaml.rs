//! YAML as MetalLB 0.12 reads it (`gopkg.in/yaml.v2` 2.4 with `UnmarshalStrict`), with the line and column of every value.
//!
//! A [`Document`] is the tree of a text. Scalars keep their original text (`007`, `1.10`, `yes`), because their type
//! depends on the field, which only [`decode`] knows. Tags other than `!!str` are not supported.
//!
//! Malicious documents must not cause a panic or excessive work: what aliases multiply is limited, in size and in depth, and so is
//! the work of [`decode`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

pub use granit_parser::ScalarStyle as Style;
use serde_json::Value;

pub use self::budget::{Budget, Limit};
pub use self::diagnostic::{Diagnostic, Position};
use self::reader::Reader;
use self::resolve::{ScalarValue, resolve};

mod aliases;
mod budget;
pub mod comments;
pub mod decode;
mod diagnostic;
pub mod emit;
pub mod invisible;
mod reader;
pub mod resolve;
mod syntax_error;

#[cfg(test)]
mod tests;

/// The API server's limit for a ConfigMap.
pub const MAX_TEXT: usize = 1 << 20;

/// The code of the errors about a text that is over a limit.
pub const TOO_LARGE: &str = "too-large";

/// Kubernetes' limit for the length of a name.
const MAX_NAME: usize = 253;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeValue {
    Scalar(Box<str>, Style),
    Sequence(Vec<NodeId>),
    /// In the order of the text. Keys may repeat.
    Mapping(Vec<(NodeId, NodeId)>),
}

/// Index of a node in its [`Document`].
pub type NodeId = usize;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    pub position: Position,
    pub content: NodeValue,
    /// The collection that contains the node, not an alias of it.
    parent: Option<NodeId>,
    /// The node's index in its parent.
    index: Option<usize>,
}

/// The tree of one YAML document. An alias is another reference to the node with the anchor.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Document {
    nodes: Vec<Node>,
    root: Option<NodeId>,
    /// The start of a second document, which MetalLB ignores.
    pub next_document: Option<Position>,
}

impl Document {
    /// Reads the first document of a ConfigMap's text, like MetalLB.
    ///
    /// # Errors
    /// The text is too long or not valid YAML.
    pub fn parse(text: &str) -> Result<Self, Diagnostic> {
        Self::parse_text_within(text, &mut Budget::default())
    }

    /// Like [`Document::parse`], for a text inside a file whose bytes and aliases the budget has already counted.
    ///
    /// # Errors
    /// The text is too long or not valid YAML, or its nodes exceed the budget.
    pub fn parse_text_within(text: &str, budget: &mut Budget) -> Result<Self, Diagnostic> {
        let aliases = std::mem::take(&mut budget.aliases);
        let document =
            within_limit(text).and_then(|text| Self::read_first(Reader::new(text, budget)?));
        budget.aliases = aliases;
        document
    }

    /// Like [`Document::parse`], for a file that is read together with others.
    ///
    /// # Errors
    /// The text is too long or not valid YAML, or exceeds the budget.
    pub fn parse_within(text: &str, budget: &mut Budget) -> Result<Self, Diagnostic> {
        let aliases = budget.aliases;
        Reader::of_file(within_limit(text)?, budget)
            .and_then(Self::read_first)
            .inspect_err(|_| budget.aliases = aliases)
    }

    fn read_first(mut reader: Reader<'_>) -> Result<Self, Diagnostic> {
        let mut document = reader.next()?.unwrap_or_default();
        let aliases = reader.budget.aliases;
        document.next_document = match reader.next() {
            Ok(next) => next.and_then(|next| Some(next.node(next.root?)?.position)),
            Err(error) => Some(error.position),
        };
        // The second document is never expanded.
        reader.budget.aliases = aliases;
        Ok(document)
    }

    /// Reads all documents of a file with manifests.
    ///
    /// # Errors
    /// The text is not valid YAML, or exceeds a [`Limit`].
    pub fn parse_all(text: &str) -> Result<Vec<Self>, Diagnostic> {
        Self::parse_all_within(text, &mut Budget::default())
    }

    /// Like [`Document::parse_all`], for a file that is read together with others. The aliases of a rejected file do not count.
    ///
    /// # Errors
    /// The text is not valid YAML, or exceeds the budget.
    pub fn parse_all_within(text: &str, budget: &mut Budget) -> Result<Vec<Self>, Diagnostic> {
        let aliases = budget.aliases;
        Reader::of_file(text, budget)
            .and_then(Self::read_all)
            .inspect_err(|_| budget.aliases = aliases)
    }

    fn read_all(mut reader: Reader<'_>) -> Result<Vec<Self>, Diagnostic> {
        let mut documents = Vec::new();
        while let Some(mut document) = reader.next()? {
            let objects = document.objects().len().max(1);
            reader
                .budget
                .spend(Limit::Objects, objects)
                .map_err(|limit| limit.at(Position::default()))?;
            document.complete_typed_list();
            document.nodes.shrink_to_fit();
            documents.push(document);
        }
        Ok(documents)
    }

    /// Gives the items of a list such as `ConfigMapList` their `apiVersion` and `kind`, which the API server omits.
    fn complete_typed_list(&mut self) {
        let Some(root) = self.root().filter(|root| root.get(&["items"]).is_some()) else {
            return;
        };
        let kind = root.text(&["kind"]).strip_suffix("List");
        let Some(kind) = kind.filter(|kind| !kind.is_empty()) else {
            return;
        };
        // Kubernetes allows no longer names, and each item gets a copy.
        let fields = [("apiVersion", root.text(&["apiVersion"])), ("kind", kind)]
            .map(|(key, value)| (key, crate::shorten(value, MAX_NAME)));
        let items: Vec<NodeId> = self.objects().iter().map(|item| item.id).collect();
        for id in items {
            for (key, value) in &fields {
                let document = &*self;
                if (NodeRef { document, id }).get(&[key]).is_none() {
                    self.add_field(id, key, value);
                }
            }
        }
    }

    /// Appends a key and a text to a mapping. Both have the position of the mapping.
    fn add_field(&mut self, mapping: NodeId, key: &str, value: &str) {
        let (position, key_id) = (self.position(mapping), self.nodes.len());
        let NodeValue::Mapping(pairs) = &mut self.nodes[mapping].content else {
            return;
        };
        let index = Some(pairs.len());
        pairs.push((key_id, key_id + 1));
        self.nodes.extend([key, value].map(|text| Node {
            position,
            content: NodeValue::Scalar(text.into(), Style::DoubleQuoted),
            parent: Some(mapping),
            index,
        }));
    }

    /// Builds a document from its leaves up: adds a node whose children were added before. The last node is the root.
    pub fn push(&mut self, position: Position, content: NodeValue) -> NodeId {
        let id = self.nodes.len();
        let children: Vec<(usize, NodeId)> = match &content {
            NodeValue::Scalar(..) => Vec::new(),
            NodeValue::Sequence(items) => items.iter().copied().enumerate().collect(),
            NodeValue::Mapping(pairs) => (pairs.iter().enumerate())
                .flat_map(|(index, (key, value))| [(index, *key), (index, *value)])
                .collect(),
        };
        for (index, child) in children {
            if let Some(child) = self.nodes.get_mut(child) {
                (child.parent, child.index) = (Some(id), Some(index));
            }
        }
        self.nodes.push(Node {
            position,
            content,
            parent: None,
            index: None,
        });
        self.root = Some(id);
        id
    }

    /// `None` for an empty document.
    pub fn root(&self) -> Option<NodeRef<'_>> {
        let document = self;
        self.root.map(|id| NodeRef { document, id })
    }

    /// The Kubernetes objects in the document, also those of a List from `kubectl get -o yaml`.
    pub fn objects(&self) -> Vec<NodeRef<'_>> {
        let Some(root) = self.root() else {
            return Vec::new();
        };
        match root.get(&["items"]) {
            Some(items) if root.text(&["kind"]).ends_with("List") => items.items().collect(),
            _ => vec![root],
        }
    }

    /// A duplicate key in a mapping below the root.
    pub fn duplicate_key(&self) -> Option<Diagnostic> {
        self.mappings()
            .filter(|mapping| Some(mapping.id) != self.root)
            .find_map(|mapping| mapping.duplicate_key(|_| true))
    }

    /// Keeps only the last value of each duplicate key below the root, as `kubectl apply` does.
    pub fn remove_overridden_keys(&mut self) {
        for id in 0..self.nodes.len() {
            if Some(id) != self.root {
                self.keep_last_values(id);
            }
        }
    }

    /// Like [`Document::remove_overridden_keys`], for the keys of the root.
    pub fn remove_overridden_root_keys(&mut self) {
        if let Some(root) = self.root {
            self.keep_last_values(root);
        }
    }

    fn keep_last_values(&mut self, id: NodeId) {
        let NodeValue::Mapping(pairs) = &self.nodes[id].content else {
            return;
        };
        let mut later = BTreeSet::new();
        let mut kept: Vec<(NodeId, NodeId)> = pairs
            .iter()
            .rev()
            .filter(|(key, _)| self.text(*key).is_none_or(|text| later.insert(text)))
            .copied()
            .collect();
        kept.reverse();
        // Backwards, so that a node gets the index of its anchor, and not that of an alias.
        for (index, &(key, value)) in kept.iter().enumerate().rev() {
            for child in [key, value] {
                if self.nodes[child].parent == Some(id) {
                    self.nodes[child].index = Some(index);
                }
            }
        }
        self.nodes[id].content = NodeValue::Mapping(kept);
    }

    /// All mappings at any depth.
    pub fn mappings(&self) -> impl Iterator<Item = NodeRef<'_>> {
        let document = self;
        let nodes = self.nodes.iter().zip(0..);
        let nodes = nodes.filter(|(node, _)| matches!(node.content, NodeValue::Mapping(_)));
        nodes.map(move |(_, id)| NodeRef { document, id })
    }

    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(id)
    }

    fn content(&self, id: NodeId) -> Option<&NodeValue> {
        Some(&self.node(id)?.content)
    }

    /// The text of a scalar.
    pub fn text(&self, id: NodeId) -> Option<&str> {
        match self.content(id)? {
            NodeValue::Scalar(text, _) => Some(text),
            NodeValue::Sequence(_) | NodeValue::Mapping(_) => None,
        }
    }

    pub fn position(&self, id: NodeId) -> Position {
        self.node(id).map(|node| node.position).unwrap_or_default()
    }

    /// The path from a node to one below it, such as `address-pools[1].protocol`.
    pub fn path(&self, from: NodeId, to: NodeId) -> String {
        let parent = |id: &NodeId| self.node(*id)?.parent;
        let nodes = std::iter::successors(Some(to), parent).take_while(|id| *id != from);
        let nodes: Vec<NodeId> = nodes.collect();
        let mut path = String::new();
        for id in nodes.into_iter().rev() {
            let index = self
                .node(id)
                .and_then(|entry| entry.index)
                .unwrap_or_default();
            match parent(&id).and_then(|parent| self.content(parent)) {
                Some(NodeValue::Sequence(_)) => {
                    // Writing to a String cannot fail.
                    let _ = write!(path, "[{index}]");
                }
                Some(NodeValue::Mapping(pairs)) => {
                    let key = pairs.get(index).and_then(|(key, _)| self.text(*key));
                    decode::push_key(&mut path, key.unwrap_or_default());
                }
                _ => {}
            }
        }
        path
    }

    fn add(&mut self, value: &Value, parent: Option<NodeId>, index: Option<usize>) -> NodeId {
        let id = self.nodes.len();
        self.nodes.push(Node {
            position: Position::default(),
            content: NodeValue::Sequence(Vec::new()),
            parent,
            index,
        });
        self.nodes[id].content = match value {
            Value::Object(fields) => {
                let pairs = fields.iter().enumerate().map(|(index, (key, value))| {
                    let key = self.add(&Value::from(key.as_str()), Some(id), Some(index));
                    (key, self.add(value, Some(id), Some(index)))
                });
                NodeValue::Mapping(pairs.collect())
            }
            Value::Array(items) => {
                let items = items.iter().enumerate();
                let items = items.map(|(index, item)| self.add(item, Some(id), Some(index)));
                NodeValue::Sequence(items.collect())
            }
            Value::String(text) => NodeValue::Scalar(text.as_str().into(), Style::DoubleQuoted),
            other => NodeValue::Scalar(other.to_string().into(), Style::Plain),
        };
        id
    }
}

fn within_limit(text: &str) -> Result<&str, Diagnostic> {
    if text.len() > MAX_TEXT {
        let message = format!("the text has {} bytes, the limit is {MAX_TEXT}", text.len());
        return Err(Diagnostic::new(TOO_LARGE, "", Position::default(), message));
    }
    Ok(text)
}

impl From<&Value> for Document {
    fn from(value: &Value) -> Self {
        let mut document = Self::default();
        document.root = Some(document.add(value, None, None));
        document
    }
}

/// A node with its document, such as a Kubernetes object.
#[derive(Debug, Clone, Copy)]
pub struct NodeRef<'d> {
    pub document: &'d Document,
    pub id: NodeId,
}

impl<'d> NodeRef<'d> {
    /// The value below these keys.
    pub fn get(self, keys: &[&str]) -> Option<Self> {
        keys.iter().try_fold(self, |node, key| {
            let (_, value) = node.pairs().find(|(name, _)| name == key)?;
            Some(value)
        })
    }

    /// The text below these keys, or an empty one. `~` and `null` are empty as well.
    pub fn text(self, keys: &[&str]) -> &'d str {
        let value = self.get(keys);
        match value.and_then(|value| self.document.content(value.id)) {
            Some(NodeValue::Scalar(text, style))
                if *style != Style::Plain || resolve(text) != ScalarValue::Null =>
            {
                text
            }
            _ => "",
        }
    }

    /// The keys and values of a mapping.
    pub fn pairs(self) -> impl Iterator<Item = (&'d str, Self)> {
        let pairs = match self.document.content(self.id) {
            Some(NodeValue::Mapping(pairs)) => pairs.as_slice(),
            _ => &[],
        };
        let text = move |id| self.document.text(id).unwrap_or_default();
        pairs
            .iter()
            .map(move |(key, value)| (text(*key), Self { id: *value, ..self }))
    }

    /// The first key that this mapping repeats, among those that `is_read` selects.
    pub fn duplicate_key(self, is_read: impl Fn(&str) -> bool) -> Option<Diagnostic> {
        let Some(NodeValue::Mapping(pairs)) = self.document.content(self.id) else {
            return None;
        };
        let mut known = BTreeMap::new();
        pairs.iter().find_map(|(key, _)| {
            let text = self.document.text(*key).filter(|text| is_read(text))?;
            let position = self.document.position(*key);
            let first_line = known.insert(text, position.line)?;
            Some(Diagnostic::duplicate_key(text, position, first_line))
        })
    }

    /// The number of keys, values and collections in a copy of this node, in which each alias is replaced by its value.
    pub fn size(self) -> usize {
        let size = |id: &NodeId| Self { id: *id, ..self }.size();
        1 + match self.document.content(self.id) {
            Some(NodeValue::Sequence(items)) => items.iter().map(size).sum(),
            Some(NodeValue::Mapping(pairs)) => pairs
                .iter()
                .map(|(key, value)| size(key) + size(value))
                .sum(),
            Some(NodeValue::Scalar(..)) | None => 0,
        }
    }

    /// The items of a list.
    pub fn items(self) -> impl Iterator<Item = Self> {
        let items = match self.document.content(self.id) {
            Some(NodeValue::Sequence(items)) => items.as_slice(),
            _ => &[],
        };
        items.iter().map(move |id| Self { id: *id, ..self })
    }
}
