//! Nodes that clients do not reach.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::json;

use crate::model::api::{Api, NAMESPACE};
use crate::model::checks::Format;
use crate::model::event::Event;
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::lan::Site;
use crate::model::manifest::Manifest;
use crate::model::node_name;
use crate::model::nodes::set_ready;
use crate::model::objects::create_service;

const NODES: usize = 3;

pub(super) fn simulate(manifest: Manifest, test: impl AsyncFnOnce(&mut Cluster, &Api)) {
    let history = History {
        seed: 1,
        manifest,
        nodes: NODES,
        first: match manifest {
            Manifest::Resources => Format::Resources,
            _ => Format::ConfigMap,
        },
        events: Vec::new(),
    };
    in_virtual_time(1, async {
        let api = Api::new(false);
        let mut cluster = history.start(&api).await.unwrap();
        test(&mut cluster, &api).await;
    });
}

/// Sets a node's condition `NetworkUnavailable` with this reason, or clears it.
fn set_network_unavailable(api: &Api, node: usize, reason: Option<&str>) {
    let status = if reason.is_some() { "True" } else { "False" };
    let condition = json!({"type": "NetworkUnavailable", "status": status, "reason": reason});
    api.change("nodes", "", &node_name(node), |object| {
        object["status"]["conditions"] = json!([condition]);
    });
}

fn set_settings(api: &Api, settings: &str) {
    api.change("configmaps", NAMESPACE, "config", |map| {
        map["data"]["ferrolb"] = json!(settings);
    });
}

/// The nodes that reply for each IP, and those that advertise a route to it.
fn announcers(cluster: &Cluster) -> BTreeMap<IpAddr, [Vec<usize>; 2]> {
    let lan = &cluster.programs.lan;
    lan.announced()
        .into_iter()
        .map(|ip| (ip, [lan.owners(ip), lan.routes(ip)]))
        .collect()
}

/// A node that replies for an IP.
fn layer2_announcer(cluster: &Cluster) -> usize {
    let mut all = announcers(cluster).into_values();
    all.find_map(|[owners, _]| owners.first().copied()).unwrap()
}

/// Checks that other nodes have taken over all layer 2 IPs, each exactly once.
#[track_caller]
fn assert_moved_away(cluster: &Cluster, node: usize, before: &BTreeMap<IpAddr, [Vec<usize>; 2]>) {
    let now = announcers(cluster);
    for (ip, _) in before.iter().filter(|(_, [owners, _])| !owners.is_empty()) {
        let [owners, _] = &now[ip];
        assert!(owners.len() == 1 && owners[0] != node, "{ip}: {owners:?}");
    }
}

#[test]
fn ips_stay_during_a_restart_of_calico_and_leave_after_the_hold_down() {
    for manifest in [Manifest::Metallb, Manifest::Resources] {
        simulate(manifest, async |cluster, api| {
            let (node, before) = (layer2_announcer(cluster), announcers(cluster));
            // Each restart has its own hold-down.
            for length in [20, 100] {
                set_network_unavailable(api, node, None);
                cluster.wait(5).await;
                set_network_unavailable(api, node, Some("CalicoIsDown"));
                for second in 0..length {
                    cluster.wait(1).await;
                    assert_eq!(announcers(cluster), before, "{manifest:?}, {second} s");
                }
            }
            // After 120 s, Calico's BGP peers drop the routes to the node's pods.
            cluster.wait(15).await;
            assert_moved_away(cluster, node, &before);
            set_network_unavailable(api, node, None);
            cluster.wait(5).await;
            assert_eq!(announcers(cluster), before, "{manifest:?}");
        });
    }
}

#[test]
fn other_reasons_are_held_down_only_with_the_config_map() {
    for manifest in [Manifest::ConfigMap, Manifest::Resources] {
        simulate(manifest, async |cluster, api| {
            let (node, before) = (layer2_announcer(cluster), announcers(cluster));
            set_network_unavailable(api, node, Some("NoRouteCreated"));
            cluster.wait(5).await;
            if manifest == Manifest::ConfigMap {
                assert_eq!(announcers(cluster), before);
                cluster.wait(115).await;
            }
            assert_moved_away(cluster, node, &before);
        });
    }
}

#[test]
fn speaker_that_starts_with_the_condition_gets_no_hold_down() {
    for manifest in [Manifest::ConfigMap, Manifest::Resources] {
        simulate(manifest, async |cluster, api| {
            let (node, before) = (layer2_announcer(cluster), announcers(cluster));
            set_network_unavailable(api, node, Some("CalicoIsDown"));
            cluster.play(&Event::UpdateSpeakers).await;
            for _ in 0..120 {
                cluster.wait(1).await;
            }
            assert_moved_away(cluster, node, &before);
        });
    }
}

