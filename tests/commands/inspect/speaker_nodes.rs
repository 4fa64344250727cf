//! `preflight` on the nodes that would lose their speaker, or get their first one.

use super::helm::{inline, installed, preflight, release};
use super::instructions::metallb;
use super::other_tools::with_argo_cd;
use super::*;

const LOST: &str = "warning[speaker-lost] Node edge";

const TOLERATION: &str = r#"{key: "dedicated", operator: Exists, effect: NoSchedule}"#;

fn add_node(cluster: &mut Cluster, name: &str, role: &str, taint: Option<&str>) {
    let taints: Vec<Value> = taint
        .iter()
        .map(|key| json!({"key": key, "value": "ingress", "effect": "NoSchedule"}))
        .collect();
    cluster.add(&json!({
        "kind": "Node",
        "metadata": {"name": name, "labels": {"role": role, "rack": "7"}},
        "spec": {"taints": taints},
    }));
}

/// Adds the node `edge`, with a speaker.
fn add_edge(cluster: &mut Cluster, taint: Option<&str>) {
    add_node(cluster, "node-1", "lb", None);
    add_node(cluster, "edge", "lb", taint);
    let mut speaker = pod(NAMESPACE, "speaker");
    speaker["metadata"]["name"] = json!("speaker-edge");
    speaker["spec"]["nodeName"] = json!("edge");
    speaker["status"]["podIP"] = json!("192.0.2.101");
    cluster.add(&speaker);
    cluster.report("speaker-edge", "metallb_k8s_client_config_loaded_bool 1");
}

/// Adds a Service that the node `edge` announces, with pods on these nodes.
fn serve(cluster: &mut Cluster, name: &str, ip: &str, policy: &str, nodes: &[&str]) {
    let key = format!("default/{name}");
    let mut service = cluster.serve(&key, None);
    service["spec"]["externalTrafficPolicy"] = json!(policy);
    service["status"]["loadBalancer"]["ingress"] = json!([{"ip": ip}]);
    cluster.add(&service);
    let addresses: Vec<Value> = (1..)
        .zip(nodes)
        .map(|(number, node)| json!({"ip": format!("10.0.0.{number}"), "nodeName": node}))
        .collect();
    cluster.add(&json!({
        "kind": "Endpoints", "metadata": service["metadata"], "subsets": [{"addresses": addresses}],
    }));
}

/// The output with the release's values, which must equal that with the same values in a file as far as nodes are concerned.
fn with_values(speaker: &str, prepare: impl Fn(&mut Cluster)) -> String {
    let mut values = inline(CONFIG);
    values["speaker"] = serde_yaml::from_str(speaker).unwrap();
    let mut of_release = installed(&release(&values), CONFIG);
    let mut of_file = installed(&release(&inline(CONFIG)), CONFIG);
    prepare(&mut of_release);
    prepare(&mut of_file);
    let output = preflight(&of_release, None, 0);
    let with_file = preflight(&of_file, Some(&values.to_string()), 0);
    for text in [LOST, "new speakers", "no speaker "] {
        assert_eq!(with_file.contains(text), output.contains(text), "{text}");
    }
    output
}

#[test]
fn lost_speaker_is_a_warning_with_the_toleration_and_the_services_that_depend_on_it() {
    let with_bgp = "peers: [{peer-address: 10.0.0.1, my-asn: 1, peer-asn: 2}]\n".to_owned()
        + &CONFIG.replace("layer2", "bgp");
    for (config, protocol) in [(CONFIG, "layer2"), (&with_bgp, "bgp")] {
        let mut cluster = metallb("v0.12.1");
        cluster.add(&config_map(NAMESPACE, "config", config));
        add_edge(&mut cluster, Some("dedicated"));
        add_node(&mut cluster, "new", "worker", None);
        for pod in ["speaker", "speaker-edge"]
            .iter()
            .filter(|_| protocol == "bgp")
        {
            cluster.report(pod, "metallb_bgp_session_up{peer=\"10.0.0.1:179\"} 1");
        }
        for (name, ip, policy, nodes) in [
            ("ingress", "192.0.2.1", "Local", &["edge"][..]),
            ("spread", "192.0.2.2", "Local", &["edge", "node-1"]),
            ("moving", "192.0.2.3", "Local", &["edge", "new"]),
            ("shop", "192.0.2.4", "Cluster", &["edge"]),
        ] {
            serve(&mut cluster, name, ip, policy, nodes);
            let key = format!("default/{name}");
            cluster.announce("speaker-edge", &key, ip, protocol);
            if protocol == "bgp" && (policy == "Cluster" || nodes.contains(&"node-1")) {
                cluster.announce("speaker", &key, ip, protocol);
            }
        }
        let output = preflight(&cluster, None, 0);
        let warning = output.lines().find(|line| line.starts_with(LOST)).unwrap();
        assert!(
            warning.ends_with("can announce default/ingress"),
            "{warning}"
        );
        assert!(output.contains(TOLERATION) && output.contains("cannot see an edited manifest"));
    }
}

