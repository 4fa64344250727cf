//! Recognises MetalLB's keys in a text of any format, and extracts YAML from Markdown, shell scripts and Terraform files.

use std::sync::LazyLock;

use ferrolb_compat::yaml::{Budget, Document};
use regex::Regex;

pub(super) fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

/// The lines that are not comments, in YAML, shell, Terraform and the languages that follow C.
pub(super) fn code_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| {
        let line = line.trim_start();
        !line.starts_with('#') && !line.starts_with("//")
    })
}

fn mentions(pattern: &Regex, text: &str) -> bool {
    // One search of the whole text rules out most files quickly.
    pattern.is_match(text) && code_lines(text).any(|line| pattern.is_match(line))
}

/// Whether a text has keys of MetalLB 0.12's format, even misspelt ones. Docker has an unrelated key `default-address-pools`.
pub(super) fn has_old_format(text: &str) -> bool {
    static OWN_KEYS: LazyLock<Regex> = LazyLock::new(|| {
        regex(r#"(?i:(^|[^-])ad+res+-pools\\?["']?\s*[:=])|metallb_ip_range["']?\s*:"#)
    });
    static INLINE: LazyLock<Regex> =
        LazyLock::new(|| regex(r#"(?i)configInline(\\?["']?\s*[:=]|\\*\.\\?["']?[abp])"#));
    mentions(&OWN_KEYS, text) || mentions(&INLINE, text) && may_be_for_metallb(text)
}

/// Whether a text with a key that other applications have too, such as `configInline` or `config`, may be meant for MetalLB: it has one of
/// MetalLB's terms, or the key's value is empty or a variable.
pub(super) fn may_be_for_metallb(text: &str) -> bool {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        regex(
            r#"(?i)metal+b|ferrolb|speaker|ad+res+[-_]?pool|peer-address|\bpeers\b|layer2|\bbgp|\bbfd|config(Inline)?["']?\s*[:=][\s|>"'-]*(\$|\{[{}])"#,
        )
    });
    PATTERN.is_match(text)
}

/// Whether a text has keys of the custom resources, even with a misspelt API group.
pub(super) fn has_new_format(text: &str) -> bool {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        regex(
            r#"(?i:api_?version["']?\s*[:=]\s*["']?[\w.-]*metal+b|kind["']?\s*[:=]\s*["']?(IPAddressPool|L2Advertisement)\b)|(?mR:^\s*"?metallb_config"?: *(\{.*|#.*)?$)"#,
        )
    });
    mentions(&PATTERN, text)
}

/// Whether a text of any format may define MetalLB's configuration.
pub(super) fn has_configuration(text: &str) -> bool {
    has_old_format(text) || has_new_format(text)
}

/// Whether a manifest without a configuration may still matter: a Service, a request for an IP, a BGP password, or the values of the chart.
pub(super) fn is_related(text: &str) -> bool {
    [
        "LoadBalancer",
        "loadBalancerIP",
        "metallb",
        "kubernetes.io/basic-auth",
    ]
    .iter()
    .any(|word| text.contains(word))
}

pub(super) fn is_terraform(text: &str) -> bool {
    static PATTERN: LazyLock<Regex> =
        LazyLock::new(|| regex(r#"(?m)^(resource|module|locals|data|variable) [^:\n]*\{\s*$"#));
    PATTERN.is_match(text)
}

/// The YAML that a text in another language contains.
pub(super) struct Embedded {
    /// The blocks with manifests or a configuration. All lines keep their numbers.
    pub(super) yaml: String,
    /// Whether the code around the here-documents has more of the configuration.
    pub(super) has_rest: bool,
}

/// Whether a block has a configuration, or manifests. A broken manifest of another application must not hide the configuration.
fn is_wanted(block: &str, budget: &mut Budget) -> bool {
    let has_kind = |line: &str| line.trim_start().starts_with("kind:");
    has_configuration(block)
        || block.lines().any(has_kind) && Document::parse_all_within(block, budget).is_ok()
}

/// Finds the YAML inside Markdown fences, inside here-documents, or below a shell prompt.
pub(super) fn embedded(text: &str, budget: &mut Budget) -> Option<Embedded> {
    static OPENS: LazyLock<Regex> =
        LazyLock::new(|| regex(r#"^\s*(```|~~~)|^(?:[^#]*[^#<])?<<[-~]?\s*["'\\]?([A-Za-z_]\w*)"#));
    static PROMPT: LazyLock<Regex> =
        LazyLock::new(|| regex(r"^(\S*[$#>%] )?(sudo |microk8s )?(cat|kubectl|oc) \S"));

    let mut rest: Vec<&str> = text.lines().collect();
    if !rest.iter().any(|line| OPENS.is_match(line)) {
        let (first, below) = text.split_once('\n')?;
        return PROMPT.is_match(first).then(|| Embedded {
            yaml: format!("\n{below}"),
            has_rest: false,
        });
    }
    let mut yaml = vec![""; rest.len()];
    // The text that closes the open block, and the block's first line.
    let mut open: Option<(&str, usize)> = None;
    let mut is_markdown = false;
    for (number, line) in text.lines().enumerate() {
        if let Some((_, start)) = open.take_if(|(end, _)| line.trim() == *end) {
            let block = start + 1..number;
            if is_wanted(&rest[block.clone()].join("\n"), budget) {
                yaml[start] = "---";
                yaml[block.clone()].swap_with_slice(&mut rest[block]);
            }
        } else if let Some(found) = OPENS.captures(line) {
            is_markdown |= found.get(1).is_some();
            // A here-document may be inside a fence or another here-document. Only the innermost block is YAML.
            if let Some(end) = found.get(2).or(found.get(1).filter(|_| open.is_none())) {
                open = Some((end.as_str(), number));
            }
        }
    }
    let yaml = yaml.join("\n") + "\n";
    let has_rest = !is_markdown && has_configuration(&rest.join("\n"));
    (!yaml.trim().is_empty()).then_some(Embedded { yaml, has_rest })
}
