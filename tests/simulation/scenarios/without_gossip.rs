//! Each addition to MetalLB works without gossip, or falls back to MetalLB's behaviour: no Service goes unserved.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::json;

use super::cordon::{ROUTED, SETTING};
use super::handover::{IP, configure};
use crate::model::api::Api;
use crate::model::checks::{Format, address};
use crate::model::event::Event;
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::lan::Port;
use crate::model::manifest::Manifest;
use crate::model::node_name;
use crate::model::objects::{set_cordoned, set_drained};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Environment {
    /// The gossip port is closed on all nodes before their speakers start.
    ClosedPort,
    /// It is closed only on this node.
    ClosedPortOn(usize),
    /// It is closed on all nodes after the speakers have met.
    PortClosedLater,
    /// Memberlist is disabled, and the speakers list each other's pods.
    NoMemberlist,
    /// They do not list the pods either, as with the chart's `memberlist.enabled: false`.
    NoListOfSpeakers,
    SingleSpeaker,
}

const ENVIRONMENTS: [Environment; 6] = [
    Environment::ClosedPort,
    Environment::ClosedPortOn(1),
    Environment::PortClosedLater,
    Environment::NoMemberlist,
    Environment::NoListOfSpeakers,
    Environment::SingleSpeaker,
];

fn nodes(cluster: &Cluster) -> std::ops::Range<usize> {
    0..cluster.programs.speakers.len()
}

fn close_port(cluster: &Cluster, is_closed: impl Fn(usize) -> bool) {
    for node in nodes(cluster) {
        let closed = Vec::from_iter(is_closed(node).then_some(Port::Gossip));
        let lan = &cluster.programs.lan;
        lan.set_faults(node, &closed, Duration::ZERO);
    }
}

async fn enter(cluster: &mut Cluster, environment: Environment) {
    match environment {
        Environment::ClosedPort => close_port(cluster, |_| true),
        Environment::ClosedPortOn(closed) => close_port(cluster, |node| node == closed),
        Environment::PortClosedLater => return close_port(cluster, |_| true),
        Environment::NoMemberlist => cluster.programs.flags = &["-ml-bindaddr="],
        Environment::NoListOfSpeakers => cluster.programs.flags = &["-ml-labels="],
        Environment::SingleSpeaker => return,
    }
    let first = cluster.programs.controllers.len();
    for node in nodes(cluster) {
        cluster.programs.stop(first + node, true).await;
    }
    for node in nodes(cluster) {
        cluster.programs.start(first + node, true);
    }
}

fn simulate(environment: Environment, format: Format, test: impl AsyncFnOnce(&mut Cluster, &Api)) {
    let history = History {
        seed: 1,
        manifest: match format {
            Format::ConfigMap => Manifest::ConfigMap,
            Format::Resources => Manifest::Resources,
        },
        nodes: match environment {
            Environment::SingleSpeaker => 1,
            _ => 3,
        },
        first: format,
        events: Vec::new(),
    };
    in_virtual_time(1, async {
        let api = Api::new(false);
        let mut cluster = history.start(&api).await.unwrap();
        enter(&mut cluster, environment).await;
        cluster.wait(15).await;
        assert_served(&cluster, environment);
        test(&mut cluster, &api).await;
    });
}

/// Checks that each Service has an IP, and that a node which clients reach replies for the IP or advertises it.
#[track_caller]
fn assert_served(cluster: &Cluster, context: impl std::fmt::Debug) {
    let lan = &cluster.programs.lan;
    for (name, service) in cluster.programs.api.all("services") {
        let is_served = |ip| !lan.owners(ip).is_empty() || !lan.routes(ip).is_empty();
        assert!(
            address(&service).is_some_and(is_served),
            "{context:?}: {name}"
        );
    }
}

/// Checks [`assert_served`] ten times a second.
async fn assert_served_for(cluster: &mut Cluster, seconds: u64, context: impl std::fmt::Debug) {
    for _ in 0..10 * seconds {
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_served(cluster, &context);
    }
}

/// Runs some events in each environment, and checks the Services after each event.
fn assert_served_after_each(settings: &str, events: &[Event]) {
    for environment in ENVIRONMENTS {
        simulate(environment, Format::ConfigMap, async |cluster, api| {
            configure(cluster, api, settings).await;
            for event in events {
                cluster.play(event).await;
                cluster.wait(20).await;
                assert_served(cluster, (environment, event));
            }
        });
    }
}

#[test]
fn drains_and_cordons_of_all_nodes_leave_no_service_unserved() {
    for environment in ENVIRONMENTS {
        for drain in [set_drained, set_cordoned] {
            simulate(environment, Format::ConfigMap, async |cluster, api| {
                configure(cluster, api, SETTING).await;
                for is_drained in [true, false] {
                    for node in nodes(cluster) {
                        drain(api, node, is_drained);
                        assert_served_for(cluster, 8, (environment, node, is_drained)).await;
                    }
                }
            });
        }
    }
}

