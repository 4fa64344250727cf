//! `ferrolb plan` fails if Helm would delete the pools, because the load balancer's own release has lost its `configInline`.

use super::releases::{NAMESPACE_OBJECT, exit_codes_in};
use super::verdicts::exit_codes;
use super::*;
use crate::folder::Folder;
use crate::own_release::{flux_release, release};

pub(super) const POOLS: &str =
    "{address-pools: [{name: default, protocol: layer2, addresses: [192.0.2.1-192.0.2.9]}]}";

const OF_CHART: [&str; 2] = ["DaemonSet", "ConfigMap"];

const REFERENCE: &str = "valuesFrom: [{kind: ConfigMap, name: site}]";

/// The objects of these kinds have these fields of `metadata`.
fn with_marks(kinds: &[&str], marks: &Value) -> Cluster {
    let (mut cluster, _) = shop();
    for object in &mut cluster.objects {
        if kinds.iter().any(|kind| object["kind"] == *kind) {
            for (field, value) in marks.as_object().unwrap() {
                object["metadata"][field] = value.clone();
            }
        }
    }
    cluster
}

fn of_helm(release: &str) -> Value {
    json!({"annotations": {"meta.helm.sh/release-name": release}})
}

/// The speakers and the pools come from the Helm release with this name.
pub(super) fn from_release(name: &str) -> Cluster {
    with_marks(&OF_CHART, &of_helm(name))
}

fn generated(values: &str) -> String {
    let data = json!({"values.yaml": values});
    manifest(json!({"kind": "ConfigMap", "metadata": {"name": "site"}, "data": data}))
}

fn assert_loses_pools(cluster: &Cluster, input: &str) {
    let (status, json) = plan(cluster, &format!("{input}{NAMESPACE_OBJECT}"), &[]);
    let codes: Vec<&Value> = json["errors"]
        .as_array()
        .unwrap()
        .iter()
        .map(|error| &error["code"])
        .collect();
    assert_eq!(
        (status, codes),
        (1, vec![&json!("config-missing")]),
        "{input}"
    );
    assert!(json["errors"].to_string().contains("configInline"));
}

#[test]
fn misplaced_misspelt_or_removed_pools_fail() {
    let cluster = from_release("lb");
    for values in [
        format!("{{configinline: {POOLS}}}"),
        format!("{{speaker: {{logLevel: debug, configInline: {POOLS}}}}}"),
        format!("{{metallb: {{configInline: {POOLS}}}}}"),
        "{prometheus: {scrapeAnnotations: true}}".to_owned(),
        "{configInline: null}".to_owned(),
        "{settings: {layer2.ping: false}}".to_owned(),
        "{existingConfigMap: absent}".to_owned(),
        // Helm deletes this one, because it is a part of the release.
        "{existingConfigMap: config}".to_owned(),
    ] {
        assert_loses_pools(&cluster, &flux_release(&format!("values: {values}")));
        assert_loses_pools(&cluster, &(flux_release(REFERENCE) + &generated(&values)));
    }
}

#[test]
fn values_that_the_release_no_longer_refers_to_do_not_count() {
    let (cluster, values) = (
        from_release("lb"),
        generated(&format!("configInline: {POOLS}")),
    );
    assert_eq!(
        exit_codes(&cluster, &(flux_release(REFERENCE) + &values)),
        [0, 0]
    );
    assert_loses_pools(&cluster, &(flux_release("interval: 1h") + &values));
}

#[test]
fn release_is_recognised_as_each_tool_names_it() {
    let labels = json!({"helm.sh/chart": "metallb-0.1.0", "app.kubernetes.io/instance": "lb"});
    for (cluster, input) in [
        (from_release("edge"), flux_release("releaseName: edge")),
        (from_release("net-lb"), flux_release("targetNamespace: net")),
        (
            from_release("lb"),
            release("HelmChart", "lb", "{chart: metallb}"),
        ),
        (
            with_marks(&OF_CHART, &json!({"labels": labels})),
            release("Application", "lb", "{source: {chart: metallb}}"),
        ),
    ] {
        assert_loses_pools(&cluster, &input);
    }
}

#[test]
fn release_passes_if_the_pools_are_no_part_of_it() {
    let kept = json!({"meta.helm.sh/release-name": "lb", "helm.sh/resource-policy": "keep"});
    let input = flux_release("values: {prometheus: {scrapeAnnotations: true}}") + NAMESPACE_OBJECT;
    for cluster in [
        shop().0,
        with_pools(&[lan()]),
        with_marks(&["ConfigMap"], &of_helm("pools")),
        with_marks(&["ConfigMap"], &json!({"annotations": kept})),
    ] {
        assert_eq!(exit_codes(&cluster, &input), [0, 0]);
    }
}

#[test]
fn existing_config_map_provides_the_pools() {
    let mut cluster = from_release("lb");
    let existing = |name| flux_release(&format!("values: {{existingConfigMap: {name}}}"));
    let of_input = manifest(config_map(NAMESPACE, "config", CONFIG));
    assert_eq!(
        exit_codes(&cluster, &(existing("config") + &of_input))[0],
        0
    );
    cluster.add(&config_map(NAMESPACE, "pools", CONFIG));
    let (_, json) = plan(&cluster, &(existing("pools") + NAMESPACE_OBJECT), &[]);
    assert_eq!(json["errors"], json!([]));
}

