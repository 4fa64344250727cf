//! `ferrolb plan` compares the nodes of a Service's pods with the nodes that can announce it, if externalTrafficPolicy is Local.

use super::verdicts::exit_codes;
use super::*;

/// Adds node-2 and node-3, of which only node-2 has a speaker. Each node has its name as the label `name`.
pub(super) fn with_three_nodes(mut cluster: Cluster) -> Cluster {
    for name in ["node-1", "node-2", "node-3"] {
        cluster.add(&json!({"kind": "Node", "metadata": {"name": name, "labels": {"name": name}}}));
    }
    let mut speaker = pod(NAMESPACE, "speaker");
    speaker["metadata"]["name"] = json!("speaker-2");
    speaker["spec"]["nodeName"] = json!("node-2");
    cluster.add(&speaker);
    cluster
}

/// Adds `default/web` with a ready pod on each of these nodes, and returns the Service.
pub(super) fn serve(cluster: &mut Cluster, policy: &str, nodes: &[&str]) -> Value {
    let mut web = cluster.serve("default/web", Some("192.0.2.1"));
    web["spec"]["externalTrafficPolicy"] = json!(policy);
    web["spec"]["selector"] = json!({"app": "web"});
    cluster.add(&web);
    let addresses: Vec<Value> = nodes
        .iter()
        .map(|node| json!({"ip": node.replace("node-", "10.0.0."), "nodeName": node}))
        .collect();
    cluster.add(
        &json!({"kind": "Endpoints", "metadata": web["metadata"], "subsets": [{"addresses": addresses}]}),
    );
    web
}

/// A cluster whose Service has the policy Cluster, and the edit that sets Local.
fn setting_local(nodes: &[&str]) -> (Cluster, String) {
    let mut cluster = with_three_nodes(Cluster::new(NAMESPACE));
    let mut web = serve(&mut cluster, "Cluster", nodes);
    web["spec"]["externalTrafficPolicy"] = json!("Local");
    (cluster, manifest(web))
}

fn only_from_node_1() -> String {
    let spec = json!({"nodeSelectors": [{"matchLabels": {"name": "node-1"}}]});
    format!("---\n{}\n", resource("L2Advertisement", "all", &spec))
}

fn deployment(namespace: &str, app: &str) -> String {
    let template = json!({"metadata": {"labels": {"app": app, "tier": "front"}}});
    let metadata = json!({"namespace": namespace, "name": app});
    let object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": {"template": template}});
    format!("---\n{object}\n")
}

#[test]
fn setting_local_fails_if_no_pod_is_beside_a_speaker() {
    for nodes in [&["node-2"][..], &["node-2", "node-3"]] {
        let (cluster, edit) = setting_local(nodes);
        assert_eq!(exit_codes(&cluster, &edit), [0, 0]);
    }
    let (cluster, edit) = setting_local(&["node-3"]);
    let (status, json) = plan(&cluster, &edit, &[]);
    let change = &json["services"][0];
    assert_eq!((status, &change["effect"]), (1, &json!("not-announced")));
    assert!(change["reason"].to_string().contains("node-3: speaker"));
}

#[test]
fn node_selector_of_a_layer2_advertisement_fails_if_it_excludes_all_pods() {
    for (policy, node, expected) in [
        ("Local", "node-1", [0, 0]),
        ("Cluster", "node-2", [0, 0]),
        ("Local", "node-2", [1, 1]),
    ] {
        let mut cluster = with_three_nodes(with_pools(&[lan(), spare()]));
        serve(&mut cluster, policy, &[node]);
        let edit = only_from_node_1();
        assert_eq!(exit_codes(&cluster, &edit), expected, "{policy} {node}");
    }
}

