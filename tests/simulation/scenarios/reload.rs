//! All components use the same ConfigMap, also if it changes while a new Service's IP awaits its conflict probe.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;

use super::networks::simulate;
use crate::model::api::{Api, NAMESPACE};
use crate::model::checks::address;
use crate::model::history::Cluster;
use crate::model::manifest::Manifest;
use crate::model::objects::create_service;

/// The first range of the layer 2 pool, which Services with odd numbers use.
const OLD_RANGE: &str = "10.1.0.0/28";
const NEW_RANGE: &str = "10.1.7.0/28";

/// The time between two writes of one `kubectl apply`. A probe takes longer.
const NEXT_WRITE: Duration = Duration::from_millis(20);

fn replace_range(api: &Api) {
    api.change("configmaps", NAMESPACE, "config", |map| {
        let text = map["data"]["config"].as_str().unwrap();
        map["data"]["config"] = json!(text.replace(OLD_RANGE, NEW_RANGE));
    });
}

/// The different answers of the components to whether they reject the newest configuration.
fn rejections(cluster: &Cluster) -> BTreeSet<bool> {
    cluster
        .programs
        .series("metallb_k8s_client_config_stale_bool")
        .iter()
        .map(|line| line.ends_with(" 1"))
        .collect()
}

fn assert_served_from_new_range(cluster: &Cluster, name: &str) {
    assert_eq!(rejections(cluster), [false].into());
    let programs = &cluster.programs;
    let found = programs
        .api
        .select("services", |service| service["metadata"]["name"] == name);
    let ip = address(&found[0].1).unwrap();
    assert_eq!(ip.to_string(), "10.1.7.0");
    assert_eq!(programs.lan.owners(ip).len(), 1);
}

#[test]
fn service_that_is_created_just_before_its_range_is_removed_gets_an_announced_ip() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        for name in ["service-1", "service-3"] {
            api.delete("services", "default", name);
        }
        // A recently released IP needs no probe.
        cluster.wait(120).await;
        create_service(api, 5);
        cluster.programs.run_for(NEXT_WRITE).await;
        replace_range(api);
        cluster.wait(10).await;
        assert_served_from_new_range(cluster, "service-5");
    });
}

#[test]
fn standby_controller_agrees_after_the_last_blocking_service_is_renamed() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        api.delete("services", "default", "service-3");
        replace_range(api);
        cluster.wait(120).await;
        assert_eq!(rejections(cluster), [true].into());

        create_service(api, 5);
        cluster.programs.run_for(NEXT_WRITE).await;
        api.delete("services", "default", "service-1");
        cluster.wait(10).await;
        assert_served_from_new_range(cluster, "service-5");

        for controller in 0..cluster.programs.controllers.len() {
            let downtime = Duration::from_secs(20);
            cluster.programs.restart(controller, true, downtime).await;
            cluster.wait(10).await;
            assert_served_from_new_range(cluster, "service-5");
        }
    });
}