/// The release loses its `configInline`, and the custom resources with this range are in the cluster or in the input.
fn migrate(range: &str, is_applied: bool) -> [i32; 2] {
    let mut cluster = from_release("lb");
    cluster.api_groups.push("metallb.io");
    let mut input = flux_release("values: {crds: {enabled: true}}") + NAMESPACE_OBJECT;
    for object in [
        pool("default", range),
        resource("L2Advertisement", "all", &json!({})),
    ] {
        if is_applied {
            cluster.add(&object);
        } else {
            input += &format!("---\n{object}\n");
        }
    }
    exit_codes(&cluster, &input)
}

#[test]
fn migration_to_custom_resources_passes() {
    assert_eq!(migrate("192.0.2.1-192.0.2.9", true), [0, 0]);
}

#[test]
fn migration_is_predicted_with_the_pools_of_the_custom_resources() {
    assert_eq!(migrate("192.0.2.1-192.0.2.9", false), [0, 0]);
    for is_applied in [true, false] {
        assert_eq!(migrate("192.0.2.20-192.0.2.29", is_applied), [1, 1]);
    }
}

#[test]
fn part_of_the_values_is_only_not_checked() {
    let release_file = flux_release("interval: 1h") + NAMESPACE_OBJECT;
    let patch = "[{op: add, path: /spec/valuesFrom, value: [{kind: Secret, name: site}]}]";
    let patches = format!("patches: [{{target: {{kind: HelmRelease}}, patch: '{patch}'}}]");
    let with_pools = "{sources: [{chart: metallb}, {path: pools}]}";
    for (other_name, other_text) in [
        (
            "kustomization.yaml",
            format!("resources: [lb.yaml]\n{patches}"),
        ),
        (
            "flux.yaml",
            release("Kustomization", "lb", &format!("{{{patches}}}")),
        ),
        ("lb.yaml", flux_release(REFERENCE) + NAMESPACE_OBJECT),
        (
            "lb.yaml",
            release("Application", "lb", with_pools) + NAMESPACE_OBJECT,
        ),
    ] {
        let folder = Folder::new(&[("lb.yaml", &release_file), (other_name, &other_text)]);
        assert_eq!(
            exit_codes_in(&from_release("lb"), &folder, &["."]),
            [0, 1],
            "{other_text}"
        );
    }
}

#[test]
fn placeholder_for_the_values_is_not_checked() {
    for placeholder in ["{{ values }}", "${VALUES}"] {
        let spec = format!("\n  chart: metallb\n  valuesContent: |\n    {placeholder}");
        let input = release("HelmChart", "lb", &spec) + NAMESPACE_OBJECT;
        assert_eq!(exit_codes(&from_release("lb"), &input), [2, 2]);
    }
}

#[test]
fn overrides_of_k3s_alone_are_not_checked() {
    let overrides = release("HelmChartConfig", "metallb", "{}") + NAMESPACE_OBJECT;
    let cluster = from_release("metallb");
    assert_eq!(exit_codes(&cluster, &overrides), [0, 1]);
    let spec = format!("{{chart: metallb, values: {{configInline: {POOLS}}}}}");
    assert_eq!(
        exit_codes(
            &cluster,
            &(overrides + &release("HelmChart", "metallb", &spec))
        ),
        [0, 0]
    );
}

#[test]
fn pools_below_a_component_are_no_configuration() {
    for key in ["speaker", "controller"] {
        let values = format!("{key}: {{configInline: {POOLS}}}");
        for text in [values.clone(), format!("lb: {{{values}}}")] {
            assert_eq!(exit_codes(&shop().0, &text), [2, 2]);
            let (code, output) =
                Folder::new(&[("values.yaml", &text)]).run("check --strict values.yaml");
            assert!(code == 1 && output.contains("move configInline to the top level"));
        }
    }
}

#[test]
fn pools_directly_below_another_section_of_the_chart_are_no_configuration() {
    let check =
        |values: &str| Folder::new(&[("values.yaml", values)]).run("check --strict values.yaml");
    for key in ["prometheus", "psp", "rbac", "crds"] {
        let values = format!("{key}: {{configInline: {POOLS}}}");
        assert_eq!(exit_codes(&shop().0, &values), [2, 2]);
        let (code, output) = check(&values);
        assert!(code == 1 && output.contains("move configInline to the top level"));
    }
    // These keys can be the aliases of dependencies.
    for values in [
        format!("lb: {{configInline: {POOLS}}}"),
        format!("network: {{rbac: {{configInline: {POOLS}}}}}"),
        format!("prometheus: {{lb: {{configInline: {POOLS}}}}}"),
        format!("{{rbac: {{create: true}}, configInline: {POOLS}}}"),
    ] {
        assert_eq!(exit_codes(&shop().0, &values), [0, 0]);
        assert_eq!(check(&values).0, 0);
    }
}
