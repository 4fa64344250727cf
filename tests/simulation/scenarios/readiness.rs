//! When a speaker without a configuration is ready although Services show IPs: in a first installation, and not after a deletion.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::{Value, json};

use crate::model::api::{Api, NAMESPACE};
use crate::model::checks::Format;
use crate::model::conditions::Conditions;
use crate::model::history::in_virtual_time;
use crate::model::lan::Lan;
use crate::model::manifest::Manifest;
use crate::model::objects::{create_nodes, create_service, write};
use crate::model::programs::{Pod, Programs};

const NODES: usize = 3;
const SETTLED: Duration = Duration::from_secs(20);

/// Odd numbers use layer 2. These are enough for each node to win an IP.
const SERVICES: [u8; 7] = [1, 3, 5, 7, 9, 11, 13];

fn old_ip(service: u8) -> IpAddr {
    [10, 1, 0, service].into()
}

/// Starts FerroLB without a configuration, among Services that show the IPs of a removed load balancer.
fn install(manifest: Manifest) -> Programs {
    let api = Api::new(false);
    create_nodes(&api, NODES);
    api.set_definitions(manifest != Manifest::Metallb);
    for number in SERVICES {
        create_service(&api, number.into());
        api.change(
            "services",
            "default",
            &format!("service-{number}"),
            |service| {
                service["status"] = json!({"loadBalancer": {"ingress": [{"ip": old_ip(number)}]}});
            },
        );
    }
    let lan = Lan::new(api.clone(), NODES, 1, Conditions::default());
    Programs::new(api, lan, manifest, NODES)
}

/// A cluster in which only the running speakers still know the configuration.
async fn with_deleted_configuration(manifest: Manifest) -> Programs {
    let mut programs = install(manifest);
    write(&programs.api, Format::ConfigMap, 1);
    programs.run_for(SETTLED).await;
    assert!(!owned_by(&programs, 0).is_empty());
    // A controller would store the configuration again.
    for controller in 0..programs.controllers.len() {
        programs.stop(controller, false).await;
    }
    programs.api.delete("configmaps", NAMESPACE, "config");
    programs
        .api
        .delete("secrets", NAMESPACE, "ferrolb-configuration");
    programs
}

fn readiness(programs: &Programs) -> Vec<bool> {
    programs.speakers.iter().map(Pod::is_ready).collect()
}

fn owned_by(programs: &Programs, node: usize) -> Vec<IpAddr> {
    SERVICES
        .into_iter()
        .map(old_ip)
        .filter(|ip| programs.lan.owners(*ip).contains(&node))
        .collect()
}

fn assert_all_announced(programs: &Programs) {
    for ip in SERVICES.map(old_ip) {
        assert_eq!(programs.lan.owners(ip).len(), 1, "{ip}");
    }
    assert_eq!(programs.api.take_moves(), [].into());
}

fn change_pod(programs: &Programs, node: usize, change: impl FnOnce(&mut Value)) {
    let name = &programs.speakers[node].name;
    programs.api.change("pods", NAMESPACE, name, change);
}

async fn restart_first_speaker(programs: &mut Programs) {
    let index = programs.controllers.len();
    programs.restart(index, false, Duration::from_secs(1)).await;
    programs.run_for(SETTLED).await;
}

#[test]
fn first_installation_becomes_ready_and_keeps_the_old_ips() {
    for (manifest, format) in [
        (Manifest::ConfigMap, Format::ConfigMap),
        (Manifest::Resources, Format::Resources),
    ] {
        in_virtual_time(1, async {
            let mut programs = install(manifest);
            // One node takes longer to pull the image.
            let late = programs.controllers.len();
            programs.stop(late, false).await;
            programs.run_for(Duration::from_secs(90)).await;
            assert_eq!(readiness(&programs), [false, true, true]);
            programs.start(late, false);
            programs.run_for(SETTLED).await;
            assert!(programs.pods().all(|pod| pod.is_ready()));
            assert!(programs.lan.announced().is_empty());

            write(&programs.api, format, 1);
            programs.run_for(SETTLED).await;
            assert_all_announced(&programs);
            assert_eq!(programs.problems(), [].into());
        });
    }
}

#[test]
fn rollout_stops_at_the_first_speaker_after_a_deletion() {
    for manifest in [Manifest::Metallb, Manifest::ConfigMap] {
        in_virtual_time(1, async {
            let mut programs = with_deleted_configuration(manifest).await;
            for node in 0..NODES {
                change_pod(&programs, node, |pod| {
                    pod["metadata"]["labels"]["controller-revision-hash"] = json!("older");
                });
            }
            programs.update_speakers().await;
            assert_eq!(readiness(&programs), [false, true, true], "{manifest:?}");
            assert_all_announced(&programs);
        });
    }
}

#[test]
fn recreated_pod_stays_unready_after_a_deletion() {
    in_virtual_time(1, async {
        let mut programs = with_deleted_configuration(Manifest::ConfigMap).await;
        for (node, time) in ["12:05:00", "12:00:00", "12:00:00"].into_iter().enumerate() {
            change_pod(&programs, node, |pod| {
                pod["metadata"]["creationTimestamp"] = json!(format!("2026-06-01T{time}Z"));
            });
        }
        restart_first_speaker(&mut programs).await;
        assert_eq!(readiness(&programs), [false, true, true]);
        assert_all_announced(&programs);
    });
}

/// The kubelet can report a restart after the speaker has read its pod.
#[test]
fn restarted_container_takes_no_ip_after_a_deletion() {
    for (manifest, restarts, is_detectable) in [
        (Manifest::Metallb, 0, true),
        (Manifest::ConfigMap, 1, true),
        (Manifest::ConfigMap, 0, false),
    ] {
        in_virtual_time(1, async {
            let mut programs = with_deleted_configuration(manifest).await;
            change_pod(&programs, 0, |pod| {
                pod["status"]["containerStatuses"] =
                    json!([{"name": "speaker", "restartCount": restarts}]);
            });
            restart_first_speaker(&mut programs).await;
            assert_all_announced(&programs);
            if is_detectable {
                assert_eq!(readiness(&programs), [false, true, true], "{manifest:?}");
            }
        });
    }
}
