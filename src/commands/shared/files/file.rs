//! One file, parsed as YAML.

use std::collections::HashSet;
use std::path::Path;
use std::sync::{LazyLock, OnceLock};

use ferrolb_compat::names::CONFIG_KEY;
use ferrolb_compat::yaml::{Budget, Document, Limit, NodeRef, invisible};
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::view::SETTINGS_KEY;
use regex::Regex;

use super::chart::{self, INLINE, Publisher};
use super::disk::{is_kustomization, is_manifest};
use super::repeated_keys::{self, KUBECTL_USES_LAST, RepeatedKey};
use super::size::{self, Size};
use super::{SECTIONS, STDIN, formats, unchecked};

#[derive(Debug, Default)]
pub struct File {
    pub name: String,
    /// Of a file in another language, only the YAML in it.
    pub text: String,
    pub(super) documents: Vec<Document>,
    pub(super) syntax_error: Option<Diagnostic>,
    /// The warnings about nested keys in objects that are not the load balancer's configuration.
    pub(super) duplicate_keys: Vec<Diagnostic>,
    /// The top-level keys that the objects repeat.
    pub(super) repeated_keys: Vec<RepeatedKey>,
    /// Why the file or a part of it is not read, if it is a template or in another language.
    pub(super) foreign: Option<Diagnostic>,
    /// Whether the documents were taken out of a file in another language.
    pub(super) is_embedded: bool,
    /// Whether neither the file nor its folder has a configuration. Most of its objects belong to other applications.
    pub(super) is_incidental: bool,
    /// Whether the folder of the file is a Helm chart.
    pub(super) is_beside_chart: bool,
    /// Where the values of replaced variables come from.
    pub(super) notes: Vec<Diagnostic>,
    /// See [`File::publisher`].
    pub(super) publisher: OnceLock<Option<Publisher>>,
    pub(super) size: Size,
    line_starts: OnceLock<Vec<usize>>,
}

impl File {
    /// `name` is the path as the user has written it, or `<stdin>`.
    pub(super) fn new(name: String, text: String, budget: &mut Budget) -> Result<Self, Limit> {
        let mut file = Self::parse(name, text, budget)?;
        if (!file.is_yaml() || formats::is_terraform(&file.text))
            && let Some(embedded) = formats::embedded(&file.text, budget)
            && let inner = Self::parse(file.name.clone(), embedded.yaml, budget)?
            && inner.is_yaml()
        {
            let has_rest = embedded.has_rest;
            file = Self {
                foreign: has_rest.then(|| unchecked::code_outside_blocks(&file.text)),
                is_embedded: true,
                ..inner
            };
        }
        let is_meant_as_yaml = file.is_meant_as_yaml();
        if let Some(warning) = unchecked::foreign(&file.text, file.is_yaml(), is_meant_as_yaml) {
            (file.documents, file.syntax_error) = (Vec::new(), None);
            file.repeated_keys.clear();
            file.foreign = Some(warning);
        } else if !is_meant_as_yaml {
            file.syntax_error = None;
        }
        let chart = Path::new(&file.name).with_file_name("Chart.yaml");
        file.is_beside_chart = file.name != STDIN && chart.is_file();
        budget.check()?;
        Ok(file)
    }

