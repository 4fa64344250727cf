//! What a former node ends: the connections to a stuck pod, all connections on request, and the handover of an IP that keeps moving.

use std::time::Duration;

use ferrolb::commands::drain;

use super::handover::{IP, neighbour, simulate};
use super::moves::observer;
use crate::model::cluster::Cluster;
use crate::model::event::Event;
use crate::model::invariants::{Client, DRAIN_RESET, STUCK_POD};
use crate::model::manifest::Manifest;
use crate::model::node_name;
use crate::model::objects::set_drained;
use crate::model::routine::LOCAL_IP;

#[test]
fn clients_of_a_stuck_pod_are_reset_after_half_a_minute() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, _| {
        cluster.play(&Event::StuckPod(0, None)).await;
        cluster.wait(29).await;
        assert_eq!(cluster.programs.lan.take_lost_connections(), [""; 0]);
        assert!(cluster.programs.lan.has_stalled_connection());
        cluster.wait(6).await;
        assert!(!cluster.programs.lan.has_stalled_connection());
        let clients = &cluster.programs.lan.take_experience()[&LOCAL_IP];
        assert_eq!(clients.excuses, [STUCK_POD; Client::LONG_LIVED.len()]);
    });
}

#[test]
fn pod_that_is_ready_again_in_time_loses_no_connection() {
    simulate(Manifest::ConfigMap, 3, async |cluster, _, _| {
        for _ in 0..2 {
            cluster.play(&Event::StuckPod(0, Some(25))).await;
        }
        cluster.wait(40).await;
        assert_eq!(cluster.programs.lan.take_lost_connections(), [""; 0]);
    });
}

#[test]
fn speaker_without_a_watch_does_not_take_an_unready_pod_for_stuck() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, _| {
        cluster.play(&Event::StuckPod(0, None)).await;
        cluster.wait(10).await;
        api.change_faults("speaker-1", |faults| faults.is_cut = true);
        cluster.wait(60).await;
        assert_eq!(cluster.programs.lan.take_lost_connections(), [""; 0]);
        api.change_faults("speaker-1", |faults| faults.is_cut = false);
        cluster.wait(90).await;
        let clients = &cluster.programs.lan.take_experience()[&LOCAL_IP];
        assert!(clients.excuses.contains(&STUCK_POD));
    });
}

/// Runs `ferrolb drain --reset` on a node that is drained already. Returns the result and the output.
async fn reset(cluster: &mut Cluster, node: usize) -> (Result<bool, String>, String) {
    cluster.programs.lan.set_reset_requested(node, true);
    let mut out = Vec::new();
    let result = drain::reset(&observer(&cluster.programs.api), &node_name(node), &mut out).await;
    (
        result.map_err(|error| error.to_string()),
        String::from_utf8(out).unwrap(),
    )
}

#[test]
fn reset_ends_the_connections_of_a_drained_node_at_once() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        set_drained(api, owner, true);
        // By then, the speaker counts its connections only every ten seconds.
        cluster.wait(120).await;
        let started = tokio::time::Instant::now();
        let (result, out) = reset(cluster, owner).await;
        assert!(
            result == Ok(true) && out.contains("has reset"),
            "{result:?} {out}"
        );
        assert!(started.elapsed() < Duration::from_secs(4));
        let clients = &cluster.programs.lan.take_experience()[&IP];
        assert_eq!(clients.excuses, [DRAIN_RESET; Client::LONG_LIVED.len()]);
        assert_eq!(clients.losses, [""; 0]);
        assert_ne!(neighbour(cluster), owner);
    });
}

#[test]
fn reset_waits_for_a_slow_speaker_which_skips_its_pause_between_counts() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        cluster
            .programs
            .lan
            .slow_down_counts(owner, Duration::from_secs(40));
        set_drained(api, owner, true);
        cluster.wait(90).await;
        let started = tokio::time::Instant::now();
        let (result, out) = reset(cluster, owner).await;
        assert_eq!(result, Ok(true), "{out}");
        assert!(started.elapsed() < Duration::from_secs(45));
        let clients = &cluster.programs.lan.take_experience()[&IP];
        assert!(clients.excuses.contains(&DRAIN_RESET));
    });
}

#[test]
fn reset_fails_unless_the_speaker_confirms_it() {
    for (manifest, cause) in [
        (Manifest::ConfigMap, "not confirmed"),
        (Manifest::Metallb, "NET_ADMIN"),
    ] {
        simulate(manifest, 3, async |cluster, api, owner| {
            set_drained(api, owner, true);
            cluster.wait(5).await;
            api.change_faults(&format!("speaker-{owner}"), |faults| faults.is_cut = true);
            let (result, _) = reset(cluster, owner).await;
            assert!(
                result.as_ref().is_err_and(|error| error.contains(cause)),
                "{result:?}"
            );
        });
    }
}

#[test]
fn ip_that_keeps_moving_loses_its_handover_for_a_while_and_causes_no_report() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        let lan = cluster.programs.lan.clone();
        for round in 0..80 {
            set_drained(api, owner, round % 2 == 0);
            cluster.programs.run_for(Duration::from_millis(700)).await;
            assert!(round < 40 || lan.next_hops() == 0, "round {round}");
        }
        assert_ne!(lan.take_lost_connections(), [""; 0]);
        cluster.wait(65).await;
        assert_eq!(cluster.programs.problems(), [].into());
        lan.close_connections();
        lan.take_lost_connections();
        cluster.play(&Event::Drain(owner, 5)).await;
        assert_eq!(lan.take_lost_connections(), [""; 0]);
    });
}
