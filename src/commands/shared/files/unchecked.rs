//! Every warning about input that has MetalLB's keys and is not checked, with a next step that works for that kind of input.

use std::path::Path;
use std::sync::LazyLock;

use ferrolb_compat::names::CONFIG_KEY;
use ferrolb_compat::yaml::{Document, NodeRef, Position};
use ferrolb_core::config::error::Diagnostic;
use regex::Regex;

use super::causes::Placeholder;
use super::chart::INLINE;
use super::disk::{folder_of, is_kustomization, kustomization_in};
use super::formats::{self, regex};
use super::{File, LAST_APPLIED, SECTIONS, kubespray};
use crate::kubernetes::shell_word;

/// The code of every warning about input that was skipped.
pub const NOT_CHECKED: &str = "not-checked";

/// The end of each command in the advice. `ferrolb migrate` replaces it with its own name.
pub const PIPE_TO_CHECK: &str = "| ferrolb check";

/// Renders a Kustomization of Flux. Unlike `kubectl kustomize`, this includes the fields of Flux's own object, such as `patches`.
pub const FLUX_BUILD: &str =
    "flux build kustomization NAME --path FOLDER --kustomization-file FILE";

/// Follows [`FLUX_BUILD`] in advice about a variable. Without this step, the preview of an edited variable shows no change.
pub const EDITED_FLUX_VARIABLES: &str = "`flux build` reads the variables of `substituteFrom` from the cluster, so if you edit one, give \
    --kustomization-file a copy of the Kustomization that has the new value in `spec.postBuild.substitute`";

/// The speakers' DaemonSet says which ConfigMap they read.
const APPLIED_CONFIG_MAP: &str = "kubectl get -n metallb-system configmaps,daemonsets -o yaml";
const APPLIED_RESOURCES: &str = "kubectl get -n metallb-system ipaddresspools,l2advertisements,bgpadvertisements,bgppeers.metallb.io,bfdprofiles,communities -o yaml";

const RENDER_CHART: &str = "helm template --dependency-update -n metallb-system . -f VALUES_FILE";

/// Renders the pools of a parent chart for `ferrolb plan`. The whole chart has the load balancer's workloads, which `plan` does not check.
pub const SHOW_ONLY_POOLS: &str = "helm template -n NAMESPACE RELEASE CHART -f VALUES_FILE --show-only templates/FILE_WITH_POOLS | ferrolb plan -n NAMESPACE -";

const RENDER_TEMPLATE: &str = "render the template and use the result";

const SUBSTITUTE_IN_FILE: &str = "envsubst < FILE";

/// The arguments of `find` that print the manifests of a folder as one YAML stream. Like the commands, they skip hidden files and folders.
const PRINT_MANIFESTS: &str = r#"-mindepth 1 -name '.*' -prune -o \( -iname '*.yaml' -o -iname '*.yml' -o -iname '*.json' \) -exec awk 'FNR == 1 { print "---" } 1' {} +"#;

const USE_APPLIED: &str = "use the applied configuration";

/// Adapts the advice of a warning to `ferrolb plan`, for which the applied configuration would compare the cluster with itself.
pub fn advice_for_plan(help: &str) -> String {
    let step = match help.split_once(USE_APPLIED) {
        Some(("", _)) => "render the objects and use the result",
        Some((other_step, _)) => other_step.trim_end_matches(", or "),
        None => help,
    };
    let pipe = if step.contains(RENDER_CHART) {
        "--show-only templates/FILE_WITH_POOLS | ferrolb plan -n metallb-system -"
    } else {
        "| ferrolb plan -"
    };
    let advice = step.replace(PIPE_TO_CHECK, pipe);
    if step.contains("envsubst") {
        format!("{advice}; with Flux, use: {FLUX_BUILD} {pipe}; {EDITED_FLUX_VARIABLES}")
    } else if step.contains("kubectl kustomize") {
        format!("{advice}; with Flux, use: {FLUX_BUILD} {pipe}")
    } else {
        advice
    }
}

/// Adapts a message to the path that the user has named. A pipe with only one file of a folder would lack the other objects of the
/// configuration, such as the advertisement of a pool.
pub fn advice_for_path(message: &str, path: &Path) -> String {
    // A relative path can look like an option or an assignment of awk. Without the final slash, `find` does not enter a symbolic link.
    let word = |folder: &Path| {
        let folder = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
        shell_word(&folder.join("").display().to_string())
    };
    let all_objects = if is_kustomization(path) {
        format!("kubectl kustomize {}", word(folder_of(path)))
    } else if kustomization_in(path).is_some() {
        format!("kubectl kustomize {}", word(path))
    } else if path.is_dir() {
        format!("find {} {PRINT_MANIFESTS}", word(path))
    } else {
        return message.to_owned();
    };
    message.replace(SUBSTITUTE_IN_FILE, &format!("{all_objects} | envsubst"))
}

