//! FerroLB's first start: in a new cluster, or in place of MetalLB 0.12 while custom resources for a later migration exist already.

use std::time::Duration;

use ferrolb::commands::shared::cluster::ClusterSnapshot;
use ferrolb::commands::status::write_status;
use serde_json::{Value, json};

use super::moves::observer;
use crate::model::api::{Api, NAMESPACE};
use crate::model::checks::Format;
use crate::model::conditions::Conditions;
use crate::model::history::in_virtual_time;
use crate::model::lan::Lan;
use crate::model::manifest::Manifest;
use crate::model::nodes::create_endpoints;
use crate::model::objects::{create_nodes, write};
use crate::model::programs::Programs;

/// A Service with the annotation that MetalLB writes since 0.13.9.
fn copied(pool: &str, mut spec: Value, ip: Option<&str>) -> Value {
    spec["clusterIP"] = json!("10.96.0.9");
    spec["ports"] = json!([{"port": 80, "protocol": "TCP"}]);
    let ingress: Vec<Value> = ip.iter().map(|ip| json!({"ip": ip})).collect();
    json!({
        "metadata": {"annotations": {"metallb.io/ip-allocated-from-pool": pool}},
        "spec": spec,
        "status": {"loadBalancer": {"ingress": ingress}},
    })
}

/// Users copy Services from other clusters, with all annotations.
#[test]
fn copied_service_does_not_select_the_configuration() {
    let other_class = json!({"type": "LoadBalancer", "loadBalancerClass": "example.org/other"});
    let ours = || json!({"type": "LoadBalancer"});
    for service in [
        copied("new", json!({"type": "ClusterIP"}), None),
        copied("new", ours(), None),
        copied("old", ours(), Some("10.1.0.7")),
        copied("new", ours(), Some("10.1.0.7")),
        copied("new", other_class, Some("10.9.0.7")),
    ] {
        in_virtual_time(1, async {
            let api = Api::new(false);
            create_nodes(&api, 3);
            write(&api, Format::ConfigMap, 1);
            let new = json!({"spec": {"addresses": ["10.9.0.0/24"]}});
            api.put("ipaddresspools", NAMESPACE, "new", new);
            for number in 4..6 {
                let mut web = copied("", ours(), Some(&format!("10.1.0.{number}")));
                web["metadata"] = json!({});
                api.put("services", "shop", &format!("web-{number}"), web);
            }
            api.put("services", "tenant", "copied", service.clone());
            let lan = Lan::new(api.clone(), 3, 1, Conditions::default());
            let mut programs = Programs::new(api.clone(), lan, Manifest::ConfigMap, 3);
            programs.run_for(Duration::from_secs(60)).await;
            assert_eq!(api.take_moves(), [].into(), "{service}");
            for (pod, pools) in programs.pools() {
                assert!(pools.contains("lan"), "{}: {pools:?}", pod.client);
            }
        });
    }
}

/// Starts with a ConfigMap that has the pool `lan` and custom resources that have the pool `new`. Only the Services show which of them is in
/// use. `set_fault` is called with `true` at the start, and with `false` after each of the `durations`, in seconds.
pub(super) fn assert_first_start_keeps_the_ips(
    durations: &[u64],
    is_announced: bool,
    set_fault: impl Fn(&mut Programs, bool),
) {
    for (pool_in_use, subnet) in [("new", "10.9.0"), ("lan", "10.1.0")] {
        for &seconds in durations {
            in_virtual_time(seconds, async {
                let api = Api::new(false);
                create_nodes(&api, 3);
                write(&api, Format::ConfigMap, 1);
                let new = json!({"spec": {"addresses": ["10.9.0.0/24"]}});
                api.put("ipaddresspools", NAMESPACE, "new", new);
                api.put("l2advertisements", NAMESPACE, "new", json!({"spec": {}}));
                let ips = [4, 5, 6, 7].map(|number| format!("{subnet}.{number}"));
                for (number, ip) in ips.iter().enumerate() {
                    let name = format!("web-{number}");
                    let mut web = copied("", json!({"type": "LoadBalancer"}), Some(ip));
                    web["metadata"] = json!({});
                    create_endpoints(&api, ("shop", &name), "app-");
                    api.put("services", "shop", &name, web);
                }
                let lan = Lan::new(api.clone(), 3, 1, Conditions::default());
                let mut programs = Programs::new(api.clone(), lan, Manifest::ConfigMap, 3);
                set_fault(&mut programs, true);
                programs.run_for(Duration::from_secs(seconds)).await;
                set_fault(&mut programs, false);
                programs.run_for(Duration::from_secs(60)).await;

                let case = format!("pool {pool_in_use}, fault for {seconds} s");
                assert_eq!(api.take_moves(), [].into(), "{case}");
                for (pod, pools) in programs.pools() {
                    assert!(pools.contains(pool_in_use), "{case}: {}", pod.client);
                }
                for ip in ips.iter().filter(|_| is_announced) {
                    let owners = programs.lan.owners(ip.parse().unwrap());
                    assert_eq!(owners.len(), 1, "{case}: {ip}");
                }
            });
        }
    }
}

#[test]
fn ips_of_the_services_select_the_configuration() {
    assert_first_start_keeps_the_ips(&[1, 20], true, |_, _| {});
}

#[test]
fn expired_list_of_services_does_not_select_the_configuration() {
    assert_first_start_keeps_the_ips(&[1, 20], true, |programs, expires| {
        programs.api.expire_lists(expires);
    });
}

#[test]
fn forbidden_list_of_services_does_not_select_the_configuration() {
    assert_first_start_keeps_the_ips(&[1, 20], true, |programs, is_revoked| {
        programs.api.revoke(is_revoked.then_some("services"));
    });
}

#[test]
fn status_reports_handover_only_for_the_pools_that_it_covers() {
    in_virtual_time(1, async {
        let api = Api::new(false);
        create_nodes(&api, 3);
        let lan = Lan::new(api.clone(), 3, 1, Conditions::default());
        let mut programs = Programs::new(api.clone(), lan, Manifest::Resources, 3);
        let mut status = async || {
            programs.run_for(Duration::from_secs(10)).await;
            let cluster = ClusterSnapshot::read(&observer(&api), None).await.unwrap();
            let mut text = Vec::new();
            write_status(&cluster, &mut text, false).unwrap();
            String::from_utf8(text).unwrap()
        };
        let before = status().await;
        assert!(!before.contains("handover"), "{before}");
        write(&api, Format::Resources, 1);
        let after = status().await;
        assert!(after.contains("handover        active\n"), "{after}");

        let pool = json!({"spec": {"addresses": ["198.51.100.0/28"]}});
        api.put("ipaddresspools", NAMESPACE, "far", pool);
        let advertisement = json!({"spec": {"ipAddressPools": ["far"]}});
        api.put("l2advertisements", NAMESPACE, "far", advertisement);
        let partial = status().await;
        assert!(
            partial.contains("active, except for the IPs of pool far "),
            "{partial}"
        );
    });
}