#[test]
fn bgp_needs_a_pod_on_a_node_with_a_peer() {
    let config = |selectors: &str| {
        let peer = format!(
            "{{my-asn: 1, peer-asn: 2, peer-address: 192.0.2.99, node-selectors: [{selectors}]}}"
        );
        let text = format!("{}peers: [{peer}]", CONFIG.replace("layer2", "bgp"));
        config_map(NAMESPACE, "config", &text)
    };
    let only_node_1 = config("{match-labels: {name: node-1}}");
    for (node, expected) in [("node-1", [0, 0]), ("node-2", [1, 1])] {
        let (mut cluster, set_local) = setting_local(&[node]);
        cluster.add(&only_node_1);
        assert_eq!(exit_codes(&cluster, &set_local), expected, "{node}");

        cluster.add(&config(""));
        serve(&mut cluster, "Local", &[node]);
        let edit = manifest(only_node_1.clone());
        assert_eq!(exit_codes(&cluster, &edit), expected, "{node}");

        let with_workload = edit + &deployment("default", "web");
        assert_eq!(exit_codes(&cluster, &with_workload), [0, 1], "{node}");
    }
}

#[test]
fn service_that_is_not_announced_today_does_not_fail() {
    let (cluster, edit) = setting_local(&[]);
    assert_eq!(exit_codes(&cluster, &edit), [0, 0]);
    assert_eq!(
        exit_codes(&cluster, &(edit + &deployment("default", "web"))),
        [0, 0]
    );

    let mut cluster = with_three_nodes(with_pools(&[lan(), spare()]));
    serve(&mut cluster, "Local", &["node-3"]);
    let edit = only_from_node_1();
    assert_eq!(exit_codes(&cluster, &edit), [0, 0]);
}

#[test]
fn service_is_not_checked_if_the_edit_can_move_its_pods() {
    for node in ["node-2", "node-3"] {
        let (cluster, edit) = setting_local(&[node]);
        for input in [
            edit.clone() + &deployment("default", "web"),
            edit.clone() + &deployment("", "web"),
            edit.replace(r#""app":"web""#, r#""app":"shop""#),
        ] {
            assert_eq!(exit_codes(&cluster, &input), [0, 1], "{node} {input}");
        }
    }
    let (cluster, edit) = setting_local(&["node-3"]);
    for unrelated in [deployment("default", "mail"), deployment("shop", "web")] {
        assert_eq!(exit_codes(&cluster, &(edit.clone() + &unrelated)), [1, 1]);
    }
}

#[test]
fn message_says_whether_the_nodes_of_the_present_pods_could_announce() {
    for (node, outlook, advice) in [
        (
            "node-2",
            "A node of its present pods could",
            "with --strict=false",
        ),
        (
            "node-3",
            "No node of its present pods could",
            "node-1,node-2",
        ),
    ] {
        let (cluster, edit) = setting_local(&[node]);
        let (status, json) = plan(&cluster, &(edit + &deployment("default", "web")), &[]);
        let message = json["unchecked"][0].as_str().unwrap();
        assert_eq!(status, 1);
        assert!(
            message.contains(outlook) && message.contains(advice),
            "{message}"
        );
    }
}

#[test]
fn workload_passes_if_all_nodes_can_announce_or_the_service_stays_as_it_is() {
    let (mut cluster, edit) = setting_local(&["node-2"]);
    let edit = edit + &deployment("default", "web");
    let mut all_can_announce = cluster.clone();
    all_can_announce.remove(&json!({"kind": "Node", "metadata": {"name": "node-3"}}));
    assert_eq!(exit_codes(&all_can_announce, &edit), [0, 0]);

    serve(&mut cluster, "Local", &["node-2"]);
    assert_eq!(exit_codes(&cluster, &edit), [0, 0]);
}

#[test]
fn forbidden_endpoints_leave_only_an_affected_service_unchecked() {
    let (mut cluster, edit) = setting_local(&["node-2"]);
    cluster.forbidden.push("/endpoint");
    assert_eq!(exit_codes(&cluster, &edit), [0, 1]);

    let mut cluster = with_three_nodes(with_pools(&[lan(), spare()]));
    cluster.forbidden.push("/endpoint");
    serve(&mut cluster, "Local", &["node-2"]);
    let larger_pool = pool("spare", "192.0.2.20-192.0.2.39").to_string();
    assert_eq!(exit_codes(&cluster, &larger_pool), [0, 0]);
    let edit = only_from_node_1();
    assert_eq!(exit_codes(&cluster, &edit), [0, 1]);
}
