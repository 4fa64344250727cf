//! A `loadBalancerClass` is introduced in a running cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;

use super::networks::simulate;
use crate::model::api::Api;
use crate::model::checks::address;
use crate::model::event::Event;
use crate::model::history::Cluster;
use crate::model::manifest::Manifest;
use crate::model::nodes::create_endpoints;

const CLASS: &str = "--lb-class=example.org/ours";

fn create_service(api: &Api, name: &str, class: Option<&str>) {
    create_endpoints(api, ("default", name), "app-");
    let spec = json!({
        "type": "LoadBalancer",
        "loadBalancerClass": class,
        "clusterIP": "10.96.1.1",
        "ports": [{"port": 80, "protocol": "TCP"}],
    });
    api.put("services", "default", name, json!({"spec": spec}));
}

async fn update(cluster: &mut Cluster, flags: &'static [&'static str]) {
    cluster.programs.flags = flags;
    cluster.play(&Event::UpdateControllers).await;
    cluster.play(&Event::UpdateSpeakers).await;
    cluster.wait(30).await;
}

/// The names of the Services that a node announces.
fn announced(cluster: &Cluster, api: &Api) -> BTreeSet<String> {
    let ips = cluster.programs.lan.announced();
    api.all("services")
        .into_iter()
        .filter(|(_, service)| address(service).is_some_and(|ip| ips.contains(&ip)))
        .map(|(name, _)| name)
        .collect()
}

#[test]
fn services_without_a_class_stay_announced_beside_those_of_the_class() {
    for manifest in [Manifest::ConfigMap, Manifest::Resources] {
        simulate(manifest, async |cluster, api| {
            let mut expected = announced(cluster, api);
            cluster.programs.lan.take_gaps();
            update(cluster, &[CLASS, "--watch-services-without-class"]).await;
            let gaps = cluster.programs.lan.take_gaps();
            let is_short = |gap: &Duration| *gap <= Duration::from_secs(1);
            assert!(gaps.values().all(is_short), "{gaps:?}");
            assert_eq!(api.take_moves(), [].into());

            create_service(api, "ours", Some("example.org/ours"));
            create_service(api, "theirs", Some("example.org/theirs"));
            create_service(api, "plain", None);
            cluster.wait(10).await;
            expected.extend(["ours".to_owned(), "plain".to_owned()]);
            assert_eq!(announced(cluster, api), expected, "{manifest:?}");

            update(cluster, &[CLASS]).await;
            assert_eq!(announced(cluster, api), ["ours".to_owned()].into());
        });
    }
}
