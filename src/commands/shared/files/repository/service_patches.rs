//! Finds the patches of a kustomization that may change which IP a Service gets, and the Services that they may apply to.
//!
//! Patches are not evaluated. A patch counts if it mentions a field with which a Service requests an IP.

use std::path::Path;
use std::sync::LazyLock;

use ferrolb_compat::yaml::{AliasBudget, Document, NodeRef, Position};
use ferrolb_core::config::error::Diagnostic;
use regex::Regex;

use crate::commands::shared::files::disk::{folder_of, small_text};
use crate::commands::shared::files::formats::regex;
use crate::commands::shared::files::{File, Input, to_value, unchecked};

const SERVICE: &str = "Service";
const LOAD_BALANCER: &str = "LoadBalancer";

/// A patch, a replacement, or the common annotations of a kustomization.
#[derive(Debug, Clone)]
pub struct ServicePatch {
    pub file: String,
    position: Position,
    target: Target,
    /// Whether the patch mentions only the type LoadBalancer, and no request.
    sets_only_type: bool,
}

/// The objects that a patch may apply to. Selectors and namespaces are ignored, so these may be more than Kustomize selects.
#[derive(Debug, Clone)]
struct Target {
    /// A regular expression, as in Kustomize. Empty for all.
    kind: String,
    /// Likewise.
    name: String,
}

impl Target {
    fn of(kind: &str, name: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            name: name.to_owned(),
        }
    }

    fn of_selector(selector: NodeRef<'_>) -> Self {
        Self::of(selector.text(&["kind"]), selector.text(&["name"]))
    }
}

/// Whether a pattern of a target matches a whole text. An invalid pattern may mean anything.
fn matches(pattern: &str, text: &str) -> bool {
    let is_literal = !pattern.contains(|c: char| c.is_ascii_punctuation() && c != '-');
    if is_literal {
        return pattern.is_empty() || pattern == text;
    }
    Regex::new(&format!("^(?:{pattern})$")).map_or(true, |pattern| pattern.is_match(text))
}

impl ServicePatch {
    fn applies_to(&self, object: NodeRef<'_>) -> bool {
        object.text(&["kind"]) == SERVICE
            && matches(&self.target.kind, SERVICE)
            && matches(&self.target.name, object.text(&["metadata", "name"]))
    }

    /// Whether this object is a Service whose IP the patch may change. Patches of ports often repeat the Service's type, which matters
    /// only if it puts a request of the base into effect.
    pub fn may_change(&self, object: NodeRef<'_>) -> bool {
        self.applies_to(object)
            && (!self.sets_only_type
                || object.text(&["spec", "type"]) != LOAD_BALANCER
                    && has_request(&to_value(object).to_string()))
    }

    /// The warning that the patch was not applied, unless it requests no IP for these files. A patch's own request counts also without its
    /// Service, which a remote base or a chart may have.
    pub fn warning(&self, input: &Input) -> Option<Diagnostic> {
        let mut objects = input.files().flat_map(File::top_level_objects);
        let matters = !self.sets_only_type || objects.any(|object| self.may_change(object));
        matters.then(|| Diagnostic {
            position: self.position,
            ..unchecked::service_patch()
        })
    }
}

/// Whether the JSON of a patch or a Service has a field that decides which IP the Service gets.
fn has_request(json: &str) -> bool {
    /// A JSON patch writes the slash of an annotation as `~1`.
    static REQUEST: LazyLock<Regex> = LazyLock::new(|| {
        regex(r"loadBalancerIP|metallb[\w.\\]+(/|~1)(address-pool|allow-shared-ip)")
    });
    REQUEST.is_match(json)
}

/// `path` is the kustomization, `root` its document, and `entries` its patches and replacements.
pub(super) fn find(
    path: &Path,
    root: NodeRef<'_>,
    entries: &[NodeRef<'_>],
    aliases: &mut AliasBudget,
) -> Vec<ServicePatch> {
    let mut found = Vec::new();
    let position_of = |node: NodeRef<'_>| node.document.position(node.id);
    if let Some(annotations) = root.get(&["commonAnnotations"]) {
        found.extend(read(annotations, None, path, position_of(annotations)));
    }
    for &entry in entries {
        let target = entry.get(&["target"]).map(Target::of_selector);
        if entry.get(&["targets"]).is_some() {
            found.extend(read(entry, None, path, position_of(entry)));
        }
        // An entry of `patchesStrategicMerge` is either the name of a file or the patch itself.
        for field in [&[][..], &["path"], &["patch"]] {
            let value = entry.text(field);
            let file = folder_of(path).join(value);
            let text_of_file = file.is_file().then(|| small_text(&file)).flatten();
            let text = text_of_file.as_deref().unwrap_or(value);
            let documents = Document::parse_all_within(text, aliases).unwrap_or_default();
            for patch in documents.iter().filter_map(Document::root) {
                found.extend(match text_of_file {
                    Some(_) => read(patch, target.as_ref(), &file, position_of(patch)),
                    None => read(patch, target.as_ref(), path, position_of(entry)),
                });
            }
        }
    }
    found
}

/// Reads one patch or replacement, or a list of replacements. `target` is the one that the kustomization gives for it.
fn read(
    patch: NodeRef<'_>,
    target: Option<&Target>,
    file: &Path,
    position: Position,
) -> Vec<ServicePatch> {
    let replacement_targets = std::iter::once(patch)
        .chain(patch.items())
        .filter_map(|replacement| replacement.get(&["targets"]))
        .flat_map(NodeRef::items);
    let mut parts: Vec<(NodeRef<'_>, Target)> = replacement_targets
        .filter_map(|entry| Some((entry, Target::of_selector(entry.get(&["select"])?))))
        .collect();
    if parts.is_empty() {
        let own = || Target::of(patch.text(&["kind"]), patch.text(&["metadata", "name"]));
        parts.push((patch, target.cloned().unwrap_or_else(own)));
    }
    parts
        .into_iter()
        .filter_map(|(node, target)| {
            let text = to_value(node).to_string();
            let has_request = has_request(&text);
            let has_type = text.contains(&format!("{LOAD_BALANCER:?}"));
            (has_request || has_type).then(|| ServicePatch {
                file: file.display().to_string(),
                position,
                target,
                sets_only_type: !has_request,
            })
        })
        .collect()
}