    fn parse(name: String, text: String, budget: &mut Budget) -> Result<Self, Limit> {
        let mut syntax_error = None;
        let mut documents = Document::parse_all_within(&text, budget).unwrap_or_else(|error| {
            // MetalLB does not read more than the first document of the ConfigMap's text.
            let may_be_config = SECTIONS.iter().any(|section| text.contains(section));
            let first = may_be_config
                .then(|| Document::parse_within(&text, budget).ok())
                .flatten();
            let first = first.filter(|first| {
                let mut keys = first.root().into_iter().flat_map(NodeRef::pairs);
                keys.any(|(key, _)| SECTIONS.contains(&key))
            });
            if first.is_none() {
                syntax_error = Some(error);
            }
            first.into_iter().collect()
        });
        let nodes = size::of_objects(&documents, budget).unwrap_or_else(|error| {
            (documents, syntax_error) = (Vec::new(), Some(error));
            0
        });
        budget.check()?;
        if !text.is_ascii()
            && formats::has_configuration(&text)
            && let Some(error) = documents.iter().find_map(invisible::in_keys)
        {
            // The structure is not the one that the author sees, so all other messages would mislead.
            (documents, syntax_error) = (Vec::new(), Some(error));
        }
        let mut file = Self {
            name,
            text,
            syntax_error,
            ..Self::default()
        };
        for document in &mut documents {
            file.resolve_duplicate_keys(document);
        }
        file.documents = documents;
        file.size = Size::of(&file, nodes, budget)?;
        Ok(file)
    }

    /// Records the duplicate keys of a document, and keeps the values that kubectl would apply.
    fn resolve_duplicate_keys(&mut self, document: &mut Document) {
        let mut top_level = repeated_keys::find(document);
        // The text of a ConfigMap and Helm values have checks of their own.
        let Some(root) = document
            .root()
            .filter(|root| !root.text(&["kind"]).is_empty())
        else {
            return self.repeated_keys.extend(top_level);
        };
        let is_one_object = repeated_keys::second_kind(root).is_none();
        if let Some(duplicate) = document.duplicate_key() {
            // The top-level keys of a List's items are nested too.
            let is_same = |key: &RepeatedKey| key.diagnostic.position == duplicate.position;
            // In the configuration, a value that kubectl drops can be a whole pool.
            if document.mappings().any(is_configuration) {
                top_level.retain(|key| !is_same(key));
                self.syntax_error.get_or_insert(duplicate);
            } else if !top_level.iter().any(is_same) {
                self.duplicate_keys.push(duplicate.help(KUBECTL_USES_LAST));
            }
            document.remove_overridden_keys();
        }
        if is_one_object {
            document.remove_overridden_root_keys();
        }
        self.repeated_keys.extend(top_level);
    }

    /// Whether the text is valid YAML whose documents are mappings or lists. Most prose is a valid scalar.
    fn is_yaml(&self) -> bool {
        let is_collection =
            |root: NodeRef<'_>| root.pairs().next().is_some() || root.items().next().is_some();
        self.syntax_error.is_none()
            && self
                .documents
                .iter()
                .filter_map(Document::root)
                .any(is_collection)
    }

    /// Whether the name or the first line says that the file is YAML. Only then is a syntax error a mistake, and not another language.
    fn is_meant_as_yaml(&self) -> bool {
        static FIRST_LINE: LazyLock<Regex> = LazyLock::new(|| {
            formats::regex(r"^\s*(---|(apiVersion|kind|address-pools|peers|configInline):)")
        });
        let mut lines = formats::code_lines(&self.text).filter(|line| !line.trim().is_empty());
        self.name == STDIN
            || is_manifest(self.name.as_ref())
            || lines.next().is_some_and(|line| FIRST_LINE.is_match(line))
    }

    /// Whether this is a manifest in which Flux may replace variables.
    pub fn has_variables(&self) -> bool {
        is_manifest(self.name.as_ref()) && !self.is_embedded && self.text.contains("${")
    }

    /// Whether this is the `values.yaml` of a chart, which Helm reads as that chart's defaults.
    pub fn has_defaults_of_chart(&self) -> bool {
        self.is_beside_chart && Path::new(&self.name).ends_with("values.yaml")
    }

    /// Whether a document other than the first has keys of the load balancer's chart, or the key of this dependency. Helm 3 reads only the
    /// first document of a values file, and Helm 4 all of them.
    pub fn has_later_values(&self, dependency: Option<&str>) -> bool {
        let is_of_chart = |key| chart::has_value(key) || Some(key) == dependency;
        self.documents
            .iter()
            .skip(1)
            .filter_map(Document::root)
            .filter(|root| root.get(&["kind"]).is_none())
            .any(|root| root.pairs().any(|(key, _)| is_of_chart(key)))
    }

