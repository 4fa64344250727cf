//! Recognises a configuration that is not plain YAML: inside Markdown or a shell command, in a template, or in another language.

use std::sync::LazyLock;

use ferrolb_compat::yaml::{Document, NodeRef, Position};
use ferrolb_core::config::error::Diagnostic;
use regex::Regex;

use super::{File, LAST_APPLIED};

/// The code of every warning about input that was skipped.
pub const NOT_CHECKED: &str = "not-checked";

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// Whether a text of any format may define MetalLB's configuration, even with a misspelt API group.
pub(super) fn has_configuration(text: &str) -> bool {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        regex(
            r#"(?i)api_?version["']?\s*[:=]\s*["']?[\w.-]*metal+b|address-pools["']?\s*[:=]|configInline["']?\s*[:=]|kind["']?\s*[:=]\s*["']?(IPAddressPool|L2Advertisement)\b"#,
        )
    });
    PATTERN.is_match(text)
}

/// Whether a manifest without a configuration may still matter: a Service, a BGP password, or the values of the chart.
pub(super) fn is_related(text: &str) -> bool {
    ["LoadBalancer", "metallb", "kubernetes.io/basic-auth"]
        .iter()
        .any(|word| text.contains(word))
}

/// The YAML inside Markdown fences, inside here-documents, or below a shell prompt. All lines keep their numbers.
pub(super) fn unwrap(text: &str) -> Option<String> {
    static OPENS: LazyLock<Regex> = LazyLock::new(|| {
        regex(r#"^\s*(```|~~~)|^[^#]*\b(?:cat|tee|kubectl|oc)\b.*<<-?\s*["']?(\w+)"#)
    });
    static PROMPT: LazyLock<Regex> =
        LazyLock::new(|| regex(r"^(\S*[$#>%] )?(sudo |microk8s )?(cat|kubectl|oc) \S"));

    let has_blocks = text.lines().any(|line| OPENS.is_match(line));
    if !has_blocks {
        let (first, rest) = text.split_once('\n')?;
        return PROMPT.is_match(first).then(|| format!("\n{rest}"));
    }
    // Each block as its first line and its content. A here-document may be inside a fence.
    let mut lines = vec![""; text.lines().count()];
    let mut open: Option<(&str, usize)> = None;
    let all: Vec<&str> = text.lines().collect();
    for (number, line) in all.iter().enumerate() {
        let opens = OPENS.captures(line);
        match (
            open,
            opens
                .as_ref()
                .and_then(|found| found.get(2).or(found.get(1))),
        ) {
            (Some((end, start)), _) if line.trim() == end => {
                let block = &all[start + 1..number];
                if has_configuration(&block.join("\n"))
                    || block.iter().any(|line| line.starts_with("kind:"))
                {
                    lines[start] = "---";
                    lines[start + 1..number].copy_from_slice(block);
                }
                open = None;
            }
            (Some(("```" | "~~~", _)) | None, Some(end)) => open = Some((end.as_str(), number)),
            _ => {}
        }
    }
    Some(lines.join("\n") + "\n").filter(|text| !text.trim().is_empty())
}

fn not_checked(position: Position, message: &str, help: &str) -> Diagnostic {
    Diagnostic::new(NOT_CHECKED, "", position, message).help(help)
}

const FROM_CLUSTER: &str = "kubectl get -n metallb-system ipaddresspools,l2advertisements,bgpadvertisements,bgppeers -o yaml | ferrolb check";

/// Why a whole file cannot be read, if it is a template or written in another language.
pub(super) fn foreign(name: &str, text: &str, is_yaml: bool) -> Option<Diagnostic> {
    static HELM: LazyLock<Regex> = LazyLock::new(|| {
        regex(
            r"(?m)^[^#\n]*\{\{[^}]*(\.Values|\.Release|include )|^\s*\{\{-? *(range|if|with|end)\b",
        )
    });
    static JINJA: LazyLock<Regex> = LazyLock::new(|| regex(r"(?m)^\s*\{%"));
    static TERRAFORM: LazyLock<Regex> =
        LazyLock::new(|| regex(r#"(?m)^(resource|module|locals|data) [^:\n]*\{\s*$"#));

    let warning = |message, help: &str| Some(not_checked(Position::default(), message, help));
    if !has_configuration(text) {
        None
    } else if TERRAFORM.is_match(text) {
        warning(
            "Terraform files are not read",
            &format!("check the applied objects: {FROM_CLUSTER}"),
        )
    } else if HELM.is_match(text) {
        warning(
            "this is a Helm template",
            "render it in the chart's folder: helm template . | ferrolb check",
        )
    } else if JINJA.is_match(text) || !is_yaml && text.contains("{{") {
        warning(
            "this is a Jinja or Go template",
            "render it first, for example with Ansible's module `template`, and check the result",
        )
    } else if !is_yaml && !super::is_manifest(name.as_ref()) && name.contains('.') {
        warning(
            "this file mentions a configuration of MetalLB, but is not YAML",
            &format!("check the YAML that it produces, or the applied objects: {FROM_CLUSTER}"),
        )
    } else {
        None
    }
}

impl File {
    /// Replaces an error with a warning if its line has a variable, which Flux, Ansible, Argo CD or envsubst fill in later.
    pub fn as_placeholder(&self, error: &Diagnostic) -> Option<Diagnostic> {
        static PLACEHOLDER: LazyLock<Regex> =
            LazyLock::new(|| regex(r"^[^#]*(\$\{|\$\(|\$[A-Za-z_]|\{\{|#\{|<path:)"));

        let line = self.text.lines().nth(error.position.line.checked_sub(1)?)?;
        // SOPS encrypts values, and adds its metadata to the object.
        let is_sops_key = &*error.field == "sops" && self.text.contains("ENC[");
        let (what, advice) = if is_sops_key || line.contains("ENC[") {
            (
                "this file is encrypted",
                "decrypt it first: sops -d FILE | ferrolb check",
            )
        } else if PLACEHOLDER.is_match(line) {
            (
                "this line has a variable",
                "substitute it first, for example: envsubst < FILE | ferrolb check",
            )
        } else {
            return None;
        };
        Some(Diagnostic {
            path: error.path.clone(),
            field: error.field.clone(),
            ..not_checked(error.position, what, advice)
        })
    }

    /// The warnings about what looks like a configuration in this file, and is not read.
    pub fn skipped(&self) -> Vec<Diagnostic> {
        let has_object = |(key, value): &(&str, NodeRef<'_>)| {
            let mut lines = value.text(&[]).lines();
            *key != LAST_APPLIED
                && lines.any(|line| {
                    line.trim_start_matches([' ', '-'])
                        .starts_with("apiVersion: metallb.io/")
                })
        };
        let in_text = self
            .documents
            .iter()
            .flat_map(Document::mappings)
            .flat_map(NodeRef::pairs)
            .filter(has_object)
            .map(|(_, value)| {
                let position = value.document.position(value.id);
                not_checked(
                    position,
                    "custom resources inside a text are not read",
                    "save that text as a file, and check the file",
                )
            });
        self.foreign.iter().cloned().chain(in_text).collect()
    }
}
