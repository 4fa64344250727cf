//! The leader keeps its Lease, and keeps writing, while single checks of the Lease fail.

use super::*;

#[test]
fn leader_stays_while_a_share_of_its_checks_is_throttled() {
    with_manifest(Manifest::ConfigMap, async |cluster, seed| {
        let api = cluster.programs.api.clone();
        let transitions = || {
            let is_leaders =
                |lease: &serde_json::Value| lease["metadata"]["name"] == "ferrolb-controller";
            api.select("leases", is_leaders)[0].1["spec"]["leaseTransitions"]
                .as_u64()
                .unwrap()
        };
        let before = transitions();
        let throttled = Failure::Throttled(8).of("/leases/ferrolb-controller");
        set_fault(cluster, Some(throttled.share(30)));

        assert_new_services_get_ips(cluster, seed).await;
        assert_eq!(transitions(), before, "seed {seed}");
    });
}
