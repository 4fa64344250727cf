//! Values without `configInline`.

use super::*;

const LOG_LEVEL: &str = "speaker: {logLevel: debug}";

#[test]
fn absent_pools_are_no_fault_while_custom_resources_provide_them() {
    let cluster = Installation::new("{}").cluster();
    for entries in [
        "",
        LOG_LEVEL,
        "prometheus: {scrapeAnnotations: true}",
        "configInline: {}, global: {site: a}, x-shared: {a: b}, controller: {securityContext: {runAsGroup: 1}}",
    ] {
        assert_verdicts(&cluster, &mapping(&[entries]), HEALTHY);
    }
    assert_eq!(plan(&cluster, &["null"]).0, Passes);
    assert_verdicts(&cluster, "{speaker: {enabled: false}}", HARMFUL);
}

#[test]
fn values_with_a_key_that_the_charts_lack_are_not_checked() {
    let cluster = Installation::new("{}").cluster();
    for (values, key) in [
        (
            "controller: {service: {type: LoadBalancer}}",
            "controller.service",
        ),
        (&*mapping(&[LOG_LEVEL, "range: 192.0.2.0/28"]), "range"),
    ] {
        let (verdict, output) = plan(&cluster, &[values]);
        assert!(verdict == NotChecked && output.contains(key), "{values}");
    }
}

#[test]
fn parent_that_has_values_of_its_own_may_make_the_pools() {
    let only_dependency = format!("ferrolb: {{{LOG_LEVEL}}}");
    let with_range = mapping(&[&only_dependency, "range: 192.0.2.0/28"]);
    for (parent_values, expected) in [
        (json!({}), Passes),
        (json!({"range": "192.0.2.0/28"}), NotChecked),
    ] {
        let cluster = Installation {
            parent_values,
            ..Installation::in_parent("{}", "")
        }
        .cluster();
        assert_eq!(plan(&cluster, &[&only_dependency]).0, expected);
        assert_eq!(plan(&cluster, &[&with_range]).0, NotChecked);
    }
}

#[test]
fn absent_settings_go_with_the_config_map() {
    let installed = "{settings: {defaults: metallb}}";
    let cluster = Installation::new(installed).cluster();
    assert_verdicts(&cluster, installed, HEALTHY);
    let [_, of_release, _] = assert_verdicts(&cluster, "{}", (Passes, Passes, 1));
    assert!(of_release.contains("key \"ferrolb\"") && of_release.contains("the settings change"));
}

#[test]
fn absent_config_inline_deletes_the_pools() {
    let cluster = Installation::new(&mapping(&[POOLS])).cluster();
    let outside = POOLS
        .strip_prefix("configInline: {")
        .unwrap()
        .strip_suffix('}')
        .unwrap();
    for entries in [
        &[LOG_LEVEL][..],
        &[LOG_LEVEL, outside],
        &["settings: {defaults: metallb}"],
    ] {
        let [of_values, of_release, _] =
            assert_verdicts(&cluster, &mapping(entries), HARMED_BY_ABSENCE);
        assert!(of_values.contains("configInline") && of_release.contains("error[config-missing]"));
    }
}

#[test]
fn existing_config_map_has_to_stay_in_the_values() {
    let installed = "{existingConfigMap: pools}";
    let mut cluster = Installation::new(installed).cluster();
    assert_verdicts(&cluster, installed, HEALTHY);
    for output in assert_verdicts(&cluster, &mapping(&[LOG_LEVEL]), HARMED_BY_ABSENCE) {
        assert!(output.contains("existingConfigMap"));
    }
    for (config, expected) in [
        (CONFIG.to_owned(), HEALTHY),
        (CONFIG.replace("2.1-", "2.2-"), HARMFUL),
    ] {
        cluster.add(&config_map(NAMESPACE, "other", &config));
        assert_verdicts(&cluster, "{existingConfigMap: other}", expected);
    }
}

