//! The Helm values that the load balancer's own release takes from other files or objects, as with `valuesFrom` or `valueFiles`.
//!
//! For `ferrolb check`, `plan` and `preflight`, [`resolve`] finds these values after all files have been read. [`super::releases`] then
//! merges them with the inline values of the release. The other commands follow no references.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ferrolb_compat::yaml::{Budget, Document, Limit, NodeRef, Position, Style};
use ferrolb_core::config::error::Diagnostic;

use super::chart::DECIDING_VALUES;
use super::releases::Part;
use super::repository::Group;
use super::tree::{Origin, Shape, Tree};
use super::{File, Input, Problem};

mod references;
mod resolver;

pub(super) use resolver::resolve;

/// The name of a file, and the line and the column of a node in it.
type Place = (String, usize, usize);

fn place(file: &File, position: Position) -> Place {
    (file.name.clone(), position.line, position.column)
}

fn position(node: NodeRef<'_>) -> Position {
    node.document.position(node.id)
}

/// What the references of the own releases in one [`Input`] lead to.
#[derive(Debug, Default)]
pub(super) struct ReferencedValues {
    /// By the place of [`Part::source`].
    releases: HashMap<Place, Layers>,
    /// The warnings about references whose values were not found, each with the name of its file.
    unread: Vec<(String, Diagnostic)>,
    /// The documents and objects that are merged into a release of any input. They are not read a second time by themselves.
    merged: Arc<HashSet<Place>>,
}

/// The referenced values of one release. Later ones override earlier ones.
#[derive(Debug, Default)]
pub(super) struct Layers {
    before_inline: Vec<Values>,
    after_inline: Vec<Values>,
    pub(super) unread: Vec<UnreadReference>,
}

/// A reference or a patch whose values were not read.
#[derive(Debug)]
pub struct UnreadReference {
    /// The field of the release or of the kustomization, such as `valuesFrom`.
    pub field: &'static str,
    /// The path of the value, if the reference sets only one.
    pub single_value: Option<String>,
}

impl UnreadReference {
    /// Whether the values may decide the pools or the settings.
    pub fn may_decide(&self) -> bool {
        self.single_value
            .as_ref()
            .is_none_or(|path| DECIDING_VALUES.iter().any(|value| path.contains(value)))
    }
}

/// Helm values that can be read: a whole file, or one key of a ConfigMap or Secret.
#[derive(Debug, Clone)]
struct Values {
    file: Arc<File>,
    embedded: Option<Arc<EmbeddedText>>,
}

#[derive(Debug)]
struct EmbeddedText {
    object: Position,
    position: Position,
    text: Arc<str>,
    style: Style,
}

impl Values {
    fn of_file(file: &Arc<File>) -> Option<Self> {
        let is_plain_yaml = file.syntax_error.is_none()
            && file.foreign.is_none()
            && !file.is_embedded
            && !file.is_kustomization();
        let values = Self {
            file: file.clone(),
            embedded: None,
        };
        (is_plain_yaml && values.are_readable()).then_some(values)
    }

    fn of_object(file: &Arc<File>, object: NodeRef<'_>, key: &str) -> Option<Self> {
        let string_data = object.get(&["stringData", key]);
        let node = string_data.or(object.get(&["data", key]))?;
        let Shape::Scalar(mut text, mut style) = Tree::read(file, node).shape else {
            return None;
        };
        if object.text(&["kind"]) == "Secret" && string_data.is_none() {
            // Kustomize breaks a long value into lines.
            let encoded: String = text.split_whitespace().collect();
            text = String::from_utf8(STANDARD.decode(encoded).ok()?)
                .ok()?
                .into();
            style = Style::DoubleQuoted;
        }
        let values = Self {
            file: file.clone(),
            embedded: Some(Arc::new(EmbeddedText {
                object: position(object),
                position: position(node),
                text,
                style,
            })),
        };
        values.are_readable().then_some(values)
    }