fn not_checked(message: &str, help: &str) -> Diagnostic {
    Diagnostic::new(NOT_CHECKED, "", Position::default(), message).help(help)
}

/// The step that works for any kind of file. MetalLB 0.12 has no custom resources, and later releases have no ConfigMap.
fn from_cluster(text: &str) -> String {
    let command = if formats::has_new_format(text) && !formats::has_old_format(text) {
        APPLIED_RESOURCES
    } else {
        APPLIED_CONFIG_MAP
    };
    format!("{USE_APPLIED}: {command} {PIPE_TO_CHECK}")
}

fn render_chart() -> String {
    format!("render the chart in its folder: {RENDER_CHART} {PIPE_TO_CHECK}")
}

/// Appends the step that works for any configuration, unless the text has only other objects, such as Services.
fn or_from_cluster(step: &str, text: &str) -> String {
    if formats::has_configuration(text) {
        format!("{step}, or {}", from_cluster(text))
    } else {
        step.to_owned()
    }
}

/// Why a whole file cannot be read, if it is a template or written in another language. A variable alone does not make it a template,
/// because comments and alert rules have them too: [`Causes`](super::Causes) finds the variables that cause an error.
pub(super) fn foreign(text: &str, is_yaml: bool, is_meant_as_yaml: bool) -> Option<Diagnostic> {
    static HELM: LazyLock<Regex> =
        LazyLock::new(|| regex(r"(?m)^[^#\n]*\{\{[^}]*(\.Values|\.Release|(include|template) )"));
    static DIRECTIVE: LazyLock<Regex> =
        LazyLock::new(|| regex(r"(?m)^\s*(\{%|%\{|<%|\{\{-? *(range|if|with|end)\b)"));

    if !formats::has_configuration(text) {
        None
    } else if formats::is_terraform(text) {
        Some(code_outside_blocks(text))
    } else if HELM.is_match(text) && (is_yaml || is_meant_as_yaml) {
        let help = or_from_cluster(&render_chart(), text);
        Some(not_checked("this is a Helm template", &help))
    } else if DIRECTIVE.is_match(text) {
        let message = "this is a Jinja, Go or other template";
        Some(not_checked(
            message,
            &or_from_cluster(RENDER_TEMPLATE, text),
        ))
    } else if !is_yaml && !is_meant_as_yaml {
        Some(code_outside_blocks(text))
    } else {
        None
    }
}

/// For a configuration in a script or a program, unless it is plain YAML in a here-document.
pub(super) fn code_outside_blocks(text: &str) -> Diagnostic {
    let message = if formats::is_terraform(text) {
        "in Terraform files, only plain YAML in a here-document is read"
    } else {
        "this file mentions a configuration of MetalLB, but is not YAML"
    };
    not_checked(message, &from_cluster(text))
}

/// For a file in which a tool replaces something before the cluster gets it.
pub(super) fn placeholder(kind: Placeholder, text: &str) -> Diagnostic {
    let step = match kind {
        Placeholder::Encrypted => {
            let help = format!("decrypt it first: sops -d FILE {PIPE_TO_CHECK}");
            return not_checked("this file is encrypted", &help);
        }
        Placeholder::OfShell => {
            format!("export the file's variables and run `{SUBSTITUTE_IN_FILE} {PIPE_TO_CHECK}`")
        }
        Placeholder::OfTemplate => RENDER_TEMPLATE.to_owned(),
    };
    not_checked("this line has a variable", &or_from_cluster(&step, text))
}

pub(super) fn patches() -> Diagnostic {
    let help =
        format!("build the kustomization in its folder: kubectl kustomize . {PIPE_TO_CHECK}");
    not_checked(
        "patches change the configuration, and were not applied",
        &help,
    )
}

/// The other way on, for a folder whose kustomization does not say what the cluster gets.
const NAME_ONLY_FILES: &str = "name only the files, without their folder";

const NEEDS_UNLISTED: &str = "the result is worse without the unlisted files";

/// `objects` are those of the file.
pub(super) fn unlisted(objects: &str) -> Diagnostic {
    let message = format!(
        "the kustomization in this folder does not list this file with {objects}, and {NEEDS_UNLISTED}"
    );
    let help = format!(
        "list the file in that kustomization; if it is applied in another way, {NAME_ONLY_FILES}"
    );
    not_checked(&message, &help)
}

