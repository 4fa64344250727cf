//! Finds the configuration in files, in every form in which people keep it: the ConfigMap or its text, Helm values, also inside the
//! objects of GitOps tools, and custom resources.

use std::collections::HashSet;
use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use ferrolb_compat::names::{CONFIG_KEY, DEFAULT_CONFIG_MAP};
use ferrolb_compat::yaml::decode::similar;
use ferrolb_compat::yaml::resolve::{ScalarValue, resolve};
use ferrolb_compat::yaml::{Content, Document, NodeRef, Position, Style};
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::view::{RESOURCE_KINDS, SETTINGS_KEY};
use serde_json::Value;

mod chart;
mod files;
mod formats;
pub mod repository;
mod source;
#[cfg(test)]
mod tests;

pub use chart::unknown_values;
use files::{SIZE_LIMIT, is_manifest, manifests, read_text};
pub use formats::NOT_CHECKED;
use source::Form;
pub use source::Source;

/// The configuration's own fields.
const SECTIONS: [&str; 4] = ["address-pools", "peers", "bgp-communities", "bfd-profiles"];
/// The Helm value that holds the configuration.
const INLINE: &str = "configInline";
/// The kinds of `metallb.io` that are not configuration: the status resources, and the resource of MetalLB's operator.
const OTHER_KINDS: [&str; 4] = [
    "ConfigurationState",
    "ServiceBGPStatus",
    "ServiceL2Status",
    "MetalLB",
];
/// Written by `kubectl apply`: the object as text.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// One file, or several that belong together.
#[derive(Debug)]
pub struct Input {
    /// The path, or `<stdin>`.
    pub name: String,
    files: Vec<Arc<File>>,
    pub is_folder: bool,
}

#[derive(Debug)]
pub struct File {
    pub name: String,
    pub text: String,
    documents: Vec<Document>,
    syntax_error: Option<Diagnostic>,
    /// Why the file has no documents, if it is a template or in another language.
    foreign: Option<Diagnostic>,
    /// Whether the file has no configuration, and was only found in a subfolder. Most of its objects belong to other applications.
    pub is_incidental: bool,
}

/// An error that prevents a configuration from being found, and the name of its file.
pub type Problem<'i> = (&'i str, Diagnostic);

