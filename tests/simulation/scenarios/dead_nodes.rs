//! When a node dies, its pods leave their Services at once. Pods of live nodes stay, whatever else fails.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::variable;
use crate::model::api::Api;
use crate::model::checks::Format;
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::lan::Port;
use crate::model::manifest::Manifest;
use crate::model::nodes::{create_endpoints, set_ready};

const LIMIT: Duration = Duration::from_secs(1);

/// Runs a test with several clusters: as many as `HISTORIES` says, starting with `SEED`. With `HISTORIES=1`, prints the log.
fn simulate(seeds: u64, test: impl AsyncFn(&mut Cluster, usize)) {
    let first = variable("SEED", 0);
    let has_log = variable("HISTORIES", 0) == 1;
    for seed in first..first + variable("HISTORIES", seeds) {
        let nodes = 3 + usize::try_from(seed % 3).unwrap();
        let uses_resources = seed % 2 == 0;
        let history = History {
            seed,
            manifest: [Manifest::ConfigMap, Manifest::Resources][usize::from(uses_resources)],
            nodes,
            first: Format::ConfigMap,
            events: Vec::new(),
        };
        println!("seed {seed}");
        in_virtual_time(seed, async {
            let api = Api::new(has_log);
            let mut cluster = history.start(&api).await.unwrap();
            // Until all hosts have answered a ping.
            cluster.wait(30).await;
            test(&mut cluster, usize::try_from(seed).unwrap() % nodes).await;
            println!("{}", api.take_log().join("\n"));
            assert_eq!(api.failures(), [""; 0]);
        });
    }
}

/// The node of the controller that leads.
fn leader(cluster: &Cluster) -> usize {
    let leases = cluster.programs.api.all("leases").into_iter();
    let mut leases = leases.filter(|(name, _)| name == "ferrolb-controller");
    let holder = leases.next().unwrap().1["spec"]["holderIdentity"].to_string();
    let is_holder = |node: &usize| {
        let mut pods = cluster.programs.controllers.iter();
        pods.any(|pod| pod.host == *node && holder.contains(&pod.name))
    };
    (0..cluster.programs.kubelets.len())
        .find(is_holder)
        .unwrap()
}

/// The nodes whose pods became not ready.
pub(super) fn interrupted(cluster: &Cluster) -> Vec<String> {
    let transitions = cluster.programs.api.transitions().into_iter();
    let marked = transitions.filter(|transition| transition.is_marked);
    let mut nodes: Vec<String> = marked.map(|transition| transition.node).collect();
    nodes.dedup();
    nodes
}

#[test]
fn pods_of_a_dead_node_leave_within_a_second() {
    simulate(2, async |cluster, node| {
        // The second time, Kubernetes has known it to be dead before.
        for node in [node, node, leader(cluster)] {
            let is_leader = node == leader(cluster);
            let since = Instant::now();
            cluster.programs.power_off(node).await;
            cluster.wait(10).await;
            let left = cluster.programs.left_after(node, since);
            println!("node {node}, with the leader: {is_leader}: {left:?}");
            let is_fast = left.is_some_and(|left| left <= LIMIT);
            assert!(is_fast, "{}", cluster.programs.api.take_log().join("\n"));
            cluster.wait(60).await;
            cluster.programs.power_on(node);
            cluster.recover().await.unwrap();
            let last = interrupted(cluster).pop();
            assert_eq!(last, Some(crate::model::node_name(node)));
        }
    });
}

#[test]
fn pods_with_an_extreme_date_are_marked() {
    simulate(1, async |cluster, node| {
        let api = &cluster.programs.api;
        for (name, _) in api.all("pods") {
            api.change("pods", "default", &name, |pod| {
                pod["metadata"]["managedFields"] = json!([{"time": "9999-12-31T23:59:59Z"}]);
            });
        }
        cluster.programs.power_off(node).await;
        cluster.wait(2).await;
        assert_eq!(interrupted(cluster), [crate::model::node_name(node)]);
    });
}

/// The standby controller takes a renewal as a sign that the leader's node is alive.
#[test]
fn leader_renews_its_lease_more_often_while_a_node_is_reported() {
    async fn renewals_in_10_s(cluster: &mut Cluster) -> usize {
        let mut times = Vec::new();
        for _ in 0..=10 {
            cluster.wait(1).await;
            let is_of_controllers =
                |lease: &Value| lease["metadata"]["name"] == "ferrolb-controller";
            let leases = cluster.programs.api.select("leases", is_of_controllers);
            times.push(leases[0].1["spec"]["renewTime"].clone());
        }
        times.dedup();
        times.len() - 1
    }
    simulate(1, async |cluster, _| {
        assert!(renewals_in_10_s(cluster).await <= 2);
        let other = (leader(cluster) + 1) % cluster.programs.kubelets.len();
        cluster.programs.power_off(other).await;
        assert!(renewals_in_10_s(cluster).await >= 8);
    });
}

