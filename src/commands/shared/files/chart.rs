//! Values of MetalLB's and FerroLB's charts, which have the same names.

use std::collections::HashSet;
use std::sync::LazyLock;

use ferrolb_compat::yaml::Position;
use ferrolb_compat::yaml::decode::similar;
use ferrolb_core::config::error::Diagnostic;
use serde_json::Value;

use super::releases::OWN_CHARTS;
use super::tree::Tree;
use super::{File, Input, Problem};

/// No more unknown values are reported, because finding a similar name for each takes time.
pub(super) const MAX_UNKNOWN: usize = 10_000;

/// The Helm value that holds the configuration.
pub(super) const INLINE: &str = "configInline";

/// The Helm values that decide the pools and the settings.
pub(super) const DECIDING_VALUES: [&str; 3] = [INLINE, "settings", "existingConfigMap"];

/// The top-level values without fields that `ferrolb plan` reads. Other charts have some of them too.
pub(super) const SCALAR_VALUES: [&str; 3] = [
    "existingConfigMap",
    "loadBalancerClass",
    "watchServicesWithoutClass",
];

/// The advice for a repeated key in Helm values.
pub const HELM_USES_LAST: &str = "merge the two into one; Helm uses only the last";

static DEFAULTS: LazyLock<Value> = LazyLock::new(|| {
    let text = include_str!("../../../../charts/ferrolb/values.yaml");
    serde_yaml::from_str(text).unwrap_or_default()
});

/// The values of MetalLB's charts 0.12 to 0.16 that FerroLB's chart accepts and does not need.
const UNUSED: [&str; 27] = [
    "controller.command",
    "controller.tlsCipherSuites",
    "controller.tlsMinVersion",
    "controller.webhookMode",
    "crds.validationFailurePolicy",
    "enabled",
    "frrk8s.enabled",
    "frrk8s.secretPassthrough",
    "global",
    "prometheus.controllerMetricsTLSSecret",
    "prometheus.rbacProxy",
    "prometheus.serviceMonitor.controller.tlsConfig",
    "prometheus.serviceMonitor.speaker.tlsConfig",
    "prometheus.speakerMetricsTLSSecret",
    "speaker.bgpDebounceTimeout",
    "speaker.command",
    "speaker.frr.image",
    "speaker.frr.logLevel",
    "speaker.frr.resources",
    "speaker.frr.secureMetricsPort",
    "speaker.initContainers",
    "speaker.memberlist.mlSecretKeyPath",
    "speaker.reloader",
    "speaker.secretValue",
    "speaker.startupProbe",
    "tls",
    // The values of the subchart. Only `frrk8s.enabled` turns it on or off.
    "frr-k8s",
];

/// Flags of controller and speaker that users mistake for Helm values, and the values that set those flags.
const FLAGS: [(&str, &str); 6] = [
    ("gratuitous-arp-interval", "speaker.gratuitousARPInterval"),
    ("ignore-exclude-lb", "speaker.ignoreExcludeLB"),
    ("lb-class", "loadBalancerClass"),
    ("log-level", "speaker.logLevel"),
    ("ml-bindport", "speaker.memberlist.mlBindPort"),
    ("watch-services-without-class", "watchServicesWithoutClass"),
];

/// The charts for MetalLB. They have different values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Publisher {
    MetalLb,
    Bitnami,
    /// Helm's former repository `stable`.
    Stable,
}

/// Words in the addresses of the charts and their images.
const PUBLISHERS: [(&str, Publisher); 5] = [
    ("bitnami", Publisher::Bitnami),
    ("charts.helm.sh", Publisher::Stable),
    ("kubernetes-charts", Publisher::Stable),
    ("stable/metallb", Publisher::Stable),
    ("metallb.github.io", Publisher::MetalLb),
];

impl File {
    /// Whose chart the file is for, if the file says so.
    pub(super) fn publisher(&self) -> Option<Publisher> {
        *self.publisher.get_or_init(|| {
            let found = PUBLISHERS.iter().find(|(word, _)| self.text.contains(word));
            found.map(|(_, publisher)| *publisher)
        })
    }
}

/// Whether a mapping without `configInline` has values of MetalLB's chart. Many other charts also have the key `controller`.
pub(super) fn are_values(values: &Tree<'_>, names_metallb: bool, input: &Input) -> bool {
    let has_mapping = |key: &str| {
        values
            .get(key)
            .is_some_and(|value| !value.pairs().is_empty())
    };
    let has_value = |key: &&str| values.get(key).is_some();
    has_mapping("speaker")
        || (has_mapping("controller") || SCALAR_VALUES.iter().any(has_value))
            && (names_metallb || !input.is_folder && unknown(values, 1).is_empty())
}