impl Input {
    /// Reads a file, the manifests in a folder without its subfolders, or standard input (`-`).
    ///
    /// # Errors
    /// A file cannot be read, or is not text.
    pub fn read(path: &Path, stdin: &mut dyn Read) -> io::Result<Self> {
        let mut left = SIZE_LIMIT;
        let is_folder = path.is_dir();
        let name = match path.to_str() {
            Some("-") => "<stdin>".to_owned(),
            _ => path.display().to_string(),
        };
        let mut read = |path: &Path, name: &str| -> io::Result<Arc<File>> {
            let text = match name {
                "<stdin>" => read_text(stdin, &mut left),
                _ => read_text(&mut fs::File::open(path)?, &mut left),
            };
            Ok(Arc::new(File::new(name.to_owned(), text?)))
        };
        let files = if is_folder {
            let files = manifests(path)?.into_iter().map(|path| {
                let name = path.display().to_string();
                let file = read(&path, &name);
                file.map_err(|error| io::Error::other(format!("{name}: {error}")))
            });
            files.collect::<io::Result<_>>()?
        } else {
            vec![read(path, &name)?]
        };
        Ok(Self {
            name,
            files,
            is_folder,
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

    /// Finds the configurations, and errors in what looks like one.
    pub fn sources(&self) -> (Vec<Source<'_>>, Vec<Problem<'_>>) {
        let mut sources = Vec::new();
        let mut problems: Vec<_> = self.syntax_errors().collect();
        let (mut resources, mut settings) = (Vec::new(), None);
        let mut config_maps = HashSet::new();
        for (file, object) in self.objects() {
            let kind = object.text(&["kind"]);
            problems.extend(check_object(object).map(|error| (&*file.name, error)));
            let is_resource = object.text(&["apiVersion"]).starts_with("metallb.io/");
            if kind == "Secret" || is_resource && RESOURCE_KINDS.contains(&kind) {
                resources.push((file, object));
            } else if kind == "ConfigMap" {
                let name = object.text(&["metadata", "name"]);
                match self.config_map(file, object) {
                    Ok(Some(source)) if !config_maps.insert((source.namespace, name)) => {
                        let position = object.document.position(object.id);
                        let message = format!("duplicate definition of ConfigMap {name:?}");
                        let error = Diagnostic::new("duplicate-resource", "", position, message);
                        problems.push((&file.name, error.help("remove one")));
                    }
                    Ok(Some(source)) => sources.push(source),
                    Ok(None) => {
                        let found = object.get(&["data", SETTINGS_KEY]);
                        settings = settings.or(found.map(|node| (file, node)));
                    }
                    Err(errors) => {
                        problems.extend(errors.into_iter().map(|error| (&*file.name, error)));
                    }
                }
            } else if kind.is_empty()
                && object.pairs().any(|(key, _)| SECTIONS.contains(&key))
                // MetalLB uses only the first document.
                && sources.last().is_none_or(|last: &Source<'_>| last.name != file.name)
            {
                sources.push(file.source("", Form::Text(&file.text)));
            }
        }
        let mut empty_values = None;
        for file in self
            .files()
            .filter(|file| !file.is_incidental && file.text.contains(INLINE))
        {
            for values in file.documents.iter().flat_map(Document::mappings) {
                for (key, value) in values.pairs() {
                    if key == INLINE && value.pairs().next().is_some() {
                        sources.push(file.source("", Form::Values(values)));
                    } else if key == INLINE {
                        empty_values = Some(file.source("", Form::Values(values)));
                    } else if key != LAST_APPLIED && value.text(&[]).contains("configInline:") {
                        sources.push(file.source("", Form::ValuesText(file, value)));
                    }
                }
            }
        }
        if let Some(namespace) = namespace_of(&resources) {
            // Controller and speaker do not read Secrets of other namespaces.
            resources.retain(|(_, object)| {
                let other = object.text(&["metadata", "namespace"]);
                object.text(&["kind"]) != "Secret"
                    || namespace.is_empty()
                    || [namespace, ""].contains(&other)
            });
            sources.push(Source {
                name: &self.name,
                namespace,
                form: Form::Resources(resources, settings),
            });
        }
        if sources.is_empty() && problems.is_empty() && !self.is_folder {
            // A failed export leaves an empty file.
            let is_text = |file: &&File| {
                file.skipped().is_empty() && !file.has_objects() && !file.text.trim().is_empty()
            };
            let file = self.files().next().filter(is_text);
            let file = file.filter(|_| self.chart_values().next().is_none());
            // Fall back to reading the file as configuration text, so that the error for a misspelt field names that field.
            let text = || Some(file?.source("", Form::Text(&file?.text)));
            sources.extend(empty_values.or_else(text));
        }
        (sources, problems)
    }

    /// All objects of a kind, and the objects that have no kind.
    ///
    /// # Errors
    /// A file is not valid YAML.
    pub fn values(&self, kind: &str) -> Result<Vec<Value>, Vec<String>> {
        let errors = messages(self.syntax_errors().chain(self.skipped()));
        if !errors.is_empty() {
            return Err(errors);
        }
        let objects = self.objects();
        let objects = objects.filter(|(_, object)| [kind, ""].contains(&object.text(&["kind"])));
        Ok(objects.map(|(_, object)| to_value(object)).collect())
    }

    /// Warnings about input that looks like a configuration but is not read.
    pub fn skipped(&self) -> impl Iterator<Item = Problem<'_>> {
        self.files().flat_map(|file| {
            file.skipped()
                .into_iter()
                .map(|warning| (&*file.name, warning))
        })
    }

    fn syntax_errors(&self) -> impl Iterator<Item = Problem<'_>> {
        // In a folder, a file with a syntax error can be a template for something else.
        let is_relevant = |file: &&File| {
            let mut words = ["address-pools", "metallb"].iter();
            !file.is_incidental && (!self.is_folder || words.any(|word| file.text.contains(word)))
        };
        let files = self.files().filter(is_relevant);
        files.filter_map(|file| Some((&*file.name, file.syntax_error.clone()?)))
    }

    /// The only configuration in one of the formats, if there is one. A ConfigMap has precedence over Helm values.
    ///
    /// # Errors
    /// There are several, or an error prevents one from being found.
    pub fn source(&self, is_resources: bool) -> Result<Option<Source<'_>>, Vec<String>> {
        let (mut sources, mut problems) = self.sources();
        // A conversion of half a configuration would lose the rest.
        problems.extend(self.skipped());
        if !problems.is_empty() {
            return Err(messages(problems));
        }
        sources.retain(|source| source.is_resources() == is_resources);
        let is_config_map = |source: &Source<'_>| matches!(source.form, Form::ConfigMap(..));
        if sources.iter().any(is_config_map) {
            sources.retain(is_config_map);
        }
        match (sources.pop(), sources.first()) {
            (Some(source), Some(other)) => Err(vec![format!(
                "found configurations in {} and {} (remove all but one) [several-configurations]",
                other.name, source.name
            )]),
            (source, _) => Ok(source),
        }
    }

    /// Finds the configuration in a ConfigMap, which can belong to another application.
    fn config_map<'i>(
        &self,
        file: &'i File,
        object: NodeRef<'i>,
    ) -> Result<Option<Source<'i>>, Vec<Diagnostic>> {
        let name = object.text(&["metadata", "name"]);
        let mentions = |value: NodeRef<'_>| value.text(&[]).contains("address-pools");
        let data = || object.get(&["data"]).into_iter().flat_map(NodeRef::pairs);
        let is_pools = |key: &str| key == SECTIONS[0];
        let is_config = |(key, value)| is_pools(key) || key == CONFIG_KEY && mentions(value);
        let is_ours = !self.is_folder
            || name == DEFAULT_CONFIG_MAP
            || object.pairs().chain(data()).any(is_config);
        if is_ours {
            let outside = object.pairs();
            let outside = outside.filter(|(key, _)| *key == CONFIG_KEY || SECTIONS.contains(key));
            let inside = data().filter(|(key, value)| is_pools(key) || !is_text(*value));
            let errors = outside.chain(inside).map(|field| misplaced(object, field));
            let errors: Vec<_> = errors.collect();
            if !errors.is_empty() {
                return Err(errors);
            }
        }
        if object.get(&["data", CONFIG_KEY]).is_some() {
            let namespace = object.text(&["metadata", "namespace"]);
            let source = || file.source(namespace, Form::ConfigMap(file, object));
            return Ok(is_ours.then(source));
        }
        let has_values = |value: NodeRef<'_>| value.text(&[]).contains(INLINE);
        let found = data().find(|(_, value)| mentions(*value) && !has_values(*value));
        let Some((key, value)) = found else {
            return Ok(None);
        };
        let message = format!("ConfigMap {name} has the key {key:?}, not {CONFIG_KEY:?}");
        let help = if is_name(key) {
            format!("rename it, as with `--from-file={CONFIG_KEY}={key}`")
        } else {
            "rename it".to_owned()
        };
        Err(vec![not_read(object, value, message, help)])
    }
}