#[test]
fn endpoints_of_a_dead_node_leave_without_kube_controller_manager() {
    simulate(1, async |cluster, node| {
        cluster.programs.api.stop_controller_manager();
        cluster.programs.power_off(node).await;
        cluster.wait(2).await;
        let slices = cluster.programs.api.all("endpointslices");
        let withdrawn_pod = format!("app-{node}-");
        let mut withdrawn = 0;
        for (name, slice) in &slices {
            for endpoint in slice["endpoints"].as_array().into_iter().flatten() {
                let pod = endpoint["targetRef"]["name"].as_str().unwrap();
                let is_expected = !pod.starts_with(&withdrawn_pod);
                assert_eq!(
                    endpoint["conditions"]["ready"], is_expected,
                    "{name}: {pod}"
                );
                withdrawn += usize::from(!is_expected);
            }
        }
        assert!(withdrawn > 0, "{slices:?}");
    });
}

/// Creates a pod `NAME-NODE` on each node, whose owner has this kind, and a Service `NAME` that selects these pods.
fn create_workload(cluster: &Cluster, name: &str, kind: &str, service: Value) {
    let api = &cluster.programs.api;
    api.put("workloads", "default", name, json!({}));
    let (_, workload) = api
        .select("workloads", |workload| workload["metadata"]["name"] == name)
        .remove(0);
    let uid = &workload["metadata"]["uid"];
    let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": uid});
    for node in 0..cluster.programs.kubelets.len() {
        let spec = json!({"nodeName": crate::model::node_name(node)});
        let mut pod = json!({"metadata": {"ownerReferences": [owner]}, "spec": spec});
        set_ready(&mut pod, true);
        api.put("pods", "default", &format!("{name}-{node}"), pod);
    }
    create_endpoints(api, ("default", name), name);
    api.put("services", "default", name, json!({"spec": service}));
}

fn was_marked(cluster: &Cluster, pod: &str) -> bool {
    let mut transitions = cluster.programs.api.transitions().into_iter();
    transitions.any(|transition| transition.is_marked && transition.pod == pod)
}

#[test]
fn pods_of_stateful_sets_and_daemon_sets_need_a_load_balancer_and_ready_peers() {
    simulate(1, async |cluster, node| {
        // The owner, the type of the Service, whether another pod is not ready, and whether the dead node's pod is marked.
        let workloads = [
            ("StatefulSet", "LoadBalancer", false, true),
            ("StatefulSet", "LoadBalancer", true, false),
            ("StatefulSet", "ClusterIP", false, false),
            ("DaemonSet", "LoadBalancer", false, true),
            ("DaemonSet", "LoadBalancer", true, false),
            ("DaemonSet", "ClusterIP", false, false),
            ("ReplicaSet", "ClusterIP", true, true),
        ];
        let other = (node + 1) % cluster.programs.kubelets.len();
        for (index, (kind, type_, is_degraded, _)) in workloads.into_iter().enumerate() {
            let name = format!("workload-{index}");
            create_workload(cluster, &name, kind, json!({"type": type_}));
            let (api, pod) = (&cluster.programs.api, format!("{name}-{other}"));
            api.change("pods", "default", &pod, |pod| set_ready(pod, !is_degraded));
        }
        cluster.programs.power_off(node).await;
        cluster.wait(5).await;
        for (index, workload @ (.., is_marked)) in workloads.into_iter().enumerate() {
            let pod = format!("workload-{index}-{node}");
            assert_eq!(was_marked(cluster, &pod), is_marked, "{workload:?}");
        }
    });
}

/// A node withdraws its route for a marked pod, and the router's rehash resets connections to all nodes.
#[test]
fn pods_behind_a_local_bgp_service_are_marked_only_after_five_seconds() {
    // Whether the node dies, or is only silent for 2 s.
    for is_dead in [false, true] {
        simulate(3, async |cluster, node| {
            for (name, policy, ip, cluster_ip) in [
                ("local-bgp", "Local", "10.2.0.14", "10.96.9.1"),
                ("cluster-bgp", "Cluster", "10.2.0.13", "10.96.9.2"),
                ("local-layer2", "Local", "10.1.0.14", "10.96.9.3"),
            ] {
                let service = json!({
                    "type": "LoadBalancer",
                    "externalTrafficPolicy": policy,
                    "loadBalancerIP": ip,
                    "clusterIP": cluster_ip,
                    "ports": [{"port": 80, "protocol": "TCP"}],
                });
                create_workload(cluster, name, "ReplicaSet", service);
            }
            cluster.wait(10).await;
            let is_marked =
                |cluster: &Cluster, name| was_marked(cluster, &format!("{name}-{node}"));
            cluster.programs.cut_off(node, true);
            cluster.wait(2).await;
            assert!(is_marked(cluster, "cluster-bgp"));
            assert!(is_marked(cluster, "local-layer2"));
            cluster.programs.cut_off(node, is_dead);
            cluster.wait(3).await;
            assert!(!is_marked(cluster, "local-bgp"));
            cluster.wait(2).await;
            assert_eq!(is_marked(cluster, "local-bgp"), is_dead);
            cluster.wait(20).await;
            assert_eq!(is_marked(cluster, "local-bgp"), is_dead);
        });
    }
}