/// The value `settings`, if these are values of FerroLB's chart without pools. Other charts and programs also have this key.
pub(super) fn settings<'v, 'i>(
    values: &'v Tree<'i>,
    are_ours: impl FnOnce() -> bool,
) -> Option<&'v Tree<'i>> {
    let mapping = |key| values.get(key).filter(|value| !value.pairs().is_empty());
    let settings = mapping("settings")?;
    (are_ours() && mapping(INLINE).is_none()).then_some(settings)
}

/// Like [`are_values`], but also for values that say nothing about controller and speaker.
pub(super) fn are_ours(values: &Tree<'_>, names_metallb: bool, input: &Input) -> bool {
    are_values(values, names_metallb, input)
        || (names_metallb || !input.is_folder) && unknown(values, 1).is_empty()
}

/// Whether a values file that the user has named may be meant for the load balancer's chart, even with a value that the chart lacks.
pub(super) fn may_be_ours(values: &Tree<'_>) -> bool {
    let mut own_keys = DECIDING_VALUES
        .iter()
        .chain(&OWN_CHARTS)
        .chain(&["speaker"]);
    own_keys.any(|key| values.get(key).is_some()) || unknown(values, 1).is_empty()
}

/// The error for a repeated key that decides the pools or the settings.
pub(super) fn repeated_value<'i>(
    values: &Tree<'i>,
    are_ours: impl FnOnce() -> bool,
) -> Option<Problem<'i>> {
    // The checks below are costly, and most values repeat no key.
    values.duplicate_key(|_| true)?;
    // A parent chart or a Helmfile has the values below a key of its own.
    let mut read_keys: HashSet<&str> = values
        .pairs()
        .iter()
        .filter(|(key, value)| {
            value.contains_key(INLINE)
                || OWN_CHARTS.contains(&key.text()) && value.get("settings").is_some()
        })
        .map(|(key, _)| key.text())
        .filter(|key| *key != "<<")
        .collect();
    if values.get(INLINE).is_some() || are_ours() {
        read_keys.extend(DECIDING_VALUES);
    }
    let (file, error) = values.duplicate_key(|key| read_keys.contains(key))?;
    Some((file, error.help(HELM_USES_LAST)))
}

/// Finds values that neither MetalLB's nor FerroLB's chart has, and that Helm therefore ignores.
///
/// A repository may use another chart. Unless the file names MetalLB's own, only names that look misspelt are reported there.
pub(super) fn unknown_values<'i>(values: &Tree<'i>, input: &Input) -> Vec<Problem<'i>> {
    let file = values.origin.file;
    // The top-level values beside a `Chart.yaml` are those of that chart.
    if file.is_beside_chart && values.origin.position.column == 1 {
        return Vec::new();
    }
    let mut found = unknown(values, MAX_UNKNOWN);
    match file.publisher() {
        Some(Publisher::Bitnami | Publisher::Stable) => found.clear(),
        None if input.is_folder => found.retain(|(_, warning)| warning.help.is_some()),
        Some(Publisher::MetalLb) | None => {}
    }
    found
}

/// Finds at most `limit` values.
fn unknown<'i>(values: &Tree<'i>, limit: usize) -> Vec<Problem<'i>> {
    let mut found = Vec::new();
    compare("", values, &DEFAULTS, limit, &mut found);
    found
}

/// `prefix` is the path of `values`.
fn compare<'i>(
    prefix: &str,
    values: &Tree<'i>,
    defaults: &Value,
    limit: usize,
    found: &mut Vec<Problem<'i>>,
) {
    let Some(known) = defaults.as_object().filter(|known| !known.is_empty()) else {
        return;
    };
    for (key, value) in values.pairs() {
        if found.len() >= limit {
            return;
        }
        let key = key.text();
        let path = format!("{prefix}{key}");
        // By convention, such keys only hold anchors.
        let is_anchor = key == "<<" || key.starts_with(['_', '.']) || key.starts_with("x-");
        let is_switch_of_subchart = path == "frr-k8s" && value.get("enabled").is_some();
        match known.get(key) {
            Some(defaults) => compare(&format!("{path}."), value, defaults, limit, found),
            None if is_anchor || UNUSED.contains(&&*path) && !is_switch_of_subchart => {}
            None => {
                let message = format!("MetalLB's and FerroLB's charts have no value {key:?}");
                let mut warning =
                    Diagnostic::new("unknown-field", path, Position::default(), message);
                let flag = FLAGS
                    .iter()
                    .find(|(flag, _)| *flag == key.trim_start_matches('-'));
                let meant = flag
                    .map(|(_, value)| *value)
                    .or_else(|| similar(key, &mut known.keys().map(String::as_str)));
                let is_path = key
                    .split_once('.')
                    .is_some_and(|(first, _)| known.contains_key(first));
                warning.help = if is_path {
                    Some("Helm does not split a key at its dots: nest the keys".to_owned())
                } else {
                    meant.map(|name| format!("did you mean `{name}`?"))
                };
                found.push(value.origin.problem(warning));
            }
        }
    }
}