    /// Kubernetes objects are no values, and neither is what SOPS has encrypted.
    fn are_readable(&self) -> bool {
        self.documents().is_some_and(|documents| {
            documents.iter().all(|root| {
                matches!(root.shape, Shape::Mapping(_))
                    && ["kind", "sops"].iter().all(|key| root.get(key).is_none())
            })
        })
    }

    /// The YAML documents that are not empty. `None` after a syntax error.
    fn documents(&self) -> Option<Vec<Tree<'_>>> {
        let file = &*self.file;
        let mut documents: Vec<Tree<'_>> = match &self.embedded {
            Some(embedded) => {
                let position = embedded.position;
                let text = Shape::Scalar(embedded.text.clone(), embedded.style);
                vec![Origin { file, position }.tree(text).parse_text().ok()?]
            }
            None => file
                .documents
                .iter()
                .filter_map(Document::root)
                .map(|root| Tree::read(file, root))
                .collect(),
        };
        documents.retain(|root| !root.is_null());
        Some(documents)
    }

    /// The places of the top-level objects that hold these values.
    fn places(&self) -> Vec<Place> {
        match &self.embedded {
            Some(embedded) => vec![place(&self.file, embedded.object)],
            None => self
                .file
                .top_level_objects()
                .map(|root| place(&self.file, position(root)))
                .collect(),
        }
    }
}

impl Layers {
    /// Returns mappings that have all values of a release inline, in Helm's order. `inline` is the one that the release itself has.
    pub(super) fn around<'i>(
        &'i self,
        part: &Part<'i>,
        inline: Option<Tree<'i>>,
    ) -> impl Iterator<Item = Tree<'i>> + use<'i> {
        let origin = Origin {
            file: part.file,
            position: position(part.source),
        };
        let [before, after] = [&self.before_inline, &self.after_inline].map(|values| {
            let documents = values.iter().filter_map(Values::documents).flatten();
            let merged = origin.merge_all(documents);
            origin.mapping([("values", Some(merged))])
        });
        [Some(before), inline, Some(after)].into_iter().flatten()
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &File> {
        self.before_inline
            .iter()
            .chain(&self.after_inline)
            .map(|values| &*values.file)
    }
}

impl ReferencedValues {
    /// `None` if the part has neither references nor patches, or if they are not followed.
    pub(super) fn of(&self, part: &Part<'_>) -> Option<&Layers> {
        self.releases.get(&place(part.file, position(part.source)))
    }

    fn layers_mut(&mut self, part: &Part<'_>) -> &mut Layers {
        let source = place(part.file, position(part.source));
        self.releases.entry(source).or_default()
    }

    /// Whether a document or a top-level object holds values that are merged into a release.
    pub(super) fn is_merged(&self, file: &File, object: NodeRef<'_>) -> bool {
        !self.merged.is_empty() && self.merged.contains(&place(file, position(object)))
    }

    /// The files of the referenced values. They can belong to another input, or to none.
    pub(super) fn files(&self) -> impl Iterator<Item = &File> {
        self.releases.values().flat_map(Layers::files)
    }
}

impl Input {
    /// Reads one file, whose releases can refer to objects in the same file.
    ///
    /// # Errors
    /// The file cannot be read, is not text, or exceeds a limit.
    pub fn read_with_references(path: &Path) -> io::Result<Self> {
        let budget = &mut Budget::default();
        let mut groups = [Group::from(Self::read_within(
            path,
            &mut io::empty(),
            budget,
        )?)];
        // `preflight` copies the whole file as JSON.
        budget
            .spend(Limit::ConfigurationNodes, budget.used(Limit::Nodes))
            .and_then(|()| resolve(&mut groups, &[path.to_owned()], budget))
            .map_err(io::Error::other)?;
        let [group] = groups;
        Ok(group.input)
    }

    /// The warnings about values that the load balancer's own release refers to, and that were not read.
    pub fn unread_values(&self) -> impl Iterator<Item = Problem<'_>> {
        self.referenced
            .unread
            .iter()
            .map(|(file, warning)| (file.as_str(), warning.clone()))
    }
}
