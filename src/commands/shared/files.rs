//! Finds the configuration in files, in every form in which people keep it: the ConfigMap or its text, Helm values, also inside the
//! objects of GitOps tools, Kubespray's variables, and custom resources.
//! This list is closed: for any other form, `unchecked` advises to check the rendered output.
//!
//! `ferrolb check`, `plan`, `migrate` and `standalone` read an [`Input`], or the inputs of a [`repository`], and then ask for its [`Contents`].
//! `plan` and `preflight` also ask for each [`Release`], and `plan` for all [`HelmValues`].

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use ferrolb_compat::yaml::resolve::{ScalarValue, resolve};
use ferrolb_compat::yaml::{Budget, NodeRef, NodeValue, Style, TOO_LARGE};
use ferrolb_core::config::error::Diagnostic;
use serde_json::Value;

mod causes;
mod chart;
pub(crate) mod choice;
mod config_map;
mod contents;
mod disk;
mod file;
mod formats;
mod helm;
mod helm_values;
mod kinds;
mod kubespray;
mod named_paths;
mod referenced_values;
mod releases;
mod repeated_keys;
pub mod repository;
mod requests;
mod schemas;
mod separate_settings;
mod services;
mod size;
mod source;
#[cfg(test)]
mod tests;
mod tree;
mod unchecked;
mod unknown_values;
mod unlisted;
mod usage;
mod value_fields;

pub use causes::Causes;
pub use chart::{HELM_USES_LAST, default_value, is_for_all_charts, is_for_anchors};
pub use contents::{Contents, NO_CONFIG};
pub(crate) use disk::{SIZE_LIMIT, manifests, read_text};
pub use file::File;
pub use helm_values::{Destination, HelmValues, Holder, KEYS_OF_OTHER_FILES, helm_value};
pub use named_paths::NamedPaths;
use referenced_values::ReferencedValues;
pub use referenced_values::UnreadReference;
pub use releases::{
    Chart, FluxObjects, OWN_CHARTS, Release, Tool, is_own_chart, may_have_own_source, own_chart_at,
};
pub use repeated_keys::Role;
pub use requests::IpRequest;
pub use services::{FoundService, ServiceManifest, Services};
pub use source::{Checked, Origin, Source};
pub use unchecked::{
    EDITED_FLUX_VARIABLES, FLUX_BUILD, NOT_CHECKED, PIPE_TO_CHECK, SHOW_ONLY_POOLS,
    advice_for_path, advice_for_plan,
};
pub use unlisted::Unlisted;
pub use usage::{Reach, UpperKustomizations, Usage, Usages};

/// The configuration's own fields.
const SECTIONS: [&str; 4] = ["address-pools", "peers", "bgp-communities", "bfd-profiles"];
/// Written by `kubectl apply`: the object as text.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const STDIN: &str = "<stdin>";

/// One file, or several that belong together.
#[derive(Debug)]
pub struct Input {
    /// The path, or `<stdin>`.
    pub name: String,
    files: Vec<Arc<File>>,
    pub is_folder: bool,
    /// The names of the ConfigMaps that workloads or Helm values select, also in files around this input.
    selected: Arc<BTreeSet<String>>,
    referenced: ReferencedValues,
}

/// An error or a warning, and the name of its file.
pub type Problem<'i> = (&'i str, Diagnostic);

impl Input {
    /// Reads a file, the manifests in a folder without its subfolders, or standard input (`-`).
    ///
    /// # Errors
    /// A file cannot be read or is not text, or the files exceed a limit.
    pub fn read(path: &Path, stdin: &mut dyn Read) -> io::Result<Self> {
        Self::read_within(path, stdin, &mut Budget::default())
    }

    /// Like [`Input::read`], for one of several inputs that share the limits.
    fn read_within(path: &Path, stdin: &mut dyn Read, budget: &mut Budget) -> io::Result<Self> {
        let is_folder = path.is_dir();
        let name = match path.to_str() {
            Some("-") => STDIN.to_owned(),
            _ => path.display().to_string(),
        };
        let mut read = |path: &Path, name: &str| -> io::Result<Arc<File>> {
            let text = match name {
                STDIN => read_text(stdin, SIZE_LIMIT),
                _ => read_text(&mut fs::File::open(path)?, SIZE_LIMIT),
            };
            let file = File::new(name.to_owned(), text?, budget);
            file.map(Arc::new).map_err(io::Error::other)
        };
        let files: Vec<Arc<File>> = if is_folder {
            let files = manifests(path)?.into_iter().map(|path| {
                let name = path.display().to_string();
                let file = read(&path, &name);
                file.map_err(|error| io::Error::other(format!("{name}: {error}")))
            });
            files.collect::<io::Result<_>>()?
        } else {
            vec![read(path, &name)?]
        };
        let mut selected: BTreeSet<String> = files
            .iter()
            .flat_map(|file| config_map::selected_names(&file.text))
            .collect();
        if path.is_file() && files.iter().any(|file| config_map::has_other_name(file)) {
            let neighbours = disk::texts_beside(path);
            selected.extend(neighbours.flat_map(|text| config_map::selected_names(&text)));
        }
        Ok(Self {
            name,
            files,
            is_folder,
            selected: Arc::new(selected),
            referenced: ReferencedValues::default(),
        })
    }

