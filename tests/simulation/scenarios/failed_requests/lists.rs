//! A list continues after a page that gets no response, unless etcd may have been restored meanwhile.

use serde_json::json;

use super::*;
use crate::model::objects::create_service;

/// Starts all speakers again, which then list everything.
async fn restart_speakers(cluster: &mut Cluster) {
    cluster.play(&Event::RestartSpeakers(1)).await;
    assert_eq!(cluster.programs.lan.announced(), [].into());
}

/// Objects of no interest to FerroLB.
fn create_slices(api: &Api, count: usize) {
    for number in 0..count {
        let slice = json!({"addressType": "IPv4", "endpoints": []});
        api.put("endpointslices", "other", &format!("slice-{number}"), slice);
    }
}

#[test]
fn speakers_start_while_a_share_of_the_pages_of_a_long_list_is_reset() {
    with_the_rbac_of_metallb(async |cluster, seed| {
        let ips = cluster.programs.lan.announced();
        // Eighty pages.
        create_slices(&cluster.programs.api, 240);
        set_fault(cluster, Some(Failure::Reset.always().share(10)));
        restart_speakers(cluster).await;

        let is_announced = holds_within(cluster, WITH_RETRIES, |cluster| {
            have_speakers_started(cluster, &ips)
        })
        .await;
        assert!(is_announced, "seed {seed}");
    });
}

#[test]
fn list_does_not_span_a_restore_of_etcd() {
    with_the_rbac_of_metallb(async |cluster, seed| {
        let api = cluster.programs.api.clone();
        let ips = cluster.programs.lan.announced();
        let snapshot = api.snapshot();
        // This Service is on the first of two pages, and the snapshot lacks it.
        create_service(&api, 11);
        cluster.wait(2).await;
        assert_ne!(cluster.programs.lan.announced(), ips);

        // The first page arrives after 10 s. The request for the second one hangs, and is reset after another 10 s.
        set_fault(cluster, Some(Failure::Reset.of("continue=services")));
        set_delay_of_services(cluster, Some(Duration::from_secs(10)));
        restart_speakers(cluster).await;
        api.take_log();
        cluster.wait(12).await;
        let mut second_pages = api.take_log();
        second_pages
            .retain(|line| line.contains(" speaker-") && line.contains("continue=services"));
        assert_eq!(second_pages.len(), 3, "seed {seed}: {second_pages:?}");

        set_fault(cluster, None);
        set_delay_of_services(cluster, None);
        cluster.restart_api(3, Some(snapshot)).await;
        // etcd passes the resource version of the list again, so that neither the next page nor the watch has expired.
        create_slices(&api, 50);
        cluster.wait(15).await;
        assert_eq!(cluster.programs.lan.announced(), ips, "seed {seed}");
    });
}

fn set_delay_of_services(cluster: &Cluster, delay: Option<Duration>) {
    let programs = &cluster.programs;
    for speaker in &programs.speakers {
        programs.api.change_faults(&speaker.client, |faults| {
            faults.slow = delay.map(|delay| ("/api/v1/services", delay));
        });
    }
}
