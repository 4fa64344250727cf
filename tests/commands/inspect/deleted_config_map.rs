//! `plan` and `preflight --values` agree on whether Helm or Argo CD deletes the ConfigMap that has the pools.

use super::helm::{preflight, with_release};
use super::instructions::speakers;
use super::other_tools::{labelled, with_argo_cd};
use super::same_values::{argo_cd, has_config_missing};
use super::*;

const OWN_CHART: &str = "metallb-0.12.1";

const KEEP: (&str, &str) = ("helm.sh/resource-policy", "keep");
const NO_PRUNING: (&str, &str) = ("argocd.argoproj.io/sync-options", "Prune=false");
const OF_HELM: (&str, &str) = ("meta.helm.sh/release-name", "lb");
const OF_ARGO_CD: (&str, &str) = ("argocd.argoproj.io/tracking-id", "lb:/ConfigMap:lb/config");

/// The ConfigMap has the label of `chart`, and these annotations. Helm has installed the speakers if it has annotated the ConfigMap.
fn cluster(chart: &str, annotations: &[(&str, &str)]) -> Cluster {
    let mut cluster = if annotations.contains(&OF_HELM) {
        labelled(with_release("metallb", ""), &[("helm.sh/chart", OWN_CHART)])
    } else {
        with_argo_cd(OWN_CHART)
    };
    let mut config_map = config_map(NAMESPACE, "config", CONFIG);
    config_map["metadata"]["labels"] =
        json!({"helm.sh/chart": chart, "app.kubernetes.io/instance": "lb"});
    for (key, value) in annotations {
        config_map["metadata"]["annotations"][key] = json!(value);
    }
    cluster.add(&config_map);
    cluster
}

fn assert_verdicts(cluster: &Cluster, values: &str, is_lost: bool) {
    let application = argo_cd(&format!("valuesObject: {{{values}}}"));
    assert_eq!(has_config_missing(cluster, &application), is_lost);
    for file in [&application, &format!("{{{values}}}")] {
        let output = preflight(cluster, Some(file), is_lost.into());
        assert_eq!(output.contains("leave no configuration"), is_lost);
    }
}

#[test]
fn only_the_annotation_of_its_owner_saves_the_config_map() {
    let among_others = (NO_PRUNING.0, "ServerSideApply=true, Prune=false");
    for (annotations, is_lost) in [
        (&[OF_HELM][..], true),
        (&[OF_HELM, KEEP], false),
        (&[OF_HELM, NO_PRUNING], true),
        (&[], true),
        (&[KEEP], true),
        (&[NO_PRUNING], false),
        (&[OF_ARGO_CD, among_others], false),
        (&[OF_ARGO_CD, (NO_PRUNING.0, "Delete=false")], true),
        // Argo CD has taken over a Helm release.
        (&[OF_HELM, OF_ARGO_CD, KEEP], true),
        (&[OF_HELM, OF_ARGO_CD, NO_PRUNING], false),
    ] {
        println!("== {annotations:?}");
        let cluster = cluster(OWN_CHART, annotations);
        assert_verdicts(&cluster, "existingConfigMap: config", is_lost);
    }
}

#[test]
fn field_manager_shows_that_argo_cd_has_taken_over_a_helm_release() {
    for (manager, protection, is_lost) in [
        ("argocd-controller", KEEP, true),
        ("argocd-application-controller", KEEP, true),
        ("argocd-controller", NO_PRUNING, false),
        ("kubectl-annotate", KEEP, false),
    ] {
        let mut cluster = cluster(OWN_CHART, &[OF_HELM, protection]);
        for object in &mut cluster.objects {
            object["metadata"]["managedFields"] =
                json!([{"manager": "helm"}, {"manager": manager}]);
        }
        assert_verdicts(&cluster, "existingConfigMap: config", is_lost);
        let output = preflight(&cluster, None, 0);
        assert_eq!(
            output.contains("helm upgrade"),
            !manager.starts_with("argocd")
        );
    }
}

#[test]
fn config_map_of_a_parent_chart_stays() {
    for chart in ["home-0.1.0", "metallb-0.1.0"] {
        for annotations in [&[OF_HELM][..], &[]] {
            let cluster = cluster(chart, annotations);
            assert_verdicts(&cluster, "existingConfigMap: config", false);
        }
    }
}

/// The release's objects are called `config` and `config-speaker`, as the chart names them with this value.
const DEFAULT_NAME: &str = "fullnameOverride: config";

fn with_default_names(mut cluster: Cluster) -> Cluster {
    let daemon_set = speakers(&mut cluster);
    daemon_set["metadata"]["name"] = json!("config-speaker");
    daemon_set["spec"]["selector"]["matchLabels"] = json!({
        "app.kubernetes.io/name": "metallb", "app.kubernetes.io/instance": "lb", "app.kubernetes.io/component": "speaker",
    });
    for pod in cluster
        .objects
        .iter_mut()
        .filter(|object| object["kind"] == "Pod")
    {
        let component = pod["metadata"]["name"].as_str().unwrap();
        let name = format!("config-{component}-x2v7q");
        let page = cluster.metrics.remove(component).unwrap();
        pod["metadata"]["name"] = json!(name);
        cluster.metrics.insert(name, page);
    }
    cluster
}

#[test]
fn upgrade_that_has_changed_only_the_config_map_does_not_look_like_a_parent_chart() {
    for annotations in [&[OF_HELM][..], &[]] {
        for (chart, is_lost) in [("ferrolb-0.1.0", true), ("home-0.1.0", false)] {
            let cluster = with_default_names(cluster(chart, annotations));
            assert_verdicts(&cluster, DEFAULT_NAME, is_lost);
        }
    }
}

#[test]
fn settings_alone_take_the_pools_out_of_a_protected_config_map() {
    for annotations in [&[OF_HELM, KEEP][..], &[NO_PRUNING]] {
        let cluster = with_default_names(cluster(OWN_CHART, annotations));
        assert_verdicts(&cluster, DEFAULT_NAME, false);
        let values = format!("{DEFAULT_NAME}, settings: {{layer2.ping: false}}");
        assert_verdicts(&cluster, &values, true);
    }
}

#[test]
fn plan_needs_no_permission_for_the_daemon_set() {
    let mut cluster = cluster(OWN_CHART, &[]);
    cluster.forbidden = vec!["/daemonsets"];
    assert!(has_config_missing(&cluster, &argo_cd("valuesObject: {}")));
}

#[test]
fn advice_for_an_existing_config_map_leads_to_a_verdict() {
    let mut cluster = cluster(OWN_CHART, &[]);
    let application = argo_cd("valuesObject: {existingConfigMap: pools}");
    let folder = crate::folder::Folder::new(&[("lb.yaml", &application)]);
    let output = text(&cluster.run(&["plan", &folder.path("lb.yaml")]).stdout).to_owned();
    assert!(output.contains("first create"));
    preflight(&cluster, Some(&application), 1);
    cluster.add(&config_map(NAMESPACE, "pools", CONFIG));
    preflight(&cluster, Some(&application), 0);
    let output = cluster.run(&["plan", &folder.path("lb.yaml")]);
    assert!(output.status.success());
}
