//! Services do not take the IP of another device, whatever the pools contain, and a conflict never renumbers a running Service.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use serde_json::{Value, json};

use crate::model::api::{Api, NAMESPACE};
use crate::model::checks::{Format, address};
use crate::model::conditions::Conditions;
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::lan::{Lan, Occupant, Site, mac_of};
use crate::model::manifest::Manifest;
use crate::model::objects::{
    TAKEN_ADDRESSES, create_nodes, create_service, create_service_with, write,
};
use crate::model::programs::Programs;

/// An IP of the layer 2 pool. Those up to 1 are assigned at the start.
const fn ip(last: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 1, 0, last))
}

const FIRST_FREE: IpAddr = ip(2);

/// Services with odd numbers use layer 2.
const SERVICE: usize = 5;

/// Printed if a test fails.
struct Log<'a>(&'a Api);

impl Drop for Log<'_> {
    fn drop(&mut self) {
        println!("{}", self.0.take_log().join("\n"));
    }
}

fn simulate(manifest: Manifest, test: impl AsyncFn(&mut Cluster, &Api)) {
    simulate_nodes(3, manifest, test);
}

fn simulate_nodes(nodes: usize, manifest: Manifest, test: impl AsyncFn(&mut Cluster, &Api)) {
    let first = match manifest {
        Manifest::Resources => Format::Resources,
        _ => Format::ConfigMap,
    };
    let history = History {
        seed: 1,
        manifest,
        nodes,
        first,
        events: Vec::new(),
    };
    in_virtual_time(1, async {
        let api = Api::new(true);
        let _log = Log(&api);
        let mut cluster = history.start(&api).await.unwrap();
        test(&mut cluster, &api).await;
        assert_eq!(cluster.programs.lan.stolen(), [].into());
        assert_eq!(cluster.programs.lan.check_probe_rate(), Ok(()));
        assert_eq!(api.take_moves(), [].into(), "an IP in a status has changed");
    });
}

fn address_of(api: &Api, number: usize) -> Option<IpAddr> {
    let name = format!("service-{number}");
    let mut services = api.all("services").into_iter();
    let (_, service) = services.find(|(found, _)| *found == name).unwrap();
    address(&service)
}

fn records(api: &Api) -> Value {
    let mut all = api.all("configmaps").into_iter();
    let found = all.find(|(name, _)| name == TAKEN_ADDRESSES);
    found.map(|(_, map)| map).unwrap_or_default()
}

/// The number of Events that contain a text.
fn events_with(api: &Api, text: &str) -> usize {
    let has_text = |(_, event): &(String, Value)| {
        let message = event["message"].as_str().or(event["note"].as_str());
        message.is_some_and(|message| message.contains(text))
    };
    api.all("events").into_iter().filter(has_text).count()
}

/// The node whose speaker probes the subnet of the pool.
fn prober(api: &Api) -> usize {
    let prober = &records(api)["metadata"]["annotations"]["probes.ferrolb.io/subnet-10.0.0.0_15"];
    let prober: Value = serde_json::from_str(prober.as_str().unwrap()).unwrap();
    let node = prober["node"].as_str().unwrap();
    node.strip_prefix("node-").unwrap().parse().unwrap()
}

/// Replaces the IPs of the layer 2 pool.
fn set_pool(api: &Api, addresses: &str) {
    api.change("configmaps", NAMESPACE, "config", |map| {
        let text = map["data"]["config"].as_str().unwrap();
        map["data"]["config"] =
            json!(text.replace("10.1.0.0/28, 10.0.0.4/31, 10.1.0.16/31", addresses));
    });
}

/// Whether a Service has this IP, and one node announces it.
fn is_served(cluster: &Cluster, number: usize, ip: IpAddr) -> bool {
    let Programs { api, lan, .. } = &cluster.programs;
    address_of(api, number) == Some(ip) && lan.owners(ip).len() == 1
}

#[test]
fn device_is_skipped_until_it_has_been_gone_for_five_minutes() {
    simulate(Manifest::Resources, async |cluster, api| {
        cluster.programs.lan.set_host(FIRST_FREE, true);
        create_service(api, SERVICE);
        cluster.wait(2).await;
        assert!(is_served(cluster, SERVICE, ip(3)));
        assert_eq!(events_with(api, "02:00:0a:01:00:02 has 10.1.0.2"), 1);
        for index in 0..5 {
            cluster.programs.stop(index, false).await;
        }
        for index in 0..5 {
            cluster.programs.start(index, false);
        }
        // The five minutes count from the last reply, not from the first one.
        cluster.wait(320).await;
        cluster.programs.lan.set_host(FIRST_FREE, false);
        cluster.wait(260).await;
        create_service(api, SERVICE + 2);
        cluster.wait(2).await;
        assert_eq!(address_of(api, SERVICE + 2), Some(ip(4)));
        assert_eq!(
            records(api)["data"],
            json!({"10.1.0.2": "02:00:0a:01:00:02"})
        );
        cluster.wait(45).await;
        assert_eq!(records(api)["data"], json!({}));
        create_service(api, SERVICE + 4);
        cluster.wait(2).await;
        assert!(is_served(cluster, SERVICE + 4, FIRST_FREE));
    });
}

