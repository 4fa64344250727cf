//! Changes of the configuration's format, and restarts while something is wrong with the configuration or with a Service.

use std::time::Duration;

use serde_json::json;

use crate::model::api::{Api, NAMESPACE};
use crate::model::checks::{Format, address};
use crate::model::event::{Deletion, Event};
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::manifest::Manifest;

fn simulate(manifest: Manifest, first: Format, test: impl AsyncFn(&mut Cluster)) {
    let history = History {
        seed: 1,
        manifest,
        nodes: 3,
        first,
        events: Vec::new(),
    };
    in_virtual_time(history.seed, async {
        let mut cluster = history.start(&Api::new(false)).await.unwrap();
        test(&mut cluster).await;
    });
}

#[test]
fn speakers_start_although_a_service_has_a_foreign_address() {
    for manifest in [Manifest::Metallb, Manifest::ConfigMap] {
        simulate(manifest, Format::ConfigMap, async |cluster| {
            let programs = &mut cluster.programs;
            // An admission webhook keeps the controller from replacing the address.
            for controller in &programs.controllers {
                let deny = "/services/foreign/status";
                programs
                    .api
                    .change_faults(&controller.client, |faults| faults.denied = Some(deny));
            }
            let service = json!({
                "spec": {"type": "LoadBalancer", "clusterIP": "10.96.0.99"},
                "status": {"loadBalancer": {"ingress": [{"ip": "198.51.100.1"}]}},
            });
            programs.api.put("services", "default", "foreign", service);
            cluster.wait(10).await;
            cluster.programs.update_speakers().await;
            cluster.wait(10).await;
            let programs = &cluster.programs;
            assert!(programs.speakers.iter().all(|speaker| speaker.is_ready()));
            for (name, service) in programs.api.all("services") {
                let ip = address(&service).unwrap();
                let is_announced =
                    !programs.lan.owners(ip).is_empty() || !programs.lan.routes(ip).is_empty();
                assert_eq!(is_announced, name != "foreign", "{manifest:?} {name}");
            }
        });
    }
}

/// The controller knows the configuration long before the Services.
#[test]
fn services_leave_a_pool_that_was_deleted_before_a_slow_start() {
    simulate(Manifest::Resources, Format::Resources, async |cluster| {
        let programs = &mut cluster.programs;
        let controllers = 0..programs.controllers.len();
        for index in controllers.clone() {
            programs.stop(index, false).await;
            let client = programs.controllers[index].client.clone();
            let slow = ("/api/v1/services", Duration::from_secs(15));
            programs
                .api
                .change_faults(&client, |faults| faults.slow = Some(slow));
        }
        let api = programs.api.clone();
        api.delete("ipaddresspools", NAMESPACE, "lan");
        let pool = json!({"spec": {"addresses": ["10.1.7.0/28"]}});
        api.put("ipaddresspools", NAMESPACE, "new", pool);
        for index in controllers {
            programs.start(index, false);
        }
        cluster.wait(90).await;
        for (name, service) in api.all("services") {
            let ip = address(&service).unwrap().to_string();
            assert!(!ip.starts_with("10.1.0."), "{name} keeps {ip}");
        }
    });
}

/// Velero and `kubectl delete --cascade=orphan` remove the owners of objects.
#[test]
fn restarts_change_nothing_after_a_restore_from_a_backup() {
    simulate(Manifest::ConfigMap, Format::ConfigMap, async |cluster| {
        let api = cluster.programs.api.clone();
        cluster.wait(10).await;
        api.change("secrets", NAMESPACE, "ferrolb-configuration", |secret| {
            assert!(secret["metadata"]["ownerReferences"].take().is_array());
        });
        cluster.wait(15).await;
        cluster.play(&Event::Break(Format::ConfigMap)).await;
        cluster.play(&Event::RestartSpeakers(1)).await;
        cluster.play(&Event::UpdateControllers).await;
        cluster.recover().await.unwrap();
    });
}

#[test]
fn change_of_the_format_keeps_bgp_sessions_and_announcements() {
    let to_resources = (Format::Resources, Deletion::ConfigMap);
    let to_config_map = (Format::ConfigMap, Deletion::Resources);
    for (first, changes) in [
        (Format::ConfigMap, [to_resources, to_config_map]),
        (Format::Resources, [to_config_map, to_resources]),
    ] {
        simulate(Manifest::Resources, first, async |cluster| {
            cluster.programs.lan.take_gaps();
            for (format, previous) in changes {
                cluster.play(&Event::Write(format, 1)).await;
                cluster.wait(10).await;
                cluster.play(&Event::Delete(previous)).await;
                cluster.wait(65).await;
                cluster.recover().await.unwrap();
                let lan = &cluster.programs.lan;
                assert_eq!(lan.closed_sessions(), 0, "{first:?}, then {format:?}");
                let gaps = lan.take_gaps();
                assert!(gaps.values().all(Duration::is_zero), "{gaps:?}");
            }
        });
    }
}

/// The speakers change the format at different times. Routers would meanwhile use only the nodes whose routes have the better attributes.
#[test]
fn label_keeps_the_attributes_of_routes_when_the_format_changes() {
    simulate(Manifest::Resources, Format::ConfigMap, async |cluster| {
        let attributes = |cluster: &Cluster| {
            let services = cluster.programs.api.all("services");
            services
                .iter()
                .flat_map(|(_, service)| cluster.programs.lan.attributes(address(service).unwrap()))
                .collect::<Vec<_>>()
        };
        let before = attributes(cluster);
        assert!(!before.is_empty());
        let set_label = |cluster: &Cluster, value: &str| {
            let api = &cluster.programs.api;
            api.change("bgpadvertisements", NAMESPACE, "routed", |object| {
                object["metadata"]["labels"] = json!({"ferrolb.io/origin": value});
            });
        };
        cluster.play(&Event::Write(Format::Resources, 1)).await;
        set_label(cluster, "incomplete");
        cluster.play(&Event::Delete(Deletion::ConfigMap)).await;
        for _ in 0..65 {
            cluster.wait(1).await;
            assert_eq!(attributes(cluster), before);
        }
        set_label(cluster, "igp");
        cluster.wait(10).await;
        assert_ne!(attributes(cluster), before);
    });
}
