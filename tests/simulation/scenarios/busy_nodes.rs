//! Handover on nodes with large conntrack tables, and with many IPs that keep moving.

use std::net::IpAddr;
use std::time::Duration;

use ferrolb::commands::drain;
use serde_json::json;

use super::handover::{IP, interrupt, simulate};
use super::moves::observer;
use crate::model::api::Api;
use crate::model::cluster::Cluster;
use crate::model::event::Event;
use crate::model::invariants::Client;
use crate::model::manifest::Manifest;
use crate::model::node_name;
use crate::model::objects::{create_service, set_drained};

/// How long a count takes with 200,000 entries.
const LARGE_TABLE: Duration = Duration::from_millis(400);

/// Drains a node with a large table, and returns just after a count, when the next is minutes away.
async fn drain_long_ago(cluster: &mut Cluster, api: &Api, node: usize) {
    let lan = cluster.programs.lan.clone();
    lan.slow_down_counts(node, LARGE_TABLE);
    set_drained(api, node, true);
    cluster.wait(150).await;
    let before = lan.counts(node);
    while lan.counts(node) == before {
        cluster.wait(1).await;
    }
}

#[test]
fn large_table_is_read_rarely_until_a_drain_waits_for_the_result() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        let lan = cluster.programs.lan.clone();
        drain_long_ago(cluster, api, owner).await;
        let before = lan.counts(owner);
        cluster.wait(100).await;
        assert_eq!(lan.counts(owner), before);

        lan.close_connections();
        let (timeout, mut out) = (Some(Duration::from_secs(13)), Vec::new());
        let is_free = drain::wait(&observer(api), &node_name(owner), timeout, &mut out).await;
        assert!(is_free.unwrap());
    });
}

#[test]
fn large_table_is_read_in_time_when_a_pod_is_gone() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        let lan = cluster.programs.lan.clone();
        drain_long_ago(cluster, api, owner).await;
        let before = lan.counts(owner);
        api.change("endpointslices", "default", "service-1", |slice| {
            slice["endpoints"][0]["addresses"] = json!(["10.200.9.9"]);
        });
        cluster.wait(12).await;
        assert_eq!(lan.counts(owner), before + 1);
    });
}

#[test]
fn large_table_does_not_delay_the_reset_of_a_stuck_pods_clients() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, _| {
        for node in 0..3 {
            cluster.programs.lan.slow_down_counts(node, LARGE_TABLE);
        }
        cluster.play(&Event::StuckPod(0, None)).await;
        cluster.wait(36).await;
        assert!(!cluster.programs.lan.has_stalled_connection());
    });
}

#[test]
fn reused_ports_work_if_the_ip_returns_before_a_large_table_is_clean() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, owner| {
        let lan = cluster.programs.lan.clone();
        let assert_no_hang = || {
            assert!(!lan.has_stalled_connection());
            let pause = lan.take_experience()[&IP].pause(Client::ReusesPort);
            assert!(pause < Duration::from_secs(6), "{pause:?}");
        };
        lan.slow_down_counts(owner, Duration::from_secs(2));
        let speaker = cluster.programs.controllers.len() + owner;
        cluster.play(&Event::Restart(speaker, true, 1)).await;
        cluster.wait(60).await;
        assert_no_hang();

        assert!(interrupt(cluster, owner, 1000).await);
        cluster.wait(10).await;
        assert_no_hang();
    });
}

/// Makes a pod on this one of two nodes the only endpoint of a Service.
fn move_pod(cluster: &Cluster, name: &str, node: usize) {
    let (api, lan) = (&cluster.programs.api, &cluster.programs.lan);
    let services = api.select("services", |service| service["metadata"]["name"] == name);
    let ip = &services[0].1["status"]["loadBalancer"]["ingress"][0]["ip"];
    let pod = IpAddr::from([10, 200, 0, 1]);
    lan.set_local_pods(
        ip.as_str().unwrap().parse().unwrap(),
        [(0, pod), (1, pod)].into(),
        node,
    );
    api.change("endpointslices", "default", name, |slice| {
        slice["endpoints"] = json!([{"addresses": [pod], "nodeName": node_name(node), "conditions": {"ready": true}}]);
    });
}

#[test]
fn many_ips_that_keep_moving_cause_few_transactions_and_leave_handover_on_for_others() {
    simulate(Manifest::ConfigMap, 2, async |cluster, api, owner| {
        let lan = cluster.programs.lan.clone();
        // Services with odd numbers use layer 2.
        let tenant = [101, 103, 105, 107, 109, 111].map(|number| {
            create_service(api, number);
            let name = format!("service-{number}");
            api.change("services", "default", &name, |service| {
                service["spec"]["externalTrafficPolicy"] = json!("Local");
            });
            name
        });
        cluster.wait(5).await;
        // Each IP moves every 2.4 s, which is within its own limit.
        let mut flap = async |rounds: usize| {
            for node in [0, 1].repeat(rounds) {
                for name in &tenant {
                    move_pod(cluster, name, node);
                    cluster.programs.run_for(Duration::from_millis(400)).await;
                }
            }
            lan.transactions(owner)
        };
        let at_first = flap(7).await;
        assert!(at_first > 40, "{at_first}");
        assert_eq!(flap(7).await, at_first);

        for is_drained in [true, false] {
            set_drained(api, owner, is_drained);
            flap(1).await;
            assert_eq!(lan.neighbour(IP) != Some(owner), is_drained);
        }
        let clients = &lan.take_experience()[&IP];
        assert!(clients.losses.is_empty() && clients.excuses.is_empty());
    });
}
