//! An absent or null key has the effect that it has in Helm.

use super::*;
use crate::own_release::release;

#[test]
fn absent_class_fails_only_if_a_service_has_it() {
    let installed = mapping(&[POOLS, CLASS, WITHOUT_CLASS]);
    for tool in [Tool::Helm, Tool::ArgoCd] {
        let cluster = Installation {
            tool,
            ..Installation::new(&installed)
        }
        .cluster();
        assert_verdicts(&cluster, &installed, HEALTHY);
        let [of_values, of_release, _] =
            assert_verdicts(&cluster, &mapping(&[POOLS]), HARMED_BY_ABSENCE);
        assert!(of_values.contains("lack loadBalancerClass") && of_values.contains("default/web"));
        assert!(of_release.contains("error[other-class]"));
        assert_verdicts(
            &cluster,
            &mapping(&[POOLS, "loadBalancerClass: null"]),
            HARMFUL,
        );

        // No Service is without a class.
        let [of_values, of_release, _] =
            assert_verdicts(&cluster, &mapping(&[POOLS, CLASS]), HEALTHY);
        assert_eq!([of_values, of_release], ["1 Service is unchanged\n"; 2]);
    }
}

#[test]
fn key_is_absent_only_if_all_named_files_lack_it() {
    let cluster = Installation::new(&mapping(&[POOLS, CLASS])).cluster();
    assert_eq!(plan(&cluster, &[POOLS, CLASS]).0, Passes);
    assert_eq!(plan(&cluster, &[CLASS, POOLS]).0, Passes);
    assert_eq!(
        plan(&cluster, &[POOLS, "speaker: {logLevel: debug}"]).0,
        NotChecked
    );
    // Flux does not give Helm a file that the release does not refer to.
    let without_class = helm_release(&mapping(&[POOLS]), "");
    assert_eq!(plan(&cluster, &[&without_class, CLASS]).0, Fails);
}

#[test]
fn release_that_may_have_further_values_is_only_not_checked() {
    let cluster = Installation::new(&mapping(&[POOLS, CLASS])).cluster();
    let from_git = |values: &str| {
        let chart = "{spec: {chart: charts/ferrolb, sourceRef: {kind: GitRepository}}}";
        release(
            "HelmRelease",
            "lb",
            &format!("{{chart: {chart}, values: {values}}}"),
        )
    };
    for (values, if_partial, if_complete) in [
        (mapping(&[POOLS, CLASS]), Passes, Passes),
        (mapping(&[POOLS]), NotChecked, Fails),
        (mapping(&[POOLS, "loadBalancerClass: other"]), Fails, Fails),
    ] {
        for (input, expected) in [
            (
                helm_release(&values, "postRenderers: [{kustomize: {}}]"),
                if_partial,
            ),
            (
                helm_release(&values, "upgrade: {preserveValues: true}"),
                if_partial,
            ),
            (from_git(&values), if_partial),
            (
                helm_release(
                    &values,
                    "postRenderers: [], upgrade: {preserveValues: false}",
                ),
                if_complete,
            ),
        ] {
            assert_eq!(plan(&cluster, &[&input]).0, expected, "{input}");
        }
    }
}

#[test]
fn value_from_a_target_path_is_not_checked_if_it_is_judged() {
    let cluster = Installation::new(&mapping(&[POOLS, CLASS])).cluster();
    for (values, path, expected, code) in [
        (mapping(&[POOLS]), "loadBalancerClass", NotChecked, 2),
        (
            mapping(&[POOLS, CLASS]),
            "controller.enabled",
            NotChecked,
            2,
        ),
        (mapping(&[POOLS, CLASS]), "speaker.image.tag", Passes, 0),
    ] {
        let input = helm_release(
            &values,
            &format!("valuesFrom: [{{kind: Secret, name: site, targetPath: {path}}}]"),
        );
        assert_eq!(plan(&cluster, &[&input]).0, expected, "{path}");
        helm::preflight(&cluster, Some(&input), code);
    }
}

/// By itself, this file removes the class, and the Service stays. With a second file that has the class, the Service is left out.
#[test]
fn value_that_harms_only_together_with_an_absent_one_is_not_checked() {
    let mut cluster = Installation::new(&mapping(&[POOLS, CLASS, WITHOUT_CLASS])).cluster();
    let web = cluster
        .objects
        .iter_mut()
        .find(|object| object["kind"] == "Service");
    web.unwrap()["spec"]["loadBalancerClass"].take();
    assert_verdicts(
        &cluster,
        &mapping(&[POOLS, "watchServicesWithoutClass: false"]),
        (NotChecked, Passes, 0),
    );
}

#[test]
fn plan_needs_no_permission_for_secrets_or_workloads() {
    for installed in [mapping(&[POOLS, CLASS]), mapping(&[CLASS])] {
        let mut cluster = Installation::new(&installed).cluster();
        cluster.forbidden = vec!["/secrets", "/daemonsets", "/deployments"];
        assert_eq!(plan(&cluster, &[&installed]).0, Passes);
        let without_class = installed.replace(CLASS, "rbac: {}");
        assert_eq!(plan(&cluster, &[&without_class]).0, NotChecked);
        assert_eq!(
            plan(&cluster, &[&helm_release(&without_class, "")]).0,
            Fails
        );
        if installed.contains(POOLS) {
            assert_eq!(
                plan(&cluster, &[&installed.replace("2.9", "2.19")]).0,
                Passes
            );
            assert_eq!(
                plan(&cluster, &[&installed.replace("2.1-", "2.2-")]).0,
                Fails
            );
        }
    }
}
