//! The order of the steps with which `preflight` replaces MetalLB, and what it says about the older releases.

use super::helm::{inline, preflight, with_release};
use super::instructions::{commands, metallb, speakers};
use super::*;

const WAIT_FOR_CONTROLLER: &str = "--timeout=5m";

/// Each of the texts is in a command of its own, in this order.
fn assert_order(commands: &[String], texts: &[&str]) {
    let mut rest = commands.iter();
    for text in texts {
        assert!(
            rest.any(|command| command.contains(text)),
            "{text}: {commands:#?}"
        );
    }
}

fn count(commands: &[String], text: &str) -> usize {
    commands
        .iter()
        .filter(|command| command.contains(text))
        .count()
}

fn set_tag(cluster: &mut Cluster, tag: &str) {
    for pod in cluster
        .objects
        .iter_mut()
        .filter(|object| object["kind"] == "Pod")
    {
        pod["spec"]["containers"][0]["image"] = json!(format!("metallb/program:{tag}"));
    }
}

#[test]
fn controller_goes_first_only_from_metallb_before_0_14() {
    let mut unreadable = metallb("v0.12.1");
    unreadable.disconnect_all();
    for (cluster, goes_first) in [
        (metallb("v0.12.1"), true),
        (metallb("v0.13.12"), true),
        (metallb("main"), true),
        (unreadable, true),
        (metallb("v0.14.3"), false),
        (Cluster::new(NAMESPACE), false),
    ] {
        let commands = commands(&cluster, &[]);
        assert_eq!(count(&commands, "replicas"), usize::from(goes_first));
        if goes_first {
            let first = "replicas: 1/' manifests/metallb-native.yaml | kubectl apply -f - -l 'component!=speaker'";
            assert_order(&commands, &[first, WAIT_FOR_CONTROLLER]);
        }
        assert_order(
            &commands,
            &[
                "apply -f manifests/",
                "status -n metallb-system deployment/",
                "daemonset/",
            ],
        );
    }
}

#[test]
fn pending_service_changes_no_command() {
    for mut cluster in [metallb("v0.12.1"), with_release("metallb", "")] {
        cluster.serve("default/web", Some("192.0.2.1"));
        let before = commands(&cluster, &[]);
        let mut service = cluster.serve("default/second", None);
        service["spec"]["loadBalancerIP"] = json!("192.0.2.1");
        cluster.add(&service);
        assert_eq!(commands(&cluster, &[]), before);
    }
}

/// The first step depends on how the manifests are written.
#[test]
fn first_step_changes_only_the_replicas_and_leaves_out_only_the_speakers() {
    for name in ["metallb.yaml", "metallb-native.yaml"] {
        let path = format!("{}/manifests/{name}", env!("CARGO_MANIFEST_DIR"));
        let manifest = std::fs::read_to_string(path).unwrap();
        assert_eq!(manifest.matches("replicas: ").count(), 1);
        let left_out: Vec<Value> = manifest
            .split("\n---\n")
            .map(|text| serde_yaml::from_str::<Value>(text).unwrap())
            .filter(|object| object["metadata"]["labels"]["component"] == "speaker")
            .map(|object| object["kind"].clone())
            .collect();
        assert_eq!(left_out, ["DaemonSet"]);
    }
}

#[test]
fn helm_upgrades_twice_and_forces_only_once() {
    let commands = commands(&with_release("metallb", "kind: PodSecurityPolicy"), &[]);
    let (first, wait) = (
        "--set controller.replicas=1",
        "deployment/lb-metallb-controller --timeout",
    );
    assert_order(
        &commands,
        &[
            "preflight --values",
            "test -s",
            first,
            wait,
            "--wait",
            "status --wait",
            "test -s",
            "delete secret",
            first,
            wait,
            "--wait",
        ],
    );
    // A check within a block that switches would keep that block from being repeated.
    assert_eq!(count(&commands, "preflight"), 1);
    assert_eq!(count(&commands, "helm upgrade"), 4);
    assert_eq!(count(&commands, "-f values.yaml --reset-values"), 4);
    assert_eq!(count(&commands, "upgrade --install --force"), 1);
    assert_order(&commands, &["delete secret", "--force", wait]);
}