#[test]
fn text_of_the_config_map_is_not_checked_if_config_inline_owns_it() {
    for (installed, expected) in [(POOLS, NotChecked), ("existingConfigMap: pools", Passes)] {
        let cluster = Installation::new(installed).cluster();
        assert_eq!(
            plan(&cluster, &[&format!("# for the speakers\n{CONFIG}")]).0,
            expected
        );
        assert_eq!(plan(&cluster, &[&CONFIG.replace("2.1-", "2.2-")]).0, Fails);
    }
}

#[test]
fn config_map_of_the_input_counts_only_if_the_values_lead_to_it() {
    let cluster = Installation::new("{existingConfigMap: pools}").cluster();
    let mut pools = config_map(NAMESPACE, "pools", CONFIG);
    pools["apiVersion"] = json!("v1");
    for (values, of_values, of_release) in [
        ("{existingConfigMap: pools}", Passes, Passes),
        ("{existingConfigMap: pool}", NotChecked, Fails),
        (&mapping(&[LOG_LEVEL]), NotChecked, Fails),
    ] {
        for (input, expected) in [(values, of_values), (&helm_release(values, ""), of_release)] {
            let folder =
                Folder::new(&[("metallb.yaml", input), ("pools.yaml", &pools.to_string())]);
            assert_eq!(plan_in(&cluster, &folder, &["."]).0, expected, "{input}");
        }
    }
}

#[test]
fn release_of_the_own_chart_may_have_an_unknown_key_only_below_a_known_one() {
    let cluster = Installation::new("{}").cluster();
    for (entry, expected) in [("", Passes), ("pools: [192.0.2.0/28]", NotChecked)] {
        let values = &mapping(&[LOG_LEVEL, "controller: {replicaCount: 1}", entry]);
        let application = same_values::argo_cd(&format!("valuesObject: {values}"));
        for input in [helm_release(values, ""), application] {
            assert_eq!(plan(&cluster, &[&input]).0, expected, "{input}");
        }
    }
}

#[test]
fn missing_pools_beside_a_skipped_pool_need_the_built_output_first() {
    let cluster = Installation::new(&mapping(&[POOLS])).cluster();
    let pool = |addresses: &str| {
        format!(
            "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {{name: lan}}\nspec:\n  addresses: {addresses}\n"
        )
    };
    for (resources, is_skipped) in [
        (pool("['${RANGE}']"), true),
        (pool("[${RANGE}]"), true),
        (String::new(), false),
    ] {
        let folder = Folder::new(&[
            ("release.yaml", &helm_release("{}", "")),
            ("pools.yaml", &resources),
        ]);
        let (verdict, output) = plan_in(&cluster, &folder, &["."]);
        assert_eq!(verdict, Fails);
        let error = output
            .lines()
            .find(|line| line.starts_with("error[config-missing]"))
            .unwrap();
        let (before_restoring, _) = error.split_once("restore configInline").unwrap();
        assert_eq!(
            before_restoring.contains("flux build kustomization"),
            is_skipped
        );
    }
}

/// Without its pool, the advertisement cannot replace the ConfigMap.
#[test]
fn other_errors_beside_a_skipped_pool_need_the_built_output_too() {
    let mut cluster = Installation::new(&mapping(&[POOLS])).cluster();
    cluster.api_groups.push("metallb.io");
    let advertisement = ip_changes::resource("L2Advertisement", "all", &json!({})).to_string();
    let pool = "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: lan}\nspec:\n  addresses: [${RANGE}]\n";
    for (pool, is_skipped) in [(pool, true), ("", false)] {
        let (verdict, output) = plan(&cluster, &[&helm_release("{}", ""), &advertisement, pool]);
        assert_eq!(verdict, Fails);
        for error in output.lines().filter(|line| line.starts_with("error[")) {
            assert_eq!(error.contains("flux build kustomization"), is_skipped);
        }
    }
}
