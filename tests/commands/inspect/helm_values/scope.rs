//! Which values reach the load balancer's chart.

use super::*;
use crate::own_release::release;

const NO_SPEAKERS: &str = "speaker: {enabled: false}";

fn below(key: &str, values: &str) -> String {
    format!("{{{key}: {values}}}")
}

#[test]
fn values_below_a_key_are_absent_for_the_plain_chart() {
    for installed in [mapping(&[POOLS]), mapping(&[CLASS])] {
        let cluster = Installation::new(&installed).cluster();
        for key in ["metallb", "ferrolb", "values"] {
            assert_verdicts(&cluster, &below(key, &installed), (NotChecked, Fails, 2));
        }
    }
    let cluster = Installation::new(&mapping(&[POOLS])).cluster();
    assert_verdicts(
        &cluster,
        &mapping(&[POOLS, &format!("metallb: {{{NO_SPEAKERS}}}")]),
        HEALTHY,
    );
}

#[test]
fn parent_passes_on_only_the_values_below_its_key() {
    let installed = mapping(&[POOLS, CLASS]);
    let listed = Installation::in_parent(&installed, "");
    let unlisted = Installation {
        parent: Some(json!({"name": "ferrolb"})),
        ..Installation::new(&installed)
    };
    let with_alias = Installation {
        chart: "edge",
        ..Installation::in_parent(&installed, "")
    };
    for installation in [listed, unlisted, with_alias] {
        let (cluster, key) = (installation.cluster(), installation.chart);
        let with_decoys = mapping(&[
            &POOLS.replace("2.1-", "2.2-"),
            NO_SPEAKERS,
            &format!("{key}: {installed}"),
        ]);
        for (values, expected, code) in [
            (below(key, &installed), Passes, 0),
            (with_decoys, Passes, 0),
            (below(key, &installed.replace("2.1-", "2.2-")), Fails, 1),
            (below(key, &mapping(&[POOLS])), NotChecked, 1),
            (installed.clone(), NotChecked, 2),
            (below("metallb", &installed), NotChecked, 2),
        ] {
            assert_eq!(plan(&cluster, &[&values]).0, expected, "{values}");
            helm::preflight(&cluster, Some(&values), code);
        }
    }
}

#[test]
fn without_a_readable_release_plan_accepts_both_shapes() {
    let installed = mapping(&[POOLS, CLASS]);
    let cluster = Installation {
        tool: Tool::ArgoCd,
        ..Installation::new(&installed)
    }
    .cluster();
    for (values, expected) in [
        (installed.clone(), Passes),
        (installed.replace("example", "other"), Fails),
    ] {
        for shape in [
            below("network", &below("ferrolb", &values)),
            below("ferrolb", &values),
            values,
        ] {
            assert_eq!(plan(&cluster, &[&shape]).0, expected, "{shape}");
        }
    }
}

/// Even as a dependency, the chart gets only the key with the name in its label.
#[test]
fn without_a_readable_release_another_key_is_absent_if_the_charts_name_is_known() {
    for installed in [
        mapping(&[POOLS]),
        mapping(&[CLASS, "settings: {defaults: metallb}"]),
    ] {
        let cluster = Installation {
            tool: Tool::ArgoCd,
            ..Installation::new(&installed)
        }
        .cluster();
        for key in ["metallb", "values"] {
            assert_eq!(plan(&cluster, &[&below(key, &installed)]).0, NotChecked);
        }
    }
    let mut cluster = Installation::new("{}").cluster();
    cluster.forbidden = vec!["/daemonsets", "/deployments"];
    assert_eq!(
        plan(&cluster, &["metallb: {settings: {defaults: metallb}}"]).0,
        Passes
    );
}

#[test]
fn renamed_copy_is_no_parent_chart() {
    let installed = mapping(&[POOLS]);
    let cluster = Installation {
        chart: "metallb-internal",
        ..Installation::new(&installed)
    }
    .cluster();
    assert_eq!(plan(&cluster, &[&installed]).0, Passes);
    assert!(!helm::preflight(&cluster, Some(&installed), 0).contains("parent chart"));
    let nested = below("metallb-internal", &installed);
    assert_eq!(plan(&cluster, &[&nested]).0, NotChecked);
    assert!(helm::preflight(&cluster, Some(&nested), 2).contains("to the top level\n"));
}

#[test]
fn application_that_names_the_chart_is_told_to_move_its_values_up() {
    let installed = mapping(&[POOLS]);
    let cluster = Installation {
        tool: Tool::ArgoCd,
        chart: "metallb",
        ..Installation::new(&installed)
    }
    .cluster();
    let application = |values: &str| same_values::argo_cd(&format!("valuesObject: {values}"));
    helm::preflight(&cluster, Some(&application(&installed)), 0);
    let nested = application(&below("metallb", &installed));
    let output = helm::preflight(&cluster, Some(&nested), 2);
    assert!(output.contains("to the top level\n") && !output.contains("keep the key"));
    assert_eq!(plan(&cluster, &[&nested]).0, Fails);
}

#[test]
fn values_of_other_charts_and_releases_remove_no_speaker() {
    let installed = mapping(&[POOLS]);
    let cluster = Installation::new(&installed).cluster();
    let of_chart = |name, chart| {
        let spec = format!("{{chart: {{spec: {{chart: {chart}}}}}, values: {{{NO_SPEAKERS}}}}}");
        release("HelmRelease", name, &spec)
    };
    let helmfile = |chart| {
        format!("releases: [{{name: a, chart: repo/{chart}, values: [{{{NO_SPEAKERS}}}]}}]")
    };
    for (other, expected) in [
        (of_chart("voice", "voice"), NotChecked),
        (of_chart("second", "ferrolb"), NotChecked),
        (helmfile("voice"), NotChecked),
        (mapping(&[NO_SPEAKERS, "replicaCount: 2"]), NotChecked),
        (helmfile("ferrolb"), Fails),
        (mapping(&[NO_SPEAKERS]), Fails),
    ] {
        let (verdict, output) = plan(&cluster, &[&installed, &other]);
        assert_eq!(verdict, expected, "{other}");
        assert_eq!(output.contains("removes the speaker"), expected == Fails);
    }
    let own = helm_release(&installed, "");
    assert_eq!(
        plan(&cluster, &[&own, &of_chart("second", "ferrolb")]).0,
        Passes
    );
}

#[test]
fn settings_of_another_chart_are_not_the_load_balancers() {
    let cluster = Installation::new("{}").cluster();
    let own = helm_release("{settings: {defaults: other}}", "");
    assert_eq!(plan(&cluster, &[&own]).0, Fails);
    let other = own
        .replace("ferrolb", "mail")
        .replace("name: lb", "name: mail");
    assert_eq!(
        plan(&cluster, &[&helm_release("{}", ""), &other]).0,
        NotChecked
    );
}
