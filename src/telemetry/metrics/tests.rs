use std::collections::BTreeSet;

use ferrolb_core::config::Protocol;
use ferrolb_core::status::{PoolUsage, Usage};
use ferrolb_core::view::ObjectKey;
use ferrolb_protocols::layer2::Counters;

use super::*;
use crate::net;

fn page(source: impl Fn(&mut Exposition) + Send + Sync + 'static) -> String {
    let mut registry = Registry::default();
    registry.add(source);
    registry.render()
}

/// The page without comments.
fn samples(source: impl Fn(&mut Exposition) + Send + Sync + 'static) -> BTreeSet<String> {
    let page = page(source);
    let lines = page.lines().filter(|line| !line.starts_with('#'));
    lines.map(str::to_owned).collect()
}

fn lines<const N: usize>(lines: [&str; N]) -> BTreeSet<String> {
    lines.into_iter().map(str::to_owned).collect()
}

#[test]
fn controller_metrics_match_0_12() {
    let metrics = Controller::default();
    metrics.publish(controller::Stats {
        is_controller_only: false,
        is_follower: false,
        pools: [("default", 11, 2), ("a\"b\\\n", i64::MAX, 0)]
            .map(|(name, capacity, in_use)| PoolUsage {
                name: name.to_owned(),
                v4: Usage { capacity, in_use },
                v6: Usage::default(),
                services: 1,
            })
            .into(),
        config_loaded: true,
        config_stale: false,
        updates: 1_234_567,
        update_errors: 3,
    });
    metrics.count_write(&Ok(()));
    metrics.count_write(&Err(WriteError::Conflict));
    assert_eq!(
        samples(move |out| metrics.collect(out)),
        lines([
            "ferrolb_controller_leader 0",
            "ferrolb_controller_only 0",
            r#"ferrolb_status_writes_total{outcome="conflict"} 1"#,
            r#"ferrolb_status_writes_total{outcome="rejected"} 0"#,
            r#"ferrolb_status_writes_total{outcome="unavailable"} 0"#,
            r#"ferrolb_status_writes_total{outcome="written"} 1"#,
            r#"metallb_allocator_addresses_in_use_total{pool="a\"b\\\n"} 0"#,
            r#"metallb_allocator_addresses_in_use_total{pool="default"} 2"#,
            r#"metallb_allocator_addresses_total{pool="a\"b\\\n"} 9223372036854776000"#,
            r#"metallb_allocator_addresses_total{pool="default"} 11"#,
            r#"metallb_allocator_ipv4_addresses_in_use_total{pool="a\"b\\\n"} 0"#,
            r#"metallb_allocator_ipv4_addresses_in_use_total{pool="default"} 2"#,
            r#"metallb_allocator_ipv4_addresses_total{pool="a\"b\\\n"} 9223372036854776000"#,
            r#"metallb_allocator_ipv4_addresses_total{pool="default"} 11"#,
            r#"metallb_allocator_ipv6_addresses_in_use_total{pool="a\"b\\\n"} 0"#,
            r#"metallb_allocator_ipv6_addresses_in_use_total{pool="default"} 0"#,
            r#"metallb_allocator_ipv6_addresses_total{pool="a\"b\\\n"} 0"#,
            r#"metallb_allocator_ipv6_addresses_total{pool="default"} 0"#,
            r#"metallb_allocator_services_allocated_total{pool="a\"b\\\n"} 1"#,
            r#"metallb_allocator_services_allocated_total{pool="default"} 1"#,
            "metallb_k8s_client_config_loaded_bool 1",
            "metallb_k8s_client_config_stale_bool 0",
            "metallb_k8s_client_update_errors_total 3",
            "metallb_k8s_client_updates_total 1234567",
        ])
    );
}

