//! `ferrolb check` on the Helm values beside the pools.

use crate::folder::Folder;
use crate::own_release::release;

const POOLS: &str =
    "configInline: {address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]}";

/// The exit code with `--strict`, and the output. They must be the same for the file and for its folder.
fn check(entries: &str) -> (i32, String) {
    let folder = Folder::new(&[("values.yaml", &format!("{POOLS}\n{entries}"))]);
    let (code, output) = folder.run("check --strict values.yaml");
    assert_eq!(folder.run("check --strict .").0, code, "{entries}");
    (code, output)
}

#[test]
fn fields_that_the_charts_pass_on_are_accepted() {
    for entries in [
        "controller: {securityContext: {runAsGroup: 1, seccompProfile: {type: RuntimeDefault}, sysctls: []}}",
        "speaker: {securityContext: {supplementalGroups: [1]}}",
        "prometheus: {prometheusRule: {problem: {labels: {team: network}}}}",
    ] {
        assert_eq!(check(entries).0, 0);
    }
    let (code, output) = check("controller: {securityContext: {runAsUsr: 1}}");
    assert!(code == 1 && output.contains("`runAsUser`"));
}

#[test]
fn value_at_the_wrong_level_is_told_where_it_belongs() {
    for (entries, advice) in [
        (
            "controller: {loadBalancerClass: a}",
            "move it to the top level",
        ),
        (
            "controller: {ignoreExcludeLB: true}",
            "move it below `speaker`",
        ),
        (
            "speaker: {mlBindPort: 7947}",
            "move it below `speaker.memberlist`",
        ),
        (
            "tolerations: []",
            "move it below `controller` or below `speaker`",
        ),
    ] {
        let (code, output) = check(entries);
        assert!(code == 1 && output.contains(advice), "{entries}");
    }
    // A repository may use Bitnami's chart, which has this section here.
    let folder = Folder::new(&[(
        "values.yaml",
        &format!("{POOLS}\ncontroller: {{rbac: {{create: true}}}}"),
    )]);
    assert_eq!(folder.run("check --strict .").0, 0);
}

#[test]
fn class_that_the_load_balancers_values_set_gets_no_warning() {
    let service = |ip: &str| {
        format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: web}}, \
             spec: {{type: LoadBalancer, loadBalancerClass: metallb, loadBalancerIP: {ip}, ports: [{{port: 80}}]}}}}"
        )
    };
    let of_chart = |chart: &str, values: &str| {
        release(
            "HelmRelease",
            chart,
            &format!("{{chart: {{spec: {{chart: {chart}}}}}, values: {{{values}}}}}"),
        )
    };
    let own = of_chart("ferrolb", &format!("{POOLS}, loadBalancerClass: metallb"));
    for (values, has_warning) in [
        (own.clone(), false),
        (
            format!("metallb: {{{POOLS}, loadBalancerClass: metallb}}"),
            false,
        ),
        (
            of_chart("ferrolb", &format!("{POOLS}, loadBalancerClass: other")),
            true,
        ),
        (
            of_chart("ferrolb", POOLS) + &of_chart("mail", "loadBalancerClass: metallb"),
            true,
        ),
    ] {
        let folder = Folder::new(&[
            ("lb/values.yaml", &values),
            ("apps/web.yaml", &service("192.0.2.1")),
        ]);
        let (code, output) = folder.run("check --strict .");
        assert_eq!(
            (code, output.contains("[other-class]")),
            (has_warning.into(), has_warning)
        );
    }
    // The Service is still checked.
    let folder = Folder::new(&[("lb.yaml", &own), ("web.yaml", &service("198.51.100.1"))]);
    assert!(folder.run("check .").1.contains("[address-not-allowed]"));
}
