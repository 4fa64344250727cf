//! The values that decide which nodes announce.

use super::*;

fn speaker(entries: &str) -> String {
    mapping(&[POOLS, &format!("speaker: {{{entries}}}")])
}

fn with_taint(values: &str) -> Cluster {
    Installation {
        taint: Some("dedicated"),
        ..Installation::new(values)
    }
    .cluster()
}

/// The pod of `default/web` is on `node-1` instead.
fn not_needing_edge(mut cluster: Cluster) -> Cluster {
    let endpoints = cluster
        .objects
        .iter_mut()
        .find(|object| object["kind"] == "Endpoints");
    endpoints.unwrap()["subsets"][0]["addresses"][0]["nodeName"] = json!("node-1");
    let nodes = ["node-1"];
    let decision =
        json!({"hasEndpoint": true, "isLocal": true, "endpointNodes": nodes, "candidates": nodes});
    cluster.decisions.insert("default/web".to_owned(), decision);
    cluster
}

#[test]
fn absent_toleration_fails_only_if_a_service_needs_the_speaker() {
    let cluster = with_taint(&speaker(TOLERATION));
    assert_verdicts(&cluster, &speaker(TOLERATION), HEALTHY);
    let [of_values, ..] = assert_verdicts(&cluster, &speaker(""), HARMED_BY_ABSENCE);
    assert!(of_values.contains("lack speaker.tolerations"));
    assert_verdicts(&cluster, &speaker("tolerations: null"), HARMFUL);

    let [of_values, of_release, _] =
        assert_verdicts(&not_needing_edge(cluster), &speaker(""), HEALTHY);
    assert_eq!([of_values, of_release], ["1 Service is unchanged\n"; 2]);
}

#[test]
fn speaker_that_does_not_tolerate_a_later_taint_is_not_checked() {
    let cluster = with_taint(&speaker(""));
    let [of_values, of_release, _] =
        assert_verdicts(&cluster, &speaker(""), (NotChecked, NotChecked, 1));
    for output in [of_values, of_release] {
        assert!(
            ["default/web", "speaker on edge", "dedicated:NoSchedule"]
                .iter()
                .all(|name| output.contains(name))
        );
    }
    assert_verdicts(&cluster, &speaker(TOLERATION), HEALTHY);
    assert_verdicts(&not_needing_edge(cluster), &speaker(""), HEALTHY);
}

#[test]
fn exclude_label_counts_once_the_speakers_no_longer_ignore_it() {
    let installed = "{speaker: {ignoreExcludeLB: true}}";
    let with_label = |has_excluded_nodes| {
        Installation {
            has_excluded_nodes,
            ..Installation::new(installed)
        }
        .cluster()
    };
    let cluster = with_label(true);
    assert_verdicts(&cluster, installed, HEALTHY);
    assert_verdicts(&cluster, "{speaker: {ignoreExcludeLB: false}}", HARMFUL);
    for output in assert_verdicts(&cluster, "{}", HARMED_BY_ABSENCE) {
        assert!(output.contains("speaker.ignoreExcludeLB"));
    }
    assert_verdicts(&with_label(false), "{}", HEALTHY);
}

#[test]
fn merge_key_overrides_the_keys_before_it_except_in_a_helm_release() {
    let cluster = Installation::new(&speaker("")).cluster();
    let anchors = "x-edge: &edge {name: edge}, x-other: &other {name: node-1}";
    for (selector, expected) in [
        ("<<: *edge", HEALTHY),
        ("<<: *other", HARMFUL),
        ("<<: *other, name: edge", HEALTHY),
        // Kustomize resolves the merge keys of a HelmRelease.
        ("name: edge, <<: *other", (Fails, Passes, 1)),
        ("name: node-1, <<: *edge", (Passes, Fails, 0)),
        ("<<: [*edge, *other]", HEALTHY),
        ("<<: [*other, *edge]", HARMFUL),
    ] {
        let speaker = format!("speaker: {{nodeSelector: {{{selector}}}}}");
        assert_verdicts(&cluster, &mapping(&[anchors, POOLS, &speaker]), expected);
    }
    let pools = "x-pool: &pool {name: default, protocol: layer2}, \
        configInline: {address-pools: [{<<: *pool, addresses: [192.0.2.1-192.0.2.9]}]}";
    assert_verdicts(&cluster, &mapping(&[pools]), HEALTHY);
}

/// Only the tainted node `edge` has the subnet of `default/web`, which has no class and the policy Cluster.
fn with_subnet_on_edge(values: &str) -> Cluster {
    let mut cluster = with_taint(values);
    let mut objects = cluster.objects.iter_mut();
    let web = objects.find(|object| object["kind"] == "Service").unwrap();
    web["spec"]["externalTrafficPolicy"] = json!("Cluster");
    web["spec"]["loadBalancerClass"] = Value::Null;
    for node in ["node-1", "edge"] {
        let state = cluster.state(&format!("lb-metallb-speaker-{node}"));
        state["node"] = json!(node);
        state["connectedRanges"] = json!({"192.0.2.0/28": node == "edge"});
    }
    cluster
}

#[test]
fn absent_toleration_of_the_only_node_with_the_subnet_stops_only_plan() {
    let cluster = with_subnet_on_edge(&speaker(TOLERATION));
    assert_verdicts(&cluster, &speaker(TOLERATION), HEALTHY);
    let [of_values, of_release, _] =
        assert_verdicts(&cluster, &speaker(""), (NotChecked, NotChecked, 0));
    assert!(of_values.contains("lack speaker.tolerations"));
    for output in [of_values, of_release] {
        assert!(output.contains("is on edge"), "{output}");
    }
}

/// The Service is left out only if another values file still has the class.
#[test]
fn lost_subnet_makes_no_error_of_an_uncertain_harm() {
    let tolerating = format!("speaker: {{{TOLERATION}}}");
    let cluster = with_subnet_on_edge(&mapping(&[POOLS, CLASS, WITHOUT_CLASS, &tolerating]));
    let only_class = "watchServicesWithoutClass: false";
    let (verdict, output) = plan(&cluster, &[&mapping(&[POOLS, only_class])]);
    assert_eq!(verdict, NotChecked);
    for part in ["If other values still have that", "is on edge"] {
        assert!(output.contains(part), "{output}");
    }
}
