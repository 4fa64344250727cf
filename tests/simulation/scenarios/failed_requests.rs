//! Single requests fail while the watches stay open. MetalLB 0.12's RBAC forbids some requests for good, such as those for the Lease and
//! for the stored configuration, and the components must go on without them during the fault.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use crate::model::api::{Api, Failure, ProxyFault};
use crate::model::checks::Format;
use crate::model::event::Event;
use crate::model::history::{Cluster, History, in_virtual_time};
use crate::model::manifest::Manifest;

mod lease;
mod lists;
mod status_writes;

/// The seed decides which requests fail, and the jitter of each backoff.
const SEEDS: std::ops::Range<u64> = 1..6;

/// How many seconds a step may take that no failed request delays.
const PROMPT: u64 = 2;

/// The same for a start whose own requests fail, and are repeated after a backoff. Without a proof of RBAC, it would take more than 10 s.
const WITH_RETRIES: u64 = 8;

fn with_the_rbac_of_metallb(test: impl AsyncFn(&mut Cluster, u64)) {
    with_manifest(Manifest::Metallb, test);
}

fn with_manifest(manifest: Manifest, test: impl AsyncFn(&mut Cluster, u64)) {
    for seed in SEEDS {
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
            test(&mut cluster, seed).await;

            set_fault(&mut cluster, None);
            assert_eq!(cluster.recover().await, Ok(()), "seed {seed}");
            assert_eq!(api.take_moves(), [].into(), "seed {seed}");
            assert_eq!(api.failures(), [""; 0], "seed {seed}");
        });
    }
}

fn set_fault(cluster: &mut Cluster, fault: Option<ProxyFault>) {
    let api = cluster.programs.api.clone();
    for pod in cluster.programs.pods() {
        api.change_faults(&pod.client, |faults| faults.proxy = fault);
    }
}

/// Whether the condition comes true within these seconds.
async fn holds_within(
    cluster: &mut Cluster,
    seconds: u64,
    condition: impl Fn(&Cluster) -> bool,
) -> bool {
    for _ in 0..10 * seconds {
        cluster.programs.run_for(Duration::from_millis(100)).await;
        if condition(cluster) {
            return true;
        }
    }
    false
}

fn has_assigned_all(cluster: &Cluster) -> bool {
    cluster.programs.api.assigned_ips().len() == cluster.services
}

fn have_speakers_started(cluster: &Cluster, ips: &BTreeSet<IpAddr>) -> bool {
    let programs = &cluster.programs;
    programs.speakers.iter().all(|pod| pod.is_ready()) && programs.lan.announced() == *ips
}

/// Whether the first controller has got all the failures of its fault.
fn is_fault_over(cluster: &Cluster) -> bool {
    let faults = cluster.programs.api.faults("controller-0");
    faults.proxy.is_some_and(|fault| fault.is_over())
}

/// Creates a Service about every three seconds.
async fn assert_new_services_get_ips(cluster: &mut Cluster, seed: u64) {
    for _ in 0..12 {
        cluster.play(&Event::AddService).await;
        let is_assigned = holds_within(cluster, PROMPT, has_assigned_all).await;
        assert!(is_assigned, "seed {seed}: Service {}", cluster.services);
        cluster.wait(3).await;
    }
}

#[test]
fn controller_assigns_ips_after_one_failed_request_for_the_lease() {
    with_the_rbac_of_metallb(async |cluster, seed| {
        set_fault(cluster, Some(Failure::Reset.of("/leases/").times(1)));
        assert!(
            holds_within(cluster, 600, is_fault_over).await,
            "seed {seed}"
        );
        cluster.wait(2).await;
        assert_new_services_get_ips(cluster, seed).await;
    });
}

#[test]
fn controller_assigns_ips_while_each_event_fails() {
    with_the_rbac_of_metallb(async |cluster, seed| {
        set_fault(cluster, Some(Failure::Reset.of("/events")));
        assert_new_services_get_ips(cluster, seed).await;
    });
}

#[test]
fn controller_assigns_ips_while_a_share_of_all_requests_fails() {
    with_the_rbac_of_metallb(async |cluster, seed| {
        set_fault(cluster, Some(Failure::Reset.always().share(30)));
        assert_new_services_get_ips(cluster, seed).await;
    });
}

#[test]
fn controller_starts_while_a_share_of_all_requests_fails() {
    with_the_rbac_of_metallb(async |cluster, seed| {
        cluster.programs.stop(0, false).await;
        cluster.play(&Event::AddService).await;
        set_fault(cluster, Some(Failure::Reset.always().share(30)));
        cluster.programs.start(0, false);

        let is_assigned = holds_within(cluster, WITH_RETRIES, has_assigned_all).await;
        assert!(is_assigned, "seed {seed}");
    });
}

#[test]
fn speakers_start_while_a_share_of_all_requests_fails() {
    with_the_rbac_of_metallb(async |cluster, seed| {
        let ips: BTreeSet<IpAddr> = cluster.programs.lan.announced();
        let speakers = 1..=cluster.programs.speakers.len();
        for index in speakers.clone() {
            cluster.programs.stop(index, false).await;
        }
        cluster.wait(1).await;
        assert_eq!(cluster.programs.lan.announced(), [].into());
        set_fault(cluster, Some(Failure::Reset.always().share(30)));
        for index in speakers {
            cluster.programs.start(index, false);
        }

        let have_started = |cluster: &Cluster| have_speakers_started(cluster, &ips);
        let is_announced = holds_within(cluster, WITH_RETRIES, have_started).await;
        assert!(is_announced, "seed {seed}");
    });
}