#[test]
fn upgrade_with_one_replica_replaces_no_speaker_and_does_not_wait() {
    let commands = commands(&with_release("metallb", "kind: PodSecurityPolicy"), &[]);
    assert_eq!(count(&commands, "controller.replicas=1"), 2);
    for upgrade in commands
        .iter()
        .filter(|command| command.starts_with("helm upgrade"))
    {
        let is_first = upgrade.contains("controller.replicas=1");
        let leaves_speakers = upgrade.contains("speaker.updateStrategy.type=OnDelete");
        assert_eq!(leaves_speakers, is_first, "{upgrade}");
        assert_eq!(upgrade.contains("--wait"), !is_first, "{upgrade}");
    }
}

/// `helm get values` has the first upgrade's values after a switch that has stalled.
#[test]
fn values_that_would_replace_no_speaker_are_named() {
    for (strategy, is_named) in [("OnDelete", true), ("RollingUpdate", false)] {
        let mut values = inline(CONFIG);
        values["speaker"] = json!({"updateStrategy": {"type": strategy}});
        let output = preflight(&with_release("metallb", ""), Some(&values.to_string()), 0);
        assert_eq!(output.contains("warning[values-differ]"), is_named);
        assert_eq!(output.contains("replace no speaker"), is_named);
    }
}

#[test]
fn only_one_command_applies_the_speakers() {
    for (mode, manifest) in [
        ("frr", "metallb-frr.yaml"),
        ("native", "metallb-native.yaml"),
    ] {
        let mut cluster = metallb("v0.12.1");
        speakers(&mut cluster)["spec"]["template"]["spec"]["containers"][0]["env"] =
            json!([{"name": "METALLB_BGP_TYPE", "value": mode}]);
        let mut commands = commands(&cluster, &[]);
        commands.retain(|command| {
            command.contains("kubectl apply") && !command.ends_with("-l 'component!=speaker'")
        });
        assert_eq!(commands, [format!("kubectl apply -f manifests/{manifest}")]);
    }
}

#[test]
fn block_that_deletes_the_history_names_the_releases_of_helm() {
    let output = with_release("metallb", "kind: PodSecurityPolicy").run(&["preflight"]);
    assert!(
        ["Helm 3.11", "Helm 4.0.5"]
            .iter()
            .all(|release| text(&output.stdout).contains(release))
    );
}

#[test]
fn later_steps_follow_the_whole_manifest_or_the_ready_controller() {
    let mut with_frr = metallb("v0.12.1");
    speakers(&mut with_frr)["spec"]["template"]["spec"]["containers"][0]["env"] =
        json!([{"name": "METALLB_BGP_TYPE", "value": "frr"}]);
    let mut older_release = with_release("metallb", "");
    set_tag(&mut older_release, "v0.10.3");
    let whole = "apply -f manifests/metallb-native.yaml";
    for (cluster, steps) in [
        (with_frr, [WAIT_FOR_CONTROLLER, whole, "metallb-frr.yaml"]),
        (
            metallb("v0.9.6"),
            [WAIT_FOR_CONTROLLER, whole, "delete pods"],
        ),
        (
            older_release,
            [WAIT_FOR_CONTROLLER, "delete pods", "helm upgrade"],
        ),
    ] {
        assert_order(&commands(&cluster, &[]), &steps);
    }
}

#[test]
fn cluster_without_commands_is_told_to_begin_with_one_replica() {
    for (tag, is_told) in [("v0.13.7", true), ("v0.14.9", false)] {
        let mut cluster = metallb(tag);
        speakers(&mut cluster)["metadata"]["managedFields"] = json!([{"operation": "Apply"}]);
        assert_eq!(commands(&cluster, &[]), [""; 0]);
        let output = cluster.run(&["preflight"]);
        assert_eq!(text(&output.stdout).contains("one replica"), is_told);
    }
}

#[test]
fn crds_need_an_option_on_kubernetes_1_22_and_no_enforced_policies_before_1_25() {
    for (tag, kubernetes, with_option, names_policies) in [
        ("v0.13.7", "v1.22.4", 2, true),
        ("v0.13.7", "v1.23.0", 0, true),
        ("v0.13.7", "v1.25.3", 0, false),
        ("v0.12.1", "v1.22.4", 0, false),
    ] {
        let mut cluster = metallb(tag);
        cluster.version = kubernetes;
        assert_eq!(
            count(&commands(&cluster, &[]), "apply --validate=false"),
            with_option
        );
        let output = cluster.run(&["preflight"]);
        assert_eq!(
            text(&output.stdout).contains("PodSecurityPolicies"),
            names_policies
        );
    }
}

