//! Flux uninstalls a release if its chart, its name or one of its namespaces changes, or if its HelmRelease is pruned.

use super::*;
use crate::own_release::release;

const SUSPEND: &str = "`suspend: true`";

/// The HelmRelease `name` in `namespace` has installed the release `lb`, and stores it there.
pub(super) fn under_flux(name: &str, namespace: &str) -> Cluster {
    let mut cluster = with_storage_beside_workloads(name, namespace);
    for object in &mut cluster.objects {
        if object["kind"] == "Secret" {
            object["metadata"]["namespace"] = json!(namespace);
        }
    }
    cluster
}

fn with_storage_beside_workloads(name: &str, namespace: &str) -> Cluster {
    let labels =
        json!({"helm.toolkit.fluxcd.io/name": name, "helm.toolkit.fluxcd.io/namespace": namespace});
    Installation {
        labels,
        ..Installation::new(&mapping(&[POOLS]))
    }
    .cluster()
}

#[track_caller]
pub(super) fn assert_uninstalls(cluster: &Cluster, input: &str, expected: bool) {
    let (verdict, of_plan) = plan(cluster, &[input]);
    assert_eq!(verdict, if expected { Fails } else { Passes }, "{input}");
    for output in [
        of_plan,
        helm::preflight(cluster, Some(input), expected.into()),
    ] {
        assert_eq!(output.contains("error[chart-name]"), expected, "{input}");
    }
}

#[test]
fn changed_release_name_or_target_namespace_fails() {
    let (beside, elsewhere) = (under_flux("lb", NAMESPACE), under_flux("lb", "flux-system"));
    for (cluster, fields, uninstalls) in [
        (&beside, "", false),
        (&beside, "releaseName: lb", false),
        (&beside, "releaseName: edge", true),
        (&beside, "releaseName: '${NAME}'", false),
        // The default name of the release begins with the target namespace.
        (&beside, "targetNamespace: metallb-system", true),
        (&beside, "releaseName: lb, targetNamespace: network", true),
        (
            &elsewhere,
            "releaseName: lb, targetNamespace: metallb-system",
            false,
        ),
        (&elsewhere, "targetNamespace: '${NAMESPACE}'", false),
        (&elsewhere, "releaseName: lb", true),
    ] {
        assert_uninstalls(
            cluster,
            &helm_release(&mapping(&[POOLS]), fields),
            uninstalls,
        );
    }
}

/// Runs both commands on an edit that `preflight` rejects.
fn advice_for(cluster: &Cluster, input: &str) -> [String; 2] {
    [
        plan(cluster, &[input]).1,
        helm::preflight(cluster, Some(input), 1),
    ]
}

/// A `targetNamespace` also changes the default name of the release, and a shared base has the releases of other clusters too.
#[test]
fn advice_undoes_the_edit_and_sets_no_field() {
    let cluster = under_flux("lb", NAMESPACE);
    for fields in [
        "targetNamespace: network",
        "releaseName: edge",
        "storageNamespace: network",
    ] {
        for output in advice_for(&cluster, &helm_release(&mapping(&[POOLS]), fields)) {
            assert!(
                output.contains("undo the edit") && output.contains("flux build kustomization")
            );
            assert!(!output.contains("set spec."));
        }
    }
    let [of_plan, of_preflight] = advice_for(&cluster, &with_metadata("name: edge", ""));
    assert!(of_plan.contains("both files") && !of_preflight.contains("both files"));
}

/// After an update in place, the way back to MetalLB's chart would uninstall the release.
#[test]
fn advice_for_a_changed_chart_keeps_its_name() {
    let input = helm_release(&mapping(&[POOLS]), "").replace("ferrolb", "metallb");
    for output in advice_for(&under_flux("lb", NAMESPACE), &input) {
        assert!(output.contains(".tgz") && output.contains("flux build kustomization"));
        assert!(!output.contains("InPlaceUpdate"));
    }
    let in_parent = Installation {
        labels: json!({"helm.toolkit.fluxcd.io/name": "lb"}),
        ..Installation::in_parent("{}", "")
    };
    let (verdict, output) = plan(&in_parent.cluster(), &[&helm_release("{}", "")]);
    assert!(verdict == Fails && output.contains("`chart: network`") && !output.contains(".tgz"));
}

#[test]
fn release_without_the_labels_of_flux_is_not_compared() {
    let renamed = helm_release(&mapping(&[POOLS]), "releaseName: edge");
    assert_uninstalls(
        &Installation::new(&mapping(&[POOLS])).cluster(),
        &renamed,
        false,
    );
}

#[test]
fn changed_chart_name_fails_unless_flux_updates_in_place() {
    for (fields, uninstalls) in [
        ("", true),
        ("upgrade: {chartNameChangeStrategy: InPlaceUpdate}", false),
    ] {
        let input = helm_release(&mapping(&[POOLS]), fields).replace("ferrolb", "metallb");
        assert_uninstalls(&under_flux("lb", NAMESPACE), &input, uninstalls);
    }
}

