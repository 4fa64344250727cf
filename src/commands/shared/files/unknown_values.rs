//! Finds the Helm values that neither MetalLB's nor FerroLB's chart has, and that Helm therefore ignores.

use std::collections::HashMap;
use std::sync::LazyLock;

use ferrolb_compat::yaml::Position;
use ferrolb_compat::yaml::decode::similar;
use ferrolb_core::config::error::Diagnostic;
use serde_json::{Map, Value};

use super::chart::{DEFAULTS, Publisher, is_for_anchors};
use super::tree::Tree;
use super::{Input, Problem};

/// No more unknown values are reported, because finding a similar name for each takes time.
pub(super) const MAX_UNKNOWN: usize = 10_000;

/// The values of MetalLB's charts 0.12 to 0.16 that FerroLB's chart accepts and does not need.
const UNUSED: [&str; 36] = [
    "controller.command",
    "controller.livenessProbe.port",
    "controller.readinessProbe.port",
    "controller.tlsCipherSuites",
    "controller.tlsMinVersion",
    "controller.webhookMode",
    "crds.validationFailurePolicy",
    "enabled",
    "frrk8s.enabled",
    "frrk8s.secretPassthrough",
    "global",
    "prometheus.controllerMetricsTLSSecret",
    "prometheus.podMonitor.tlsConfig",
    "prometheus.rbacProxy",
    "prometheus.serviceMonitor.controller.tlsConfig",
    "prometheus.serviceMonitor.speaker.tlsConfig",
    "prometheus.speakerMetricsTLSSecret",
    "speaker.bgpDebounceTimeout",
    "speaker.command",
    "speaker.frr.dockerStartPath",
    "speaker.frr.image",
    "speaker.frr.logLevel",
    "speaker.frr.resources",
    "speaker.frr.secureMetricsPort",
    "speaker.frr.securityContext",
    "speaker.frr.tiniPath",
    "speaker.initContainers",
    "speaker.livenessProbe.port",
    "speaker.memberlist.mlSecretKeyPath",
    "speaker.readinessProbe.port",
    "speaker.reloader",
    "speaker.secretValue",
    "speaker.startupProbe",
    "speaker.wanConfig",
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

/// The fields of a pod's `securityContext`. The charts pass on all of them, although their defaults have only a few.
const POD_SECURITY_CONTEXT: [&str; 13] = [
    "appArmorProfile",
    "fsGroup",
    "fsGroupChangePolicy",
    "runAsGroup",
    "runAsNonRoot",
    "runAsUser",
    "seLinuxChangePolicy",
    "seLinuxOptions",
    "seccompProfile",
    "supplementalGroups",
    "supplementalGroupsPolicy",
    "sysctls",
    "windowsOptions",
];

/// A key such as `enabled` is in too many places for advice.
const MAX_PLACES: usize = 2;

/// The paths of the chart's values by their last key.
static PATHS: LazyLock<HashMap<&str, Vec<String>>> = LazyLock::new(|| {
    let mut paths: HashMap<&str, Vec<String>> = HashMap::new();
    let mut pending = vec![(String::new(), &*DEFAULTS)];
    while let Some((prefix, defaults)) = pending.pop() {
        for (key, value) in defaults.as_object().into_iter().flatten() {
            paths.entry(key).or_default().push(format!("{prefix}{key}"));
            pending.push((format!("{prefix}{key}."), value));
        }
    }
    paths
});

/// A value that the charts lack.
struct Unknown<'t, 'i> {
    /// The path of its mapping, with a final dot unless it is empty.
    prefix: String,
    key: &'t str,
    value: &'t Tree<'i>,
    /// The defaults of its mapping.
    known: &'static Map<String, Value>,
}

/// The warnings about unknown values.
///
/// A repository may use another chart. Unless the file names MetalLB's own, only values that look misspelt or misplaced are reported there.
pub(super) fn find<'i>(values: &Tree<'i>, input: &Input) -> Vec<Problem<'i>> {
    let file = values.origin.file;
    // The top-level values beside a `Chart.yaml` are those of that chart.
    if file.is_beside_chart && values.origin.position.column == 1
        || matches!(
            file.publisher(),
            Some(Publisher::Bitnami | Publisher::Stable)
        )
    {
        return Vec::new();
    }
    let may_be_other_chart = input.is_folder && file.publisher().is_none();
    let mut found = Vec::new();
    compare("", values, &DEFAULTS, MAX_UNKNOWN, &mut found);
    found
        .iter()
        .map(|unknown| unknown.warning(may_be_other_chart))
        .filter(|(_, warning)| !may_be_other_chart || warning.help.is_some())
        .collect()
}

