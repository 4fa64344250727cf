//! Reads from an object's metadata which Kustomization of Flux or Application of Argo CD would prune it.

use std::fmt;

use ferrolb_compat::yaml::NodeRef;
use serde_json::Value;

use crate::commands::shared::cluster::backends::text;
use crate::commands::shared::helm::ownership::{is_protected_from_argo_cd, tracking_application};

const KUSTOMIZATION_NAME: &str = "kustomize.toolkit.fluxcd.io/name";
const KUSTOMIZATION_NAMESPACE: &str = "kustomize.toolkit.fluxcd.io/namespace";

/// Flux does not prune an object that has one of these as a label or an annotation. It ignores the case of the value.
const FLUX_PROTECTIONS: [(&str, &str); 3] = [
    ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
    ("kustomize.toolkit.fluxcd.io/reconcile", "disabled"),
    ("kustomize.toolkit.fluxcd.io/ssa", "Ignore"),
];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Kustomization { namespace: String, name: String },
    Application(String),
}

impl Owner {
    /// An object that is moving from one tool to the other has two owners.
    pub(super) fn of(object: &Value) -> impl Iterator<Item = Self> + use<> {
        let metadata = &object["metadata"];
        let of_flux = Self::in_labels(|key| text(&metadata["labels"][key]));
        let of_argo_cd =
            tracking_application(object).map(|name| Self::Application(name.to_owned()));
        of_flux.into_iter().chain(of_argo_cd)
    }

    /// The Kustomization whose labels an object of the input has.
    pub(super) fn of_manifest(object: NodeRef<'_>) -> Option<Self> {
        Self::in_labels(|key| object.text(&["metadata", "labels", key]))
    }

    /// Whether this owner would keep an object that has left its files. Each tool obeys only its own marks.
    pub(super) fn spares(&self, object: &Value) -> bool {
        match self {
            Self::Kustomization { .. } => is_protected_from_flux(object),
            Self::Application(_) => is_protected_from_argo_cd(object),
        }
    }

    fn in_labels<'a>(label: impl Fn(&'static str) -> &'a str) -> Option<Self> {
        let name = label(KUSTOMIZATION_NAME);
        (!name.is_empty()).then(|| Self::Kustomization {
            namespace: label(KUSTOMIZATION_NAMESPACE).to_owned(),
            name: name.to_owned(),
        })
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kustomization { namespace, name } => {
                write!(f, "the Kustomization {namespace}/{name}")
            }
            Self::Application(name) => write!(f, "the Application {name}"),
        }
    }
}

fn is_protected_from_flux(object: &Value) -> bool {
    FLUX_PROTECTIONS.iter().any(|(key, value)| {
        ["labels", "annotations"]
            .iter()
            .any(|map| text(&object["metadata"][map][key]).eq_ignore_ascii_case(value))
    })
}