#[test]
fn endpoints_stay_ready_with_publish_not_ready_addresses() {
    simulate(1, async |cluster, node| {
        let (api, spec) = (
            cluster.programs.api.clone(),
            json!({"publishNotReadyAddresses": true}),
        );
        // Other Services select the pods of `peers` too.
        create_endpoints(&api, ("default", "peers"), "app-");
        api.put("services", "default", "peers", json!({"spec": spec}));
        create_workload(cluster, "quorum", "ReplicaSet", spec);
        api.stop_controller_manager();
        cluster.programs.power_off(node).await;
        cluster.wait(5).await;
        assert!(was_marked(cluster, &format!("app-{node}-0")));
        let (_, slice) = api
            .select("endpointslices", |slice| {
                slice["metadata"]["name"] == "peers"
            })
            .remove(0);
        for endpoint in slice["endpoints"].as_array().unwrap() {
            assert_eq!(endpoint["conditions"]["ready"], true, "{endpoint}");
        }
        // Marking this pod would take no traffic away from it.
        assert!(!was_marked(cluster, &format!("quorum-{node}")));
    });
}

/// The API server fails the simulation if a client repeats a failing request too often.
#[test]
fn components_back_off_if_one_kind_of_request_fails_during_a_node_failure() {
    for failing in [
        ("POST", "/leases"),
        ("GET", "/leases"),
        ("GET", "/nodes"),
        ("GET", "/pods"),
        ("PATCH", "/pods"),
    ] {
        simulate(1, async |cluster, node| {
            let api = cluster.programs.api.clone();
            api.fail_requests(Some(failing));
            cluster.programs.power_off(node).await;
            cluster.wait(32).await;
            assert_eq!(interrupted(cluster), [""; 0], "{failing:?}");
            // The failover is still faster than Kubernetes' 40 s.
            api.fail_requests(None);
            cluster.wait(6).await;
            let expected = [crate::model::node_name(node)];
            assert_eq!(interrupted(cluster), expected, "{failing:?}");
        });
    }
}

/// A node that stands still, for example during a snapshot, and then another one, which dies before the pods of the first are back.
#[test]
fn next_node_dies_while_the_node_of_the_leader_recovers() {
    simulate(3, async |cluster, seed| {
        let paused = leader(cluster);
        let nodes = cluster.programs.kubelets.len();
        cluster.programs.cut_off(paused, true);
        cluster.wait(1 + seed as u64 % 3).await;
        cluster.programs.cut_off(paused, false);
        cluster.wait(seed as u64 % 4).await;
        assert_eq!(interrupted(cluster), [crate::model::node_name(paused)]);
        let dead = (paused + 1) % nodes;
        cluster.programs.power_off(dead).await;
        cluster.wait(60).await;
        cluster.programs.power_on(dead);
        cluster.recover().await.unwrap();
    });
}

/// A speaker that restarts knows nothing of its report, and one that never does cannot withdraw it.
#[test]
fn reports_end_with_their_speakers() {
    simulate(2, async |cluster, node| {
        let nodes = cluster.programs.kubelets.len();
        let reports = |cluster: &Cluster| {
            let leases = cluster.programs.api.all("leases").into_iter();
            let reports = leases.filter(|(name, _)| name.starts_with("ferrolb-speaker-"));
            reports.map(|(name, _)| name).collect::<Vec<_>>()
        };
        let [first, second] = [1, 2].map(|offset| (node + offset) % nodes);
        cluster.programs.power_off(node).await;
        cluster.wait(5).await;
        assert_eq!(reports(cluster).len(), nodes - 1);
        let speakers = cluster.programs.controllers.len();
        let second_at = Duration::from_secs(1);
        cluster
            .programs
            .restart(speakers + first, false, second_at)
            .await;
        cluster.programs.delete(speakers + second).await;
        cluster.wait(5).await;
        let gone = [first, second].map(|node| format!("ferrolb-speaker-node-{node}"));
        let left = reports(cluster);
        assert!(!left.iter().any(|report| gone.contains(report)), "{left:?}");
    });
}

