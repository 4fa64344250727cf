//! A controller that takes over from another one lists the Services before it writes, because its watch may lag.

use std::time::Duration;

use crate::model::api::{Api, Failure, NAMESPACE};
use crate::model::checks::Format;
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::manifest::Manifest;
use crate::model::objects::create_service;

/// Two Services for BGP, where no probe finds an IP in use. A controller that sees both waiting gives the first free IP to the first.
const FIRST: usize = 4;
const SECOND: usize = 6;

/// Longer than a Lease lasts.
const TAKEOVER: u64 = 15;

fn simulate(manifest: Manifest, test: impl AsyncFn(&mut Cluster, &Api)) {
    for seed in 1..4 {
        let history = History {
            seed,
            manifest,
            nodes: 3,
            first: Format::ConfigMap,
            events: Vec::new(),
        };
        in_virtual_time(seed, async {
            let api = Api::new(true);
            let mut cluster = history.start(&api).await.unwrap();
            test(&mut cluster, &api).await;
            assert_eq!(api.take_moves(), [].into(), "seed {seed}");
            assert_eq!(api.failures(), [""; 0], "seed {seed}");
        });
    }
}

/// The index of the controller that holds the Lease. Without a Lease, there is only one.
fn leader(cluster: &Cluster) -> usize {
    let leases = cluster.programs.api.all("leases");
    let Some((_, lease)) = leases.iter().find(|(name, _)| name == "ferrolb-controller") else {
        return 0;
    };
    let holder = lease["spec"]["holderIdentity"].as_str().unwrap();
    let mut controllers = cluster.programs.controllers.iter();
    controllers
        .position(|pod| holder.starts_with(&format!("{}_", pod.name)))
        .unwrap()
}

fn client(cluster: &Cluster, index: usize) -> String {
    cluster.programs.controllers[index].client.clone()
}

/// How many lists of Services a client has begun in a log.
fn lists(log: &[String], client: &str) -> usize {
    let request = format!(" {client}: GET /api/v1/services ");
    log.iter()
        .filter(|line| line.contains(&request) && line.contains("limit="))
        .filter(|line| !line.contains("continue=") && !line.contains("limit=1 "))
        .count()
}

/// The leader serves only [`SECOND`], while the watch of `next` shows both Services waiting. Then `replace` lets `next` take over.
async fn assert_ips_stay_although_the_watch_lags(
    cluster: &mut Cluster,
    [leader, next]: [usize; 2],
    replace: impl AsyncFnOnce(&mut Cluster),
) {
    let api = cluster.programs.api.clone();
    let (leader, next) = (client(cluster, leader), client(cluster, next));
    let before = api.assigned_ips().len();
    let set_fault = |url: Option<&'static str>| {
        let fault = url.map(|url| Failure::Status(409).of(url));
        api.change_faults(&leader, |faults| faults.proxy = fault);
    };
    set_fault(Some("/services/service-"));
    for number in [SECOND, FIRST] {
        create_service(&api, number);
        cluster.wait(3).await;
    }
    let lag = api.delay_watch(&next, "services");
    set_fault(Some("/services/service-4/"));
    while api.assigned_ips().len() == before {
        cluster.programs.run_for(Duration::from_millis(100)).await;
    }

    api.take_log();
    replace(cluster).await;
    cluster.wait(TAKEOVER).await;
    assert_eq!(api.assigned_ips().len(), before + 2, "two different IPs");
    assert_eq!(lists(&api.take_log(), &next), 1);
    drop(lag);
    cluster.wait(5).await;
}

#[test]
fn standby_assigns_no_ip_in_use() {
    simulate(Manifest::ConfigMap, async |cluster, _| {
        let leader = leader(cluster);
        let crash = async |cluster: &mut Cluster| cluster.programs.stop(leader, false).await;
        assert_ips_stay_although_the_watch_lags(cluster, [leader, 1 - leader], crash).await;
    });
}

/// With MetalLB's RBAC there is no Lease, so the new controller leads from its first attempt.
#[test]
fn controller_of_a_rolling_update_assigns_no_ip_in_use() {
    for manifest in [Manifest::Metallb, Manifest::ConfigMap] {
        simulate(manifest, async |cluster, _| {
            let leader = leader(cluster);
            let next = cluster.programs.begin_controller_update();
            cluster.wait(5).await;
            let finish = async |cluster: &mut Cluster| cluster.programs.end_older_controllers();
            assert_ips_stay_although_the_watch_lags(cluster, [leader, next], finish).await;
        });
    }
}

#[test]
fn each_controller_lists_once_in_a_new_cluster() {
    for manifest in [Manifest::Metallb, Manifest::ConfigMap] {
        simulate(manifest, async |cluster, api| {
            let log = api.take_log();
            for pod in &cluster.programs.controllers {
                assert_eq!(lists(&log, &pod.client), 1, "{manifest:?}: {}", pod.name);
            }
        });
    }
}

#[test]
fn leader_that_renews_late_does_not_list() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        let leader = leader(cluster);
        cluster.programs.stop(1 - leader, false).await;
        let leader = client(cluster, leader);
        api.take_log();
        let fault = Failure::Status(500).of("/leases/");
        api.change_faults(&leader, |faults| faults.proxy = Some(fault));
        create_service(api, FIRST);
        cluster.wait(4 * TAKEOVER).await;
        api.change_faults(&leader, |faults| faults.proxy = None);
        create_service(api, SECOND);
        cluster.wait(5).await;
        assert_eq!(api.assigned_ips().len(), cluster.services + 2);
        assert_eq!(lists(&api.take_log(), &leader), 0);
    });
}

/// Another controller can hold the Lease and release it between two checks of this one.
#[test]
fn leader_with_a_new_term_lists() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        let leader = leader(cluster);
        cluster.programs.stop(1 - leader, false).await;
        api.take_log();
        api.change("leases", NAMESPACE, "ferrolb-controller", |lease| {
            lease["spec"]["holderIdentity"] = "".into();
        });
        cluster.wait(5).await;
        assert_eq!(lists(&api.take_log(), &client(cluster, leader)), 1);
    });
}

#[test]
fn new_leader_writes_nothing_until_a_list_succeeds() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        let leader = leader(cluster);
        let next = client(cluster, 1 - leader);
        let fault = Failure::Status(500).of("/api/v1/services?");
        api.change_faults(&next, |faults| faults.proxy = Some(fault));
        cluster.programs.stop(leader, false).await;
        create_service(api, FIRST);
        api.take_log();
        cluster.wait(2 * TAKEOVER).await;
        assert_eq!(api.assigned_ips().len(), cluster.services);
        assert!(lists(&api.take_log(), &next) > 1);

        api.change_faults(&next, |faults| faults.proxy = None);
        // The longest backoff.
        cluster.wait(35).await;
        assert_eq!(api.assigned_ips().len(), cluster.services + 1);
    });
}

#[test]
fn takeover_does_not_wait_for_the_backoff_of_the_watch() {
    simulate(Manifest::ConfigMap, async |cluster, api| {
        let leader = leader(cluster);
        let next = client(cluster, 1 - leader);
        let fault = Failure::Status(500).of("/api/v1/services?&watch=true");
        api.change_faults(&next, |faults| faults.proxy = Some(fault));
        api.end_watches(Some(&next));
        cluster.wait(90).await;
        assert!(api.take_log().iter().any(|line| line.ends_with("-> 500")));

        cluster.programs.stop(leader, false).await;
        create_service(api, FIRST);
        cluster.wait(TAKEOVER).await;
        assert_eq!(api.assigned_ips().len(), cluster.services + 1);
    });
}
