//! Reads Service manifests, for all commands, and finds the input that may make or change a Service without being one.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::LazyLock;

use ferrolb_compat::yaml::{NodeRef, Position};
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::prediction::{Subject, Unchecked};
use ferrolb_core::view::{ObjectKey, Service};
use regex::Regex;
use serde_json::Value;

use super::formats::regex;
use super::repository::Group;
use super::{File, Role, to_value};
use crate::kubernetes::decode;

/// The fields of `spec` that decide the IP families of a Service.
const FAMILIES: [&str; 3] = ["ipFamilyPolicy", "ipFamilies", "clusterIPs"];

/// The fields, at any depth, whose value is a text that users choose, or a map of such texts.
const TEXTS: [&str; 7] = [
    "name",
    "namespace",
    "labels",
    "annotations",
    "selector",
    "resourceVersion",
    "uid",
];

/// One Service in a file.
#[derive(Debug)]
pub struct ServiceManifest<'i> {
    pub object: NodeRef<'i>,
    /// As a controller would see it in a new cluster.
    pub service: Service,
    /// The first field that FerroLB reads, and that `service` lacks because of its type.
    pub error: Option<Diagnostic>,
}

impl<'i> ServiceManifest<'i> {
    /// `default_namespace` applies if the manifest has none.
    pub fn read(object: NodeRef<'i>, default_namespace: &str) -> Self {
        let mut value = to_value(object);
        quote_scalars(object, &mut value, false);
        let (mut service, omitted) = decode::new_service(value);
        let namespace = match object.text(&["metadata", "namespace"]) {
            "" => default_namespace,
            namespace => namespace,
        };
        service.key = ObjectKey::new(namespace, object.text(&["metadata", "name"]));
        let error = omitted.map(|field| {
            let node = field
                .split('.')
                .fold(object, |node, key| node.get(&[key]).unwrap_or(node));
            Diagnostic::new(
                Diagnostic::WRONG_TYPE,
                format!("Service {}", service.key.name()),
                object.document.position(node.id),
                format!("{field} has the wrong type"),
            )
        });
        Self {
            object,
            service,
            error,
        }
    }

    pub fn has_field(&self, field_of_spec: &str) -> bool {
        self.object.get(&["spec", field_of_spec]).is_some()
    }

    /// Otherwise a new Service is single-stack, whatever IPs it requests.
    pub fn names_families(&self) -> bool {
        FAMILIES.iter().any(|field| self.has_field(field))
    }

    /// Why the cluster may get a Service that differs from this one.
    fn doubt(&self) -> Option<String> {
        let service = &self.service;
        let kind = self.object.text(&["spec", "type"]);
        let annotations = [&service.annotation_ips, &service.annotation_pool]
            .into_iter()
            .flatten()
            .chain(service.new_annotations.values());
        let has_variable = annotations
            .map(String::as_str)
            .chain([
                service.key.as_str(),
                &service.load_balancer_ip,
                &service.sharing_key,
            ])
            .any(is_variable);
        let has_unknown_type = is_variable(kind) || kind.is_empty() && self.has_field("type");
        match &self.error {
            _ if !service.is_load_balancer && !has_unknown_type => None,
            Some(error) => Some(error.message.to_string()),
            None => (has_variable || is_variable(kind))
                .then(|| "a variable was not replaced".to_owned()),
        }
    }
}

fn is_variable(text: &str) -> bool {
    ["$", "{{", "<", "ENC["]
        .iter()
        .any(|start| text.contains(start))
}

/// Restores the text of unquoted names and labels that YAML takes for a number or a boolean, such as `version: 1` or `name: y`.
/// `ferrolb standalone` accepts these. For kubectl, the schema's check reports them.
fn quote_scalars(node: NodeRef<'_>, value: &mut Value, is_text: bool) {
    match value {
        Value::Bool(_) | Value::Number(_) if is_text => *value = node.text(&[]).into(),
        Value::Array(items) => {
            for (node, item) in node.items().zip(items) {
                quote_scalars(node, item, is_text);
            }
        }
        Value::Object(fields) => {
            for (key, node) in node.pairs() {
                match fields.get_mut(key) {
                    Some(entry @ Value::Null) if is_text => *entry = "".into(),
                    Some(field) => quote_scalars(node, field, is_text || TEXTS.contains(&key)),
                    None => {}
                }
            }
        }
        _ => {}
    }
}

