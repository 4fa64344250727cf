//! Values of MetalLB's and FerroLB's charts, which have the same names.

use std::collections::HashSet;
use std::sync::LazyLock;

use serde_json::Value;

use super::releases::OWN_CHARTS;
use super::tree::Tree;
use super::unknown_values::first_unknown;
use super::{File, Input, Problem};

/// The Helm value that holds the configuration.
pub(super) const INLINE: &str = "configInline";

/// The values below which a `configInline` is always a mistake, usually one of indentation.
pub(super) const COMPONENTS: [&str; 2] = ["controller", "speaker"];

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

pub(super) static DEFAULTS: LazyLock<Value> = LazyLock::new(|| {
    let text = include_str!("../../../../charts/ferrolb/values.yaml");
    serde_yaml::from_str(text).unwrap_or_default()
});

/// The chart's default for a path such as `speaker.enabled`. `null` if it has none.
pub fn default_value(path: &str) -> &'static Value {
    path.split('.').fold(&DEFAULTS, |parent, key| &parent[key])
}

/// Whether the chart has this top-level value.
pub(super) fn has_value(key: &str) -> bool {
    DEFAULTS.get(key).is_some()
}

/// By convention, such keys only hold YAML anchors.
pub fn is_for_anchors(key: &str) -> bool {
    key.starts_with(['_', '.']) || key.starts_with("x-")
}

/// Whether the values of any chart may have this top-level key.
pub fn is_for_all_charts(key: &str) -> bool {
    key == "global" || is_for_anchors(key)
}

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
    let is_set = |key: &&str| values.get(key).is_some();
    has_mapping("speaker")
        || (has_mapping("controller") || SCALAR_VALUES.iter().any(is_set))
            && (names_metallb || !input.is_folder && first_unknown(values).is_none())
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
        || (names_metallb || !input.is_folder) && first_unknown(values).is_none()
}

/// Whether a values file that the user has named may be meant for the load balancer's chart, even with a value that the chart lacks.
pub(super) fn may_be_ours(values: &Tree<'_>) -> bool {
    let mut own_keys = DECIDING_VALUES
        .iter()
        .chain(&OWN_CHARTS)
        .chain(&["speaker"]);
    own_keys.any(|key| values.get(key).is_some()) || first_unknown(values).is_none()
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
        .collect();
    if values.get(INLINE).is_some() || are_ours() {
        read_keys.extend(DECIDING_VALUES);
    }
    let (file, error) = values.duplicate_key(|key| read_keys.contains(key))?;
    Some((file, error.help(HELM_USES_LAST)))
}