    /// The Kubernetes objects in all files, and documents that are something else.
    pub fn objects(&self) -> impl Iterator<Item = (&File, NodeRef<'_>)> {
        self.files()
            .flat_map(|file| file.objects().map(move |object| (file, object)))
    }

    pub fn files(&self) -> impl Iterator<Item = &File> {
        self.files.iter().map(Arc::as_ref)
    }

    /// Remarks on how the files were read. They are neither errors nor warnings.
    pub fn notes(&self) -> impl Iterator<Item = Problem<'_>> {
        self.files()
            .flat_map(|file| file.notes.iter().map(|note| (&*file.name, note.clone())))
    }

    /// # Errors
    /// A file that matters is not valid YAML.
    pub fn ensure_yaml(&self) -> Result<(), Vec<String>> {
        let foreign = self
            .files()
            .filter(|_| !self.is_folder)
            .filter_map(|file| Some((&*file.name, file.foreign.clone()?)));
        let errors = self.messages(self.syntax_errors().chain(foreign));
        if errors.is_empty() {
            Ok(())
        } else {
            Err(errors)
        }
    }

    /// The warnings about nested keys that occur twice in an object other than the configuration.
    pub fn duplicate_keys(&self) -> impl Iterator<Item = Problem<'_>> {
        self.files()
            .filter(|file| !file.duplicate_keys.is_empty() && self.has_relevant_syntax(file))
            .flat_map(|file| {
                file.duplicate_keys
                    .iter()
                    .map(|warning| (&*file.name, warning.clone()))
            })
    }

    fn syntax_errors(&self) -> impl Iterator<Item = Problem<'_>> {
        self.files()
            .filter(|file| file.syntax_error.is_some() && self.has_relevant_syntax(file))
            .filter_map(|file| Some((&*file.name, file.syntax_error.clone()?)))
    }

    /// In a folder, a file that is not valid YAML can be a template for something else.
    fn has_relevant_syntax(&self, file: &File) -> bool {
        let is_too_large = |error: &Diagnostic| error.code == TOO_LARGE;
        !self.is_folder
            || file.syntax_error.as_ref().is_some_and(is_too_large)
                && formats::is_related(&file.text)
            || formats::has_configuration(&file.text)
            || !file.is_incidental && file.text.contains("metallb") && !file.text.contains("{{")
    }

    /// The errors as texts, for commands that cannot go on after one.
    pub fn messages<'i>(&self, errors: impl IntoIterator<Item = Problem<'i>>) -> Vec<String> {
        let mut causes = Causes::new(self);
        errors
            .into_iter()
            .filter_map(|(file, error)| Some(format!("{file}: {}", causes.explain(file, error)?)))
            .collect()
    }
}

/// Whether a value is null, or an empty text, list or mapping.
pub(crate) fn is_empty(value: NodeRef<'_>) -> bool {
    value.text(&[]).is_empty() && value.items().next().is_none() && value.pairs().next().is_none()
}

/// Whether a text has a variable or a template, which a tool replaces before the cluster gets the text.
pub(crate) fn has_variable(text: &str) -> bool {
    text.contains('$') || text.contains("{{")
}

fn is_null(node: NodeRef<'_>) -> bool {
    node.document.text(node.id).is_some() && to_value(node).is_null()
}

/// The JSON value that Kubernetes and Helm read.
pub(crate) fn to_value(node: NodeRef<'_>) -> Value {
    match node.document.node(node.id).map(|node| &node.content) {
        Some(NodeValue::Scalar(text, Style::Plain)) => match resolve(text) {
            ScalarValue::Null => Value::Null,
            ScalarValue::Bool(value) => value.into(),
            ScalarValue::Number(_) if text.contains('.') => text
                .parse::<f64>()
                .map_or_else(|_| (&**text).into(), Value::from),
            ScalarValue::Number(number) => match i64::try_from(number) {
                Ok(number) => number.into(),
                Err(_) => (&**text).into(),
            },
            ScalarValue::Text => (&**text).into(),
        },
        Some(NodeValue::Scalar(text, _)) => (&**text).into(),
        Some(NodeValue::Sequence(_)) => node.items().map(to_value).collect(),
        _ => node
            .pairs()
            .map(|(key, value)| (key.to_owned(), to_value(value)))
            .collect(),
    }
}
