//! Finds what Kubernetes rejects in the objects of an input.

use std::collections::BTreeSet;

use ferrolb_compat::yaml::NodeRef;
use ferrolb_core::config::error::Diagnostic;
use serde_json::json;

use super::{Input, Problem, to_value};
use crate::kubernetes::schema::{self, Violation};

/// Each item of a dense list can be an error, and finding a similar field for it takes time.
const MAX_ERRORS: usize = 10_000;

impl Input {
    /// The names of the Secrets that the BGPPeers in these files take their passwords from.
    pub fn password_secrets(&self) -> BTreeSet<String> {
        self.objects()
            .filter(|(_, object)| object.text(&["kind"]) == "BGPPeer")
            .filter_map(|(_, peer)| peer.get(&["spec", "passwordSecret", "name"]))
            .map(|name| name.text(&[]).to_owned())
            .collect()
    }

    /// Kubernetes never gets a Secret in the form in which SOPS has encrypted it. Such a Secret belongs to an application and is left out,
    /// unless its name is among `password_secrets`.
    pub fn schema_errors<'i>(
        &'i self,
        password_secrets: &BTreeSet<String>,
    ) -> impl Iterator<Item = Problem<'i>> {
        let is_encrypted_for_application = |object: NodeRef<'_>| {
            object.text(&["kind"]) == "Secret"
                && object.get(&["sops"]).is_some()
                && !password_secrets.contains(object.text(&["metadata", "name"]))
        };
        self.objects()
            .filter(move |(_, object)| !is_encrypted_for_application(*object))
            .filter(|(_, object)| has_schema(*object))
            .flat_map(|(file, object)| {
                let mut value = to_value(object);
                // The API server ignores the status of a new object. Generators write an empty one.
                value.as_object_mut().map(|fields| fields.remove("status"));
                schema::admit(&mut value)
                    .into_iter()
                    .flatten()
                    // Kustomize has keys such as `$patch`.
                    .filter(|violation| {
                        !violation
                            .path
                            .last()
                            .is_some_and(|key| key.starts_with('$'))
                    })
                    .map(move |violation| (&*file.name, locate(object, violation)))
            })
            .take(MAX_ERRORS)
    }
}

/// Most objects have none, and need not be copied.
fn has_schema(object: NodeRef<'_>) -> bool {
    let [kind, version] = ["kind", "apiVersion"].map(|key| object.text(&[key]));
    schema::admit(&mut json!({"kind": kind, "apiVersion": version})).is_some()
}

fn locate(object: NodeRef<'_>, violation: Violation) -> Diagnostic {
    // If a step of the path does not exist, keep the position of the enclosing node.
    let node = violation.path.iter().fold(object, |node, step| {
        let item = step.parse().ok().and_then(|index| node.items().nth(index));
        node.get(&[step.as_str()]).or(item).unwrap_or(node)
    });
    let path = format!(
        "{} {}",
        object.text(&["kind"]),
        object.text(&["metadata", "name"])
    );
    Diagnostic {
        field: object.document.path(object.id, node.id).into(),
        ..Diagnostic::new(
            violation.code,
            path,
            object.document.position(node.id),
            violation.message,
        )
    }
}
