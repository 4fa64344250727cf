//! `ferrolb plan` does not approve an edit that leaves a layer 2 IP to nodes without its subnet.

use super::local_traffic::{serve, with_three_nodes};
use super::values::values;
use super::verdicts::exit_codes;
use super::*;
use crate::folder::Folder;

const PASSES: [i32; 2] = [0, 0];
const NOT_CHECKED: [i32; 2] = [0, 1];

const RANGE: &str = "192.0.2.0/28";

/// The speakers' pods, and their nodes.
const SPEAKERS: [(&str, &str); 2] = [("speaker", "node-1"), ("speaker-2", "node-2")];

/// Only node-1 has the subnet of the pool, and the only pod of `default/web` runs on node-2.
fn with_dmz(cluster: Cluster) -> Cluster {
    let mut cluster = with_three_nodes(cluster);
    serve(&mut cluster, "Cluster", &["node-2"]);
    cluster.run_ferrolb("speaker-2");
    reporting(cluster, [true, false])
}

fn dmz() -> Cluster {
    with_dmz(with_pools(&[lan(), spare()]))
}

/// Whether each of the [`SPEAKERS`] has the subnet.
fn reporting(mut cluster: Cluster, has_subnet: [bool; 2]) -> Cluster {
    for ((pod, node), has_subnet) in SPEAKERS.into_iter().zip(has_subnet) {
        let state = cluster.state(pod);
        state["node"] = json!(node);
        state["connectedRanges"] = json!({RANGE: has_subnet});
    }
    cluster
}

fn advertisement(name: &str, node: &str) -> Value {
    let spec = json!({"nodeSelectors": [{"matchLabels": {"name": node}}]});
    resource("L2Advertisement", name, &spec)
}

fn selecting(node: &str) -> String {
    advertisement("all", node).to_string()
}

fn setting_local() -> String {
    manifest(serve(&mut dmz(), "Local", &["node-2"]))
}

/// Also checks that the only message names the Service, its IP and the node with the subnet.
#[track_caller]
fn assert_not_checked(cluster: &Cluster, input: &str) {
    assert_eq!(exit_codes(cluster, input), NOT_CHECKED, "{input}");
    assert_names_node_1(&plan(cluster, input, &[]).1);
}

#[track_caller]
fn assert_names_node_1(plan: &Value) {
    let [message] = &plan["unchecked"].as_array().unwrap()[..] else {
        panic!("{plan}");
    };
    for part in ["default/web", "192.0.2.1", "is on node-1"] {
        assert!(message.as_str().unwrap().contains(part), "{message}");
    }
}

#[test]
fn edit_is_not_checked_only_if_it_removes_the_last_candidate_with_the_subnet() {
    for edit in [selecting("node-2"), setting_local()] {
        assert_not_checked(&dmz(), &edit);
        // If no node has the subnet, a router delivers the traffic.
        for has_subnet in [[true, true], [false, false], [false, true]] {
            let cluster = reporting(dmz(), has_subnet);
            assert_eq!(exit_codes(&cluster, &edit), PASSES, "{has_subnet:?} {edit}");
        }
    }
    assert_eq!(exit_codes(&dmz(), &selecting("node-1")), PASSES);

    let mut with_two_pods = dmz();
    serve(&mut with_two_pods, "Cluster", &["node-1", "node-2"]);
    assert_eq!(exit_codes(&with_two_pods, &setting_local()), PASSES);
    serve(&mut with_two_pods, "Local", &["node-1", "node-2"]);
    assert_not_checked(&with_two_pods, &selecting("node-2"));
}

#[test]
fn service_that_no_node_with_the_subnet_announces_today_passes() {
    for (policy, pods) in [("Local", &["node-2"][..]), ("Cluster", &[])] {
        let mut cluster = dmz();
        serve(&mut cluster, policy, pods);
        assert_eq!(exit_codes(&cluster, &selecting("node-2")), PASSES);
    }
}

