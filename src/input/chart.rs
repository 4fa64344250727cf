//! Values of MetalLB's and FerroLB's charts, which have the same names.

use std::sync::LazyLock;

use ferrolb_compat::yaml::decode::similar;
use ferrolb_compat::yaml::{Document, NodeRef};
use ferrolb_core::config::error::Diagnostic;
use serde_json::Value;

use super::{File, Input};

static DEFAULTS: LazyLock<Value> = LazyLock::new(|| {
    let text = include_str!("../../charts/ferrolb/values.yaml");
    serde_yaml::from_str(text).unwrap_or_default()
});

/// The values of MetalLB's charts 0.12 to 0.16 that FerroLB's chart accepts and does not need.
const UNUSED: [&str; 26] = [
    "controller.command",
    "controller.tlsCipherSuites",
    "controller.tlsMinVersion",
    "controller.webhookMode",
    "crds.validationFailurePolicy",
    "enabled",
    "frrk8s.enabled",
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
const FLAGS: [(&str, &str); 4] = [
    ("ignore-exclude-lb", "speaker.ignoreExcludeLB"),
    ("lb-class", "loadBalancerClass"),
    ("log-level", "speaker.logLevel"),
    ("ml-bindport", "speaker.memberlist.mlBindPort"),
];

impl Input {
    /// The values of the chart in each file that has some. They may be a part of a HelmRelease or an Application.
    pub fn chart_values(&self) -> impl Iterator<Item = (&File, NodeRef<'_>)> {
        self.files().filter_map(|file| {
            // Many other charts also have a `controller` key.
            let is_ours = !self.is_folder || file.name.contains("metallb");
            let is_program = |(key, value): (&str, NodeRef<'_>)| {
                (key == "speaker" || key == "controller" && is_ours)
                    && value.pairs().next().is_some()
            };
            let mut mappings = file.documents.iter().flat_map(Document::mappings);
            Some((
                file,
                mappings.find(|values| values.pairs().any(is_program))?,
            ))
        })
    }
}

/// Finds values that neither MetalLB's nor FerroLB's chart has. Helm ignores them.
pub fn unknown_values(values: NodeRef<'_>) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    compare("", values, &DEFAULTS, &mut found);
    found
}

/// `prefix` is the path of `values`. The document's own path would be that of a YAML anchor.
fn compare(prefix: &str, values: NodeRef<'_>, defaults: &Value, found: &mut Vec<Diagnostic>) {
    let Some(known) = defaults.as_object().filter(|known| !known.is_empty()) else {
        return;
    };
    for (key, value) in values.pairs() {
        let path = format!("{prefix}{key}");
        // By convention, such keys only hold anchors.
        let is_anchor = key == "<<" || key.starts_with(['_', '.']) || key.starts_with("x-");
        let is_switch_of_subchart = path == "frr-k8s" && value.get(&["enabled"]).is_some();
        match known.get(key) {
            Some(defaults) => compare(&format!("{path}."), value, defaults, found),
            None if is_anchor || UNUSED.contains(&&*path) && !is_switch_of_subchart => {}
            None => {
                let message = format!("the chart has no value {key:?}");
                let position = value.document.position(value.id);
                let mut warning = Diagnostic::new("unknown-field", path, position, message);
                let flag = FLAGS
                    .iter()
                    .find(|(flag, _)| *flag == key.trim_start_matches('-'));
                let meant = flag
                    .map(|(_, value)| *value)
                    .or_else(|| similar(key, &mut known.keys().map(String::as_str)));
                warning.help = meant.map(|name| format!("did you mean `{name}`?"));
                found.push(warning);
            }
        }
    }
}