impl File {
    pub fn services(&self) -> impl Iterator<Item = NodeRef<'_>> {
        self.top_level_objects()
            .filter(|object| match object.text(&["kind"]) {
                // Knative has a kind with this name.
                "Service" => !object.text(&["apiVersion"]).contains('/'),
                // The API server omits the kind in the items of a list.
                "" => object.text(&["spec", "type"]) == "LoadBalancer",
                _ => false,
            })
    }

    fn has_unreadable_service(&self) -> bool {
        static KIND: LazyLock<Regex> = LazyLock::new(|| regex(r#"kind"?\s*[:=]\s*["']?Service\b"#));
        (self.syntax_error.is_some() || self.foreign.is_some()) && KIND.is_match(&self.text)
    }
}

/// The Services of some files, together with what was skipped.
#[derive(Debug, Default)]
pub struct Services<'i> {
    pub found: BTreeMap<ObjectKey, FoundService<'i>>,
    pub unchecked: Vec<Unchecked>,
}

#[derive(Debug)]
pub struct FoundService<'i> {
    pub file: &'i str,
    pub manifest: ServiceManifest<'i>,
    /// Whether the manifest or a kustomization names the namespace.
    pub has_namespace: bool,
    /// Whether the cluster would get exactly this Service. Otherwise [`Services::unchecked`] has the cause.
    pub is_exact: bool,
}

impl<'i> Services<'i> {
    /// Of several Services with one name, the last one counts, as with kubectl.
    pub fn read(groups: &'i [Group], default_namespace: &str) -> Self {
        let mut services = Self::default();
        for group in groups {
            services.unchecked.extend(
                group
                    .unread
                    .iter()
                    .map(|why| Unchecked::new(Subject::SomeServices, why)),
            );
            for file in group.input.files() {
                if file.has_unreadable_service() {
                    let why = "this file has a Service, but is a template or not valid YAML";
                    services.skip(&file.name, Position::default(), why);
                }
                for object in file.services() {
                    services.add(
                        group,
                        file,
                        ServiceManifest::read(object, default_namespace),
                    );
                }
            }
            let of_kustomizations = group
                .kustomization_warnings
                .iter()
                .map(|(file, warning)| (file.as_str(), warning.clone()));
            for (file, warning) in
                of_kustomizations.chain(group.input.repeated_keys(&[Role::Service]))
            {
                let help = warning.help.unwrap_or_default();
                services.skip(
                    file,
                    warning.position,
                    format!("{} ({help})", warning.message),
                );
            }
            for patch in &group.service_patches {
                if let Some(warning) = patch.warning(&group.input) {
                    services.skip(&patch.file, warning.position, warning.message);
                }
            }
            for request in group.input.indirect_requests() {
                let why = "this value requests an IP or a pool for a Service that was not rendered";
                services.skip(request.file, request.position, why);
            }
        }
        services
    }

    fn add(&mut self, group: &Group, file: &'i File, mut manifest: ServiceManifest<'i>) {
        if let Some(namespace) = group.namespaces.get(&file.name) {
            manifest.service.key = ObjectKey::new(namespace, manifest.service.key.name());
        }
        let (key, object) = (manifest.service.key.clone(), manifest.object);
        let earlier = self.found.remove(&key);
        let duplicate = earlier
            .as_ref()
            .filter(|earlier| {
                let [one, other] = [&earlier.manifest.service, &manifest.service];
                one != other && (one.is_load_balancer || other.is_load_balancer)
            })
            .map(|earlier| {
                format!(
                    "it hides a different Service of that name in {}",
                    earlier.file
                )
            });
        let doubt = manifest.doubt().or(duplicate);
        if let Some(doubt) = &doubt {
            let position = object.document.position(object.id);
            self.skip(&file.name, position, format!("Service {key}: {doubt}"));
        }
        let is_exact = doubt.is_none()
            && !group.may_patch(object)
            && earlier.is_none_or(|earlier| earlier.is_exact);
        let found = FoundService {
            file: &file.name,
            manifest,
            has_namespace: group.namespaces.contains_key(&file.name)
                || !object.text(&["metadata", "namespace"]).is_empty(),
            is_exact,
        };
        self.found.insert(key, found);
    }

    fn skip(&mut self, file: &str, position: Position, why: impl Display) {
        let message = match position.line {
            0 => format!("{file}: {why}"),
            line => format!("{file}:{line}: {why}"),
        };
        self.unchecked
            .push(Unchecked::new(Subject::SomeServices, message));
    }
}