    pub(super) fn is_kustomization(&self) -> bool {
        is_kustomization(self.name.as_ref())
    }

    /// The line with this number, which starts at 1.
    pub(super) fn line(&self, number: usize) -> Option<&str> {
        let starts = self.line_starts.get_or_init(|| {
            let ends = self.text.match_indices('\n').map(|(offset, _)| offset + 1);
            std::iter::once(0).chain(ends).collect()
        });
        let start = *starts.get(number.checked_sub(1)?)?;
        let end = starts.get(number).copied().unwrap_or(self.text.len());
        Some(self.text[start..end].trim_end_matches(['\r', '\n']))
    }

    /// The documents, and the items of lists.
    pub(crate) fn top_level_objects(&self) -> impl Iterator<Item = NodeRef<'_>> {
        self.documents.iter().flat_map(Document::objects)
    }

    /// The top-level objects, and MetalLB's objects at any depth, as in an Ansible task or a chart's `extraObjects`.
    pub(crate) fn objects(&self) -> impl Iterator<Item = NodeRef<'_>> {
        let matters = |object: &NodeRef<'_>| {
            !self.is_incidental
                || object.text(&["spec", "type"]) == "LoadBalancer"
                    && object.text(&["kind"]) == "Service"
                || object.text(&["type"]) == "kubernetes.io/basic-auth"
        };
        let may_have_nested = self.text.contains("metallb.io/") || self.text.contains(SECTIONS[0]);
        let of_document = move |document| {
            let mut objects = Document::objects(document);
            if may_have_nested {
                let known = objects.iter().copied().chain(document.root());
                let known: HashSet<_> = known.map(|object| object.id).collect();
                objects.extend(
                    document
                        .mappings()
                        .filter(|node| !known.contains(&node.id))
                        .filter(is_metallb_object),
                );
            }
            objects
        };
        self.documents.iter().flat_map(of_document).filter(matters)
    }

    /// The number of nodes in the largest document.
    ///
    /// # Errors
    /// Why the file, or a part of it, was not parsed.
    pub fn largest_document(&self) -> Result<usize, &Diagnostic> {
        if let Some(cause) = self.syntax_error.as_ref().or(self.foreign.as_ref()) {
            return Err(cause);
        }
        let roots = self.documents.iter().filter_map(Document::root);
        Ok(roots.map(NodeRef::size).max().unwrap_or(0))
    }

    /// The lines of a template or of another file that was not parsed, without comments. Empty for a file of plain YAML.
    pub fn unparsed_lines(&self) -> impl Iterator<Item = &str> {
        let is_unparsed = self.syntax_error.is_some() || self.foreign.is_some();
        formats::code_lines(if is_unparsed { &self.text } else { "" })
    }

    /// Whether the file has Kubernetes objects, or may have some if there is a syntax error.
    pub fn has_objects(&self) -> bool {
        self.syntax_error.is_some()
            || self.foreign.is_some()
            || self
                .objects()
                .any(|object| !object.text(&["kind"]).is_empty())
    }
}

/// Whether a mapping is a custom resource, or holds the configuration or the settings.
pub(super) fn is_configuration(mapping: NodeRef<'_>) -> bool {
    is_metallb_object(&mapping)
        || mapping.pairs().any(|(key, value)| {
            [INLINE, SETTINGS_KEY].contains(&key) || value.text(&[]).contains(SECTIONS[0])
        })
}

pub(super) fn is_metallb_object(node: &NodeRef<'_>) -> bool {
    let is_ours = match node.text(&["kind"]) {
        "ConfigMap" => node.text(&["data", CONFIG_KEY]).contains(SECTIONS[0]),
        _ => node.text(&["apiVersion"]).starts_with("metallb.io/"),
    };
    // A reference to an object, such as an owner, has no `metadata`.
    is_ours && node.get(&["metadata"]).is_some()
}