#[test]
fn each_ip_of_a_dual_stack_service_counts() {
    let both = json!({"addresses": [RANGE, "2001:db8::/124"]});
    let both = resource("IPAddressPool", "lan", &both);
    let mut cluster = reporting(dmz(), [true, true]);
    cluster.add(&both);
    let all = resource("L2Advertisement", "all", &json!({}));
    store(&mut cluster, json!({"resources": [both, spare(), all]}));
    let mut web = serve(&mut cluster, "Cluster", &["node-2"]);
    web["spec"]["clusterIPs"] = json!(["10.96.0.1", "fd00::1"]);
    web["status"]["loadBalancer"]["ingress"] = json!([{"ip": "192.0.2.1"}, {"ip": "2001:db8::1"}]);
    cluster.add(&web);
    for (pod, node) in SPEAKERS {
        cluster.state(pod)["connectedRanges"]["2001:db8::/124"] = json!(node == "node-1");
    }
    let edit = selecting("node-2");
    assert_eq!(exit_codes(&cluster, &edit), NOT_CHECKED);
    let (_, json) = plan(&cluster, &edit, &[]);
    assert!(json["unchecked"].to_string().contains("2001:db8::1"));
}

#[test]
fn missing_report_of_a_candidate_or_missing_endpoints_cause_no_stop() {
    let faults: [fn(&mut Cluster); 5] = [
        |cluster| cluster.run_metallb("speaker-2"),
        |cluster| cluster.disconnect("speaker-2"),
        // As with `defaults: metallb`.
        |cluster| cluster.state("speaker-2")["connectedRanges"] = json!({}),
        |cluster| cluster.forbidden.push("/proxy/"),
        |cluster| cluster.forbidden.push("/endpoint"),
    ];
    for fault in faults {
        let mut cluster = dmz();
        fault(&mut cluster);
        assert_eq!(exit_codes(&cluster, &selecting("node-2")), PASSES);
    }
}

#[test]
fn silent_speaker_matters_only_if_it_stays_a_candidate() {
    let mut cluster = dmz();
    let mut silent = pod(NAMESPACE, "speaker");
    silent["metadata"]["name"] = json!("speaker-3");
    silent["spec"]["nodeName"] = json!("node-3");
    cluster.add(&silent);
    assert_not_checked(&cluster, &selecting("node-2"));

    let both = format!(
        "{}\n---\n{}",
        selecting("node-2"),
        advertisement("third", "node-3")
    );
    assert_eq!(exit_codes(&cluster, &both), PASSES);
}

#[test]
fn bgp_advertisement_hides_no_edit_of_the_layer2_nodes() {
    let bgp = resource("BGPAdvertisement", "all", &json!({}));
    // Without a peer, this advertisement changes nothing.
    assert_eq!(plan(&dmz(), &bgp.to_string(), &[]).1["unchanged"], 1);

    let mut cluster = dmz();
    cluster.add(&bgp);
    cluster.add(&advertisement("second", "node-2"));
    let edit = resource(
        "L2Advertisement",
        "all",
        &json!({"ipAddressPools": ["spare"]}),
    );
    assert_not_checked(&cluster, &edit.to_string());

    let (status, json) = plan(&reporting(cluster, [true, true]), &edit.to_string(), &[]);
    let effect = &json["services"][0]["effect"];
    assert_eq!((status, effect), (0, &json!("other-announcement")));
}

#[test]
fn values_that_take_the_speaker_off_the_node_with_the_subnet_are_not_checked() {
    let cluster = with_dmz(Cluster::new(NAMESPACE));
    let only_on = |node: &str| format!("{}speaker: {{nodeSelector: {{name: {node}}}}}", values());
    assert_not_checked(&cluster, &only_on("node-2"));
    assert_eq!(exit_codes(&cluster, &only_on("node-1")), PASSES);
    let healthy = reporting(cluster, [true, true]);
    assert_eq!(exit_codes(&healthy, &only_on("node-2")), PASSES);
}

