//! What the chart does for a release that comes from MetalLB 0.16.2.

use serde_json::{Value, json};

use super::{notes, permissions, template};

#[test]
#[ignore = "needs helm: tests/run release"]
fn each_workload_has_its_own_revision_history_limit() {
    let limits = |args: &[&str]| {
        let objects = template(args).unwrap();
        ["Deployment metallb-controller", "DaemonSet metallb-speaker"]
            .map(|workload| objects[workload]["spec"]["revisionHistoryLimit"].clone())
    };
    assert_eq!(limits(&[]), [Value::Null, Value::Null]);
    let values = [
        "--set-json=controller.revisionHistoryLimit=1000000",
        "--set-json=speaker.revisionHistoryLimit=0",
    ];
    assert_eq!(limits(&values), [json!(1_000_000), json!(0)]);
    template(&["--set=speaker.revisionHistoryLimit=-1"]).unwrap_err();
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn notes_list_the_values_for_frr_and_for_the_tls_of_the_pod_monitor() {
    for (path, value) in [
        ("speaker.frr.tiniPath", json!("/bin/tini")),
        ("speaker.frr.dockerStartPath", json!("/bin/start")),
        ("speaker.frr.securityContext", json!({"runAsUser": 100})),
        (
            "prometheus.podMonitor.tlsConfig",
            json!({"insecureSkipVerify": false}),
        ),
    ] {
        let argument = format!("--set-json={path}={value}");
        let text = notes(&[&argument]);
        assert!(text.contains(&format!("\n  {path}")), "{text}");
        assert_eq!(template(&[&argument]), template(&[]), "{path}");
    }
}

/// Without access to the cluster, the chart cannot see the mode of the running speakers. `recipes::leave::restarts` has real ones.
#[test]
#[ignore = "needs helm: tests/run release"]
fn speakers_may_get_pods_only_if_the_values_rule_out_frr_k8s() {
    for (values, is_permitted) in [
        ("psp.create=true", false),
        ("frrk8s=null", false),
        ("frrk8s.enabled=true", false),
        ("speaker.bgpType=native", false),
        (
            "frrk8s.enabled=false,frrk8s.external=true,frrk8s.namespace=frr",
            false,
        ),
        ("frrk8s.enabled=false", true),
        ("speaker.frr.enabled=true", true),
    ] {
        let objects = template(&["--set", values]).unwrap();
        let get_pods = ["", "pods", "get"].map(str::to_owned);
        assert_eq!(
            permissions(&objects["Role metallb-pod-lister"]).contains(&get_pods),
            is_permitted,
            "{values}"
        );
    }
}
