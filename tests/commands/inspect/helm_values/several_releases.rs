//! Two releases of the chart run in one namespace.

use super::*;

const OTHER_POOLS: &str = "configInline: {address-pools: [{name: other, protocol: layer2, addresses: [198.51.100.0/28]}]}";

const OTHER_CLASS: &str = "loadBalancerClass: example.com/other";

/// Beside the release `lb`, there is a pod of the release `aa`, which the API server lists first.
fn with_pod_of_other_release(container: &str, args: &[&str]) -> Cluster {
    let mut cluster = Installation::new(&mapping(&[POOLS])).cluster();
    let mut other = pod(NAMESPACE, container);
    other["metadata"]["name"] = json!(format!("aa-metallb-{container}-a"));
    other["metadata"]["labels"] = json!({"app.kubernetes.io/instance": "aa"});
    other["spec"]["containers"][0]["args"] = json!(args);
    cluster.objects.insert(0, other);
    cluster
}

fn two_releases() -> Cluster {
    let args = ["--config=aa-metallb", "--lb-class=example.com/other"];
    let mut cluster = with_pod_of_other_release("controller", &args);
    let config = CONFIG.replace("192.0.2.", "198.51.100.");
    cluster.add(&config_map(NAMESPACE, "aa-metallb", &config));
    cluster
}

#[test]
fn release_object_selects_the_release() {
    let cluster = two_releases();
    let of_other = mapping(&[OTHER_POOLS, "loadBalancerClass: example.com/other"]);
    for (values, fields, expected) in [
        (&mapping(&[POOLS]), "", Passes),
        (&mapping(&[POOLS]), "releaseName: lb", Passes),
        (&of_other, "", Fails),
        (&of_other, "releaseName: aa", Passes),
    ] {
        let input = helm_release(values, fields);
        assert_eq!(plan(&cluster, &[&input]).0, expected, "{input}");
    }
}

#[test]
fn values_that_name_no_single_release_are_not_checked() {
    let cluster = two_releases();
    let own = helm_release(&mapping(&[POOLS]), "");
    let other = helm_release(&mapping(&[OTHER_POOLS]), "").replace("name: lb", "name: aa");
    let of_third = mapping(&[OTHER_POOLS, "loadBalancerClass: example.com/third"]);
    let of_other = mapping(&[OTHER_POOLS, OTHER_CLASS]);
    for input in [
        &[POOLS][..],
        &[&of_third],
        &[&own, &other],
        &[POOLS, &of_other],
    ] {
        let (verdict, output) = plan(&cluster, input);
        assert!(verdict == NotChecked && output.contains("aa"), "{output}");
    }
    let output = helm::preflight(&cluster, Some(&of_third), 2);
    assert!(output.contains(r#"aa (class "example.com/other"), lb (no class)"#));
}

#[test]
fn class_selects_the_release_if_only_one_has_it() {
    let mut cluster = two_releases();
    let mut service = cluster.serve("default/other", None);
    service["spec"]["loadBalancerClass"] = json!("example.com/other");
    service["status"]["loadBalancer"]["ingress"] = json!([{"ip": "198.51.100.1"}]);
    cluster.add(&service);
    let unchanged = mapping(&[OTHER_POOLS, OTHER_CLASS]);
    for (input, expected) in [
        (&[&*unchanged][..], Passes),
        (&[OTHER_POOLS, OTHER_CLASS], Passes),
        (&[POOLS, OTHER_CLASS], Fails),
    ] {
        let (verdict, output) = plan(&cluster, input);
        assert!(
            verdict == expected && output.contains("for the release aa"),
            "{input:?}"
        );
    }

    let without_class = with_pod_of_other_release("controller", &["--config=aa-metallb"]);
    assert_eq!(plan(&without_class, &[OTHER_POOLS]).0, NotChecked);
    helm::preflight(&without_class, Some(POOLS), 2);
}

#[test]
fn plain_values_without_a_class_are_judged_against_the_release_without_one() {
    let cluster = two_releases();
    for (values, verdict, code) in [(POOLS, NotChecked, 0), (OTHER_POOLS, Fails, 1)] {
        let (of_plan, output) = plan(&cluster, &[values]);
        assert_eq!(of_plan, verdict);
        let of_preflight = helm::preflight(&cluster, Some(values), code);
        assert!(of_preflight.contains("warning[values-not-checked]"));
        // These may be the values of `aa`, which must not get the pools of `lb`.
        assert_eq!(
            of_preflight.contains("Only if they are those of the release lb"),
            code == 1
        );
        for output in [output, of_preflight] {
            assert!(
                output.contains("for the release lb")
                    && output.contains("restore their loadBalancerClass")
            );
        }
    }
}

#[test]
fn preflight_judges_the_release_that_the_object_names() {
    let cluster = two_releases();
    for (pools, code) in [(POOLS, 0), (OTHER_POOLS, 1)] {
        let output = helm::preflight(&cluster, Some(&helm_release(&mapping(&[pools]), "")), code);
        assert!(output.contains("for the release lb") && !output.contains("values-not-checked"));
        assert!(!output.contains("shared-namespace"));
    }
}

#[test]
fn controller_of_another_application_is_no_second_release() {
    let mut cluster = with_pod_of_other_release("controller", &["--configmap=ingress"]);
    cluster.objects.rotate_left(1);
    assert_eq!(plan(&cluster, &[POOLS]).0, Passes);
    assert_eq!(plan(&cluster, &[OTHER_POOLS]).0, Fails);
}