/// Custom resources obey the label that kubeadm gives to control plane nodes, and the ConfigMap does not.
#[test]
fn change_of_the_format_can_exclude_the_node_with_the_subnet() {
    let mut cluster = dmz();
    let config = config_map(NAMESPACE, "config", CONFIG);
    cluster.add(&config);
    store(&mut cluster, json!({"config": CONFIG}));
    let labels = json!({"node.kubernetes.io/exclude-from-external-load-balancers": ""});
    cluster.add(&json!({"kind": "Node", "metadata": {"name": "node-1", "labels": labels}}));
    let (status, json) = plan(&cluster, &manifest(config), &["--delete"]);
    assert_eq!(status, 1);
    assert_names_node_1(&json);
}

/// Flux owns an advertisement for each node. The folder has that of `kept_node`, and these files.
fn pruning_all_but(kept_node: &str, more: &[(&str, &str)]) -> (Cluster, Folder) {
    let mut cluster = dmz();
    for (name, node) in [("all", "node-1"), ("second", "node-2")] {
        let mut object = advertisement(name, node);
        object["metadata"]["labels"] = json!({
            "kustomize.toolkit.fluxcd.io/name": "lb", "kustomize.toolkit.fluxcd.io/namespace": "flux-system",
        });
        cluster.add(&object);
    }
    let name = if kept_node == "node-1" {
        "all"
    } else {
        "second"
    };
    let kept = advertisement(name, kept_node).to_string();
    let folder = Folder::new(&[&[("kept.yaml", &*kept)], more].concat());
    (cluster, folder)
}

#[test]
fn pruned_advertisement_of_the_node_with_the_subnet_is_not_checked() {
    let (cluster, folder) = pruning_all_but("node-2", &[]);
    let path = folder.path(".");
    let (status, json) = plan_path(&cluster, path.as_ref(), &[]);
    assert_eq!(status, 1);
    assert_names_node_1(&json);
    assert!(
        json["unchecked"]
            .to_string()
            .contains("L2Advertisement all")
    );
    assert_eq!(plan_path(&cluster, path.as_ref(), &["--strict=false"]).0, 0);

    let (cluster, folder) = pruning_all_but("node-1", &[]);
    assert_eq!(plan_path(&cluster, folder.path(".").as_ref(), &[]).0, 0);
}

/// How often one run of `plan` queries the speaker on node-2.
fn queries(cluster: &Cluster, folder: &Folder) -> usize {
    cluster.run(&["plan", &folder.path(".")]);
    let requests = cluster.requests.lock().unwrap();
    requests
        .iter()
        .filter(|path| path.contains("/pods/speaker-2"))
        .count()
}

#[test]
fn speakers_are_queried_once_and_only_if_an_ip_can_lose_a_candidate() {
    let bgp = json!({"nodeSelectors": [{"matchLabels": {"name": "node-2"}}]});
    for (edit, expected) in [
        (selecting("node-2"), 1),
        (pool("spare", "192.0.2.20-192.0.2.39").to_string(), 0),
        (resource("BGPAdvertisement", "all", &bgp).to_string(), 0),
        (advertisement("more", "node-2").to_string(), 0),
    ] {
        let folder = Folder::new(&[("edit.yaml", &edit)]);
        assert_eq!(queries(&dmz(), &folder), expected, "{edit}");
    }

    // With and without the unlisted file, `plan` predicts the edit and the pruning.
    let (local, unlisted) = (setting_local(), spare().to_string());
    let (cluster, folder) = pruning_all_but(
        "node-2",
        &[
            ("kustomization.yaml", "resources: [kept.yaml, web.yaml]"),
            ("web.yaml", &local),
            ("unlisted.yaml", &unlisted),
        ],
    );
    assert_eq!(queries(&cluster, &folder), 1);
}
