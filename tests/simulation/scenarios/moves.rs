//! What the operator is told about an IP that has moved: Events, the counter, `explain` and `drain`.

use std::time::Duration;

use ferrolb::commands::explain::explain;
use ferrolb::commands::shared::cluster::ClusterSnapshot;
use ferrolb::commands::status::status_json;
use ferrolb::kubernetes::Observer;
use ferrolb_core::view::ObjectKey;

use super::handover::{configure, interrupt, neighbour, simulate};
use crate::model::api::{Account, Api, NAMESPACE};
use crate::model::cluster::Cluster;
use crate::model::event::Event;
use crate::model::manifest::Manifest;
use crate::model::objects::set_drained;

pub(super) fn observer(api: &Api) -> Observer {
    let connection = api.connection("person", Account::of_admin());
    Observer::fake(crate::answer::http(connection), NAMESPACE)
}

/// The messages of a Service's Events about moves, the newest last.
fn events(api: &Api, service: &str) -> Vec<String> {
    let mut events = api.select("events", |event| {
        event["reason"] == "IPMoved" && event["involvedObject"]["name"] == service
    });
    events.sort_by_key(|(_, event)| event["lastTimestamp"].to_string());
    events
        .iter()
        .map(|(_, event)| event["message"].to_string())
        .collect()
}

async fn assert_last_move(
    cluster: &mut Cluster,
    service: &str,
    [from, to]: [usize; 2],
    cause: &str,
) {
    cluster.wait(3).await;
    let api = &cluster.programs.api;
    let events = events(api, service);
    let newest = events.last().map_or("", String::as_str);
    assert!(
        newest.contains(&format!("from node-{from} to node-{to}")) && newest.contains(cause),
        "{cause}: {events:?}"
    );

    let key = ObjectKey::new("default", service);
    let read = ClusterSnapshot::read(&observer(api), Some(&key))
        .await
        .unwrap();
    let json = explain(&read, None).unwrap().to_json();
    let newest = &json["moves"][0];
    assert_eq!(newest["from"], format!("node-{from}"), "{json}");
    assert_eq!(newest["to"], format!("node-{to}"), "{json}");
    assert_eq!(newest["cause"], cause, "{json}");

    let series = cluster.programs.series("ferrolb_layer2_moves_total");
    assert!(
        series
            .iter()
            .any(|line| line.contains(cause) && !line.ends_with(" 0")),
        "{series:?}"
    );
}

#[test]
fn each_move_names_its_nodes_and_its_cause() {
    for manifest in [Manifest::ConfigMap, Manifest::Metallb] {
        simulate(manifest, 3, async |cluster, api, owner| {
            assert_eq!(events(api, "service-1"), [""; 0]);
            set_drained(api, owner, true);
            cluster.wait(1).await;
            let away = [owner, neighbour(cluster)];
            let back = [away[1], owner];
            assert_last_move(cluster, "service-1", away, "drained").await;
            set_drained(api, owner, false);
            assert_last_move(cluster, "service-1", back, "node-returned").await;

            let speaker = cluster.programs.controllers.len() + owner;
            for (is_update, cause) in [(true, "speaker-left"), (false, "node-failed")] {
                cluster.programs.stop(speaker, is_update).await;
                cluster.wait(10).await;
                assert_last_move(cluster, "service-1", away, cause).await;
                let before = events(api, "service-1");
                cluster.programs.start(speaker, is_update);
                if manifest == Manifest::Metallb {
                    // Without handover, a new speaker cannot see which node has announced the IP.
                    cluster.wait(3).await;
                    assert_eq!(
                        (neighbour(cluster), events(api, "service-1")),
                        (owner, before)
                    );
                } else {
                    assert_last_move(cluster, "service-1", back, "node-returned").await;
                }
            }

            cluster.play(&Event::RollOut([0, 1])).await;
            assert_last_move(cluster, "local", [0, 1], "no-ready-pod").await;
            cluster.programs.lan.unplug(owner);
            cluster.wait(8).await;
            assert_last_move(cluster, "service-1", away, "link-down").await;
            configure(cluster, api, "layer2: {prefer-reachable: false}").await;
            assert_last_move(cluster, "service-1", back, "configuration-changed").await;
        });
    }
}

#[test]
fn speaker_that_is_back_before_its_ips_have_left_records_no_move() {
    for manifest in [Manifest::ConfigMap, Manifest::Metallb] {
        simulate(manifest, 3, async |cluster, api, owner| {
            let speaker = cluster.programs.controllers.len() + owner;
            cluster.programs.stop(speaker, false).await;
            cluster.wait(1).await;
            assert_eq!(neighbour(cluster), owner);
            cluster.programs.start(speaker, false);
            cluster.wait(20).await;
            assert_eq!(events(api, "service-1"), [""; 0]);
        });
    }
}

#[test]
fn new_speaker_of_a_drained_node_causes_no_move() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        set_drained(api, owner, true);
        cluster.wait(10).await;
        let before = cluster.programs.series("ferrolb_layer2_moves_total");
        let speaker = cluster.programs.controllers.len() + owner;
        cluster.play(&Event::Restart(speaker, true, 2)).await;
        cluster.wait(10).await;
        assert_eq!(
            cluster.programs.series("ferrolb_layer2_moves_total"),
            before
        );
    });
}

#[test]
fn newest_event_names_the_right_node_after_a_false_alarm_or_a_partition() {
    for (manifest, milliseconds) in [
        (Manifest::ConfigMap, 2000),
        (Manifest::ConfigMap, 20_000),
        (Manifest::Metallb, 20_000),
    ] {
        simulate(manifest, 3, async |cluster, api, owner| {
            assert!(interrupt(cluster, owner, milliseconds).await);
            let substitute = neighbour(cluster);
            cluster.wait(5).await;
            assert_last_move(cluster, "service-1", [substitute, owner], "node-returned").await;
            assert!(events(api, "service-1")[0].contains("node-failed"));
        });
    }
}

#[test]
fn drain_waits_for_a_late_count() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, owner| {
        cluster
            .programs
            .lan
            .slow_down_counts(owner, Duration::from_secs(20));
        set_drained(api, owner, true);
        cluster.wait(2).await;
        let (node, observer) = (crate::model::node_name(owner), observer(api));
        // If a count has begun just before the withdrawal, the next one follows after ten times its duration.
        for (seconds, expected) in [(5, "still counting"), (250, "still has")] {
            let (timeout, mut out) = (Some(Duration::from_secs(seconds)), Vec::new());
            let is_free = ferrolb::commands::drain::wait(&observer, &node, timeout, &mut out).await;
            let out = String::from_utf8(out).unwrap();
            assert!(!is_free.unwrap() && out.contains(expected), "{out}");
        }
    });
}

#[test]
fn status_shows_the_defaults_of_metallb_without_a_restart() {
    simulate(Manifest::ConfigMap, 3, async |cluster, api, _| {
        for (defaults, has_handover) in [("metallb", false), ("ferrolb", true)] {
            configure(cluster, api, &format!("defaults: {defaults}")).await;
            let snapshot = ClusterSnapshot::read(&observer(api), None).await.unwrap();
            let status = status_json(&snapshot);
            assert_eq!(status["defaults"], defaults);
            assert_eq!(status["handover"]["active"], has_handover);
        }
    });
}
