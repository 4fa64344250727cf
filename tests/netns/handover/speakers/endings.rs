//! What a former node ends: the connections to a stuck pod, all connections on request or after the timeout, and the
//! handover of an IP that keeps moving.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::*;

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn quiet_subscribers_of_a_stuck_pod_are_reset_after_half_a_minute() {
    let mut cluster = Cluster::new();
    let subscribers = cluster.connect_from(&cluster.lan.client, FORMER, 2);
    let mut survivors = cluster.connect_from(&cluster.lan.client, FORMER, 1);
    let stuck_at = Instant::now();
    cluster.set_pods(&[NEXT], &[NEXT], &[FORMER]);
    cluster.wait_until_sent_to(NEXT);
    cluster.wait_for_next_hops(NEXT);
    // A pod that is unready for a short time loses nothing.
    keep_publishing(
        &mut survivors,
        Duration::from_secs(15).saturating_sub(stuck_at.elapsed()),
    );
    assert_reset(subscribers, "a pod is stuck", stuck_at, 40);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn quiet_subscribers_are_reset_when_the_handover_times_out() {
    let mut cluster = Cluster::with_settings("layer2.handover-timeout: 10s");
    let subscribers = cluster.connect_from(&cluster.lan.client, FORMER, 2);
    let mut internal = cluster.connect_from(cluster.node(FORMER), FORMER, 1);
    let moved_at = Instant::now();
    cluster.move_to(NEXT, &[FORMER, NEXT]);
    let mut healthy = cluster.connect_from(&cluster.lan.client, NEXT, 1);
    assert_reset(subscribers, "the handover times out", moved_at, 15);
    publish(&mut healthy);
    publish(&mut internal);
}

fn reset_request_ends_the_connections_of_a_broken_node(count: usize) {
    let (cluster, subscribers) = Cluster::with_quiet_subscribers(count);
    let mut healthy = cluster.connect_from(&cluster.lan.client, NEXT, 1);
    let mut internal = cluster.connect_from(cluster.node(FORMER), FORMER, 1);
    cluster.node(FORMER).write("net/ipv4/ip_forward", "0");
    cluster
        .node(FORMER)
        .write("net/ipv6/conf/all/forwarding", "0");
    let requested_at = Instant::now();
    cluster.lan.set_drain(FORMER, DrainRequest::Reset);
    let case = format!("drain --reset with {} connections", 2 * count);
    assert_reset(subscribers, &case, requested_at, 10);
    publish(&mut healthy);
    publish(&mut internal);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn reset_request_ends_only_the_connections_of_external_clients_through_that_node() {
    reset_request_ends_the_connections_of_a_broken_node(3);
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run slow`"]
    fn reset_request_ends_thousands_of_connections() {
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
        // This process has both ends of each connection, and some machines allow it only 20,000 files.
        reset_request_ends_the_connections_of_a_broken_node(4_900);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn ip_that_keeps_moving_causes_no_transactions() {
    let mut cluster = Cluster::new();
    let mut move_back_and_forth = |times: usize| {
        for node in [NEXT, FORMER].into_iter().cycle().take(2 * times) {
            cluster.move_to(node, &[FORMER, NEXT]);
        }
        [FORMER, NEXT].map(|node| transactions(cluster.node(node)))
    };
    let before = move_back_and_forth(30);
    assert_eq!(move_back_and_forth(20), before);
    for node in [FORMER, NEXT] {
        let rules = nft(cluster.node(node), "list map ip ferrolb-handover next");
        assert!(!rules.contains("elements"), "{rules}");
    }
    cluster.assert_handover_stays_on();
}
