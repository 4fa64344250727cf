//! `preflight` on a load balancer that Flux, Argo CD, k3s or a parent chart has installed.

use super::helm::{inline, installed, preflight, release, with_release};
use super::instructions::{commands, metallb, speakers};
use super::*;

const PAGE: &str = "replace-with-other-tools.md\n";

const KEEP_NAME: &str = "warning[chart-name] DaemonSet metallb-system/speaker";

const CHART_LABEL: &str = "helm.sh/chart";

pub(super) const HELM_RELEASE: (&str, &str) = ("helm.toolkit.fluxcd.io/name", "metallb");

/// Adds labels to the DaemonSet.
pub(super) fn labelled(mut cluster: Cluster, labels: &[(&str, &str)]) -> Cluster {
    for (key, value) in labels {
        speakers(&mut cluster)["metadata"]["labels"][key] = json!(value);
    }
    cluster
}

/// Argo CD has rendered the chart with this label, without a Helm release.
pub(super) fn with_argo_cd(chart: &str) -> Cluster {
    labelled(
        metallb("v0.12.1"),
        &[(CHART_LABEL, chart), ("app.kubernetes.io/instance", "lb")],
    )
}

#[test]
fn each_tool_is_sent_to_its_page() {
    let with_mark = |key| labelled(metallb("v0.12.1"), &[(key, "metallb")]);
    for (cluster, has_warning) in [
        (with_mark("argocd.argoproj.io/instance"), false),
        (with_mark("kustomize.toolkit.fluxcd.io/name"), false),
        (with_mark("objectset.rio.cattle.io/owner-name"), false),
        (with_argo_cd("metallb-0.12.1"), false),
        (labelled(with_release("metallb", ""), &[HELM_RELEASE]), true),
        (labelled(metallb("v0.14.9"), &[HELM_RELEASE]), true),
        (with_release("platform", ""), true),
    ] {
        let output = preflight(&cluster, None, 0);
        assert!(output.contains(PAGE));
        assert_eq!(output.contains(KEEP_NAME), has_warning);
        assert_eq!(output.contains("#keep-the-charts-name"), has_warning);
        assert!(!output.contains("nameOverride"));
    }
    let output = preflight(&with_release("metallb", ""), None, 0);
    assert!(!output.contains(PAGE) && !output.contains(KEEP_NAME));
}

#[test]
fn only_the_chart_shows_whether_the_switch_is_still_ahead() {
    let packed_as_metallb = format!("metallb-{}_0a1b2c", env!("CARGO_PKG_VERSION"));
    for (chart, has_warning) in [
        // Only the images are FerroLB's.
        ("metallb-0.12.1", true),
        ("ferrolb-0.0.9", false),
        (&packed_as_metallb, false),
    ] {
        let labels = [HELM_RELEASE, (CHART_LABEL, chart)];
        let output = preflight(&labelled(Cluster::new(NAMESPACE), &labels), None, 0);
        assert_eq!(output.contains(KEEP_NAME), has_warning, "{chart}");
    }
}

#[test]
fn parent_chart_with_the_name_metallb_is_not_replaced() {
    let source = |path: &str| format!("---\n# Source: metallb/{path}\nkind: DaemonSet\n");
    for (dependency, manifest, is_parent) in [
        ("metallb", String::new(), true),
        (
            "common",
            source("charts/metallb/templates/speaker.yaml"),
            true,
        ),
        // MetalLB's own chart has dependencies too.
        (
            "frr-k8s",
            source("charts/frr-k8s/templates/controller.yaml"),
            false,
        ),
    ] {
        let mut release = release(&inline(CONFIG));
        release["chart"]["metadata"]["dependencies"] = json!([{"name": dependency}]);
        release["manifest"] = json!(manifest);
        let cluster = installed(&release, CONFIG);
        assert_eq!(commands(&cluster, &[]).is_empty(), is_parent);
        assert_eq!(preflight(&cluster, None, 0).contains(KEEP_NAME), is_parent);
    }
}

#[test]
fn alias_must_stay_and_needs_a_name_override() {
    let chart = "lb-2-0.12.1";
    for cluster in [
        labelled(with_release("metallb", ""), &[(CHART_LABEL, chart)]),
        with_argo_cd(chart),
    ] {
        assert_eq!(commands(&cluster, &[]), [""; 0]);
        let output = preflight(&cluster, None, 0);
        assert!(output.contains(KEEP_NAME) && output.contains(r#"lb-2.nameOverride to "lb-2""#));
    }
}

const POLICIES: &str = "kind: PodSecurityPolicy";

#[test]
fn policies_in_the_release_get_a_warning_with_every_tool() {
    for cluster in [
        labelled(with_release("metallb", POLICIES), &[HELM_RELEASE]),
        with_release("platform", POLICIES),
        // Terraform and helmfile leave no mark.
        with_release("metallb", POLICIES),
    ] {
        let output = preflight(&cluster, None, 0);
        let (_, warning) = output.split_once("warning[release-failed]").unwrap();
        let fix = warning.lines().nth(1).unwrap();
        assert!(fix.contains("`helm mapkubeapis -n metallb-system lb`") && !fix.contains("delete"));
    }
}

#[test]
fn policies_are_found_wherever_flux_stores_the_release() {
    let in_flux_system = ("helm.toolkit.fluxcd.io/namespace", "flux-system");
    // The second one is the HelmRelease's `storageNamespace`.
    for storage in ["flux-system", NAMESPACE] {
        let cluster = with_release("metallb", POLICIES);
        let mut cluster = labelled(cluster, &[HELM_RELEASE, in_flux_system]);
        for object in &mut cluster.objects {
            if object["kind"] == "Secret" {
                object["metadata"]["namespace"] = json!(storage);
            }
        }
        let output = preflight(&cluster, None, 0);
        let command = format!("`helm mapkubeapis -n {storage} lb`");
        assert!(output.contains(&command), "{output}");
    }
}

#[test]
fn policies_get_no_warning_while_kubernetes_has_them() {
    for (manifest, version) in [(POLICIES, "v1.24.3"), ("kind: DaemonSet", "v1.30.0")] {
        let mut cluster = labelled(with_release("metallb", manifest), &[HELM_RELEASE]);
        cluster.version = version;
        assert!(!preflight(&cluster, None, 0).contains("[release-failed]"));
    }
}