#[test]
fn ip_of_a_silent_device_is_assigned_if_no_other_is_free() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        set_pool(api, "10.1.0.0-10.1.0.2");
        cluster.programs.lan.set_host(FIRST_FREE, true);
        cluster.wait(2).await;
        create_service(api, SERVICE);
        cluster.wait(130).await;
        assert_eq!(address_of(api, SERVICE), None);
        cluster.programs.lan.set_host(FIRST_FREE, false);
        cluster.wait(35).await;
        assert!(is_served(cluster, SERVICE, FIRST_FREE));
        assert_eq!(records(api)["data"], json!({}));
    });
}

#[test]
fn requested_ips_are_served_within_three_seconds_after_their_devices_are_switched_off() {
    for manifest in [Manifest::ConfigMap, Manifest::Metallb] {
        for (count, seconds) in [(1, 3), (1, 100), (6, 25)] {
            simulate(manifest, async |cluster, api| {
                let lan = cluster.programs.lan.clone();
                let moved = (0..count).map(|n| (SERVICE + 2 * usize::from(n), ip(8 + n)));
                for (number, ip) in moved.clone() {
                    lan.set_host(ip, true);
                    create_service_with(api, number, Some(ip));
                }
                cluster.wait(seconds).await;
                for (_, ip) in moved.clone() {
                    assert!(lan.owners(ip).is_empty());
                    lan.set_host(ip, false);
                }
                cluster.wait(3).await;
                for (number, ip) in moved {
                    let case = (manifest, count, seconds, ip);
                    assert!(is_served(cluster, number, ip), "{case:?}");
                }
            });
        }
    }
}

#[test]
fn service_keeps_waiting_for_a_device_while_all_components_are_updated() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        cluster.programs.lan.set_host(FIRST_FREE, true);
        create_service_with(api, SERVICE, Some(FIRST_FREE));
        cluster.wait(5).await;
        cluster.programs.update_controllers(false).await;
        cluster.programs.update_speakers().await;
        cluster.wait(90).await;
        assert_eq!(address_of(api, SERVICE), None);
    });
}

#[test]
fn conflict_that_only_a_speaker_has_found_outlasts_an_update() {
    for requested in [Some(FIRST_FREE), None] {
        simulate(Manifest::ConfigMap, async |cluster, api| {
            cluster.programs.lan.set_host(FIRST_FREE, true);
            // The controller gets no report, and assigns the IP without a probe.
            api.fail_requests(Some(("PATCH", "/configmaps")));
            create_service_with(api, SERVICE, requested);
            cluster.wait(8).await;
            api.fail_requests(None);
            assert_eq!(address_of(api, SERVICE), Some(FIRST_FREE));
            // Longer than the leader remembers a device that it does not probe.
            for pause in [10, 400] {
                cluster.wait(pause).await;
                cluster.programs.update_speakers().await;
                cluster.wait(5).await;
                assert_eq!(cluster.programs.lan.stolen(), [].into());
            }
            cluster.programs.lan.set_host(FIRST_FREE, false);
            cluster.wait(3).await;
            assert!(is_served(cluster, SERVICE, FIRST_FREE));
            cluster.wait(35).await;
            assert_eq!(records(api)["data"], json!({}));
            assert_eq!(cluster.programs.problems(), [].into());
        });
    }
}

#[test]
fn vip_and_gateway_keep_their_ips_during_an_outage() {
    for manifest in [Manifest::ConfigMap, Manifest::Metallb] {
        simulate(manifest, async |cluster, api| {
            let lan = cluster.programs.lan.clone();
            let (vip, gateway) = (ip(8), ip(9));
            lan.set_site(Site {
                gateway: Some(gateway),
                ..Site::default()
            });
            lan.occupy(vip, Occupant::Vip(1));
            lan.occupy(gateway, Occupant::Device);
            create_service_with(api, SERVICE, Some(vip));
            create_service_with(api, SERVICE + 2, Some(gateway));
            cluster.wait(5).await;
            lan.set_host(vip, false);
            lan.set_host(gateway, false);
            cluster.programs.update_controllers(false).await;
            cluster.wait(240).await;
            for (number, ip) in [(SERVICE, vip), (SERVICE + 2, gateway)] {
                assert!(lan.owners(ip).is_empty());
                let is_assigned = address_of(api, number).is_some();
                assert_eq!(is_assigned, manifest == Manifest::Metallb);
            }
            cluster.wait(370).await;
            assert!(is_served(cluster, SERVICE, vip));
            assert!(lan.owners(gateway).is_empty());
        });
    }
}