#[test]
fn cordoned_node_still_advertises_when_the_other_speakers_crash() {
    for environment in [Environment::ClosedPort, Environment::NoMemberlist] {
        simulate(environment, Format::ConfigMap, async |cluster, api| {
            configure(cluster, api, SETTING).await;
            set_cordoned(api, 0, true);
            cluster.wait(10).await;
            let lan = cluster.programs.lan.clone();
            assert_eq!(lan.attributes(ROUTED).len(), 2, "one is less preferred");
            for node in [1, 2] {
                let speaker = cluster.programs.controllers.len() + node;
                cluster.programs.stop(speaker, false).await;
            }
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert_eq!(lan.routes(ROUTED), [0]);
        });
    }
}

#[test]
fn drain_takes_effect_when_gossip_returns_and_ends_when_gossip_is_lost() {
    simulate(
        Environment::ClosedPort,
        Format::ConfigMap,
        async |cluster, api| {
            let lan = cluster.programs.lan.clone();
            let owner = lan.owners(IP)[0];
            let announces =
                || [lan.owners(IP), lan.routes(ROUTED)].map(|nodes| nodes.contains(&owner));
            set_drained(api, owner, true);
            assert_served_for(cluster, 10, "drained").await;
            assert_eq!(announces(), [true; 2]);
            for is_closed in [false, true, false] {
                close_port(cluster, |_| is_closed);
                assert_served_for(cluster, 60, is_closed).await;
                assert_eq!(announces(), [is_closed; 2]);
            }
        },
    );
}

#[test]
fn services_are_served_after_resets_updates_and_reboots() {
    let events = [
        Event::RollOut([0, 0]),
        Event::DrainAndReset(0, 10),
        Event::UpdateSpeakers,
        Event::Reboot(0, 20),
        Event::Crash(1, 20),
    ];
    assert_served_after_each("{}", &events);
}

#[test]
fn services_are_served_with_sticky_ownership_and_bgp_weights() {
    let settings = "{layer2: {ownership: sticky}, bgp: {weight-by-pods: true}}";
    let events = [
        Event::AddService,
        Event::AddService,
        Event::Drain(0, 10),
        Event::UpdateSpeakers,
    ];
    assert_served_after_each(settings, &events);
}

#[test]
fn other_speakers_are_not_taken_for_devices_with_a_conflicting_ip() {
    let device = Event::Device {
        ip: IpAddr::from([10, 1, 0, 2]),
        is_requested: false,
        seconds: None,
    };
    let events = [
        device,
        Event::ShareIp,
        Event::ShareIp,
        Event::ShareLocalIp,
        Event::UpdateSpeakers,
        Event::Restart(0, false, 1),
        Event::RestartSpeakers(1),
    ];
    assert_served_after_each("{}", &events);
}

#[test]
fn request_to_move_an_ip_leaves_it_served() {
    for environment in ENVIRONMENTS {
        simulate(environment, Format::ConfigMap, async |cluster, api| {
            configure(cluster, api, "layer2: {ownership: sticky}").await;
            for node in nodes(cluster) {
                api.change("services", "default", "service-1", |service| {
                    service["metadata"]["annotations"] =
                        json!({ferrolb_compat::names::ANNOTATION_MOVE_TO: node_name(node)});
                });
                assert_served_for(cluster, 5, (environment, node)).await;
            }
        });
    }
}

#[test]
fn ip_is_served_after_its_node_has_lost_a_link_or_rebooted() {
    for environment in ENVIRONMENTS {
        simulate(environment, Format::ConfigMap, async |cluster, _| {
            let lan = cluster.programs.lan.clone();
            let owner = lan.owners(IP)[0];
            lan.unplug(owner);
            cluster.wait(10).await;
            lan.unplug(None);
            assert_served_for(cluster, 10, (environment, "link")).await;

            lan.set_forwarding_after_boot(owner, false);
            let speaker = cluster.programs.controllers.len() + owner;
            cluster.play(&Event::Restart(speaker, true, 1)).await;
            cluster.wait(15).await;
            assert_served_for(cluster, 10, (environment, "reboot")).await;
        });
    }
}

#[test]
fn unavailable_network_of_one_node_leaves_no_service_unserved() {
    let with_config_map = ENVIRONMENTS.map(|environment| (environment, Format::ConfigMap));
    // With custom resources, MetalLB announces nothing from such a node, so there has to be another one.
    let with_resources = [
        Environment::ClosedPort,
        Environment::ClosedPortOn(1),
        Environment::NoMemberlist,
    ]
    .map(|environment| (environment, Format::Resources));
    for (environment, format) in with_config_map.into_iter().chain(with_resources) {
        simulate(environment, format, async |cluster, api| {
            let owner = cluster.programs.lan.owners(IP)[0];
            api.change("nodes", "", &node_name(owner), |node| {
                node["status"]["conditions"] = json!([
                    {"type": "Ready", "status": "True"},
                    {"type": "NetworkUnavailable", "status": "True", "reason": "CalicoIsDown"},
                ]);
            });
            // The hold-down is 110 s.
            assert_served_for(cluster, 115, (environment, format)).await;
        });
    }
}

#[test]
fn no_pod_is_marked_and_no_probe_is_reported_as_failed() {
    for environment in ENVIRONMENTS {
        simulate(environment, Format::ConfigMap, async |cluster, api| {
            cluster.wait(90).await;
            assert_eq!(cluster.programs.problems(), [].into(), "{environment:?}");
            let is_marked =
                |pod: &serde_json::Value| pod["status"]["conditions"][0]["status"] != "True";
            assert_eq!(api.select("pods", is_marked), [], "{environment:?}");
        });
    }
}
