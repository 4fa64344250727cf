//! Finds the top-level keys that an object repeats, such as a second `spec` or `data`. kubectl silently uses the last value.
//!
//! [`File`](super::File) collects them when it parses a document, and each command reports those of the objects that it reads. The modules for Helm
//! values, Kubespray's variables and kustomizations check their own keys.

use std::iter::once;

use ferrolb_compat::names::CONFIG_KEY;
use ferrolb_compat::yaml::{Document, NodeRef};
use ferrolb_core::config::error::Diagnostic;

use super::file::{is_configuration, is_metallb_object};
use super::{Input, Problem, helm, releases};

pub(super) const KUBECTL_USES_LAST: &str = "remove one of them; kubectl apply uses only the last";

/// What the object with a repeated key is to the load balancer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The value that kubectl drops can be a whole pool, so this is an error in [`Input::contents`]. The other roles get a warning.
    Configuration,
    /// A Service of type LoadBalancer.
    Service,
    /// A Secret that can hold a BGP password.
    Password,
    Namespace,
    /// A workload, a NetworkPolicy or a Node.
    Backend,
}

#[derive(Debug)]
pub(super) struct RepeatedKey {
    role: Role,
    pub(super) diagnostic: Diagnostic,
}

/// The first repeated key of each object in a document. Call this before the overridden values are removed.
pub(super) fn find(document: &Document) -> Vec<RepeatedKey> {
    let Some(root) = document.root() else {
        return Vec::new();
    };
    if root.text(&["kind"]).is_empty() {
        // An Ansible task has its objects at any depth.
        return document
            .mappings()
            .filter(|node| node.id == root.id || is_metallb_object(node))
            .filter_map(in_object)
            .collect();
    }
    let items = document.objects().into_iter();
    once(root)
        .chain(items.filter(|item| item.id != root.id))
        .filter_map(in_object)
        .collect()
}

/// A second `kind` is the start of another object, whose `---` is missing.
pub(super) fn second_kind(object: NodeRef<'_>) -> Option<Diagnostic> {
    let duplicate = object.duplicate_key(|key| key == "kind")?;
    Some(duplicate.help("add `---` between the objects"))
}

fn in_object(object: NodeRef<'_>) -> Option<RepeatedKey> {
    if let Some(diagnostic) = second_kind(object) {
        // `Input::contents` has an error for this, but a file of Services is read without that.
        let role = Role::Service;
        return is_load_balancer(object).then_some(RepeatedKey { role, diagnostic });
    }
    let keys = read_keys(object.text(&["kind"]));
    let diagnostic = object.duplicate_key(|key| keys.contains(&key))?;
    Some(RepeatedKey {
        role: role(object)?,
        diagnostic: diagnostic.help(KUBECTL_USES_LAST),
    })
}

fn read_keys(kind: &str) -> &'static [&'static str] {
    match kind {
        "ConfigMap" => &["apiVersion", "metadata", "data"],
        "Secret" => &["metadata", "type", "data", "stringData"],
        "Namespace" => &["metadata"],
        "Service" | "Node" => &["apiVersion", "metadata", "spec", "status"],
        _ if kind.ends_with("List") => &["items"],
        _ => &["apiVersion", "metadata", "spec"],
    }
}

/// `None` for an object that no command reads. Any of the repeated values can decide the role.
fn role(object: NodeRef<'_>) -> Option<Role> {
    let kind = object.text(&["kind"]);
    let document = object.document;
    let is_root = document.root().is_some_and(|root| root.id == object.id);
    let is_basic_auth = |(key, value): (&str, NodeRef<'_>)| {
        key == "type" && value.text(&[]).ends_with("/basic-auth")
    };
    match kind {
        "Service" | "" if is_load_balancer(object) => Some(Role::Service),
        "Service" | "" => None,
        "Secret" if object.pairs().any(is_basic_auth) => Some(Role::Password),
        "Namespace" => Some(Role::Namespace),
        "Deployment" | "DaemonSet" | "StatefulSet" | "Job" | "Pod" | "NetworkPolicy" | "Node" => {
            Some(Role::Backend)
        }
        _ if is_metallb_object(&object) || is_root && has_configuration(object) => {
            Some(Role::Configuration)
        }
        _ if is_root && document.mappings().any(is_load_balancer) && kind.ends_with("List") => {
            Some(Role::Service)
        }
        _ => None,
    }
}

fn is_load_balancer(object: NodeRef<'_>) -> bool {
    object
        .pairs()
        .any(|(key, value)| key == "spec" && value.text(&["type"]) == "LoadBalancer")
}

/// Whether the document of this root has pools, peers or settings, or is the load balancer's Helm release.
fn has_configuration(root: NodeRef<'_>) -> bool {
    let has_peers = |mapping: NodeRef<'_>| mapping.text(&[CONFIG_KEY]).contains("peer-address");
    releases::KINDS.contains(&root.text(&["kind"])) && releases::may_have_own_values(root)
        || root
            .document
            .mappings()
            .any(|mapping| is_configuration(mapping) || has_peers(mapping))
}

impl Input {
    /// The repeated top-level keys of the objects with these roles. In a folder, the files of other applications are left out.
    pub fn repeated_keys(&self, roles: &[Role]) -> Vec<Problem<'_>> {
        let mut problems = Vec::new();
        for file in self.files().filter(|file| !file.repeated_keys.is_empty()) {
            for &role in roles {
                let is_relevant = match role {
                    Role::Configuration => !helm::is_for_other_chart(self, file),
                    Role::Service => true,
                    Role::Password => self
                        .files()
                        .any(|file| file.text.contains("passwordSecret")),
                    Role::Namespace | Role::Backend => self.has_relevant_syntax(file),
                };
                let found = file.repeated_keys.iter();
                problems.extend(
                    found
                        .filter(|key| is_relevant && key.role == role)
                        .map(|key| (&*file.name, key.diagnostic.clone())),
                );
            }
        }
        problems
    }
}