#[test]
fn releases_that_reject_the_removal_of_an_ip_in_use_are_told_that_ferrolb_does_not() {
    for (tag, is_told) in [
        ("v0.12.1", false),
        ("v0.13.7", true),
        ("v0.13.12", true),
        ("v0.14.0", false),
        ("v0.14.1", false),
        ("v0.14.2", false),
    ] {
        let output = metallb(tag).run(&["preflight"]);
        assert_eq!(output.status.code(), Some(0));
        assert_eq!(
            text(&output.stdout).contains("ferrolb plan"),
            is_told,
            "{tag}"
        );
    }
}

#[test]
fn workload_that_keeps_its_name_must_keep_its_selector() {
    let of_chart = |name: &str, component: &str| json!({"app.kubernetes.io/name": name, "app.kubernetes.io/instance": "lb", "app.kubernetes.io/component": component});
    for (kind, component) in [("Deployment", "controller"), ("DaemonSet", "speaker")] {
        let stable = json!({"app": "metallb", "component": component, "release": "lb"});
        for (prefix, selector, fix) in [
            (
                "lb-metallb",
                stable.clone(),
                Some("has rendered FerroLB's chart with your values, delete"),
            ),
            (
                "lb-metallb",
                of_chart("other", component),
                Some("nameOverride to \"other\""),
            ),
            ("lb-metallb", of_chart("metallb", component), None),
            ("former", stable, None),
        ] {
            let mut cluster = with_release("metallb", "");
            cluster.add(&json!({
                "kind": kind, "metadata": {"namespace": NAMESPACE, "name": format!("{prefix}-{component}")},
                "spec": {"selector": {"matchLabels": selector}},
            }));
            let output = cluster.run(&["preflight"]);
            assert_eq!(output.status.code(), Some(fix.is_some().into()));
            let output = text(&output.stdout);
            assert!(fix.is_none_or(
                |fix| output.contains("error[selector-changes]") && output.contains(fix)
            ));
        }
    }
}

#[test]
fn block_with_manifests_first_requires_the_deployment_of_its_manifest() {
    let mut with_frr = metallb("v0.12.1");
    speakers(&mut with_frr)["spec"]["template"]["spec"]["containers"][0]["env"] =
        json!([{"name": "METALLB_BGP_TYPE", "value": "frr"}]);
    let native = "--dry-run=client -f manifests/metallb-native.yaml";
    for (mut cluster, kubernetes, arguments) in [
        (metallb("v0.12.1"), "v1.30.0", native),
        (with_frr, "v1.30.0", native),
        (Cluster::new(NAMESPACE), "v1.30.0", native),
        (
            metallb("v0.12.1"),
            "v1.24.3",
            "--dry-run=client -f manifests/metallb.yaml",
        ),
        (
            metallb("v0.13.7"),
            "v1.22.4",
            &format!("--validate=false {native}"),
        ),
    ] {
        cluster.version = kubernetes;
        let guard = format!(
            ":\n    kubectl create {arguments} -l component=controller -o yaml | kubectl get -f - -o name | grep deployment &&\n"
        );
        let output = preflight(&cluster, None, 0);
        let (before, _) = output.split_once(&guard).expect(&guard);
        assert!(!before.contains("kubectl apply"));
    }
}

#[test]
fn first_installation_is_offered_only_without_any_speakers() {
    let is_offered = |cluster: &Cluster| preflight(cluster, None, 0).contains("To install FerroLB");
    let mut cluster = Cluster::new("lb");
    assert!(!is_offered(&cluster));
    cluster.objects.clear();
    assert!(is_offered(&cluster));
    assert_eq!(count(&commands(&cluster, &[]), "--dry-run"), 0);
}

#[test]
fn changes_of_the_manifest_also_belong_in_the_one_for_the_way_back() {
    for (tag, is_named) in [("v0.12.1", true), ("v0.14.9", false)] {
        let output = preflight(&metallb(tag), None, 0);
        assert_eq!(output.contains("metallb-0.12.yaml"), is_named, "{tag}");
    }
}
