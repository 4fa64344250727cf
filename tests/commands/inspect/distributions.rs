//! The commands on clusters where a distribution has installed MetalLB.

use super::*;

/// The exit code and the output of `preflight`.
fn preflight(cluster: &Cluster) -> (i32, String) {
    let output = cluster.run(&["preflight"]);
    (
        output.status.code().unwrap(),
        text(&output.stdout).to_owned(),
    )
}

/// The speaker has these arguments, and no environment variable for memberlist.
fn with_speaker_args(args: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut speaker = pod(NAMESPACE, "speaker");
    speaker["spec"]["containers"][0] = json!({"name": "speaker", "args": args});
    cluster.add(&speaker);
    cluster
}

#[test]
fn speaker_needs_to_list_pods_only_with_their_labels() {
    for (mut cluster, expected) in [
        (with_speaker_args(&[]), 0),
        (with_speaker_args(&["--ml-labels=app=metallb"]), 1),
        (Cluster::new(NAMESPACE), 1),
    ] {
        cluster.not_permitted = "list pods/";
        let (code, output) = preflight(&cluster);
        assert_eq!(code, expected, "{output}");
    }
}

#[test]
fn advice_on_memberlist_is_only_for_speakers_that_use_it() {
    let handover = json!({"isNeeded": true, "whyInactive": "a reason", "whySlow": "a reason"});
    let state = json!({"version": "0.1.0", "hasConfig": true, "handover": handover});
    for (mut cluster, has_memberlist) in [
        (with_speaker_args(&[]), false),
        (Cluster::new(NAMESPACE), true),
    ] {
        cluster.not_permitted = "patch pods/status";
        let (_, before) = preflight(&cluster);
        assert_eq!(before.contains("dead-nodes.yaml"), has_memberlist);
        cluster
            .routes
            .insert("speaker/state".to_owned(), state.clone());
        let after = cluster.run(&["status"]);
        for output in [&*before, text(&after.stdout)] {
            for advice in ["5 to 8 s", "fast-detection"] {
                assert_eq!(output.contains(advice), has_memberlist, "{output}");
            }
        }
    }
}

const VALIDATING: &str = "ValidatingWebhookConfiguration";

fn webhook(group: &str, namespace: &str, service: &str) -> Value {
    json!({
        "name": format!("pools.{group}"),
        "clientConfig": {"service": {"namespace": namespace, "name": service}},
        "failurePolicy": "Fail",
        "rules": [{"apiGroups": [group]}],
    })
}

fn metallb_webhook() -> Value {
    webhook("metallb.io", NAMESPACE, "controller")
}

/// A cluster with one webhook configuration, and Services for the components `controller` and `webhook-server`.
fn with_webhooks(kind: &str, name: &str, webhooks: &[Value]) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.add(&json!({"kind": kind, "metadata": {"name": name}, "webhooks": webhooks}));
    for component in ["controller", "webhook-server"] {
        let metadata = json!({"namespace": NAMESPACE, "name": component});
        cluster.add(&json!({"kind": "Service", "metadata": metadata, "spec": {"selector": {"component": component}}}));
    }
    cluster
}

#[test]
fn webhook_that_leads_to_the_controller_is_reported_whatever_its_name() {
    let mut ignored = metallb_webhook();
    ignored["failurePolicy"] = json!("Ignore");
    for (kind, webhook, severity) in [
        (VALIDATING, metallb_webhook(), Some("error")),
        (
            "MutatingWebhookConfiguration",
            metallb_webhook(),
            Some("error"),
        ),
        (
            VALIDATING,
            webhook("metallb.io", NAMESPACE, "deleted"),
            Some("error"),
        ),
        (VALIDATING, ignored, Some("warning")),
        (
            VALIDATING,
            webhook("metallb.io", NAMESPACE, "webhook-server"),
            None,
        ),
        (
            VALIDATING,
            webhook("metallb.io", "policies", "controller"),
            None,
        ),
        (
            VALIDATING,
            webhook("frrk8s.metallb.io", NAMESPACE, "deleted"),
            None,
        ),
    ] {
        let cluster = with_webhooks(kind, "any-name", &[webhook]);
        let status = cluster.read(&["status"]);
        assert_eq!(status["problems"][0]["severity"].as_str(), severity);
        let (code, output) = preflight(&cluster);
        assert_eq!(code == 1, severity == Some("error"));
        let command = format!("kubectl delete {} any-name\n", kind.to_lowercase());
        assert_eq!(output.contains(&command), severity.is_some());
    }
}

#[test]
fn webhooks_of_other_controllers_in_the_same_configuration_stay() {
    let webhooks = [metallb_webhook(), webhook("example.com", "other", "other")];
    let status = with_webhooks(VALIDATING, "shared", &webhooks).read(&["status"]);
    let fix = status["problems"][0]["fix"].as_str().unwrap();
    assert!(
        fix.contains("kubectl patch")
            && fix.contains("pools.metallb.io")
            && !fix.contains("example.com"),
        "{fix}"
    );
}

