//! Whether Helm or Argo CD deletes a ConfigMap once the load balancer's chart no longer renders it. `ferrolb preflight` and `plan` share
//! this rule.

use serde_json::Value;

use super::backends::text;
use crate::commands::shared::files::is_own_chart;

/// Helm sets this annotation on each object of a release.
pub(crate) const HELM_RELEASE: &str = "meta.helm.sh/release-name";

/// The charts set this label to the name of the release. Argo CD 2 and `helm template` leave no other mark.
pub(crate) const INSTANCE: &str = "app.kubernetes.io/instance";

/// The charts set this label to their name and version.
pub(crate) const CHART: &str = "helm.sh/chart";

/// Argo CD marks its objects with this annotation, or with the label [`ARGO_CD_INSTANCE`].
pub(crate) const ARGO_CD_TRACKING_ID: &str = "argocd.argoproj.io/tracking-id";
pub(crate) const ARGO_CD_INSTANCE: &str = "argocd.argoproj.io/instance";

/// The name of the release whose upgrade deletes this ConfigMap, unless the values make the chart render it again. `speakers` is the
/// DaemonSet, or `null` if that is unknown.
pub(crate) fn deleting_release<'a>(config_map: &'a Value, speakers: &Value) -> Option<&'a str> {
    let (labels, annotations) = (
        &config_map["metadata"]["labels"],
        &config_map["metadata"]["annotations"],
    );
    let of_helm = annotations[HELM_RELEASE].as_str();
    let of_labels = labels[CHART].as_str().and(labels[INSTANCE].as_str());
    // Helm's annotation stays when Argo CD takes over the objects of a release.
    let is_marked_by_argo_cd =
        annotations[ARGO_CD_TRACKING_ID].is_string() || labels[ARGO_CD_INSTANCE].is_string();
    // Each tool obeys only its own annotation.
    let is_protected = if of_helm.is_some() && !is_marked_by_argo_cd {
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