#[test]
fn taint_that_the_manifests_tolerate_costs_no_speaker() {
    for taint in [None, Some("node-role.kubernetes.io/master")] {
        let mut cluster = metallb("v0.12.1");
        add_edge(&mut cluster, taint);
        assert!(!preflight(&cluster, None, 0).contains("speaker-lost"));
    }
}

#[test]
fn only_the_taints_that_kubernetes_tolerates_or_removes_cost_no_speaker() {
    let uninitialized = "node.cloudprovider.kubernetes.io/uninitialized";
    for (key, effect, ready, is_lost) in [
        ("node.kubernetes.io/role", "NoSchedule", "True", true),
        ("node.kubernetes.io/role", "NoSchedule", "False", true),
        (
            "node.kubernetes.io/unschedulable",
            "NoExecute",
            "True",
            true,
        ),
        (uninitialized, "NoSchedule", "True", true),
        (uninitialized, "NoSchedule", "False", false),
        (
            "node.kubernetes.io/unschedulable",
            "NoSchedule",
            "True",
            false,
        ),
        (
            "node.kubernetes.io/disk-pressure",
            "NoSchedule",
            "True",
            false,
        ),
        (
            "node.kubernetes.io/network-unavailable",
            "NoSchedule",
            "True",
            false,
        ),
        ("node.kubernetes.io/not-ready", "NoSchedule", "False", false),
        (
            "node.kubernetes.io/unreachable",
            "NoSchedule",
            "Unknown",
            false,
        ),
        (
            "node.kubernetes.io/unreachable",
            "NoExecute",
            "Unknown",
            false,
        ),
        (
            "node.kubernetes.io/out-of-service",
            "NoExecute",
            "Unknown",
            false,
        ),
    ] {
        let mut cluster = metallb("v0.12.1");
        add_edge(&mut cluster, None);
        let mut edge = nodes::node("edge", ready, "192.0.2.101");
        edge["spec"] = json!({"taints": [{"key": key, "effect": effect}]});
        cluster.add(&edge);
        let output = preflight(&cluster, None, 0);
        assert_eq!(output.contains(LOST), is_lost, "{key}:{effect}");
    }
}

#[test]
fn helm_values_decide_whether_a_tainted_node_keeps_its_speaker() {
    let control_plane = "node-role.kubernetes.io/control-plane";
    for (taint, speaker, is_lost) in [
        ("dedicated", "{}", true),
        ("dedicated", &format!("tolerations: [{TOLERATION}]"), false),
        ("dedicated", "tolerations: [{operator: Exists}]", false),
        (
            "dedicated",
            "tolerations: [{key: dedicated, value: ingress}]",
            false,
        ),
        (
            "dedicated",
            "tolerations: [{key: dedicated, value: gpu}]",
            true,
        ),
        (
            "dedicated",
            "tolerations: [{operator: Exists, effect: NoExecute}]",
            true,
        ),
        (control_plane, "{}", false),
        (control_plane, "tolerateMaster: false", true),
    ] {
        let output = with_values(speaker, |cluster| add_edge(cluster, Some(taint)));
        assert_eq!(output.contains(LOST), is_lost, "{speaker}");
        assert_eq!(output.contains("speaker.tolerations"), is_lost);
        assert!(!output.contains("no speaker "));
    }
}

#[test]
fn helm_values_that_keep_the_present_nodes_cause_no_line_about_speakers() {
    let affinity = |terms: &str| {
        format!(
            "affinity: {{nodeAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: {{nodeSelectorTerms: [{terms}]}}}}}}"
        )
    };
    let expression =
        |requirement: &str| affinity(&format!("{{matchExpressions: [{requirement}]}}"));
    let by_name =
        |name| format!("{{matchFields: [{{key: metadata.name, operator: In, values: [{name}]}}]}}");
    for (speaker, is_gained, is_lost) in [
        ("{}".to_owned(), true, false),
        ("nodeSelector: {role: lb}".to_owned(), false, false),
        ("nodeSelector: {role: worker}".to_owned(), true, true),
        ("nodeSelector: {role: null}".to_owned(), true, false),
        ("enabled: false".to_owned(), false, true),
        (
            expression("{key: role, operator: In, values: [lb]}"),
            false,
            false,
        ),
        (
            expression("{key: role, operator: NotIn, values: [worker]}"),
            false,
            false,
        ),
        (
            expression("{key: role, operator: Exists}, {key: rack, operator: Gt, values: ['6']}"),
            true,
            false,
        ),
        (
            expression("{key: role, operator: DoesNotExist}"),
            false,
            true,
        ),
        (
            expression("{key: rack, operator: Lt, values: ['7']}"),
            false,
            true,
        ),
        (
            affinity(&["node-1", "edge"].map(by_name).join(", ")),
            false,
            false,
        ),
        (affinity(&by_name("node-1")), false, true),
    ] {
        let output = with_values(&speaker, |cluster| {
            add_edge(cluster, None);
            add_node(cluster, "worker", "worker", None);
            add_node(cluster, "gpu", "worker", Some("example.com/gpu"));
        });
        assert_eq!(
            output.contains("new speakers    worker:"),
            is_gained,
            "{speaker}"
        );
        assert_eq!(output.contains("speaker-lost"), is_lost, "{speaker}");
        assert!(!output.contains("no speaker "));
    }
}

