//! Whether Helm or Argo CD deletes a ConfigMap once the load balancer's chart no longer renders it. `ferrolb preflight` and `plan` share
//! this rule.

use serde_json::Value;

use super::backends::{items, text};
use crate::commands::shared::files::is_own_chart;

/// Helm sets this annotation on each object of a release.
pub(crate) const HELM_RELEASE: &str = "meta.helm.sh/release-name";

/// The charts set this label to the name of the release. Argo CD 2 and `helm template` add no other label or annotation.
pub(crate) const INSTANCE: &str = "app.kubernetes.io/instance";

/// The charts set this label to their name and version.
pub(crate) const CHART: &str = "helm.sh/chart";

/// If Argo CD tracks its objects only by the label [`INSTANCE`], which the charts set too, its field manager is the only sign of it.
pub(crate) fn is_marked_by_argo_cd(object: &Value) -> bool {
    let metadata = &object["metadata"];
    metadata["annotations"]["argocd.argoproj.io/tracking-id"].is_string()
        || metadata["labels"]["argocd.argoproj.io/instance"].is_string()
        || items(&metadata["managedFields"])
            .any(|entry| text(&entry["manager"]).starts_with("argocd-"))
}

/// The name of the release whose upgrade deletes this ConfigMap, unless the values make the chart render it again. `speakers` is the
/// DaemonSet, or `null` if that is unknown.
pub(crate) fn deleting_release<'a>(config_map: &'a Value, speakers: &Value) -> Option<&'a str> {
    let (labels, annotations) = (
        &config_map["metadata"]["labels"],
        &config_map["metadata"]["annotations"],
    );
    let of_helm = annotations[HELM_RELEASE].as_str();
    let of_labels = labels[CHART].as_str().and(labels[INSTANCE].as_str());
    // Each tool obeys only its own annotation. Helm's mark stays when Argo CD takes over the objects of a release.
    let is_protected = if of_helm.is_some() && !is_marked_by_argo_cd(config_map) {
        annotations["helm.sh/resource-policy"] == "keep"
    } else {
        text(&annotations["argocd.argoproj.io/sync-options"])
            .split(',')
            .any(|option| option.trim() == "Prune=false")
    };
    of_helm
        .or(of_labels)
        .filter(|_| !is_protected && !is_of_other_chart(config_map, speakers))
}

/// Whether another chart of the same release renders the ConfigMap, usually a parent chart.
fn is_of_other_chart(config_map: &Value, speakers: &Value) -> bool {
    let [chart, speakers_chart] =
        [config_map, speakers].map(|object| text(&object["metadata"]["labels"][CHART]));
    // An upgrade that fails halfway can leave the chart's own objects with different labels. A parent chart is often called `metallb` too,
    // so the ConfigMap must also have the name that the load balancer's chart gives it.
    let has_default_name = text(&speakers["metadata"]["name"]).strip_suffix("-speaker")
        == Some(text(&config_map["metadata"]["name"]));
    let is_of_other_version = is_own_chart(chart) && has_default_name;
    !speakers_chart.is_empty() && chart != speakers_chart && !is_of_other_version
}
