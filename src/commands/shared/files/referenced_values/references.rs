//! Lists the references to other values in a release of Flux, Argo CD or k3s.

use ferrolb_compat::shorten;
use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::config::error::Diagnostic;

use crate::commands::shared::files::chart::DECIDING_VALUES;
use crate::commands::shared::files::{releases, unchecked};

/// Long enough for a path in a repository.
const MAX_QUOTED: usize = 200;

pub(super) struct Reference<'i> {
    /// The mapping that has the inline values of the release.
    pub(super) holder: NodeRef<'i>,
    /// The item that makes the reference.
    pub(super) node: NodeRef<'i>,
    pub(super) target: Target<'i>,
    /// Whether the referenced values override the inline values, as in k3s.
    pub(super) overrides_inline: bool,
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
    /// A single value that Flux sets with `targetPath`.
    Value { path: &'i str },
    /// Like `Value`, but the value decides neither the pools nor the settings.
    UnrelatedValue,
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

    /// The warning for the case that the values were not read.
    pub(super) fn warning(&self) -> Option<Diagnostic> {
        let quote = |text: &str| format!("{:?}", shorten(text, MAX_QUOTED));
        match *self {
            Self::Object { kind, name, .. } => {
                let kind = shorten(kind, MAX_QUOTED);
                Some(unchecked::unread_values(&format!("{kind} {}", quote(name))))
            }
            Self::File { path, .. } => Some(unchecked::unread_values(&format!(
                "the file {}",
                quote(path)
            ))),
            Self::Value { path } => Some(unchecked::unread_value(&quote(path))),
            Self::UnrelatedValue => None,
        }
    }
}

/// The references in the order in which Helm gets their values.
pub(super) fn of_release(release: NodeRef<'_>) -> Vec<Reference<'_>> {
    let Some(spec) = release.get(&["spec"]) else {
        return Vec::new();
    };
    of_flux(spec)
        .chain(releases::sources(spec).flat_map(of_argo_cd))
        .chain(of_k3s(spec))
        .collect()
}

fn items<'i>(node: NodeRef<'i>, keys: &[&str]) -> impl Iterator<Item = NodeRef<'i>> + use<'i> {
    node.get(keys).into_iter().flat_map(NodeRef::items)
}

fn of_flux(spec: NodeRef<'_>) -> impl Iterator<Item = Reference<'_>> {
    let files = items(spec, &["chart", "spec", "valuesFiles"]).map(|node| {
        // These paths start at the root of the chart's source.
        let (chart, path) = (".", node.text(&[]));
        (node, Target::File { chart, path })
    });
    let objects = items(spec, &["valuesFrom"]).map(|node| (node, target_of_values_from(node)));
    files.chain(objects).map(move |(node, target)| Reference {
        holder: spec,
        node,
        target,
        overrides_inline: false,
    })
}

fn target_of_values_from(item: NodeRef<'_>) -> Target<'_> {
    match item.text(&["targetPath"]) {
        "" => Target::Object {
            kind: item.text(&["kind"]),
            name: item.text(&["name"]),
            key: match item.text(&["valuesKey"]) {
                "" => "values.yaml",
                key => key,
            },
        },
        path if DECIDING_VALUES.iter().any(|value| path.contains(value)) => Target::Value { path },
        _ => Target::UnrelatedValue,
    }
}

fn of_argo_cd(source: NodeRef<'_>) -> impl Iterator<Item = Reference<'_>> {
    source.get(&["helm"]).into_iter().flat_map(move |helm| {
        items(helm, &["valueFiles"]).map(move |node| Reference {
            holder: helm,
            node,
            target: Target::File {
                chart: source.text(&["path"]),
                path: node.text(&[]),
            },
            overrides_inline: false,
        })
    })
}

fn of_k3s(spec: NodeRef<'_>) -> impl Iterator<Item = Reference<'_>> {
    items(spec, &["valuesSecrets"]).flat_map(move |secret| {
        items(secret, &["keys"]).map(move |node| Reference {
            holder: spec,
            node,
            target: Target::Object {
                kind: "Secret",
                name: secret.text(&["name"]),
                key: node.text(&[]),
            },
            overrides_inline: true,
        })
    })
}
