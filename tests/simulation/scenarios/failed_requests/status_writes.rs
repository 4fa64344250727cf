//! A status write that fails delays its Service only briefly, and is no problem that users have to know of.

use super::*;

const STATUS: &str = "/status";

/// The first backoff of a rejected write takes up to 2 s.
const AFTER_REJECTION: u64 = 3;

#[test]
fn ip_is_assigned_within_a_second_after_four_failed_writes_without_a_read() {
    for failure in [Failure::Reset, Failure::Status(500)] {
        with_the_rbac_of_metallb(async |cluster, seed| {
            set_fault(cluster, Some(failure.of(STATUS).times(4)));
            cluster.programs.api.take_log();
            cluster.play(&Event::AddService).await;

            let is_assigned = holds_within(cluster, 1, has_assigned_all).await;
            assert!(is_assigned, "seed {seed}: {failure:?}");
            assert!(is_fault_over(cluster));
            let mut reads = cluster.programs.api.take_log();
            reads.retain(|line| line.contains("GET /api/v1/namespaces/default/services/"));
            assert_eq!(reads, [""; 0]);
        });
    }
}

#[test]
fn write_is_repeated_after_a_404_or_409_of_a_proxy() {
    for code in [404, 409] {
        with_the_rbac_of_metallb(async |cluster, seed| {
            set_fault(cluster, Some(Failure::Status(code).of(STATUS).times(1)));
            cluster.play(&Event::AddService).await;

            let is_assigned = holds_within(cluster, AFTER_REJECTION, has_assigned_all).await;
            assert!(is_assigned, "seed {seed}: {code}");
            assert!(is_fault_over(cluster));
            let api = &cluster.programs.api;
            assert_eq!(api.select("events", |event| event["type"] == "Warning"), []);
        });
    }
}

#[test]
fn resets_do_not_lengthen_the_backoff_after_a_404() {
    with_the_rbac_of_metallb(async |cluster, seed| {
        set_fault(cluster, Some(Failure::Reset.of(STATUS).times(8)));
        cluster.play(&Event::AddService).await;
        assert!(
            holds_within(cluster, 60, is_fault_over).await,
            "seed {seed}"
        );
        set_fault(cluster, Some(Failure::Status(404).of(STATUS).times(1)));
        assert!(
            holds_within(cluster, 60, is_fault_over).await,
            "seed {seed}"
        );

        let is_assigned = holds_within(cluster, AFTER_REJECTION, has_assigned_all).await;
        assert!(is_assigned, "seed {seed}");
    });
}
