//! Speakers that have never reached another one: beside a node in another subnet, and while the other speaker's pod comes and goes.

use std::net::IpAddr;
use std::time::Duration;

use ferrolb::commands::explain::explain;
use ferrolb::commands::shared::cluster::ClusterSnapshot;
use ferrolb::commands::status::write_status;
use ferrolb_core::view::ObjectKey;
use serde_json::json;

use super::cordon::ROUTED;
use super::moves::observer;
use crate::model::api::{Api, NAMESPACE};
use crate::model::checks::Format;
use crate::model::conditions::{Conditions, DISTANT_NODE, Environment};
use crate::model::event::Event;
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::lan::address;
use crate::model::manifest::Manifest;
use crate::model::node_name;
use crate::model::nodes::set_ready;
use crate::model::objects::create_service;
use crate::model::routine::LOCAL_IP;

/// With so many, the hash elects each node for some of them.
const LAYER2_IPS: u8 = 8;

fn layer2_ips() -> impl Iterator<Item = IpAddr> {
    (0..LAYER2_IPS).map(|last| IpAddr::from([10, 1, 0, last]))
}

fn simulate(
    conditions: Conditions,
    manifest: Manifest,
    nodes: usize,
    test: impl AsyncFnOnce(&mut Cluster, &Api),
) {
    let history = History {
        seed: 1,
        manifest,
        nodes,
        first: match manifest {
            Manifest::Resources => Format::Resources,
            _ => Format::ConfigMap,
        },
        events: Vec::new(),
    };
    in_virtual_time(1, async {
        let api = Api::new(false);
        let mut cluster = Cluster::start(&history, conditions, &api).await.unwrap();
        // The Services with odd numbers use layer 2, and the first two exist.
        for number in 2..usize::from(LAYER2_IPS) {
            create_service(&api, 2 * number + 1);
        }
        cluster.wait(15).await;
        assert_one_owner(&cluster, "at the start");
        test(&mut cluster, &api).await;
    });
}

fn in_environment(environment: Environment) -> Conditions {
    Conditions {
        environment,
        ..Conditions::default()
    }
}

/// Checks that clients get a reply for each layer 2 IP from exactly one node.
#[track_caller]
fn assert_one_owner(cluster: &Cluster, context: &str) {
    for ip in layer2_ips() {
        let owners = cluster.programs.lan.owners(ip);
        assert_eq!(owners.len(), 1, "{context}: {ip} has {owners:?}");
    }
}

async fn assert_one_owner_for(cluster: &mut Cluster, seconds: u64, context: &str) {
    for _ in 0..10 * seconds {
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_one_owner(cluster, context);
    }
}

fn speaker_index(cluster: &Cluster, node: usize) -> usize {
    cluster.programs.controllers.len() + node
}

#[test]
fn distant_node_takes_no_ip_from_the_nodes_of_the_clients() {
    for (manifest, nodes, is_control) in [
        (Manifest::Metallb, 2, false),
        (Manifest::ConfigMap, 2, true),
        (Manifest::Resources, 2, false),
        (Manifest::Resources, 3, false),
    ] {
        let conditions = Conditions {
            is_control,
            ..in_environment(Environment::ClosedPortAndTwoSubnets)
        };
        simulate(conditions, manifest, nodes, async |cluster, _| {
            let lan = cluster.programs.lan.clone();
            let distant = speaker_index(cluster, DISTANT_NODE);
            cluster.programs.stop(distant, true).await;
            assert_one_owner_for(cluster, 10, "the distant speaker is gone").await;
            cluster.programs.start(distant, true);
            for _ in 0..20 {
                cluster.wait(1).await;
                assert_one_owner(cluster, "the distant speaker is back");
            }
            assert_eq!(lan.take_lost_connections(), [""; 0]);

            cluster.play(&Event::UpdateSpeakers).await;
            cluster.wait(60).await;
            assert_one_owner(cluster, "after an update");
            assert_eq!(lan.routes(ROUTED), Vec::from_iter(0..nodes));
            assert_eq!(cluster.programs.problems(), [].into());
        });
    }
}

