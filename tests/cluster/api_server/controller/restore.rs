//! etcd is restored from a snapshot while a controller and a speaker keep running.

use std::collections::BTreeSet;

use super::*;

const NODE: &str = "restored-node";

/// More revisions than the test itself causes, so that the watches resume in the future.
const REVISIONS: &str = "2000";

/// Creates a Service that requests 10.0.0.`last`, with an endpoint on [`NODE`].
fn create_with_endpoint(name: &str, last: u8) {
    lab::apply(&format!(
        "apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: default}}
spec: {{type: LoadBalancer, loadBalancerIP: 10.0.0.{last}, ports: [{{port: 80}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: {name}, namespace: default, labels: {{kubernetes.io/service-name: {name}, test: restore}}}}
addressType: IPv4
ports: [{{port: 80}}]
endpoints: [{{addresses: [10.244.0.{last}], nodeName: {NODE}}}]
"
    ));
}

fn wait_until_announced(speaker: &Component, services: &[&str]) {
    let expected: BTreeSet<String> = services.iter().map(|&name| name.to_owned()).collect();
    wait_for(&format!("{services:?} are announced"), TIMEOUT, || {
        let metrics = speaker.metrics()?;
        let announced: BTreeSet<String> = metrics
            .lines()
            .filter(|line| line.starts_with("metallb_speaker_announced{"))
            .filter_map(|line| line.split_once("service=\"default/")?.1.split('"').next())
            .map(str::to_owned)
            .collect();
        (announced == expected).then_some(())
    });
}

/// `stop` is the command of `lab/apiserver`.
fn restore(stop: &str, passes_old_revision: bool) {
    manifests();
    let api = Api::start();
    clear(&api);
    configure(&api, ONE_POOL);
    lab::apply(&format!(
        "apiVersion: v1\nkind: Node\nmetadata: {{name: {NODE}}}\n"
    ));
    let folder = tempfile::tempdir().unwrap();
    let controller = Component::controller(folder.path(), 17602);
    let speaker = Component::start("speaker", folder.path(), 17603, &["--node-name", NODE]);
    create_with_endpoint("keep", 10);
    create_with_endpoint("back", 11);
    wait_until_announced(&speaker, &["keep", "back"]);

    lab_command("etcd", &["save"]);
    lab_command("etcd", &["advance", REVISIONS]);
    kubectl(&["delete", "service/back", "endpointslice/back"]);
    create_with_endpoint("later", 12);
    wait_until_announced(&speaker, &["keep", "later"]);

    lab_command("apiserver", &[stop]);
    lab_command("etcd", &["restore"]);
    lab_command("apiserver", &["start"]);
    if passes_old_revision {
        lab_command("etcd", &["advance", REVISIONS]);
        lab_command("etcd", &["advance", REVISIONS]);
    }
    create_with_endpoint("twin", 11);
    create_with_endpoint("fresh", 13);
    wait_until_announced(&speaker, &["keep", "back", "fresh"]);
    assert_eq!(lab::ingress("default", "back"), ["10.0.0.11"]);
    assert_eq!(lab::ingress("default", "twin"), [""; 0]);
    let log = speaker.log();
    let mut withdrawals = log.lines().filter(|line| line.contains("serviceWithdrawn"));
    assert_eq!(withdrawals.find(|line| line.contains("default/keep")), None);

    drop((controller, speaker));
    clear(&api);
    kubectl(&["delete", "endpointslices", "-l", "test=restore"]);
    kubectl(&["delete", "node", NODE]);
}

#[test]
#[ignore = "needs root and the lab's API server; run by tests/run"]
fn restored_state_applies_after_the_api_server_was_killed() {
    restore("kill", false);
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "the API server takes a minute to stop; run by tests/run all"]
    fn restored_state_applies_after_an_orderly_stop_and_beyond_the_old_revision() {
        restore("stop", true);
    }
}