/// `upper` is the folder of the kustomization that leaves out the file.
pub(super) fn unlisted_in_subfolder(objects: &str, upper: &str) -> Diagnostic {
    let message = format!(
        "the kustomization in the folder {upper:?} reaches other custom resources but does not list this file with {objects}, and {NEEDS_UNLISTED}"
    );
    let help = "list the file or its folder in that kustomization; if the file's folder is applied by itself, name that folder too, or add \
                the Kustomization or Application with that `path` to the input; `migrate verify` also takes all files as one YAML stream \
                on standard input";
    not_checked(&message, help)
}

/// `fault` says why Kustomize cannot build a folder, such as `cannot be parsed`.
pub(super) fn broken_kustomization(fault: &str) -> Diagnostic {
    let help = format!(
        "correct the kustomization, or Kustomize builds nothing; if a script completes that file first, {NAME_ONLY_FILES}"
    );
    not_checked(&format!("this kustomization {fault}"), &help)
}

pub(super) fn service_patch() -> Diagnostic {
    let help = format!(
        "build the kustomization, and check the result with the pools: kubectl kustomize FOLDER {PIPE_TO_CHECK} - FILE_WITH_POOLS"
    );
    not_checked(
        "this patch may change which IP a Service gets, and was not applied",
        &help,
    )
}

pub(super) fn parameters_and_files() -> Diagnostic {
    let message = "these Helm parameters change values from other files, and were not applied";
    not_checked(message, &from_cluster(""))
}

pub(super) fn referenced_values() -> Diagnostic {
    let message = "this release also takes values from other files or objects, so its pools are assumed to stay";
    let help = "to preview the pools too, put `configInline` and all `settings` into one values file, and name that file";
    not_checked(message, help)
}

pub(super) fn patched_values() -> Diagnostic {
    let message =
        "this patch may change the values of the load balancer's release, and was not applied";
    not_checked(message, &patches().help.unwrap_or_default())
}

/// `source` is the file or the object that the load balancer's own release refers to. `if_absent` is the step if the user may not have it.
pub(super) fn unread_values(source: &str, if_absent: Option<&str>) -> Diagnostic {
    let message =
        format!("the load balancer's release takes values from {source}, which was not read");
    let step = "name the file with these values too; if that file is encrypted, decrypt it first";
    match if_absent {
        Some(other_step) => not_checked(&message, &format!("{step}; {other_step}")),
        None => not_checked(&message, step),
    }
}

/// `path` is the single value that a reference in the load balancer's own release sets.
pub(super) fn unread_value(path: &str) -> Diagnostic {
    let message = format!(
        "the load balancer's release takes the value {path} from another object or file, which was not read"
    );
    let help = "put all values of the release into one values file, and name that file instead of the release";
    not_checked(&message, help)
}

/// The warning for a document that is a patch of the ConfigMap's pools, in one of the forms of `kubectl patch`.
fn config_map_patch(root: NodeRef<'_>) -> Option<Diagnostic> {
    let is_merge_patch = root.get(&["data", CONFIG_KEY]).is_some()
        && root
            .pairs()
            .all(|(key, _)| ["data", "metadata"].contains(&key));
    let is_json_patch = root.items().any(|operation| {
        operation.get(&["op"]).is_some()
            && ["/data", "/data/config"].contains(&operation.text(&["path"]))
    });
    let patch_type = match (is_merge_patch, is_json_patch) {
        (true, _) => "merge",
        (_, true) => "json",
        _ => return None,
    };
    let help = format!(
        "use the result of a dry run: kubectl patch -n metallb-system configmap config --type={patch_type} --patch-file FILE --dry-run=server -o yaml {PIPE_TO_CHECK}"
    );
    Some(not_checked(
        "this file is a patch for the ConfigMap, and was not applied",
        &help,
    ))
}

pub(super) fn inline_text() -> Diagnostic {
    let message = "configInline is a text here, which only some charts accept";
    let help = "for MetalLB's and FerroLB's charts, write it as a mapping, without `|` or quotes";
    not_checked(message, help)
}

pub(super) fn misplaced_configuration() -> Diagnostic {
    let message = "the load balancer's chart ignores configInline in this place";
    let help = "move configInline to the top level of that chart's values; if the release is that of a parent chart, save its values in a file, and name that file instead";
    not_checked(message, help)
}

