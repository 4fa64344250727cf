//! The list of speaker pods.

use std::collections::BTreeSet;

use ferrolb::cluster::{Change, Cluster as _, Kind};
use ferrolb::process::options::Speaker;
use ferrolb_core::view::SpeakerPods;
use serde_json::json;

use super::{Client, apply, lab, patch_status, prepare, speaker_options};

async fn speaker_with_labels(labels: &str) -> Client {
    Client::speaker(Speaker {
        speaker_labels: Some(labels.to_owned()),
        ..speaker_options()
    })
    .await
}

fn kubectl(arguments: &[&str]) {
    lab::kubectl(&[arguments, &["-n", "metallb-system"]].concat());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn reports_ips_and_ready_nodes_except_for_terminating_pods() {
    prepare();
    apply(&json!({"apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"name": "default", "namespace": "metallb-system"}}));
    for (name, ip, ready) in [
        ("ready", "192.0.2.1", "True"),
        ("starting", "2001:db8::2", "False"),
        ("terminating", "192.0.2.3", "True"),
    ] {
        apply(&json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": "metallb-system", "labels": {"app": "listed"}},
            "spec": {"nodeName": name, "automountServiceAccountToken": false, "containers": [{"name": "c", "image": "none"}]}}));
        let conditions =
            json!([{"type": "PodScheduled", "status": "True"}, {"type": "Ready", "status": ready}]);
        let status = json!({"podIP": ip, "podIPs": [{"ip": ip}], "conditions": conditions});
        patch_status(&format!("namespaces/metallb-system/pods/{name}"), &status);
    }
    // Without a kubelet, the pod stays in the state Terminating.
    kubectl(&["delete", "pod", "terminating", "--wait=false"]);

    let mut speaker = speaker_with_labels("app=listed").await;
    let ips = [("ready", "192.0.2.1"), ("starting", "2001:db8::2")];
    let pods = Change::Speakers(Some(SpeakerPods {
        ready: BTreeSet::from(["ready".into()]),
        ips: ips
            .map(|(node, ip)| (node.into(), ip.parse().unwrap()))
            .into(),
    }));
    speaker.until("the pods", |change| *change == pods).await;
    drop(speaker);

    // Without memberlist, the chart gives a speaker no labels.
    for (name, stays) in [("ready", true), ("terminating", false), ("deleted", false)] {
        let mut options = speaker_options();
        options.speaker_labels = None;
        options.common.pod_name = Some(name.to_owned());
        let speaker = Client::speaker(options).await;
        // The lab has no kubelet that would start the pod.
        if stays {
            let path = format!("namespaces/metallb-system/pods/{name}");
            patch_status(&path, &json!({"phase": "Running"}));
        }
        assert_eq!(speaker.cluster.own_pod_stays().await, stays, "{name}");
    }
    kubectl(&["delete", "pods", "-l", "app=listed", "--force"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn logs_why_the_api_server_rejects_the_list() {
    prepare();
    let mut speaker = speaker_with_labels("app in speaker").await;
    let changes = speaker.synced(Kind::Speakers).await;
    assert!(changes.contains(&Change::Speakers(None)), "{changes:?}");
    let error = "unable to parse requirement: found 'speaker' expected: '(' (HTTP 400)";
    let logged = speaker.log.find("apiRequest", error);
    assert!(logged.is_some(), "{:?}", speaker.log);
}
