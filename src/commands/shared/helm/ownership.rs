//! Which release an object belongs to, and whether Helm or Argo CD deletes it once the load balancer's chart no longer renders it.

use serde_json::Value;

use crate::commands::shared::cluster::backends::{items, text};
use crate::commands::shared::files::is_own_chart;

/// Helm sets this annotation on each object of a release.
pub(super) const HELM_RELEASE: &str = "meta.helm.sh/release-name";

/// The charts set this label to the name of the release. Argo CD 2 and `helm template` add no other label or annotation.
pub(crate) const INSTANCE: &str = "app.kubernetes.io/instance";

/// The charts set this label to their name and version.
pub(super) const CHART: &str = "helm.sh/chart";

/// Flux sets this label to the name of the HelmRelease.
pub(crate) const FLUX_RELEASE: &str = "helm.toolkit.fluxcd.io/name";

/// Flux sets this label to the namespace of the HelmRelease.
pub(super) const FLUX_NAMESPACE: &str = "helm.toolkit.fluxcd.io/namespace";

/// Argo CD's annotation, with a value such as `APPLICATION:apps/DaemonSet:NAMESPACE/NAME`.
pub(crate) const ARGO_CD_TRACKING: &str = "argocd.argoproj.io/tracking-id";

/// Argo CD's annotation with the options for one object, separated by commas.
pub(crate) const SYNC_OPTIONS: &str = "argocd.argoproj.io/sync-options";

/// The label by which Argo CD's own chart tracks objects.
const ARGO_CD_INSTANCE: &str = "argocd.argoproj.io/instance";

/// If Argo CD tracks its objects only by the label [`INSTANCE`], which the charts set too, its field manager is the only sign of it.
pub(crate) fn is_marked_by_argo_cd(object: &Value) -> bool {
    let metadata = &object["metadata"];
    metadata["annotations"][ARGO_CD_TRACKING].is_string()
        || metadata["labels"][ARGO_CD_INSTANCE].is_string()
        || items(&metadata["managedFields"])
            .any(|entry| text(&entry["manager"]).starts_with("argocd-"))
}

/// The sync option that keeps Argo CD from pruning an object.
const NO_PRUNING: &str = "Prune=false";

/// The sync options to advise. If an Application is deleted, its finalizer ignores [`NO_PRUNING`], and obeys only `Delete=false`.
pub(crate) const FULL_PROTECTION: &str = "Prune=false,Delete=false";

/// Whether an object's annotation has [`NO_PRUNING`]. The same option in an Application has no effect before Argo CD 3.4.
pub(crate) fn is_protected_from_argo_cd(object: &Value) -> bool {
    text(&object["metadata"]["annotations"][SYNC_OPTIONS])
        .split(',')
        .map(str::trim)
        .find(|option| option.starts_with("Prune="))
        == Some(NO_PRUNING)
}

/// The name of the Application that tracks an object. If Argo CD tracks by [`INSTANCE`], it overwrites the value that a chart has set.
pub(crate) fn tracking_application(object: &Value) -> Option<&str> {
    let (annotations, labels) = (
        &object["metadata"]["annotations"],
        &object["metadata"]["labels"],
    );
    let mark = annotations[ARGO_CD_TRACKING]
        .as_str()
        .or(labels[ARGO_CD_INSTANCE].as_str())
        .or(labels[INSTANCE].as_str())
        .filter(|_| is_marked_by_argo_cd(object))?;
    // Outside Argo CD's own namespace, an Application tracks as `NAMESPACE_NAME`.
    mark.split(':').next()?.rsplit('_').next()
}

/// The name of the release in which the load balancer's chart renders this object. `workload` is one of that chart, or `null` if those
/// are unknown.
pub(super) fn owning_release<'a>(object: &'a Value, workload: &Value) -> Option<&'a str> {
    let metadata = &object["metadata"];
    let labels = &metadata["labels"];
    let of_labels = labels[CHART].as_str().and(labels[INSTANCE].as_str());
    metadata["annotations"][HELM_RELEASE]
        .as_str()
        .or(of_labels)
        .filter(|_| !is_of_other_chart(object, workload))
}

/// Like [`owning_release`], unless an annotation protects the object from deletion.
pub(super) fn deleting_release<'a>(object: &'a Value, workload: &Value) -> Option<&'a str> {
    let annotations = &object["metadata"]["annotations"];
    // Each tool obeys only its own annotation. Helm's mark stays when Argo CD takes over the objects of a release.
    let is_protected = if annotations[HELM_RELEASE].is_string() && !is_marked_by_argo_cd(object) {
        annotations["helm.sh/resource-policy"] == "keep"
    } else {
        is_protected_from_argo_cd(object)
    };
    owning_release(object, workload).filter(|_| !is_protected)
}

/// Whether another chart of the same release renders the object, usually a parent chart.
fn is_of_other_chart(object: &Value, workload: &Value) -> bool {
    let [chart, own_chart] = [object, workload].map(|one| text(&one["metadata"]["labels"][CHART]));
    // An upgrade that fails halfway can leave the chart's own objects with different labels. A parent chart is often called `metallb` too,
    // so the object must also have a name that the load balancer's chart gives it.
    let name = text(&object["metadata"]["name"]);
    let has_default_name = without_component(text(&workload["metadata"]["name"]))
        .is_some_and(|prefix| prefix == name || Some(prefix) == without_component(name));
    let is_of_other_version = is_own_chart(chart) && has_default_name;
    !own_chart.is_empty() && chart != own_chart && !is_of_other_version
}

fn without_component(name: &str) -> Option<&str> {
    name.strip_suffix("-speaker")
        .or_else(|| name.strip_suffix("-controller"))
}
