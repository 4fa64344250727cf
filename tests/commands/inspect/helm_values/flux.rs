//! Flux uninstalls a release whose name or namespace changes.

use super::*;

/// The HelmRelease `name` in `namespace` has installed the release `lb`.
fn under_flux(name: &str, namespace: &str) -> Cluster {
    let labels =
        json!({"helm.toolkit.fluxcd.io/name": name, "helm.toolkit.fluxcd.io/namespace": namespace});
    Installation {
        labels,
        ..Installation::new(&mapping(&[POOLS]))
    }
    .cluster()
}

#[track_caller]
fn assert_uninstalls(cluster: &Cluster, input: &str, expected: bool) {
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

#[test]
fn only_the_release_in_the_label_counts_whatever_its_namespace() {
    let renamed = helm_release(&mapping(&[POOLS]), "releaseName: edge");
    // A prefix of Kustomize has changed the name of this one.
    assert_uninstalls(&under_flux("prod-lb", NAMESPACE), &renamed, false);
    assert_uninstalls(
        &Installation::new(&mapping(&[POOLS])).cluster(),
        &renamed,
        false,
    );
    let overridden =
        helm_release(&mapping(&[POOLS]), "").replace("{name: lb}", "{name: lb, namespace: base}");
    assert_uninstalls(&under_flux("lb", NAMESPACE), &overridden, false);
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