/// Checks that `plan` says `not checked`, and that `preflight` has a finding of this severity. Returns both outputs.
#[track_caller]
pub(super) fn assert_may_uninstall(cluster: &Cluster, input: &str, severity: &str) -> [String; 2] {
    let (verdict, of_plan) = plan(cluster, &[input]);
    assert_eq!(verdict, NotChecked, "{input}");
    let of_preflight = helm::preflight(cluster, Some(input), (severity == "error").into());
    assert!(of_preflight.contains(&format!("{severity}[chart-name]")));
    let outputs = [of_plan, of_preflight];
    assert!(outputs.iter().all(|output| output.contains("uninstalls")));
    outputs
}

/// The installation's HelmRelease with these fields of `metadata` and `spec`.
fn with_metadata(metadata: &str, fields: &str) -> String {
    helm_release(&mapping(&[POOLS]), fields).replace("{name: lb}", &format!("{{{metadata}}}"))
}

#[test]
fn changed_chart_name_is_compared_with_the_label_if_the_release_is_unreadable() {
    let mut cluster = under_flux("lb", NAMESPACE);
    cluster.forbidden.push("/secrets");
    let unchanged = helm_release(&mapping(&[POOLS]), "");
    assert_uninstalls(&cluster, &unchanged, false);
    assert_may_uninstall(&cluster, &unchanged.replace("ferrolb", "metallb"), "error");
    assert_uninstalls(
        &cluster,
        &unchanged.replace("ferrolb", "ferrolb, version: '${V}'"),
        false,
    );
}

fn source(kind: &str, namespace: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: source.toolkit.fluxcd.io/v1\nkind: {kind}\nmetadata: {{name: ferrolb, namespace: {namespace}}}\nspec: {spec}\n"
    )
}

fn oci_repository(namespace: &str, chart: &str) -> String {
    let spec = format!("{{url: 'oci://registry.example.com/team/{chart}'}}");
    source("OCIRepository", namespace, &spec)
}

fn by_reference(kind: &str, fields: &str) -> String {
    let reference = format!("{{kind: {kind}, name: ferrolb, namespace: sources}}");
    let spec = format!("{{chartRef: {reference}, values: {{{POOLS}}}, {fields}}}");
    release("HelmRelease", "lb", &spec)
}

#[test]
fn chart_behind_a_reference_counts_if_it_has_one_of_the_two_names() {
    let cluster = under_flux("lb", NAMESPACE);
    let release = by_reference("OCIRepository", "");
    let other = oci_repository("sources", "metallb");
    assert_may_uninstall(&cluster, &format!("{other}{release}"), "error");
    let spec = "{chart: metallb, sourceRef: {kind: HelmRepository}}";
    let helm_chart = source("HelmChart", "sources", spec) + &by_reference("HelmChart", "");
    assert_may_uninstall(&cluster, &helm_chart, "error");

    let in_place = "upgrade: {chartNameChangeStrategy: InPlaceUpdate}";
    for input in [
        release.clone(),
        oci_repository("sources", "ferrolb") + &release,
        oci_repository("sources", "lb-mirror") + &release,
        oci_repository("staging", "metallb") + &oci_repository("sources", "ferrolb") + &release,
        other + &by_reference("OCIRepository", in_place),
    ] {
        assert_uninstalls(&cluster, &input, false);
    }
}

#[test]
fn object_of_a_reference_is_found_in_another_folder() {
    let cluster = Installation {
        chart: "metallb",
        labels: json!({"helm.toolkit.fluxcd.io/name": "lb"}),
        ..Installation::new(&mapping(&[POOLS]))
    }
    .cluster();
    for (chart, expected) in [("metallb", Passes), ("ferrolb", NotChecked)] {
        let folder = Folder::new(&[
            ("apps/release.yaml", &by_reference("OCIRepository", "")),
            ("sources/lb.yaml", &oci_repository("sources", chart)),
        ]);
        assert_eq!(plan_in(&cluster, &folder, &["."]).0, expected);
    }
}