#[test]
fn ip_of_a_removed_node_is_announced() {
    for manifest in [Manifest::ConfigMap, Manifest::Metallb] {
        simulate_nodes(4, manifest, async |cluster, api| {
            cluster.programs.remove_last_node().await;
            cluster.wait(45).await;
            let freed = crate::model::lan::address(3);
            create_service_with(api, SERVICE, Some(freed));
            cluster.wait(1).await;
            assert!(is_served(cluster, SERVICE, freed), "{manifest:?}");
        });
    }
}

#[test]
fn registration_of_a_departed_speaker_is_removed() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        // The departed node had a longer prefix than the others, so no speaker takes its subnet over.
        let key = "probes.ferrolb.io/subnet-10.1.0.0_25";
        api.change("configmaps", NAMESPACE, TAKEN_ADDRESSES, |map| {
            map["metadata"]["annotations"][key] = json!(r#"{"node":"departed"}"#);
            map["data"] = json!({"10.1.0.9": "02:00:00:00:00:01"});
        });
        cluster.wait(1).await;
        create_service_with(api, SERVICE, Some(ip(9)));
        cluster.wait(5).await;
        assert!(is_served(cluster, SERVICE, ip(9)));
        assert_eq!(records(api)["metadata"]["annotations"][key], Value::Null);

        cluster.programs.lan.set_host(FIRST_FREE, true);
        create_service(api, SERVICE + 2);
        cluster.wait(2).await;
        assert!(is_served(cluster, SERVICE + 2, ip(3)));
    });
}

#[test]
fn service_gets_an_ip_that_no_speaker_has_checked_for_a_minute() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        cluster.programs.lan.set_host(FIRST_FREE, true);
        create_service_with(api, SERVICE, Some(FIRST_FREE));
        cluster.wait(5).await;
        assert_eq!(address_of(api, SERVICE), None);
        // The speakers are rolled back to MetalLB, which reports nothing.
        for speaker in 2..5 {
            cluster.programs.stop(speaker, true).await;
        }
        cluster.wait(62).await;
        assert_eq!(address_of(api, SERVICE), Some(FIRST_FREE));
    });
}

#[test]
fn last_ips_of_a_small_subnet_are_assigned_behind_proxy_arp() {
    for manifest in [Manifest::ConfigMap, Manifest::Metallb] {
        simulate_nodes(1, manifest, async |cluster, api| {
            // The node has the first IP, and the gateway has the last one. For the second Service, only two IPs are unused.
            let small = |last| IpAddr::from([10, 0, 0, last]);
            cluster.programs.lan.set_site(Site {
                network: "10.0.0.0/29".parse().unwrap(),
                gateway: Some(small(6)),
                has_proxy_arp: true,
                ..Site::default()
            });
            for (number, last) in [(SERVICE, 4), (SERVICE + 2, 5)] {
                cluster.wait(65).await;
                create_service_with(api, number, Some(small(last)));
                cluster.wait(2).await;
                assert!(is_served(cluster, number, small(last)), "{manifest:?}");
            }
        });
    }
}

/// Creates Services at once in a pool of 256 IPs, and checks that all are served after `seconds`. [`simulate`] checks the rate of the probes.
async fn assert_burst_is_served(cluster: &mut Cluster, api: &Api, count: usize, seconds: u64) {
    set_pool(api, "10.1.0.0/24");
    cluster.wait(2).await;
    let numbers = (0..count).map(|n| SERVICE + 2 * n);
    for number in numbers.clone() {
        create_service(api, number);
    }
    cluster.wait(seconds).await;
    let occupied = cluster.programs.lan.occupied();
    for number in numbers {
        let ip = address_of(api, number).unwrap();
        assert!(!occupied.contains(&ip), "{ip} is in use");
        assert!(is_served(cluster, number, ip), "{ip}");
    }
}

fn add_gateway(lan: &Lan, gateway: IpAddr) {
    lan.set_site(Site {
        gateway: Some(gateway),
        ..Site::default()
    });
    lan.set_host(gateway, true);
}

