//! Replaces the variables of Flux's `postBuild` to which a repository gives exactly one value.
//!
//! Which Flux Kustomization applies a file is not followed. A variable that differs between clusters, or that a Secret defines,
//! therefore stays in the file, and is reported as not checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use ferrolb_compat::yaml::{Budget, Document, Limit, NodeRef, Position};
use ferrolb_core::config::error::Diagnostic;
use regex::{Captures, Regex};

use crate::commands::shared::files::File;
use crate::commands::shared::files::formats::{has_configuration, regex};

const API_GROUP: &str = "kustomize.toolkit.fluxcd.io/";

/// These limits keep a file from growing by more than 10 MiB.
const MAX_VALUE: usize = 1024;
const MAX_SUBSTITUTIONS: usize = 10_000;

struct Definition {
    value: String,
    file: String,
}

/// The variables by name. `None`: the value is unknown, or there are several.
#[derive(Default)]
pub(super) struct Variables(BTreeMap<String, Option<Definition>>);

impl Variables {
    /// `manifests` yields the name and the text of each file. It is read twice, so that only one text is in memory at a time.
    pub(super) fn read(
        manifests: impl Iterator<Item = (String, String)> + Clone,
        budget: &mut Budget,
    ) -> Self {
        let mut variables = Self::default();
        let mut sources = BTreeSet::new();
        for (file, text) in manifests
            .clone()
            .filter(|(_, text)| text.contains(API_GROUP))
        {
            let documents = Document::parse_all_within(&text, budget).unwrap_or_default();
            let post_builds = documents
                .iter()
                .flat_map(Document::objects)
                .filter(|object| object.text(&["apiVersion"]).starts_with(API_GROUP))
                .filter_map(|object| object.get(&["spec", "postBuild"]));
            for post_build in post_builds {
                variables.define(post_build.get(&["substitute"]), &file, false);
                for source in post_build
                    .get(&["substituteFrom"])
                    .into_iter()
                    .flat_map(NodeRef::items)
                {
                    sources.insert(["kind", "name"].map(|field| source.text(&[field]).to_owned()));
                }
            }
        }
        let may_have_source = |text: &str| {
            sources
                .iter()
                .any(|source| source.iter().all(|word| text.contains(word)))
        };
        for (file, text) in manifests.filter(|(_, text)| may_have_source(text)) {
            let documents = Document::parse_all_within(&text, budget).unwrap_or_default();
            for object in documents.iter().flat_map(Document::objects) {
                let (kind, name) = (object.text(&["kind"]), object.text(&["metadata", "name"]));
                if sources.contains(&[kind, name].map(str::to_owned)) {
                    let is_secret = kind == "Secret" || object.get(&["sops"]).is_some();
                    for field in ["data", "stringData"] {
                        variables.define(object.get(&[field]), &file, is_secret);
                    }
                }
            }
        }
        variables
    }

    fn define(&mut self, mapping: Option<NodeRef<'_>>, file: &str, is_secret: bool) {
        /// `${NAME}`, `$NAME` or `{{ name }}`.
        static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| regex(r"\$\{?[A-Za-z_]|\{\{"));

        for (name, value) in mapping.into_iter().flat_map(NodeRef::pairs) {
            let value = value.text(&[]);
            // The file is a template from which the real definition is made.
            if !is_secret && PLACEHOLDER.is_match(value) {
                continue;
            }
            let known = self.0.entry(name.to_owned()).or_insert_with(|| {
                Some(Definition {
                    value: value.to_owned(),
                    file: file.to_owned(),
                })
            });
            // A line break would shift the positions of all later messages.
            known.take_if(|known| {
                is_secret || known.value != value || value.contains('\n') || value.len() > MAX_VALUE
            });
        }
    }

    /// The file with its variables replaced, or `None` if it has none that is known.
    pub(super) fn substitute(
        &self,
        file: &File,
        budget: &mut Budget,
    ) -> Result<Option<File>, Limit> {
        /// `${NAME}` or `${NAME:=default}`, and the quotes around it. `$${NAME}` is an escape sequence.
        static VARIABLE: LazyLock<Regex> =
            LazyLock::new(|| regex(r#"(["']?)(\$+)\{(\w+)(?::?[=-][^{}\n]*)?\}(["']?)"#));
        static DISABLED: LazyLock<Regex> =
            LazyLock::new(|| regex(r"kustomize\.toolkit\.fluxcd\.io/substitute\W+disabled"));

        if DISABLED.is_match(&file.text) {
            return Ok(None);
        }
        let mut origins = BTreeMap::new();
        let text = VARIABLE.replacen(&file.text, MAX_SUBSTITUTIONS, |found: &Captures<'_>| {
            let (whole, [opening, dollars, name, closing]) = found.extract();
            let Some(Some(Definition { value, file })) =
                self.0.get(name).filter(|_| dollars == "$")
            else {
                return whole.to_owned();
            };
            origins.insert(name.to_owned(), file);
            // Flux substitutes in the output of Kustomize, which has no needless quotes: `myASN: "${ASN}"` becomes a number.
            if opening == closing && (value.parse::<u64>().is_ok() || value.parse::<bool>().is_ok())
            {
                value.clone()
            } else {
                format!("{opening}{value}{closing}")
            }
        });
        if origins.is_empty() {
            return Ok(None);
        }
        let mut resolved = File::new(file.name.clone(), text.into_owned(), budget)?;
        resolved.is_incidental = file.is_incidental;
        if has_configuration(&file.text) {
            resolved
                .notes
                .extend(origins.into_iter().map(|(name, origin)| {
                    let message =
                        format!("the value of the Flux variable {name} comes from {origin}");
                    Diagnostic::new("flux-variable", "", Position::default(), message)
                }));
        }
        Ok(Some(resolved))
    }
}