#[test]
fn commands_warn_only_of_the_closed_port_if_the_speakers_report_their_subnets() {
    for is_control in [false, true] {
        let conditions = Conditions {
            is_control,
            ..in_environment(Environment::ClosedPortAndTwoSubnets)
        };
        simulate(conditions, Manifest::ConfigMap, 2, async |cluster, api| {
            cluster.wait(60).await;
            let snapshot = ClusterSnapshot::read(&observer(api), None).await.unwrap();
            let mut status = Vec::new();
            let is_healthy = write_status(&snapshot, &mut status, false).unwrap();
            let status = String::from_utf8(status).unwrap();
            // With `defaults: metallb`, the speakers do not report their subnets.
            assert_eq!(is_healthy, !is_control, "{status}");
            if is_control {
                return assert!(status.contains("error[two-announcers]"), "{status}");
            }
            assert!(status.contains("warning[no-gossip]"), "{status}");
            assert!(status.ends_with("No errors, 1 warning\n"), "{status}");

            let key = ObjectKey::new("default", "service-1");
            let snapshot = ClusterSnapshot::read(&observer(api), Some(&key))
                .await
                .unwrap();
            let mut text = Vec::new();
            explain(&snapshot, None).unwrap().write(&mut text).unwrap();
            let text = String::from_utf8(text).unwrap();
            let about_distant_node = |line: &str| {
                line.contains(&node_name(DISTANT_NODE))
                    && line.contains("no interface in the IP's subnet")
            };
            assert!(text.lines().any(about_distant_node), "{text}");
        });
    }
}

#[test]
fn local_service_follows_its_pod_to_a_distant_node_and_back() {
    let conditions = in_environment(Environment::ClosedPortAndTwoSubnets);
    simulate(conditions, Manifest::Resources, 2, async |cluster, _| {
        let lan = cluster.programs.lan.clone();
        for (node, owners) in [(0, &[0][..]), (DISTANT_NODE, &[]), (0, &[0])] {
            cluster.roll_out(node).await;
            cluster.wait(5).await;
            assert_eq!(lan.owners(LOCAL_IP), owners);
            assert!(lan.announced().contains(&LOCAL_IP));
        }
    });
}

/// The only speaker fails to join a second one that never starts, and whose pod is then deleted.
async fn list_and_delete_second_speaker(cluster: &mut Cluster, api: &Api) {
    let pod = json!({
        "metadata": {"labels": {"app": "metallb", "component": "speaker"}},
        "spec": {"nodeName": node_name(1)},
        "status": {"podIP": address(1)},
    });
    api.put("pods", NAMESPACE, "never-starts", pod);
    // The only member lists the pods every five minutes.
    cluster.wait(310).await;
    api.delete("pods", NAMESPACE, "never-starts");
    cluster.wait(5).await;
}

#[test]
fn only_speaker_keeps_its_ips_while_it_is_not_ready_after_a_failed_join() {
    let conditions = Conditions::default();
    simulate(conditions, Manifest::ConfigMap, 1, async |cluster, api| {
        list_and_delete_second_speaker(cluster, api).await;
        for (name, _) in api.all("endpointslices") {
            api.change("endpointslices", "default", &name, |slice| {
                let endpoints = slice
                    .get_mut("endpoints")
                    .and_then(|all| all.as_array_mut());
                for endpoint in endpoints.into_iter().flatten() {
                    endpoint["nodeName"] = json!("without-speaker");
                }
            });
        }
        let own_pod = cluster.programs.speakers[0].name.clone();
        api.change("pods", NAMESPACE, &own_pod, |pod| set_ready(pod, false));
        assert_one_owner_for(cluster, 12, "not Ready").await;
    });
}

#[test]
fn only_speaker_keeps_its_ips_in_a_restart_of_calico_after_a_failed_join() {
    let conditions = Conditions::default();
    simulate(conditions, Manifest::Resources, 1, async |cluster, api| {
        list_and_delete_second_speaker(cluster, api).await;
        api.change("nodes", "", &node_name(0), |node| {
            node["status"]["conditions"] = json!([
                {"type": "Ready", "status": "True"},
                {"type": "NetworkUnavailable", "status": "True", "reason": "CalicoIsDown"},
            ]);
        });
        assert_one_owner_for(cluster, 30, "Calico is down").await;
    });
}

#[test]
fn speaker_that_returns_behind_a_closed_port_is_noticed_within_seconds() {
    let conditions = in_environment(Environment::ClosedGossipPort);
    simulate(conditions, Manifest::Resources, 2, async |cluster, _| {
        let other = speaker_index(cluster, 1);
        for seconds in [10, 70, 400] {
            cluster.programs.delete(other).await;
            cluster.wait(seconds).await;
            assert_one_owner(cluster, "alone");
            cluster.programs.start(other, true);
            cluster.wait(8).await;
            assert_one_owner_for(cluster, 10, "back").await;
        }
    });
}