/// The nodes `node-1` and `edge` have a speaker, and `worker` has none. `default/web` has its pods on these nodes.
fn with_web(mut cluster: Cluster, taint: Option<&str>, policy: &str, pods: &[&str]) -> Cluster {
    add_edge(&mut cluster, taint);
    add_node(&mut cluster, "worker", "worker", None);
    serve(&mut cluster, "web", "192.0.2.1", policy, pods);
    if !pods.is_empty() {
        cluster.announce("speaker-edge", "default/web", "192.0.2.1", "layer2");
    }
    cluster
}

/// The pools, and the entries of this YAML mapping.
fn values_with(entries: &str) -> Value {
    let mut values: Value = serde_yaml::from_str(entries).unwrap();
    values["configInline"] = inline(CONFIG)["configInline"].take();
    values
}

#[test]
fn values_that_leave_a_service_without_a_speaker_block() {
    let disabled = "speaker: {enabled: false}";
    let on_purpose = "{speaker: {enabled: false}, settings: {controller-only: true}}";
    let nowhere = "speaker: {nodeSelector: {rack: none}}";
    let moved = "speaker: {nodeSelector: {role: worker}}";
    let tainted = Some("dedicated");
    for (entries, taint, policy, pods, is_error) in [
        (disabled, None, "Cluster", &["edge"][..], true),
        (disabled, None, "Cluster", &[], true),
        (on_purpose, None, "Cluster", &["edge"], false),
        (nowhere, None, "Cluster", &["edge"], true),
        (moved, None, "Cluster", &["edge"], false),
        (moved, None, "Local", &["edge"], true),
        (moved, None, "Local", &["edge", "worker"], false),
        (moved, None, "Local", &[], false),
        ("{}", tainted, "Local", &["edge"], true),
        ("{}", tainted, "Local", &["edge", "node-1"], false),
        ("{}", tainted, "Cluster", &["edge"], false),
    ] {
        println!("== {entries}, {policy} with pods on {pods:?}");
        let values = values_with(entries);
        for (of_release, file) in [(&inline(CONFIG), Some(values.to_string())), (&values, None)] {
            let cluster = with_web(installed(&release(of_release), CONFIG), taint, policy, pods);
            let output = preflight(&cluster, file.as_deref(), is_error.into());
            assert_eq!(output.contains("error[speaker-lost]"), is_error);
            assert!(is_error || output.contains("warning[speaker-lost]"));
        }
    }
}

#[test]
fn new_speaker_without_a_bgp_peer_does_not_replace_a_lost_one() {
    for (key, value, code) in [("role", "lb", 1), ("rack", "7", 0)] {
        let peer = json!({
            "peer-address": "10.0.0.1", "my-asn": 1, "peer-asn": 2, "node-selectors": [{"match-labels": {key: value}}],
        });
        let config = format!("peers: [{peer}]\n{}", CONFIG.replace("layer2", "bgp"));
        let mut values = inline(&config);
        let mut cluster = installed(&release(&values), &config);
        add_edge(&mut cluster, None);
        add_node(&mut cluster, "worker", "worker", None);
        serve(&mut cluster, "web", "192.0.2.1", "Cluster", &["edge"]);
        for pod in ["speaker", "speaker-edge"] {
            cluster.report(pod, "metallb_bgp_session_up{peer=\"10.0.0.1:179\"} 1");
            cluster.announce(pod, "default/web", "192.0.2.1", "bgp");
        }
        values["speaker"] = json!({"nodeSelector": {"role": "worker"}});
        let output = preflight(&cluster, Some(&values.to_string()), code);
        assert_eq!(output.contains("error[speaker-lost]"), code == 1);
    }
}

#[test]
fn lost_speaker_stays_a_warning_while_the_values_are_unknown() {
    let cluster = with_argo_cd("metallb-0.12.1");
    let cluster = with_web(cluster, Some("dedicated"), "Local", &["edge"]);
    assert!(preflight(&cluster, None, 0).contains(LOST));
    let values = inline(CONFIG).to_string();
    assert!(preflight(&cluster, Some(&values), 1).contains("error[speaker-lost] Node edge"));
}