#[test]
fn burst_of_services_skips_devices_and_the_gateway() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        add_gateway(&cluster.programs.lan, ip(18));
        for last in [5, 15, 16, 17, 30, 51, 53] {
            cluster.programs.lan.set_host(ip(last), true);
        }
        assert_burst_is_served(cluster, api, 50, 10).await;
    });
}

#[test]
fn burst_that_is_too_large_for_probes_waits_ten_seconds_and_skips_the_gateway() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        add_gateway(&cluster.programs.lan, ip(110));
        // With these, the probes of the first 80 Services would take more than 13 s.
        for last in 10..40 {
            cluster.programs.lan.set_host(ip(last), true);
        }
        // A speaker then takes up to 1.5 s to probe the remaining IPs.
        assert_burst_is_served(cluster, api, 120, 12).await;
    });
}

#[test]
fn burst_does_not_wait_with_the_rbac_of_metallb() {
    simulate(Manifest::Metallb, async |cluster, api| {
        assert_burst_is_served(cluster, api, 60, 2).await;
    });
}

#[test]
fn old_load_balancer_with_many_ips_is_not_mistaken_for_proxy_arp() {
    for manifest in [Manifest::ConfigMap, Manifest::Metallb] {
        simulate_nodes(1, manifest, async |cluster, api| {
            let lan = cluster.programs.lan.clone();
            let small = |last| IpAddr::from([10, 0, 0, last]);
            lan.set_site(Site {
                network: "10.0.0.0/27".parse().unwrap(),
                ..Site::default()
            });
            let moved = small(4);
            for last in 4..28 {
                lan.occupy(small(last), Occupant::AliasOf(moved));
            }
            set_pool(api, "10.1.0.0/28, 10.0.0.4-10.0.0.27");
            cluster.wait(5).await;
            create_service_with(api, SERVICE, Some(moved));
            // The speaker looks for proxies every ten minutes.
            cluster.wait(650).await;
            assert!(lan.owners(moved).is_empty(), "{manifest:?}");
            assert_eq!(events_with(api, "proxy ARP"), 0);
            lan.set_host(moved, false);
            cluster.wait(3).await;
            assert!(is_served(cluster, SERVICE, moved), "{manifest:?}");
        });
    }
}

#[test]
fn entry_for_the_ip_of_a_running_service_changes_nothing() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        let running = address_of(api, 1).unwrap();
        cluster.programs.lan.set_host(running, true);
        api.change("configmaps", NAMESPACE, TAKEN_ADDRESSES, |map| {
            map["data"] = json!({running.to_string(): mac_of(running).to_string()});
        });
        cluster.wait(2).await;
        assert_eq!(events_with(api, "The Service keeps the IP"), 1);
        cluster.programs.lan.set_host(running, false);
        cluster.wait(3).await;
        assert_eq!(cluster.programs.problems(), [].into());
        assert_eq!(records(api)["data"], json!({}));
        cluster.programs.update_speakers().await;
        cluster.wait(2).await;
        assert_eq!(cluster.programs.lan.owners(running).len(), 1);
    });
}

#[test]
fn new_ip_is_probed_once_and_announced_within_200_ms() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        let lan = cluster.programs.lan.clone();
        lan.take_probed();
        create_service(api, SERVICE);
        create_service(api, SERVICE + 1);
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(address_of(api, SERVICE), None);
        assert!(address_of(api, SERVICE + 1).is_some(), "BGP does not wait");
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(lan.owners(FIRST_FREE).len(), 1);
        assert!(lan.take_probed().contains(&FIRST_FREE));

        api.delete("services", "default", "service-5");
        create_service(api, SERVICE + 2);
        cluster.wait(1).await;
        assert_eq!(address_of(api, SERVICE + 2), Some(FIRST_FREE));
        assert_eq!(lan.take_probed(), [].into(), "it was just released");
    });
}

#[test]
fn first_installation_waits_for_a_speaker() {
    for (speakers_start, expected) in [(10, ip(1)), (40, ip(0))] {
        in_virtual_time(1, async {
            let api = Api::new(false);
            create_nodes(&api, 3);
            api.put("configmaps", NAMESPACE, TAKEN_ADDRESSES, json!({}));
            write(&api, Format::ConfigMap, 1);
            create_service(&api, 1);
            let lan = Lan::new(api.clone(), 3, 1, Conditions::default());
            lan.set_host(ip(0), true);
            let mut programs = Programs::new(api.clone(), lan, Manifest::ConfigMap, 3);
            for speaker in 2..5 {
                programs.stop(speaker, false).await;
            }
            programs.run_for(Duration::from_secs(speakers_start)).await;
            assert_eq!(address_of(&api, 1).is_some(), speakers_start > 30);
            for speaker in 2..5 {
                programs.start(speaker, false);
            }
            programs.run_for(Duration::from_secs(15)).await;
            assert_eq!(address_of(&api, 1), Some(expected));
        });
    }
}

