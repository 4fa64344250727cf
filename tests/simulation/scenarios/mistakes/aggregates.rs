//! A mistake that takes two Services: both have externalTrafficPolicy Local, pods on different nodes, and one aggregated route.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Outside, REPORTED, SETUPS, Trial, about, in_virtual_time, render};
use crate::model::nodes::create_endpoints;

fn advertisement(name: &str, length: u8) -> Value {
    json!({
        "apiVersion": "metallb.io/v1beta1", "kind": "BGPAdvertisement",
        "metadata": {"name": name, "namespace": "metallb-system"},
        "spec": {"aggregationLength": length},
    })
}

#[test]
fn aggregate_that_misroutes_is_reported_until_the_advice_is_followed() {
    let mut setups = SETUPS.iter();
    let setup = setups
        .find(|setup| setup.name == "BGP with custom resources")
        .unwrap();
    let mut objects = render(&setup.objects());
    objects.retain(|object| object["kind"] != "Service" && object["kind"] != "BGPAdvertisement");
    objects.push(advertisement("aggregate", 28));
    objects.push(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-1", "labels": {"rack": "west"}}}));
    objects.extend(["web", "mail"].map(|name| {
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "shop"},
            "spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "selector": {"app": "web"}, "ports": [{"port": 80}]},
        })
    }));
    in_virtual_time(0, async {
        let (mut trial, _) = Trial::start(setup, objects, Outside::Nothing).await;
        create_endpoints(&trial.programs.api, ("shop", "web"), "app-0");
        create_endpoints(&trial.programs.api, ("shop", "mail"), "app-1");
        trial.programs.run_for(Duration::from_secs(REPORTED)).await;
        let (is_healthy, status) = trial.status().await;
        assert!(!is_healthy, "{status}");
        let event = about(&trial.events(), "Service shop/web").concat();
        for text in [status, trial.explain("shop/web").await, event] {
            for expected in ["aggregate-route", "10.2.0.16/28", "fail on node-1:"] {
                assert!(text.contains(expected), "{text}");
            }
        }

        trial.programs.api.apply(&advertisement("hosts", 32));
        trial.programs.run_for(Duration::from_secs(5)).await;
        let (_, status) = trial.status().await;
        assert!(status.ends_with("OK\n"), "{status}");
    });
}
