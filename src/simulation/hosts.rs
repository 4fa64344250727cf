//! Services never take the address of another host, whatever the pools contain.

use std::net::IpAddr;

use serde_json::{Value, json};

use super::api::{Api, NAMESPACE};
use super::checks::{Format, address};
use super::history::{Cluster, History, TAKEN_ADDRESSES, create_service, in_virtual_time};
use super::programs::Manifest;

/// The first free addresses of the pool.
const ROUTER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 0, 2));
const NODE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 0, 3));
const FREE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 0, 4));

const SERVICE: usize = 5;

/// Printed if a test fails.
struct Log<'a>(&'a Api);

impl Drop for Log<'_> {
    fn drop(&mut self) {
        println!("{}", self.0.take_log().join("\n"));
    }
}

fn simulate(manifest: Manifest, test: impl AsyncFn(&mut Cluster, &Api)) {
    let first = match manifest {
        Manifest::Resources => Format::Resources,
        _ => Format::ConfigMap,
    };
    let history = History {
        seed: 1,
        manifest,
        nodes: 3,
        first,
        events: Vec::new(),
    };
    in_virtual_time(1, async {
        let api = Api::new(true);
        let _log = Log(&api);
        let mut cluster = history.start(&api).await.unwrap();
        cluster.programs.lan.set_host(ROUTER, true);
        let addresses = json!([{"address": super::lan::address(0)}, {"address": NODE}]);
        api.change("nodes", "", "node-0", |node| {
            node["status"]["addresses"] = addresses.clone();
        });
        cluster.wait(2).await;
        test(&mut cluster, &api).await;
        assert_eq!(cluster.programs.lan.stolen(), [].into());
    });
}

fn address_of(api: &Api, number: usize) -> Option<IpAddr> {
    let name = format!("service-{number}");
    let mut services = api.all("services").into_iter();
    let (_, service) = services.find(|(it, _)| *it == name).unwrap();
    address(&service)
}

fn taken(api: &Api) -> Value {
    let mut all = api.all("configmaps").into_iter();
    let (_, map) = all.find(|(name, _)| name == TAKEN_ADDRESSES).unwrap();
    map["data"].clone()
}

/// Whether an Event about a Service contains a text.
fn reports(api: &Api, text: &str) -> bool {
    let mut events = api.all("events").into_iter();
    events.any(|(_, event)| {
        let message = event["message"].as_str().or(event["note"].as_str());
        message.is_some_and(|message| message.contains(text))
    })
}

#[test]
fn service_gets_no_address_of_a_host() {
    for manifest in [Manifest::ConfigMap, Manifest::Resources] {
        simulate(manifest, async |cluster, api| {
            create_service(api, SERVICE);
            cluster.wait(1).await;
            assert_eq!(address_of(api, SERVICE), Some(FREE));
            assert_eq!(cluster.programs.lan.owners(FREE).len(), 1);
            assert!(reports(api, "02:00:0a:01:00:02 has 10.1.0.2"));
            // Also after all programs have started again.
            for index in 0..5 {
                cluster.programs.stop(index, false).await;
            }
            for index in 0..5 {
                cluster.programs.start(index, false);
            }
            cluster.wait(30).await;
            create_service(api, SERVICE + 2);
            cluster.wait(2).await;
            assert_eq!(address_of(api, SERVICE + 2), Some([10, 1, 0, 5].into()));
            // A router that restarts keeps its address, a host that is gone does not.
            cluster.programs.lan.set_host(ROUTER, false);
            cluster.wait(180).await;
            assert_eq!(taken(api), json!({"10.1.0.2": "02:00:0a:01:00:02"}));
            cluster.wait(180).await;
            assert_eq!(taken(api), json!({}));
            create_service(api, SERVICE + 4);
            cluster.wait(20).await;
            assert_eq!(address_of(api, SERVICE + 4), Some(ROUTER));
            assert_eq!(cluster.programs.lan.owners(ROUTER).len(), 1);
        });
    }
}

/// A known failure: the controller cannot tell an IP that it has just assigned from one that has been in use for long, and replaces both.
#[test]
#[should_panic(expected = "the running Service was renumbered")]
fn entry_for_the_ip_of_a_running_service_changes_nothing() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        let ip = address_of(api, 1).unwrap();
        api.change("configmaps", NAMESPACE, TAKEN_ADDRESSES, |map| {
            map["data"] = json!({ip.to_string(): "02:00:00:00:00:01"});
        });
        cluster.wait(5).await;
        let now = address_of(api, 1);
        assert_eq!(now, Some(ip), "the running Service was renumbered");
    });
}

/// Its speakers cannot report to the controller.
#[test]
fn address_of_a_host_is_not_announced_with_the_roles_of_metallb() {
    simulate(Manifest::Metallb, async |cluster, api| {
        create_service(api, SERVICE);
        cluster.wait(5).await;
        assert_eq!(address_of(api, SERVICE), Some(ROUTER));
        assert_eq!(cluster.programs.lan.owners(ROUTER).len(), 0);
        assert!(reports(
            api,
            "02:00:0a:01:00:02 has 10.1.0.2, so it is not announced"
        ));
        cluster.programs.lan.set_host(ROUTER, false);
        cluster.wait(30).await;
        assert_eq!(cluster.programs.lan.owners(ROUTER).len(), 1);
    });
}

#[test]
fn requested_address_waits_for_its_host() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        create_service(api, SERVICE);
        cluster.wait(2).await;
        create_service(api, SERVICE + 2);
        let request = |service: &mut Value| service["spec"]["loadBalancerIP"] = json!(ROUTER);
        api.change("services", "default", "service-7", request);
        cluster.wait(10).await;
        assert_eq!(address_of(api, SERVICE + 2), None);
        cluster.programs.lan.set_host(ROUTER, false);
        cluster.wait(360).await;
        assert_eq!(address_of(api, SERVICE + 2), Some(ROUTER));
        assert_eq!(cluster.programs.lan.owners(ROUTER).len(), 1);
        assert_eq!(api.all("configmaps").len(), 2, "in {NAMESPACE}");
    });
}