/// For pools below the top level, if nothing in the cluster tells whether a parent chart passes them on.
pub(super) fn pools_of_possible_parent() -> Diagnostic {
    let message = "the load balancer's chart ignores pools in this place, unless a parent chart passes them on";
    let help = "with a parent chart, which can also be called metallb, leave the values as they are, because moving them deletes the pools, \
                and check a copy that has only those of the dependency; without one, move configInline to the top level of the values";
    not_checked(message, help)
}

/// `keys` lead to the values that the installed chart gets.
pub(super) fn ignored_pools(keys: &[String]) -> Diagnostic {
    let help = match keys {
        [] => "move them to a configInline at the top level of the values".to_owned(),
        _ => format!(
            "the installed parent chart passes on only {}.configInline, so move them there",
            keys.join(".")
        ),
    };
    not_checked(
        "the load balancer's chart ignores pools in this place",
        &help,
    )
}

pub(super) fn beside_values_object() -> Diagnostic {
    let message =
        "Argo CD ignores `values` and its configInline, because there is also a `valuesObject`";
    not_checked(message, "move all values into `valuesObject`")
}

pub(super) fn disabled_in_kubespray() -> Diagnostic {
    let message = "Kubespray ignores its variables for MetalLB, because metallb_enabled is false";
    not_checked(message, "set it to true if this cluster uses MetalLB")
}

pub(super) fn values_of_chart() -> Diagnostic {
    let message =
        "these are Helm values of the chart in this folder, whose templates make the configuration";
    not_checked(message, &render_chart())
}

pub(super) fn existing_config_map(name: &str) -> Diagnostic {
    let message = format!("these are Helm values, and the pools are in the ConfigMap {name:?}");
    let alternative = from_cluster("");
    let help = format!("name the file or chart that has that ConfigMap, or {alternative}");
    not_checked(&message, &help)
}

/// The first value of a mapping that is a part of a configuration, or a text with one.
fn mention(mapping: NodeRef<'_>) -> Option<NodeRef<'_>> {
    if kubespray::has_pools(mapping) {
        let mut pairs = mapping.pairs();
        let (_, value) =
            pairs.find(|(key, _)| [kubespray::IP_RANGE, "metallb_config"].contains(key))?;
        return Some(value);
    }
    let has_keys = |value: NodeRef<'_>| formats::has_configuration(value.text(&[]));
    let (_, value) = mapping.pairs().find(|(key, value)| {
        *key == SECTIONS[0]
            || key.contains(INLINE)
            || *key != LAST_APPLIED && (has_keys(*value) || value.items().any(has_keys))
    })?;
    Some(value)
}

impl File {
    /// The warning for a YAML file in which nothing was recognised, if the file has MetalLB's keys.
    pub(super) fn not_understood(&self) -> Option<Diagnostic> {
        let describes_fields = |document: &&Document| {
            let kind = document.root().map(|root| root.text(&["kind"]));
            matches!(
                kind,
                Some("CustomResourceDefinition" | "ClusterServiceVersion")
            )
        };
        if !formats::has_configuration(&self.text) {
            return None;
        }
        let node = (self.documents.iter())
            .filter(|document| !describes_fields(document))
            .flat_map(Document::mappings)
            .find_map(mention)?;
        let warning = if self.is_beside_chart {
            values_of_chart()
        } else if self.is_kustomization() {
            let help = patches().help.unwrap_or_default();
            not_checked("this kustomization generates the configuration", &help)
        } else if let Some(warning) = node.document.root().and_then(config_map_patch) {
            warning
        } else {
            let message = "this file has keys of MetalLB in a form that is not read";
            not_checked(message, &from_cluster(&self.text))
        };
        Some(Diagnostic {
            position: node.document.position(node.id),
            ..warning
        })
    }

    /// The warnings about custom resources in a text, which the rest of the file's configuration may depend on.
    pub(super) fn resources_in_texts(&self) -> impl Iterator<Item = Diagnostic> {
        let has_resource = |(key, value): &(&str, NodeRef<'_>)| {
            let mut lines = value.text(&[]).lines();
            *key != LAST_APPLIED
                && lines.any(|line| {
                    line.trim_start_matches([' ', '-'])
                        .starts_with("apiVersion: metallb.io/")
                })
        };
        self.documents
            .iter()
            .flat_map(Document::mappings)
            .flat_map(NodeRef::pairs)
            .filter(has_resource)
            .map(|(_, value)| Diagnostic {
                position: value.document.position(value.id),
                ..not_checked(
                    "custom resources inside a text are not read",
                    "save that text as a file, and check the file",
                )
            })
    }
}