/// A value of a ConfigMap that Kubernetes rejects or that FerroLB does not read, often because the configuration has lost its indentation.
fn misplaced(object: NodeRef<'_>, (key, value): (&str, NodeRef<'_>)) -> Diagnostic {
    if SECTIONS.contains(&key) {
        let message = format!("{key:?} must be a part of the text `{CONFIG_KEY}`");
        let help = format!("indent it below `{CONFIG_KEY}: |`");
        return not_read(object, value, message, help);
    }
    let help = match to_value(value) {
        Value::Null | Value::String(_) => "indent it below `data:`".to_owned(),
        Value::Array(_) | Value::Object(_) => format!("write `{key}: |`"),
        Value::Bool(_) | Value::Number(_) => "write it in quotes".to_owned(),
    };
    let message = format!("{key:?} must be text below `data`");
    not_read(object, value, message, help)
}

fn not_read(object: NodeRef<'_>, node: NodeRef<'_>, message: String, help: String) -> Diagnostic {
    let path = object.document.path(object.id, node.id);
    let position = object.document.position(node.id);
    Diagnostic::new("not-read", path, position, message).help(help)
}

/// Whether Kubernetes accepts the node as a value of `data`.
fn is_text(value: NodeRef<'_>) -> bool {
    matches!(to_value(value), Value::Null | Value::String(_))
}