/// The path of the first unknown value.
pub(super) fn first_unknown(values: &Tree<'_>) -> Option<String> {
    let mut found = Vec::new();
    compare("", values, &DEFAULTS, 1, &mut found);
    found.first().map(Unknown::path)
}

/// The first unknown key at the top level.
pub(super) fn first_unknown_at_top(values: &Tree<'_>) -> Option<String> {
    let mut found = Vec::new();
    compare("", values, &DEFAULTS, usize::MAX, &mut found);
    let at_top = found.iter().find(|unknown| unknown.prefix.is_empty());
    at_top.map(Unknown::path)
}

/// Finds at most `limit` values. `prefix` is the path of `values`.
fn compare<'t, 'i>(
    prefix: &str,
    values: &'t Tree<'i>,
    defaults: &'static Value,
    limit: usize,
    found: &mut Vec<Unknown<'t, 'i>>,
) {
    // The labels of an alert can have any names.
    let has_fixed_keys = |known: &&Map<_, _>| !known.is_empty() && !prefix.ends_with(".labels.");
    let Some(known) = defaults.as_object().filter(has_fixed_keys) else {
        return;
    };
    for (key, value) in values.pairs() {
        if found.len() >= limit {
            return;
        }
        let key = key.text();
        let path = format!("{prefix}{key}");
        let is_switch_of_subchart = path == "frr-k8s" && value.get("enabled").is_some();
        let is_accepted = is_for_anchors(key)
            || UNUSED.contains(&&*path) && !is_switch_of_subchart
            || prefix.ends_with(".securityContext.") && POD_SECURITY_CONTEXT.contains(&key);
        match known.get(key) {
            Some(defaults) => compare(&format!("{path}."), value, defaults, limit, found),
            None if is_accepted => {}
            None => found.push(Unknown {
                prefix: prefix.to_owned(),
                key,
                value,
                known,
            }),
        }
    }
}

impl<'i> Unknown<'_, 'i> {
    fn path(&self) -> String {
        format!("{}{}", self.prefix, self.key)
    }

    fn warning(&self, may_be_other_chart: bool) -> Problem<'i> {
        // Other charts have whole sections in other places, such as Bitnami's `controller.rbac`.
        let may_be_misplaced = !may_be_other_chart || self.value.pairs().is_empty();
        let places = self.right_places().filter(|_| may_be_misplaced);
        let here = if places.is_some() {
            " in this place"
        } else {
            ""
        };
        let message = format!(
            "MetalLB's and FerroLB's charts have no value {:?}{here}",
            self.key
        );
        let mut warning =
            Diagnostic::new("unknown-field", self.path(), Position::default(), message);
        warning.help = places
            .map(|places| format!("move it {places}"))
            .or_else(|| self.advice_on_name());
        self.value.origin.problem(warning)
    }

    /// Where the charts have a value with this key, such as `to the top level`.
    fn right_places(&self) -> Option<String> {
        let mut paths: Vec<&String> = PATHS.get(self.key)?.iter().collect();
        let section = self.prefix.split_inclusive('.').next().unwrap_or_default();
        if paths.iter().any(|path| path.starts_with(section)) {
            paths.retain(|path| path.starts_with(section));
        }
        paths.sort();
        let places: Vec<String> = paths
            .iter()
            .map(|path| match path.rsplit_once('.') {
                Some((parent, _)) => format!("below `{parent}`"),
                None => "to the top level".to_owned(),
            })
            .collect();
        (places.len() <= MAX_PLACES).then(|| places.join(" or "))
    }

    fn advice_on_name(&self) -> Option<String> {
        let is_path = self
            .key
            .split_once('.')
            .is_some_and(|(first, _)| self.known.contains_key(first));
        if is_path {
            return Some("Helm does not split a key at its dots: nest the keys".to_owned());
        }
        FLAGS
            .iter()
            .find(|(flag, _)| *flag == self.key.trim_start_matches('-'))
            .map(|(_, value)| *value)
            .or_else(|| similar(self.key, &mut self.known.keys().map(String::as_str)))
            .map(|name| format!("did you mean `{name}`?"))
    }
}