#[test]
fn silent_prober_costs_two_seconds_and_a_dead_one_is_replaced() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        let node = prober(api);
        api.change_faults(&format!("speaker-{node}"), |faults| faults.is_cut = true);
        create_service(api, SERVICE);
        tokio::time::sleep(Duration::from_millis(1900)).await;
        assert_eq!(address_of(api, SERVICE), None);
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert_eq!(address_of(api, SERVICE), Some(FIRST_FREE));

        cluster.programs.lan.cut(node, true);
        cluster.programs.stop(2 + node, false).await;
        cluster.wait(3).await;
        assert_ne!(prober(api), node);
        cluster.programs.lan.set_host(ip(3), true);
        create_service(api, SERVICE + 2);
        cluster.wait(2).await;
        assert_eq!(address_of(api, SERVICE + 2), Some(ip(4)));
    });
}

#[test]
fn new_leader_probes_again() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        create_service(api, SERVICE);
        tokio::time::sleep(Duration::from_millis(100)).await;
        for controller in 0..2 {
            cluster.programs.stop(controller, false).await;
        }
        // The report to the previous leader says that the IP is free.
        cluster.wait(1).await;
        cluster.programs.lan.set_host(FIRST_FREE, true);
        cluster.programs.start(0, false);
        cluster.wait(15).await;
        assert_eq!(address_of(api, SERVICE), Some(ip(3)));
    });
}

#[test]
fn deleted_config_map_is_created_again() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        api.delete("configmaps", NAMESPACE, TAKEN_ADDRESSES);
        cluster.wait(65).await;
        cluster.programs.lan.set_host(FIRST_FREE, true);
        create_service(api, SERVICE);
        cluster.wait(2).await;
        assert_eq!(address_of(api, SERVICE), Some(ip(3)));
    });
}

#[test]
fn proxy_arp_costs_no_ip_and_is_reported_once() {
    for manifest in [Manifest::ConfigMap, Manifest::Metallb] {
        simulate(manifest, async |cluster, api| {
            cluster.programs.lan.set_site(Site {
                has_proxy_arp: true,
                ..Site::default()
            });
            for (number, expected) in [(SERVICE, FIRST_FREE), (SERVICE + 2, ip(3))] {
                create_service(api, number);
                cluster.wait(2).await;
                assert_eq!(address_of(api, number), Some(expected));
                assert_eq!(cluster.programs.lan.owners(expected).len(), 1);
            }
            // With MetalLB's RBAC, each announcing speaker probes and reports for itself.
            let most = if manifest == Manifest::Metallb { 2 } else { 1 };
            assert!((1..=most).contains(&events_with(api, "proxy ARP")));
        });
    }
}

#[test]
fn with_the_rbac_of_metallb_speakers_withhold_ips_with_a_conflict() {
    simulate(Manifest::Metallb, async |cluster, api| {
        let lan = cluster.programs.lan.clone();
        lan.set_site(Site {
            gateway: Some(ip(5)),
            ..Site::default()
        });
        let cases = [
            (
                Some(Occupant::Device),
                Some("02:00:0a:01:00:02 has 10.1.0.2, so it is not announced"),
            ),
            (
                Some(Occupant::Vip(1)),
                Some("(ferrolb vip) has 10.1.0.3, so it is not announced"),
            ),
            (Some(Occupant::Node(1)), None),
            // It does not reply at the moment.
            (None, Some("10.1.0.5 is the default gateway")),
        ];
        for (last, (occupant, event)) in (2..).zip(cases) {
            if let Some(occupant) = occupant {
                lan.occupy(ip(last), occupant);
            }
            let number = 2 * usize::from(last) + 1;
            create_service(api, number);
            cluster.wait(3).await;
            assert_eq!(address_of(api, number), Some(ip(last)));
            assert_eq!(lan.owners(ip(last)).is_empty(), event.is_some(), "{last}");
            assert!(
                event.is_none_or(|text| events_with(api, text) == 1),
                "{last}"
            );
        }
        lan.set_host(FIRST_FREE, false);
        cluster.wait(3).await;
        assert_eq!(lan.owners(FIRST_FREE).len(), 1);
    });
}