#[test]
fn rebooted_node_ranks_last_until_it_forwards_or_the_hold_down_ends() {
    simulate(Manifest::Metallb, async |cluster, _| {
        let (node, before) = (layer2_announcer(cluster), announcers(cluster));
        let speaker = cluster.programs.controllers.len() + node;
        let routed: IpAddr = [10, 2, 0, 0].into();
        for starts_to_forward in [true, false] {
            cluster.programs.lan.set_forwarding_after_boot(node, false);
            cluster.play(&Event::Restart(speaker, false, 10)).await;
            for _ in 0..20 {
                cluster.wait(1).await;
                assert_moved_away(cluster, node, &before);
            }
            // One of the routes asks the router to prefer the others.
            assert_eq!(cluster.programs.lan.attributes(routed).len(), 2);
            cluster
                .programs
                .lan
                .set_forwarding_after_boot(node, starts_to_forward);
            cluster.wait(if starts_to_forward { 10 } else { 105 }).await;
            assert_eq!(announcers(cluster), before);
            assert_eq!(cluster.programs.lan.attributes(routed).len(), 1);
        }
    });
}

#[test]
fn rebooted_node_ranks_last_although_links_are_ignored() {
    simulate(Manifest::Metallb, async |cluster, api| {
        set_settings(api, "layer2: {prefer-reachable: false}");
        cluster.wait(10).await;
        let (node, before) = (layer2_announcer(cluster), announcers(cluster));
        let speaker = cluster.programs.controllers.len() + node;
        cluster.programs.lan.set_forwarding_after_boot(node, false);
        cluster.play(&Event::Restart(speaker, false, 10)).await;
        cluster.wait(20).await;
        assert_moved_away(cluster, node, &before);
        cluster.programs.lan.set_forwarding_after_boot(node, true);
        cluster.wait(10).await;
        assert_eq!(announcers(cluster), before);
    });
}

#[test]
fn addresses_are_tried_from_their_network() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        cluster.programs.lan.unplug(0);
        // Layer 2 announces those with odd numbers.
        for number in (5..25).step_by(2) {
            create_service(api, number);
        }
        cluster.wait(120).await;
        let answers = cluster
            .programs
            .series("ferrolb_layer2_last_answer_timestamp_seconds");
        let is_tried = |ip: &IpAddr| {
            let label = format!("\"{ip}\"");
            answers.iter().any(|series| series.contains(&label))
        };
        let lan = &cluster.programs.lan;
        let mut announced = lan.announced();
        announced.retain(|ip| !lan.owners(*ip).is_empty());
        assert_eq!(announced.len(), 12);
        announced.retain(|ip| !is_tried(ip));
        assert!(announced.is_empty(), "not tried: {announced:?}");
    });
}

#[test]
fn address_outside_the_networks_is_fine_if_hosts_ask_for_it() {
    simulate(Manifest::ConfigMap, async |cluster, _| {
        for (has_link_route, expected) in [(false, 2), (true, 0)] {
            cluster.programs.lan.set_site(Site {
                network: "10.0.0.0/24".parse().unwrap(),
                has_link_route,
                ..Site::default()
            });
            cluster.wait(60).await;
            let mut problems = cluster.programs.problems();
            assert_eq!(problems.len(), expected, "{problems:?}");
            problems.retain(|problem| !problem.contains("outside-networks"));
            assert!(problems.is_empty(), "{problems:?}");
        }
    });
}

/// The router has the IPs in its ARP cache, and sends no request to the new speakers.
#[test]
fn on_link_subnet_causes_no_warning_after_a_restart() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        cluster.programs.lan.set_site(Site {
            network: "10.0.0.0/24".parse().unwrap(),
            ..Site::default()
        });
        // The Services have 10.1.0.0 and 10.1.0.1.
        for (subnet, warnings) in [("10.1.0.0/24", 0), ("10.1.0.1/32", 1)] {
            set_settings(api, &format!("layer2: {{on-link-subnets: [{subnet}]}}"));
            cluster.play(&Event::UpdateSpeakers).await;
            cluster.wait(60).await;
            let problems = cluster.programs.problems();
            assert_eq!(problems.len(), warnings, "{subnet}: {problems:?}");
        }
    });
}

#[test]
fn probes_that_keep_timing_out_cause_a_warning_except_in_a_rollout() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        let warnings = |cluster: &Cluster| {
            let problems = cluster.programs.problems();
            problems
                .iter()
                .filter(|problem| problem.contains("intermittent-timeouts"))
                .count()
        };
        cluster.programs.lan.set_site(Site {
            has_unreachable_pods: true,
            ..Site::default()
        });
        for _ in 0..6 {
            api.change("pods", "default", "app-0-0", |pod| set_ready(pod, false));
            cluster.wait(30).await;
            api.change("pods", "default", "app-0-0", |pod| set_ready(pod, true));
            cluster.wait(30).await;
            assert_eq!(warnings(cluster), 0);
        }
        cluster.wait(120).await;
        assert_eq!(warnings(cluster), 2);
        cluster.programs.lan.set_site(Site::default());
        cluster.wait(90).await;
        assert_eq!(cluster.programs.problems(), [].into());
    });
}
