//! `ferrolb plan` predicts the Helm values that choose the speakers' nodes and the classes of the Services.

use super::local_traffic::{serve, with_three_nodes};
use super::values::{exit_codes_of_files, values};
use super::verdicts::exit_codes;
use super::*;
use crate::own_release::flux_release;

const DISABLED: &str = "speaker: {enabled: false}";
const CLASS: &str = "loadBalancerClass: example.com/lb";

fn only_on(node: &str) -> String {
    format!("speaker: {{nodeSelector: {{name: {node}}}}}")
}

#[test]
fn values_that_remove_all_speakers_fail_unless_they_set_controller_only() {
    let (cluster, _) = shop();
    for entries in [DISABLED, &only_on("none")] {
        let (status, json) = plan(&cluster, &(values() + entries), &["--strict=false"]);
        assert_eq!((status, &json["unchanged"]), (1, &json!(0)));
        assert_eq!(json["services"][0]["effect"], "not-announced");
        assert!(json["configuration"].to_string().contains("node-1"));
        for (setting, expected) in [(true, [0, 0]), (false, [1, 1])] {
            let input = format!(
                "{}{entries}\nsettings: {{controller-only: {setting}}}",
                values()
            );
            assert_eq!(exit_codes(&cluster, &input), expected);
        }
    }
    assert_eq!(
        exit_codes(&cluster, &(values() + "speaker: {enabled: true}")),
        [0, 0]
    );
}

#[test]
fn values_count_in_each_form_of_input() {
    let (with_config_map, with_resources) = (shop().0, with_pools(&[lan()]));
    for (entries, expected) in [
        (DISABLED, [1, 1]),
        (CLASS, [1, 1]),
        ("speaker: {enabled: true}", [0, 0]),
        ("loadBalancerClass: ''", [0, 0]),
    ] {
        assert_eq!(
            exit_codes_of_files(&with_config_map, &values(), entries),
            expected
        );
        let settings = format!("{{settings: {{defaults: metallb}}, {entries}}}");
        for input in [
            format!("metallb: {settings}"),
            flux_release(&format!("values: {settings}")),
            settings,
        ] {
            assert_eq!(exit_codes(&with_resources, &input), expected, "{input}");
        }
    }
}

#[test]
fn installation_that_has_no_speakers_loses_none() {
    let (mut cluster, _) = shop();
    cluster.remove(&pod(NAMESPACE, "speaker"));
    assert_eq!(exit_codes(&cluster, &(values() + DISABLED)), [0, 0]);
}

#[test]
fn lost_speaker_fails_only_if_a_service_needs_it() {
    for (policy, node, expected) in [
        ("Cluster", "node-1", [0, 0]),
        ("Local", "node-2", [0, 0]),
        ("Local", "node-1", [1, 1]),
        // This node has no speaker yet.
        ("Cluster", "node-3", [0, 1]),
        ("Local", "node-3", [1, 1]),
    ] {
        let mut cluster = with_three_nodes(Cluster::new(NAMESPACE));
        serve(&mut cluster, policy, &["node-2"]);
        assert_eq!(
            exit_codes(&cluster, &(values() + &only_on(node))),
            expected,
            "{policy} {node}"
        );
    }
}

#[test]
fn without_a_chart_a_taint_counts_only_if_the_input_has_a_value_about_it() {
    let control_plane = "node-role.kubernetes.io/control-plane";
    for (taint, speaker, expected) in [
        ("dedicated", "enabled: true", [0, 0]),
        ("dedicated", "tolerations: []", [1, 1]),
        (
            "dedicated",
            "tolerations: [{key: dedicated, operator: Exists}]",
            [0, 0],
        ),
        (control_plane, "tolerations: []", [0, 0]),
        (control_plane, "tolerateMaster: false", [1, 1]),
    ] {
        let (mut cluster, _) = shop();
        let taints = json!([{"key": taint, "effect": "NoSchedule"}]);
        cluster.add(
            &json!({"kind": "Node", "metadata": {"name": "node-1"}, "spec": {"taints": taints}}),
        );
        let mut running = pod(NAMESPACE, "speaker");
        running["spec"]["tolerations"] = json!([{"key": taint, "operator": "Exists"}]);
        cluster.add(&running);
        let input = format!("{}speaker: {{{speaker}}}", values());
        assert_eq!(exit_codes(&cluster, &input), expected, "{speaker}");
    }
}

#[test]
fn class_fails_if_it_leaves_a_service_out() {
    let both = format!("{CLASS}\nwatchServicesWithoutClass: true");
    let ours = Some("example.com/lb");
    let only_class = ["--lb-class=example.com/lb"];
    let also_without = [only_class[0], "--watch-services-without-class"];
    for (flags, class, entries, is_left_out) in [
        (&[][..], None, CLASS, true),
        (&[], None, &both, false),
        (&only_class, ours, CLASS, false),
        (&only_class, ours, "", false),
        (&only_class, ours, "loadBalancerClass: ''", true),
        (
            &only_class,
            ours,
            "loadBalancerClass: example.com/other",
            true,
        ),
        (&also_without, None, CLASS, false),
        (
            &also_without,
            None,
            "watchServicesWithoutClass: false",
            true,
        ),
    ] {
        let mut cluster = Cluster::new(NAMESPACE);
        for name in ["controller", "speaker"] {
            let mut pod = pod(NAMESPACE, name);
            pod["spec"]["containers"][0]["args"] = json!([&["--config=config"], flags].concat());
            cluster.add(&pod);
        }
        let mut web = cluster.serve("default/web", Some("192.0.2.1"));
        web["spec"]["loadBalancerClass"] = json!(class);
        cluster.add(&web);
        let (status, json) = plan(&cluster, &(values() + entries), &[]);
        assert_eq!(status, i32::from(is_left_out), "{flags:?} {entries}");
        assert_eq!(json["errors"][0]["code"] == "other-class", is_left_out);
    }
    let (_, json) = plan(&shop().0, &(values() + CLASS), &[]);
    assert_eq!(json["services"][0]["effect"], "not-announced");
}

#[test]
fn added_class_fails_if_it_takes_the_ip_of_another_load_balancer() {
    for (ip, expected) in [("198.51.100.1", [1, 1]), ("192.0.2.7", [0, 0])] {
        let (mut cluster, _) = shop();
        let mut other = cluster.serve("default/other", Some(ip));
        other["spec"]["loadBalancerClass"] = json!("example.com/lb");
        cluster.add(&other);
        let input = format!("{}{CLASS}\nwatchServicesWithoutClass: true", values());
        assert_eq!(exit_codes(&cluster, &input), expected);
    }
}

#[test]
fn variable_or_second_version_of_a_value_is_not_checked() {
    let (cluster, _) = shop();
    assert_eq!(
        exit_codes(&cluster, &(values() + &only_on("'${NODE}'"))),
        [0, 1]
    );
    let enabled = "speaker: {enabled: true}";
    for (second, expected) in [(DISABLED, [0, 1]), (enabled, [0, 0])] {
        assert_eq!(
            exit_codes_of_files(&cluster, &(values() + enabled), second),
            expected
        );
    }
}