/// Whether Kubernetes accepts the text as a name or a key. Anything else must not get into a command to copy.
fn is_name(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
}

fn messages<'i>(problems: impl IntoIterator<Item = Problem<'i>>) -> Vec<String> {
    let problems = problems.into_iter();
    let message = |(file, error)| format!("{file}: {error}");
    problems.map(message).collect()
}

/// Checks what Kubernetes needs in every object.
fn check_object(object: NodeRef<'_>) -> Option<Diagnostic> {
    let error = |code, key: &str, node: NodeRef<'_>, message: String, help: &str| {
        let position = object.document.position(node.id);
        Some(Diagnostic::new(code, key, position, message).help(help))
    };
    let mut kinds = object.pairs().filter(|(key, _)| *key == "kind").skip(1);
    if let Some((key, node)) = kinds.next() {
        let message = "field \"kind\" is set twice".to_owned();
        let help = "add `---` between the objects";
        return error("duplicate-field", key, node, message, help);
    }
    let (kind, version) = (object.get(&["kind"])?, object.text(&["apiVersion"]));
    if object.get(&["apiVersion"]).is_some() {
        let known = RESOURCE_KINDS.into_iter().chain(["ConfigMap"]);
        let name = kind.text(&[]);
        let group = version.split('/').next().unwrap_or_default().to_lowercase();
        let is_like_ours = group.contains("metallb") || group.contains("metalb");
        if RESOURCE_KINDS.contains(&name)
            && !version.starts_with("metallb.io/")
            && (is_like_ours || !group.contains('.'))
        {
            let right = if name == "BGPPeer" {
                "v1beta2"
            } else {
                "v1beta1"
            };
            let (message, help) = (
                format!("{name} is not a kind of {version:?}"),
                format!("write `apiVersion: metallb.io/{right}`"),
            );
            return error(
                "unknown-kind",
                "apiVersion",
                object.get(&["apiVersion"])?,
                message,
                &help,
            );
        }
        let is_known = known.clone().chain(OTHER_KINDS).any(|known| known == name);
        if is_known || group == "frrk8s.metallb.io" || version != "v1" && !is_like_ours {
            return None;
        }
        let help = match similar(name, &mut known.clone()) {
            Some(similar) => format!("did you mean `{similar}`?"),
            None if is_like_ours => format!("MetalLB has the kinds {}", RESOURCE_KINDS.join(", ")),
            None => return None,
        };
        return error(
            "unknown-kind",
            "kind",
            kind,
            format!("unknown kind {name:?}"),
            &help,
        );
    }
    let is_misspelt = |key: &str| key.to_lowercase().contains("apiversion");
    let (key, node) = object.pairs().find(|(key, _)| is_misspelt(key))?;
    let message = format!("unknown field {key:?}");
    let help = "did you mean `apiVersion`?";
    error("unknown-field", key, node, message, help)
}

/// The namespace of custom resources; `None` if there are only Secrets.
fn namespace_of<'i>(objects: &[(&File, NodeRef<'i>)]) -> Option<&'i str> {
    let objects = objects.iter().map(|(_, object)| object);
    let resources = objects.filter(|object| object.text(&["kind"]) != "Secret");
    resources
        .map(|resource| resource.text(&["metadata", "namespace"]))
        .max()
}

