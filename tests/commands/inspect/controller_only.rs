//! Installations without speakers, in which the CNI plugin or a static route delivers the traffic.

use super::helm::{installed, preflight, release};
use super::*;

/// A BGP pool without a peer, as in Calico's recipe.
const ROUTED: &str = "address-pools: [{name: routed, protocol: bgp, addresses: [192.0.2.0/28]}]";

fn without_speakers(namespace: &str) -> Cluster {
    let mut cluster = Cluster::new(namespace);
    cluster
        .objects
        .retain(|object| object["metadata"]["name"] != "speaker");
    cluster.add(&json!({
        "kind": "Deployment",
        "metadata": {"namespace": namespace, "name": "controller"},
        "spec": {"template": pod(namespace, "controller")},
    }));
    cluster.add(&config_map(namespace, "config", ROUTED));
    let mut service = cluster.serve("shop/web", Some("192.0.2.1"));
    service["metadata"]["creationTimestamp"] = json!("2000-01-01T00:00:00Z");
    cluster.add(&service);
    cluster
}

#[test]
fn setting_or_flag_makes_the_installation_healthy() {
    for (namespace, has_flag) in [(NAMESPACE, false), ("lb", true)] {
        let mut cluster = without_speakers(namespace);
        if has_flag {
            let mut controller = pod(namespace, "controller");
            controller["spec"]["containers"][0]["args"] =
                json!(["--config=config", "--controller-only"]);
            cluster.add(&controller);
        } else {
            let mut config = config_map(namespace, "config", ROUTED);
            config["data"]["ferrolb"] = json!("controller-only: true");
            cluster.add(&config);
        }
        for command in [
            &["status", "--wait=1m"][..],
            &["explain", "shop/web"],
            &["explain", "shop/web", "-n", namespace],
        ] {
            assert_eq!(codes(&cluster.read(command)), [""; 0]);
            assert_eq!(cluster.run(command).status.code(), Some(0), "{command:?}");
        }
        let status = cluster.read(&["status"]);
        assert_eq!(status["services"]["onlyAssigned"], 1);
        assert_eq!(status["services"]["notAnnounced"], 0);

        let mut controller = pod(namespace, "controller");
        controller["status"] = json!({});
        cluster.add(&controller);
        assert!(codes(&cluster.read(&["status"])).contains(&"no-controller"));
    }
}

#[test]
fn speakers_that_are_missing_by_accident_are_an_error() {
    let mut without_pods = Cluster::new(NAMESPACE);
    without_pods.remove(&pod(NAMESPACE, "speaker"));
    for (cluster, has_daemon_set) in [(without_speakers(NAMESPACE), false), (without_pods, true)] {
        let status = cluster.read(&["status"]);
        assert_eq!(status["healthy"], false);
        assert!(codes(&status).contains(&"no-speaker"));
        assert_eq!(
            status["problems"].to_string().contains("controller-only"),
            !has_daemon_set
        );
    }
}

#[test]
fn preflight_accepts_metallb_without_speakers_and_names_the_setting() {
    for namespace in [NAMESPACE, "lb"] {
        let mut cluster = without_speakers(namespace);
        cluster.metrics.insert(
            "controller".to_owned(),
            "metallb_k8s_client_config_loaded_bool 1\n".to_owned(),
        );
        let output = cluster.run(&["preflight"]);
        assert_eq!(output.status.code(), Some(0));
        let output = text(&output.stdout);
        assert!(output.contains("1 of 1 Services") && output.contains("controller-only: true"));
        assert!(!output.contains("warning[") && !output.contains("failover"));
    }
}

#[test]
fn preflight_finds_a_release_that_has_neither_speakers_nor_the_config_map() {
    let values = json!({"speaker": {"enabled": false}, "existingConfigMap": "config"});
    let mut cluster = installed(&release(&values), CONFIG);
    cluster
        .objects
        .retain(|object| object["metadata"]["name"] != "speaker");
    cluster.add(&config_map(NAMESPACE, "config", CONFIG));
    let of_helm = json!({"meta.helm.sh/release-name": "lb"});
    for (annotations, code) in [(of_helm, 0), (json!({}), 2)] {
        cluster.add(&json!({
            "kind": "Deployment",
            "metadata": {"namespace": NAMESPACE, "name": "controller", "annotations": annotations},
            "spec": {"template": pod(NAMESPACE, "controller")},
        }));
        preflight(&cluster, Some(&values.to_string()), code);
    }
}

#[test]
fn missing_daemon_set_is_the_only_error_of_a_pool_without_peers() {
    let status = without_speakers(NAMESPACE).read(&["status"]);
    assert_eq!(codes(&status), ["no-speaker"]);
}
