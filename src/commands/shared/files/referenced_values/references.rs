//! Lists the references to other values in a release of Flux, Argo CD or k3s.

use ferrolb_compat::shorten;
use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::config::error::Diagnostic;

use super::UnreadReference;
use crate::commands::shared::files::releases::{APPLICATION, FLUX_RELEASE, Part};
use crate::commands::shared::files::{to_value, unchecked};

/// The file with the defaults of a chart, and the default key of Flux's `valuesFrom`.
const VALUES_FILE: &str = "values.yaml";

/// Long enough for a path in a repository.
const MAX_QUOTED: usize = 200;

pub(super) struct Reference<'i> {
    /// The field of the release that has the reference.
    field: &'static str,
    /// The item that makes the reference.
    pub(super) node: NodeRef<'i>,
    pub(super) target: Target<'i>,
    /// Whether the referenced values override the inline values, as in k3s.
    pub(super) overrides_inline: bool,
    /// Whether the user may have no such file or object: the tool skips a missing one, or the file is a part of a packaged chart.
    may_be_absent: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Target<'i> {
    /// A key of a ConfigMap or Secret in the namespace of the release.
    Object {
        kind: &'i str,
        name: &'i str,
        key: &'i str,
    },
    /// A file or a URL. `chart` is the chart's folder in the repository, and empty for a packaged chart.
    File { chart: &'i str, path: &'i str },
    /// A single value, from Flux's `targetPath` or Argo CD's `fileParameters`.
    Value { path: &'i str },
}

impl Target<'_> {
    /// The path of a file from the root of the Git repository.
    pub(super) fn path_in_repository(&self) -> Option<String> {
        let Self::File { chart, path } = *self else {
            return None;
        };
        // In Argo CD, `$NAME/` is the root of another source of the Application.
        match path.strip_prefix('$').and_then(|rest| rest.split_once('/')) {
            Some((_, from_root)) => Some(from_root.to_owned()),
            None if path.starts_with('/') => Some(path.to_owned()),
            None if chart.is_empty() => None,
            None => Some(format!("{chart}/{path}")),
        }
    }
}

impl<'i> Reference<'i> {
    fn new(field: &'static str, node: NodeRef<'i>, target: Target<'i>) -> Self {
        Self {
            field,
            node,
            target,
            overrides_inline: false,
            may_be_absent: false,
        }
    }

    pub(super) fn as_unread(&self) -> UnreadReference {
        UnreadReference {
            field: self.field,
            single_value: match self.target {
                Target::Value { path } => Some(path.to_owned()),
                _ => None,
            },
        }
    }

    /// The warning for the case that the values were not read.
    pub(super) fn warning(&self) -> Diagnostic {
        let quote = |text: &str| format!("{:?}", shorten(text, MAX_QUOTED));
        let (source, if_absent) = match self.target {
            Target::Object { kind, name, .. } => (
                format!("{} {}", shorten(kind, MAX_QUOTED), quote(name)),
                "if there is no such object, name a file that has only `{}` in its place",
            ),
            Target::File { path, .. } => (
                format!("the file {}", quote(path)),
                "if you have no such file, name a file with the same file name that has only `{}`",
            ),
            Target::Value { path } => return unchecked::unread_value(&quote(path)),
        };
        unchecked::unread_values(&source, self.may_be_absent.then_some(if_absent))
    }
}

/// The references in the order in which Helm gets their values.
pub(super) fn of_part<'i>(part: &Part<'i>) -> Vec<Reference<'i>> {
    match part.kind() {
        FLUX_RELEASE => of_flux(part.source).collect(),
        APPLICATION => of_argo_cd(part.source).collect(),
        _ => of_k3s(part.source).collect(),
    }
}

fn items<'i>(node: NodeRef<'i>, keys: &[&str]) -> impl Iterator<Item = NodeRef<'i>> + use<'i> {
    node.get(keys).into_iter().flat_map(NodeRef::items)
}

fn is_true(node: NodeRef<'_>, keys: &[&str]) -> bool {
    node.get(keys).is_some_and(|value| to_value(value) == true)
}

fn of_flux(spec: NodeRef<'_>) -> impl Iterator<Item = Reference<'_>> {
    let ignores_missing = is_true(spec, &["chart", "spec", "ignoreMissingValuesFiles"]);
    let is_packaged = spec.text(&["chart", "spec", "sourceRef", "kind"]) == "HelmRepository";
    // Before `v2`, a HelmRelease could also name a single file.
    let single_file = spec
        .get(&["chart", "spec", "valuesFile"])
        .filter(|node| !node.text(&[]).is_empty())
        .map(|node| ("valuesFile", node));
    let listed_files =
        items(spec, &["chart", "spec", "valuesFiles"]).map(|node| ("valuesFiles", node));
    let files = single_file
        .into_iter()
        .chain(listed_files)
        .map(move |(field, node)| {
            // These paths start at the root of the chart's source.
            let (chart, path) = (".", node.text(&[]));
            Reference {
                may_be_absent: ignores_missing || is_packaged && path == VALUES_FILE,
                ..Reference::new(field, node, Target::File { chart, path })
            }
        });
    let objects = items(spec, &["valuesFrom"]).map(|node| Reference {
        may_be_absent: is_true(node, &["optional"]),
        ..Reference::new("valuesFrom", node, target_of_values_from(node))
    });
    files.chain(objects)
}

fn target_of_values_from(item: NodeRef<'_>) -> Target<'_> {
    match item.text(&["targetPath"]) {
        "" => Target::Object {
            kind: item.text(&["kind"]),
            name: item.text(&["name"]),
            key: match item.text(&["valuesKey"]) {
                "" => VALUES_FILE,
                key => key,
            },
        },
        path => Target::Value { path },
    }
}

fn of_argo_cd(source: NodeRef<'_>) -> impl Iterator<Item = Reference<'_>> {
    let ignores_missing = is_true(source, &["helm", "ignoreMissingValueFiles"]);
    let chart = source.text(&["path"]);
    let files = items(source, &["helm", "valueFiles"]).map(move |node| {
        let path = node.text(&[]);
        Reference {
            may_be_absent: ignores_missing || chart.is_empty() && path == VALUES_FILE,
            ..Reference::new("valueFiles", node, Target::File { chart, path })
        }
    });
    let single_values = items(source, &["helm", "fileParameters"]).map(|node| {
        let path = node.text(&["name"]);
        Reference::new("fileParameters", node, Target::Value { path })
    });
    files.chain(single_values)
}

fn of_k3s(spec: NodeRef<'_>) -> impl Iterator<Item = Reference<'_>> {
    items(spec, &["valuesSecrets"]).flat_map(|secret| {
        let mut keys: Vec<NodeRef<'_>> = items(secret, &["keys"]).collect();
        // Without keys, it is unknown what k3s takes from the Secret. The empty key is never found.
        if keys.is_empty() {
            keys.push(secret);
        }
        keys.into_iter().map(move |node| {
            let target = Target::Object {
                kind: "Secret",
                name: secret.text(&["name"]),
                key: node.text(&[]),
            };
            Reference {
                overrides_inline: true,
                ..Reference::new("valuesSecrets", node, target)
            }
        })
    })
}