/// The error if there is no configuration.
pub fn not_found() -> Diagnostic {
    let message = "no configuration found";
    Diagnostic::new("no-config", "", Position::default(), message).help(
        "add a ConfigMap with the key `config`, custom resources, or Helm values with `configInline`",
    )
}

impl File {
    fn new(name: String, text: String) -> Self {
        let mut file = Self::parse(name, text);
        // Text that was copied from a web page, together with what surrounds it there.
        if !file.is_yaml()
            && let Some(text) = formats::unwrap(&file.text)
            && let unwrapped = Self::parse(file.name.clone(), text)
            && unwrapped.is_yaml()
        {
            file = unwrapped;
        }
        file.foreign = formats::foreign(&file.name, &file.text, file.is_yaml());
        if file.foreign.is_some() {
            (file.documents, file.syntax_error) = (Vec::new(), None);
        }
        file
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

    /// The documents, the items of lists, and custom resources of MetalLB at any depth, as in an Ansible task or a chart's `extraObjects`.
    fn objects(&self) -> impl Iterator<Item = NodeRef<'_>> {
        let matters = |object: &NodeRef<'_>| {
            !self.is_incidental
                || object.text(&["spec", "type"]) == "LoadBalancer"
                    && object.text(&["kind"]) == "Service"
                || object.text(&["type"]) == "kubernetes.io/basic-auth"
        };
        let has_resources = self.text.contains("metallb.io/");
        let of_document = move |document| {
            let mut objects = Document::objects(document);
            if has_resources {
                let known: HashSet<_> = objects.iter().map(|object| object.id).collect();
                // A reference to an object, such as an owner, has no `metadata`.
                let is_resource = |node: &NodeRef<'_>| {
                    node.text(&["apiVersion"]).starts_with("metallb.io/")
                        && node.get(&["metadata"]).is_some()
                };
                objects.extend(
                    document
                        .mappings()
                        .filter(|node| !known.contains(&node.id))
                        .filter(is_resource),
                );
            }
            objects
        };
        self.documents.iter().flat_map(of_document).filter(matters)
    }

    fn parse(name: String, text: String) -> Self {
        let mut syntax_error = None;
        let documents = Document::parse_all(&text).unwrap_or_else(|error| {
            // MetalLB does not read more than the first document of the ConfigMap's text.
            let first = Document::parse(&text).ok();
            let first = first.filter(|first| {
                let mut keys = first.root().into_iter().flat_map(NodeRef::pairs);
                keys.any(|(key, _)| SECTIONS.contains(&key))
            });
            if first.is_none() {
                syntax_error = Some(error);
            }
            first.into_iter().collect()
        });
        // The text of a ConfigMap has checks of its own.
        let mut manifests = documents.iter().filter(|document| {
            let kind = document.root().map(|root| root.text(&["kind"]));
            kind.is_some_and(|kind| !kind.is_empty())
        });
        syntax_error = syntax_error.or_else(|| manifests.find_map(Document::duplicate_key));
        Self {
            name,
            text,
            documents,
            syntax_error,
            foreign: None,
            is_incidental: false,
        }
    }

    /// Whether the file has Kubernetes objects, or may have some if there is a syntax error.
    pub fn has_objects(&self) -> bool {
        self.syntax_error.is_some()
            || self.foreign.is_some()
            || self
                .objects()
                .any(|object| !object.text(&["kind"]).is_empty())
    }

    fn source<'i>(&'i self, namespace: &'i str, form: Form<'i>) -> Source<'i> {
        let name = &self.name;
        Source {
            name,
            namespace,
            form,
        }
    }
}

/// The JSON value that Kubernetes and Helm read.
pub(crate) fn to_value(node: NodeRef<'_>) -> Value {
    match node.document.node(node.id).map(|node| &node.content) {
        Some(Content::Scalar(text, Style::Plain)) => match resolve(text) {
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
        Some(Content::Scalar(text, _)) => (&**text).into(),
        Some(Content::Sequence(_)) => node.items().map(to_value).collect(),
        _ => node
            .pairs()
            .map(|(key, value)| (key.to_owned(), to_value(value)))
            .collect(),
    }
}
