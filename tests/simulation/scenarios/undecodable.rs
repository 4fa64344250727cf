//! A field that cannot be decoded affects at most its own object, also after a restart.

use std::time::Duration;

use serde_json::{Value, json};

use super::api_outage::status;
use super::networks::simulate;
use crate::model::api::{Api, NAMESPACE};
use crate::model::cluster::Cluster;
use crate::model::manifest::Manifest;
use crate::model::objects::{create_service, create_service_with};

fn ip_of(api: &Api, number: usize) -> Value {
    let name = format!("service-{number}");
    let found = api.select("services", |service| service["metadata"]["name"] == name);
    found[0].1["status"]["loadBalancer"]["ingress"][0]["ip"].clone()
}

/// Waits afterwards until deleted pools would no longer count.
async fn restart_all(cluster: &mut Cluster) {
    for index in 0..cluster.programs.pods().count() {
        cluster
            .programs
            .restart(index, false, Duration::from_secs(1))
            .await;
        cluster.wait(5).await;
    }
    cluster.wait(60).await;
}

async fn undecodable_objects(api: &Api) -> Vec<Value> {
    status(api).await["problems"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|problem| problem["code"] == "undecodable-object")
        .flat_map(|problem| problem["objects"].as_array().unwrap().clone())
        .collect()
}

#[test]
fn extreme_date_in_every_object_has_no_effect() {
    simulate(Manifest::Resources, async |cluster, api| {
        for plural in [
            "configmaps",
            "deployments",
            "endpointslices",
            "ipaddresspools",
            "leases",
            "namespaces",
            "nodes",
            "pods",
            "secrets",
            "services",
        ] {
            for (name, object) in api.all(plural) {
                let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
                api.change(plural, namespace, &name, |object| {
                    object["metadata"]["managedFields"] = json!([{"time": "9999-12-31T23:59:59Z"}]);
                });
            }
        }
        create_service(api, 11);
        cluster.wait(5).await;
        assert!(ip_of(api, 11).is_string());
        restart_all(cluster).await;
        create_service(api, 13);
        cluster.wait(5).await;
        assert!(ip_of(api, 13).is_string());
        assert_eq!(status(api).await["problems"], json!([]));
        assert_eq!(api.take_moves(), [].into());
    });
}

#[test]
fn undecodable_service_is_reported_and_keeps_its_ip() {
    // Without either field, the controller would release the IP.
    for field in ["type", "clusterIP"] {
        simulate(Manifest::ConfigMap, async |cluster, api| {
            let ip = ip_of(api, 1);
            api.change("services", "default", "service-1", |service| {
                service["spec"][field] = json!(5);
            });
            create_service_with(api, 11, ip.as_str().unwrap().parse().ok());
            for (is_restarted, number) in [(false, 13), (true, 15)] {
                if is_restarted {
                    restart_all(cluster).await;
                }
                create_service(api, number);
                cluster.wait(5).await;
                assert_eq!([ip_of(api, 1), ip_of(api, 11)], [ip.clone(), Value::Null]);
                assert!(ip_of(api, number).is_string());
                assert_eq!(
                    undecodable_objects(api).await,
                    ["Service default/service-1"]
                );
            }
            api.delete("services", "default", "service-1");
            cluster.wait(5).await;
            assert_eq!(ip_of(api, 11), ip);
            assert_eq!(undecodable_objects(api).await, [""; 0]);
        });
    }
}

#[test]
fn undecodable_status_does_not_release_the_ip() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        let ip = ip_of(api, 1);
        api.change("services", "default", "service-1", |service| {
            service["status"]["loadBalancer"]["ingress"] = ip.clone();
        });
        create_service_with(api, 11, ip.as_str().unwrap().parse().ok());
        cluster.wait(10).await;
        assert_eq!(ip_of(api, 11), Value::Null);
        assert_eq!(
            undecodable_objects(api).await,
            ["Service default/service-1"]
        );
    });
}

#[test]
fn services_of_an_undecodable_pool_keep_their_ips() {
    simulate(Manifest::Resources, async |cluster, api| {
        let mut pools = Vec::new();
        for (name, _) in api.all("ipaddresspools") {
            api.change("ipaddresspools", NAMESPACE, &name, |pool| {
                pool["metadata"]["labels"] = json!({"size": 5});
            });
            pools.push(format!("IPAddressPool {NAMESPACE}/{name}"));
        }
        cluster.wait(60).await;
        assert_eq!(undecodable_objects(api).await, pools);
        restart_all(cluster).await;
        assert_eq!(undecodable_objects(api).await, pools);
        assert_eq!(api.take_moves(), [].into());
    });
}
