//! Controllers tell their own status writes from those of another controller or load balancer.

use serde_json::json;

use super::networks::simulate;
use crate::model::event::Event;
use crate::model::manifest::Manifest;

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

#[test]
fn former_leader_does_not_delete_the_configuration_state_of_the_new_one() {
    simulate(Manifest::Resources, async |cluster, api| {
        let uid = || {
            let states = api.all("configurationstates");
            let (_, state) = states
                .iter()
                .find(|(name, _)| name == "controller")
                .unwrap();
            state["metadata"]["uid"].clone()
        };
        let first = uid();
        let leader = usize::from(api.take_writers().contains("controller-1"));
        cluster.play(&Event::CutProgram(leader, 20)).await;
        let second = uid();
        assert_ne!(second, first);
        // Each controller lists the status objects after 10 to 15 minutes.
        cluster.wait(16 * 60).await;
        assert_eq!(uid(), second);
    });
}
