//! Finds mistakes in `apiVersion` and `kind`, with which an object of the configuration would not be recognised.

use ferrolb_compat::names::CONFIG_KEY;
use ferrolb_compat::yaml::NodeRef;
use ferrolb_compat::yaml::decode::similar;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::view::{RESOURCE_KINDS, SETTINGS_KEY};

use super::{Input, Problem, SECTIONS, config_map};

/// The kinds of `metallb.io` that are not configuration: the status resources, and the resource of MetalLB's operator.
const OTHER_KINDS: [&str; 4] = [
    "ConfigurationState",
    "ServiceBGPStatus",
    "ServiceL2Status",
    "MetalLB",
];

/// The current `apiVersion` of a custom resource.
pub(super) fn api_version(kind: &str) -> &'static str {
    match kind {
        "BGPPeer" => "metallb.io/v1beta2",
        _ => "metallb.io/v1beta1",
    }
}

/// Checks what Kubernetes needs in every object.
pub(super) fn check_object(object: NodeRef<'_>) -> Option<Diagnostic> {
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
    let Some(kind) = object.get(&["kind"]) else {
        let help = format!("add the field, as in `kind: {}`", probable_kind(object)?);
        return Some(missing_field(object, "kind", &help));
    };
    let version = object.text(&["apiVersion"]);
    if object.get(&["apiVersion"]).is_some() {
        let known = RESOURCE_KINDS.into_iter().chain(["ConfigMap"]);
        let name = kind.text(&[]);
        let group = version.split('/').next().unwrap_or_default().to_lowercase();
        let is_like_ours = group.contains("metallb") || group.contains("metalb");
        if RESOURCE_KINDS.contains(&name)
            && !version.starts_with("metallb.io/")
            && (is_like_ours || !group.contains('.'))
        {
            let (message, help) = (
                format!("{name} is not a kind of {version:?}"),
                format!("write `apiVersion: {}`", api_version(name)),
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
    let name = kind.text(&[]);
    let is_resource = RESOURCE_KINDS.contains(&name) && object.get(&["metadata"]).is_some();
    (is_resource || misspelt_key(object, "apiVersion").is_some()).then(|| {
        let help = format!("write `apiVersion: {}`", api_version(name));
        missing_field(object, "apiVersion", &help)
    })
}

impl Input {
    /// The errors in the `apiVersion` of MetalLB's ConfigMap. They matter only for files that kubectl gets, so they are not a part of
    /// [`Input::contents`].
    pub fn config_map_versions(&self) -> impl Iterator<Item = Problem<'_>> {
        self.objects()
            // Tools such as Ansible add the field to the objects in their own files.
            .filter(|(file, _)| !file.is_embedded)
            .filter(|(_, object)| {
                object.text(&["kind"]) == "ConfigMap" && object.text(&["apiVersion"]) != "v1"
            })
            .filter(|(file, object)| {
                let has = |key| object.get(&["data", key]).is_some();
                has(SETTINGS_KEY) || has(CONFIG_KEY) && config_map::is_ours(self, file, *object)
            })
            // A misspelt key has its own error.
            .filter(|(_, object)| check_object(*object).is_none())
            .map(|(file, object)| (&*file.name, wrong_version(object)))
    }
}

fn wrong_version(config_map: NodeRef<'_>) -> Diagnostic {
    let help = "write `apiVersion: v1`";
    let Some(version) = config_map.get(&["apiVersion"]) else {
        return missing_field(config_map, "apiVersion", help);
    };
    let message = format!("ConfigMap is not a kind of {:?}", version.text(&[]));
    let position = version.document.position(version.id);
    Diagnostic::new("unknown-kind", "apiVersion", position, message).help(help)
}

/// The kind of an object whose other fields show that it is a custom resource, the ConfigMap or a Service of type LoadBalancer.
fn probable_kind(object: NodeRef<'_>) -> Option<&'static str> {
    let version = object.text(&["apiVersion"]);
    let is_resource = version.starts_with("metallb.io/");
    if version != "v1" && !is_resource {
        return None;
    }
    let has = |field| object.get(&["spec", field]).is_some();
    if object.text(&["data", CONFIG_KEY]).contains(SECTIONS[0]) {
        Some("ConfigMap")
    } else if object.text(&["spec", "type"]) == "LoadBalancer" {
        Some("Service")
    } else if has("myASN") {
        is_resource.then_some("BGPPeer")
    } else {
        is_resource.then_some("IPAddressPool")
    }
}

/// The key that stands for a missing field, such as `Kind` or `aapiVersion`.
fn misspelt_key<'d>(object: NodeRef<'d>, field: &str) -> Option<(&'d str, NodeRef<'d>)> {
    let field = field.to_lowercase();
    object
        .pairs()
        .find(|(key, _)| key.to_lowercase().contains(&field))
}

/// The error for an object without a field that Kubernetes requires.
fn missing_field(object: NodeRef<'_>, field: &str, help: &str) -> Diagnostic {
    let position = |node: NodeRef<'_>| object.document.position(node.id);
    if let Some((key, node)) = misspelt_key(object, field) {
        let message = format!("unknown field {key:?}");
        return Diagnostic::new(Diagnostic::UNKNOWN_FIELD, key, position(node), message)
            .help(format!("did you mean `{field}`?"));
    }
    let message = format!("the object has no `{field}`, so kubectl rejects the file");
    Diagnostic::new("missing-field", "", position(object), message).help(help)
}