#[test]
fn speaker_metrics_match_0_12() {
    let metrics = Arc::new(Speaker::new(Arc::from("node-1")));
    let mut networks = Networks::everywhere(Reach::Yes);
    (networks.0).insert("10.0.0.0/24".parse().unwrap(), Reach::Recently);
    metrics.publish(
        speaker::Stats {
            config_loaded: true,
            ..speaker::Stats::default()
        },
        vec![speaker::Announcement {
            is_effective: true,
            service: ObjectKey::new("default", "b"),
            ip: "2001:db8::1".parse().unwrap(),
            protocol: Protocol::Layer2,
        }],
        Some(&networks),
    );
    let announced = r#"metallb_speaker_announced{ip="2001:db8::1",node="node-1",protocol="layer2",service="default/b"} 1"#;
    let collect = metrics.clone();
    assert_eq!(
        samples(move |out| collect.collect(out)),
        lines([
            "ferrolb_drained 0",
            r#"ferrolb_layer2_moves_total{cause="configuration-changed"} 0"#,
            r#"ferrolb_layer2_moves_total{cause="drained"} 0"#,
            r#"ferrolb_layer2_moves_total{cause="link-down"} 0"#,
            r#"ferrolb_layer2_moves_total{cause="no-ready-pod"} 0"#,
            r#"ferrolb_layer2_moves_total{cause="node-failed"} 0"#,
            r#"ferrolb_layer2_moves_total{cause="node-returned"} 0"#,
            r#"ferrolb_layer2_moves_total{cause="pod-ready"} 0"#,
            r#"ferrolb_layer2_moves_total{cause="speaker-left"} 0"#,
            r#"ferrolb_layer2_moves_total{cause="unknown"} 0"#,
            r#"ferrolb_layer2_network{network="0.0.0.0/0"} 1"#,
            r#"ferrolb_layer2_network{network="10.0.0.0/24"} 0"#,
            r#"ferrolb_layer2_network{network="::/0"} 1"#,
            "metallb_k8s_client_config_loaded_bool 1",
            "metallb_k8s_client_config_stale_bool 0",
            "metallb_k8s_client_update_errors_total 0",
            "metallb_k8s_client_updates_total 0",
            announced,
        ])
    );
    metrics.publish(speaker::Stats::default(), Vec::new(), None);
    assert!(!samples(move |out| metrics.collect(out)).contains(announced));
}

#[test]
fn layer2_series_begin_with_the_first_packet() {
    let addresses = [(
        "192.0.2.1".parse().unwrap(),
        Counters {
            requests_received: 5,
            ..Counters::default()
        },
    )];
    assert_eq!(
        page(move |out| layer2(&addresses, out)),
        "# HELP metallb_layer2_requests_received Number of layer 2 requests received for an announced address.\n\
         # TYPE metallb_layer2_requests_received counter\n\
         metallb_layer2_requests_received{ip=\"192.0.2.1\"} 5\n"
    );
}

#[test]
fn process_metrics_have_the_names_of_client_libraries() {
    let text = Registry::of_process("controller").render();
    let value = |name: &str| {
        text.lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
            .unwrap_or_else(|| panic!("{name} is missing in\n{text}"))
            .parse::<f64>()
            .unwrap()
    };
    assert!(value("process_cpu_seconds_total") >= 0.0);
    assert!(value("process_virtual_memory_max_bytes") > 0.0);
    assert!(value("process_max_fds") >= value("process_open_fds"));
    assert!(value("process_virtual_memory_bytes") > value("process_resident_memory_bytes"));
    // 2020 to 2065: seconds, not ticks or milliseconds.
    assert!((1.6e9..3.0e9).contains(&value("process_start_time_seconds")));
    assert!(text.contains("ferrolb_build_info{commit=\""));
}

#[test]
fn memberlist_metrics_count_dropped_packets_by_reason() {
    let counters = net::memberlist::Counters {
        dropped: [0, 0, 0, 2, 0],
        ..net::memberlist::Counters::default()
    };
    let samples = samples(move |out| memberlist(&counters, out));
    assert!(samples.contains("ferrolb_memberlist_members 0"));
    assert!(samples.contains(r#"ferrolb_memberlist_packets_dropped_total{reason="wrong_key"} 2"#));
}

#[tokio::test(start_paused = true)]
async fn state_has_the_age_of_a_probe_reply_at_the_time_of_the_request() {
    let metrics = Speaker::new("node-1".into());
    let reply = speaker::ProbeReply {
        at: tokio::time::Instant::now().into_std(),
        unix_time: 1,
    };
    metrics.publish_answers(vec![
        ([192, 0, 2, 1].into(), Some(reply)),
        ([192, 0, 2, 2].into(), None),
    ]);
    tokio::time::advance(std::time::Duration::from_secs(7)).await;
    let mut state = ComponentState::default();
    metrics.fill(&mut state);
    assert_eq!(state.probe_reply_ages, [("192.0.2.1".to_owned(), 7)].into());
    assert_eq!(state.probe_replies.len(), 2);
}