#[test]
fn webhook_of_a_running_metallb_blocks_preflight_only_if_our_manifest_leaves_it() {
    for (name, expected) in [
        ("validating-webhook-configuration", 1),
        ("metallb-webhook-configuration", 0),
    ] {
        let mut cluster = with_webhooks(VALIDATING, name, &[metallb_webhook()]);
        assert_eq!(cluster.read(&["status"])["healthy"], false);
        cluster.run_metallb("controller");
        cluster.run_metallb("speaker");
        assert_eq!(codes(&cluster.read(&["status"])), [""; 0]);
        let (code, output) = preflight(&cluster);
        assert!(
            code == expected && output.contains("[leftover-webhook]"),
            "{output}"
        );
    }
}

#[test]
fn conversion_webhook_is_reported_and_unreadable_webhooks_are_not() {
    let mut cluster = with_webhooks(VALIDATING, "any-name", &[metallb_webhook()]);
    cluster.add(&json!({
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "bgppeers.metallb.io"},
        "spec": {"conversion": {"strategy": "Webhook", "webhook": metallb_webhook()}},
    }));
    cluster.forbidden = vec!["/admissionregistration.k8s.io/"];
    let status = cluster.read(&["status"]);
    assert_eq!(codes(&status), ["leftover-webhook"]);
    let fix = status["problems"][0]["fix"].as_str().unwrap();
    assert!(
        fix.contains("kubectl patch crd bgppeers.metallb.io"),
        "{fix}"
    );

    cluster.forbidden.push("/apiextensions.k8s.io/");
    assert_eq!(codes(&cluster.read(&["status"])), [""; 0]);
    assert_eq!(preflight(&cluster).0, 0);
}

fn node(name: &str, architecture: &str) -> Value {
    json!({"kind": "Node", "metadata": {"name": name}, "status": {"nodeInfo": {"architecture": architecture}}})
}

#[test]
fn preflight_lists_the_architectures_and_fails_without_an_image() {
    for is_installed in [true, false] {
        let mut cluster = Cluster::new(NAMESPACE);
        cluster
            .objects
            .retain(|object| is_installed || object["metadata"]["namespace"] != NAMESPACE);
        cluster.add(&node("node-1", "amd64"));
        for (architecture, expected, counts) in [
            ("amd64", 0, "amd64 on 2 nodes"),
            ("arm64", 0, "amd64 on 1 node, arm64 on 1 node"),
            ("arm", 0, "amd64 on 1 node, arm on 1 node"),
            ("s390x", 1, "amd64 on 1 node, s390x on 1 node"),
        ] {
            cluster.add(&node("node-2", architecture));
            let (code, output) = preflight(&cluster);
            assert!(code == expected && output.contains(counts), "{output}");
            assert_eq!(
                output.contains("not enough"),
                architecture.starts_with("arm")
            );
            assert_eq!(
                output.contains("error[unsupported-architecture] Node node-2:"),
                code == 1
            );
        }
    }
}

#[test]
fn architecture_of_a_node_without_our_pods_does_not_matter() {
    let tainted = |name| {
        let mut node = node(name, "s390x");
        node["spec"] =
            json!({"taints": [{"key": "example.com/mainframe", "effect": "NoSchedule"}]});
        node
    };
    // node-1 has a speaker, which tolerates the taint.
    for (name, expected) in [("node-2", 0), ("node-1", 1)] {
        let mut cluster = Cluster::new(NAMESPACE);
        cluster.add(&tainted(name));
        assert_eq!(preflight(&cluster).0, expected);
    }
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.add(&node("node-1", "amd64"));
    cluster.add(&node("node-2", "s390x"));
    let mut objects = cluster.objects.iter_mut();
    let speakers = objects
        .find(|object| object["kind"] == "DaemonSet")
        .unwrap();
    speakers["spec"]["template"]["spec"]["nodeSelector"] = json!({"kubernetes.io/arch": "amd64"});
    let (code, output) = preflight(&cluster);
    assert!(
        code == 0 && output.contains("kubernetes.io/arch=amd64"),
        "{output}"
    );
}

#[test]
fn webhook_of_a_starting_metallb_is_no_leftover() {
    let mut cluster = with_webhooks(VALIDATING, "any-name", &[metallb_webhook()]);
    let mut starting = pod(NAMESPACE, "controller");
    starting["metadata"]["name"] = json!("controller-new");
    starting["spec"]["containers"][0]["image"] = json!("metallb/controller:v0.13.7");
    starting["status"] = json!({"phase": "Pending"});
    cluster.add(&starting);
    let status = cluster.read(&["status"]);
    assert_eq!(codes(&status), ["no-controller"]);
    assert_eq!(
        status["problems"][0]["objects"],
        json!(["Pod metallb-system/controller-new"])
    );
}