#[test]
fn pods_stay_when_only_the_speaker_or_a_port_fails() {
    simulate(1, async |cluster, node| {
        let nodes = cluster.programs.speakers.len();
        let speaker = cluster.programs.controllers.len() + node;
        let second = Duration::from_secs(1);
        cluster.programs.restart(speaker, false, 20 * second).await;
        cluster.recover().await.unwrap();
        for port in [Port::Gossip, Port::Kubelet, Port::Ping] {
            // On one node, then on all.
            for closed in [node..node + 1, 0..nodes] {
                for node in closed {
                    cluster
                        .programs
                        .lan
                        .set_faults(node, &[port], Duration::ZERO);
                }
                cluster.wait(15).await;
            }
            for node in 0..nodes {
                cluster.programs.lan.set_faults(node, &[], Duration::ZERO);
            }
            cluster.recover().await.unwrap();
        }
        assert_eq!(interrupted(cluster), [""; 0]);
    });
}

/// Without pings, nothing is known about a host. Kubernetes finds the dead node.
#[test]
fn firewall_leaves_dead_nodes_to_kubernetes() {
    simulate(1, async |cluster, node| {
        for node in 0..cluster.programs.speakers.len() {
            let closed = [Port::Ping, Port::Kubelet];
            cluster
                .programs
                .lan
                .set_faults(node, &closed, Duration::ZERO);
        }
        cluster.wait(90).await;
        let since = Instant::now();
        cluster.programs.power_off(node).await;
        cluster.wait(60).await;
        let left = cluster.programs.left_after(node, since).unwrap();
        assert!(left >= Duration::from_secs(39), "{left:?}");
        assert_eq!(interrupted(cluster), [""; 0]);
    });
}

/// A node that the others cannot reach, but whose kubelet reaches the API server.
#[test]
fn false_alarm_happens_once() {
    simulate(1, async |cluster, node| {
        let all = [Port::Gossip, Port::Ping, Port::Kubelet];
        for _ in 0..3 {
            cluster.programs.lan.set_faults(node, &all, Duration::ZERO);
            cluster.wait(15).await;
            cluster.programs.lan.set_faults(node, &[], Duration::ZERO);
            cluster.wait(20).await;
        }
        assert_eq!(interrupted(cluster), [crate::model::node_name(node)]);
        let transitions = cluster.programs.api.transitions().into_iter();
        let marked = transitions
            .filter(|transition| transition.is_marked)
            .count();
        assert!(marked <= 4, "{marked}");
        cluster.recover().await.unwrap();
    });
}

#[test]
fn next_leader_knows_of_false_alarms() {
    simulate(2, async |cluster, _| {
        // Without a controller.
        let node = 0;
        let all = [Port::Gossip, Port::Ping, Port::Kubelet];
        for _ in 0..3 {
            cluster.programs.lan.set_faults(node, &all, Duration::ZERO);
            cluster.wait(15).await;
            cluster.programs.lan.set_faults(node, &[], Duration::ZERO);
            cluster.wait(20).await;
            let old = leader(cluster);
            let leads = |index: &usize| cluster.programs.controllers[*index].host == old;
            let index = (0..2).find(leads).unwrap();
            let seconds = Duration::from_secs(10);
            cluster.programs.restart(index, true, seconds).await;
            assert_ne!(leader(cluster), old);
        }
        let transitions = cluster.programs.api.transitions().into_iter();
        let marked = transitions
            .filter(|transition| transition.is_marked)
            .count();
        assert_eq!(marked, 2, "the pods of one node, once");
    });
}

/// The network between the nodes, or a slow node: the rules of `nodes` hold.
#[test]
fn live_pods_return_soon_after_network_faults() {
    simulate(1, async |cluster, node| {
        let nodes = cluster.programs.speakers.len();
        let all = [Port::Gossip, Port::Ping, Port::Kubelet];
        for (closed, delay, affected) in [
            (&[][..], 300, node..node + 1),
            (&[], 100, 0..nodes),
            (&all, 0, 0..nodes),
        ] {
            let is_everywhere = affected.len() == nodes;
            for node in affected {
                let delay = Duration::from_millis(delay);
                cluster.programs.lan.set_faults(node, closed, delay);
            }
            let before = interrupted(cluster);
            cluster.wait(20).await;
            if is_everywhere {
                assert_eq!(interrupted(cluster), before, "{closed:?}, {delay} ms");
            }
            for node in 0..nodes {
                cluster.programs.lan.set_faults(node, &[], Duration::ZERO);
            }
            cluster.recover().await.unwrap();
        }
    });
}