#[test]
fn storage_namespace_has_to_have_the_release() {
    const CENTRAL: &str = "releaseName: lb, targetNamespace: metallb-system";
    let [beside, elsewhere] =
        [NAMESPACE, "flux-system"].map(|namespace| with_storage_beside_workloads("lb", namespace));
    let release = |fields: &str| helm_release(&mapping(&[POOLS]), &format!("{CENTRAL}, {fields}"));
    for (cluster, fields) in [
        (&beside, "storageNamespace: flux-system"),
        (&beside, "storageNamespace: ../nodes"),
        (&elsewhere, ""),
    ] {
        for output in assert_may_uninstall(cluster, &release(fields), "error") {
            assert!(output.contains("undo the edit") && output.contains("spec.storageNamespace"));
        }
    }
    let mut restricted = elsewhere.clone();
    restricted.forbidden.push("flux-system/secrets");
    for (cluster, fields) in [
        (&beside, ""),
        (&beside, "storageNamespace: '${NAMESPACE}'"),
        (&elsewhere, "storageNamespace: metallb-system"),
        (&restricted, ""),
    ] {
        assert_uninstalls(cluster, &release(fields), false);
    }
}

#[test]
fn renamed_helm_release_is_pruned() {
    let cluster = under_flux("lb", NAMESPACE);
    let renamed = with_metadata("name: ferrolb", "releaseName: lb");
    for output in assert_may_uninstall(&cluster, &renamed, "error") {
        assert!(output.contains(SUSPEND) && output.contains("flux build kustomization"));
    }
    assert_uninstalls(
        &cluster,
        &with_metadata("name: '${APP}'", "releaseName: lb"),
        false,
    );
    // Beside the installed HelmRelease, this one is a second load balancer.
    let second = release("HelmRelease", "second", "{chart: {spec: {chart: ferrolb}}}");
    assert_eq!(
        plan(&cluster, &[&with_metadata("name: lb", ""), &second]).0,
        Passes
    );
}

#[test]
fn moved_helm_release_is_pruned() {
    let cluster = under_flux("lb", NAMESPACE);
    let moved = with_metadata("name: lb, namespace: network", "");
    for output in assert_may_uninstall(&cluster, &moved, "warning") {
        assert!(output.contains(SUSPEND));
    }
    for metadata in [
        "name: lb, namespace: metallb-system",
        "name: lb, namespace: '${NS}'",
    ] {
        assert_uninstalls(&cluster, &with_metadata(metadata, ""), false);
    }
}

#[test]
fn other_namespace_hides_no_changed_release_name_and_gets_the_advice_for_a_move() {
    let cluster = under_flux("lb", NAMESPACE);
    let moved = with_metadata(
        "name: lb, namespace: flux-system",
        "targetNamespace: metallb-system",
    );
    assert_uninstalls(&cluster, &moved, true);
    let (_, output) = plan(&cluster, &[&moved]);
    assert!(output.contains(SUSPEND) && !output.contains("set spec.releaseName"));
}

#[test]
fn namespace_comes_from_flux_or_else_from_kustomize_or_else_from_the_file() {
    let cluster = under_flux("lb", NAMESPACE);
    let flux = |path: &str, namespace: &str| {
        let spec = format!("{{path: {path}, targetNamespace: '{namespace}'}}");
        release("Kustomization", "apps", &spec)
    };
    for (of_flux, of_kustomize, is_moved) in [
        (flux("./lb", ""), "", true),
        (flux("./lb", ""), NAMESPACE, false),
        (flux("./lb", ""), "network", true),
        (flux("./lb", NAMESPACE), "network", false),
        (flux("./lb", "network"), NAMESPACE, true),
        (flux("./shop", "shop"), NAMESPACE, false),
        (flux("./in-another-repository", "shop"), NAMESPACE, false),
    ] {
        let kustomization = format!("{{namespace: '{of_kustomize}', resources: [../base]}}");
        let folder = Folder::new(&[
            (".git/HEAD", ""),
            ("flux.yaml", &of_flux),
            ("base/kustomization.yaml", "resources: [release.yaml]"),
            (
                "base/release.yaml",
                &with_metadata("name: lb, namespace: default", ""),
            ),
            ("lb/kustomization.yaml", &kustomization),
            ("shop/kustomization.yaml", "resources: []"),
        ]);
        let (_, output) = plan_in(&cluster, &folder, &["."]);
        assert_eq!(
            output.contains(SUSPEND),
            is_moved,
            "{of_flux}{kustomization}"
        );
    }
}

#[test]
fn deletion_of_the_installed_helm_release_is_not_checked() {
    let cluster = Installation {
        labels: json!({"helm.toolkit.fluxcd.io/name": "lb"}),
        ..Installation::new("{}")
    }
    .cluster();
    for values in ["{}", "{settings: {layer2.ping: true}}"] {
        let installed = helm_release(values, "");
        let former = installed.replace("name: lb", "name: former");
        let folder = Folder::new(&[("installed.yaml", &installed), ("former.yaml", &former)]);
        let (verdict, output) = plan_in(&cluster, &folder, &["--delete", "installed.yaml"]);
        assert!(
            verdict == NotChecked && output.contains(SUSPEND),
            "{output}"
        );
        let (_, output) = plan_in(&cluster, &folder, &["--delete", "former.yaml"]);
        assert!(!output.contains(SUSPEND));
    }
}
