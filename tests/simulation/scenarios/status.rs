//! Controllers tell their own status writes from those of another load balancer.

use serde_json::json;

use super::networks::simulate;
use crate::model::programs::Manifest;

/// The standby controller sees the leader's writes without having made them.
#[test]
fn changes_of_the_requested_ip_are_not_blamed_on_another_load_balancer() {
    simulate(Manifest::Resources, async |cluster, api| {
        for controller in 0..cluster.programs.controllers.len() {
            for last in 5..11 {
                api.change("services", "default", "service-1", |service| {
                    service["spec"]["loadBalancerIP"] = json!(format!("10.1.0.{last}"));
                });
                cluster.wait(1).await;
            }
            cluster.programs.stop(controller, false).await;
            for _ in 0..60 {
                cluster.wait(1).await;
                assert_eq!(cluster.programs.problems(), [].into());
            }
            cluster.programs.start(controller, false);
            cluster.wait(10).await;
        }
    });
}
