//! All speakers elect the same node, although they know different things about the nodes.

use std::net::IpAddr;

use serde_json::json;

use super::networks::simulate;
use crate::model::api::Api;
use crate::model::checks::Format;
use crate::model::event::{Deletion, Event};
use crate::model::history::Cluster;
use crate::model::manifest::Manifest;
use crate::model::node_name;
use crate::model::objects::create_service;

/// Two IPs of the layer 2 pool for each node, so that the hash does not elect the owner of all of them.
fn external_ips() -> impl Iterator<Item = (usize, IpAddr)> {
    (0..6).map(|index| (usize::from(index / 2), [10, 1, 0, 8 + index].into()))
}

/// Gives the nodes their ExternalIPs, and creates a Service for each of these IPs.
async fn request_external_ips(cluster: &mut Cluster, api: &Api) {
    for (node, ip) in external_ips() {
        api.change("nodes", "", &node_name(node), |object| {
            let addresses = object["status"]["addresses"].as_array_mut().unwrap();
            addresses.push(json!({"type": "ExternalIP", "address": ip}));
        });
    }
    cluster.wait(5).await;
    // Services with odd numbers use layer 2.
    for ((_, ip), number) in external_ips().zip((5..).step_by(2)) {
        create_service(api, number);
        let name = format!("service-{number}");
        api.change("services", "default", &name, |service| {
            service["spec"]["loadBalancerIP"] = json!(ip);
        });
    }
    cluster.wait(10).await;
}

#[track_caller]
fn assert_announced_by_their_nodes(cluster: &Cluster) {
    let programs = &cluster.programs;
    for (node, ip) in external_ips() {
        let announcers = programs.lan.owners(ip);
        assert_eq!(announcers, [node], "{:?}: {ip}", programs.manifest);
    }
}

#[test]
fn external_ip_of_a_node_is_announced_only_by_that_node() {
    for manifest in [Manifest::Metallb, Manifest::ConfigMap, Manifest::Resources] {
        simulate(manifest, async |cluster, api| {
            request_external_ips(cluster, api).await;
            assert_announced_by_their_nodes(cluster);
            cluster.play(&Event::UpdateSpeakers).await;
            cluster.wait(10).await;
            assert_announced_by_their_nodes(cluster);
        });
    }
}

/// A speaker that has used custom resources keeps watching all Nodes. One that starts with the ConfigMap watches only its own.
#[test]
fn speakers_agree_although_only_some_watch_all_nodes() {
    simulate(Manifest::Resources, async |cluster, api| {
        request_external_ips(cluster, api).await;
        cluster.play(&Event::Write(Format::ConfigMap, 1)).await;
        cluster.play(&Event::Delete(Deletion::Resources)).await;
        cluster.wait(65).await;
        let first_speaker = cluster.programs.controllers.len();
        for node in [0, 1] {
            let restart = Event::Restart(first_speaker + node, true, 1);
            cluster.play(&restart).await;
            cluster.wait(10).await;
            assert_announced_by_their_nodes(cluster);
        }
    });
}
