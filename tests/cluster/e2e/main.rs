//! FerroLB on a real cluster: unchanged manifests, a client on the LAN, failures of every part.
//!
//! Run by `tests/run cluster`, which starts the lab with three nodes and loads the images. Each test sets up what it
//! needs with [`fresh`] and does not depend on the others.

#![expect(clippy::unwrap_used, reason = "tests")]

mod acceptance;
mod alerts;
mod chaos;
mod compare;
mod failover;
mod hosts;
#[path = "../../support/kernel.rs"]
mod kernel;
#[expect(dead_code, reason = "shared with other tests")]
#[path = "../../support/lab.rs"]
mod lab;
#[path = "../../support/latency.rs"]
mod latency;
#[path = "../../support/manual.rs"]
mod manual;
mod metallb;
#[expect(dead_code, reason = "shared with other tests")]
#[path = "../../support/namespace.rs"]
mod namespace;
#[path = "../../support/old_chart.rs"]
mod old_chart;
mod outages;
mod problems;
mod recipes;
#[path = "../../support/renamed_chart.rs"]
mod renamed_chart;
mod routers;
mod services;
mod stack;
mod update;
mod vip;
mod with_manifests;

use std::collections::BTreeSet;
use std::time::Duration;

use lab::{FERROLB, apply, client, get, ingress, kubectl, lab as lab_command, wait_for};

/// The first address of the pool in `lab/layer2-config.yaml`.
const ADDRESS: &str = "172.30.0.128";

/// With the custom resources; install it last where a test needs them, because [`install`] uses another one on Kubernetes 1.24.
const NATIVE: &str = "manifests/metallb-native.yaml";

const LAYER2_CONFIG: &str = "lab/layer2-config.yaml";

const SOON: Duration = Duration::from_secs(60);
const LATER: Duration = Duration::from_secs(120);

fn apply_file(path: &str) {
    kubectl(&["apply", "-f", lab::root().join(path).to_str().unwrap()]);
}

/// Restarts the nodes that a failed test left broken.
fn repair_nodes() {
    let ready = || {
        let nodes = get(&["nodes"]);
        let items = nodes["items"].as_array().unwrap();
        items.iter().map(is_ready).collect::<Vec<_>>()
    };
    for (index, ready) in ready().into_iter().enumerate() {
        if !ready {
            let node = (index + 1).to_string();
            lab_command("node", &["off", &node]);
            lab_command("node", &["start", &node]);
        }
    }
    wait_for("all nodes are ready", LATER, || {
        ready().into_iter().all(|ready| ready).then_some(())
    });
}

/// MetalLB 0.12's manifest as installed on many clusters: its image names, our images behind them.
fn install() {
    repair_nodes();
    if stack::minor_version() < 25 {
        apply_file("manifests/namespace.yaml");
        install_manifest("manifests/metallb.yaml");
    } else {
        install_manifest(NATIVE);
    }
}

fn install_manifest(path: &str) {
    let manifest = std::fs::read_to_string(lab::root().join(path)).unwrap();
    apply(
        &manifest
            .replace("ghcr.io/ferrolb/", "quay.io/metallb/")
            .replace(":v0.1.0", ":v0.12.1"),
    );
    for object in ["deployment/controller", "daemonset/speaker"] {
        let status = ["rollout", "status", "-n", "metallb-system", object];
        kubectl(&[&status[..], &["--timeout=180s"]].concat());
    }
    wait_for("controller and speakers are ready", LATER, || {
        let speakers = stack::nodes().count();
        (ready_pods("component=controller") == 2 && ready_pods("component=speaker") == speakers)
            .then_some(())
    });
}

/// FerroLB in layer 2 mode, with tutorial-2's Service as the only one, which a client can reach.
fn fresh() {
    // Without a configuration, speakers are not ready while a Service has an address.
    delete_services();
    install();
    apply_file(LAYER2_CONFIG);
    apply_file("manifests/tutorial-2.yaml");
    wait_for("tutorial-2 has its address", SOON, || {
        (ingress("default", "nginx") == [ADDRESS]).then_some(())
    });
    wait_for("the client reaches it", LATER, || curl(ADDRESS));
}

/// Deletes all Services but the API server's, and the custom resources.
fn delete_services() {
    // With one request, because kubectl sends five a second.
    let services = "/api/v1/namespaces/default/services?labelSelector=%21component";
    wait_for("the Services are deleted", LATER, || {
        // Older API servers cannot delete a collection of Services.
        if stack::minor_version() < 23 {
            return lab::try_run("kubectl", &["delete", "services", "-l", "!component"]).ok();
        }
        // The API server may need longer than a request may take.
        lab::try_run("kubectl", &["delete", "--raw", services]).ok()
    });
    let kinds =
        "ipaddresspools,l2advertisements,bgpadvertisements,bgppeers,bfdprofiles,communities";
    let _ = lab::try_run(
        "kubectl",
        &["delete", kinds, "--all", "-n", "metallb-system"],
    );
}

/// Applies custom resources and Secrets in FerroLB's namespace.
fn apply_resources(yaml: &str) {
    let yaml = yaml.replace("metadata: {", "metadata: {namespace: metallb-system, ");
    // kubectl 1.24 takes a file that starts with a brace for JSON.
    apply(&format!("---\n{yaml}"));
}

fn delete_config_map() {
    let config = ["delete", "configmap", "-n", "metallb-system", "config"];
    kubectl(&[&config[..], &["--ignore-not-found"]].concat());
}

fn config_map(config: &str) -> String {
    let mut text = String::from(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {namespace: metallb-system, name: config}\ndata:\n  config: |\n",
    );
    for line in config.lines() {
        text.push_str(&format!("    {line}\n"));
    }
    text
}

fn layer2_pool(addresses: &str) -> String {
    config_map(&format!(
        "address-pools:\n- {{name: lan, protocol: layer2, addresses: [{addresses}]}}\n"
    ))
}

fn service(name: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec: {{type: LoadBalancer, selector: {{app: nginx}}, ports: [{{port: 80}}]}}\n---\n"
    )
}

/// Whether a Node or Pod has the condition Ready.
fn is_ready(object: &serde_json::Value) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions
        .into_iter()
        .flatten()
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

fn ready_pods(selector: &str) -> usize {
    let pods = get(&["pods", "-n", "metallb-system", "-l", selector]);
    let pods = pods["items"].as_array().unwrap();
    pods.iter()
        .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null() && is_ready(pod))
        .count()
}

fn curl(ip: &str) -> Option<String> {
    let url = format!("http://{ip}/");
    client(&["curl", "-s", "-f", "-g", "-m", "2", &url])
}

/// The MAC addresses that answer an ARP request for `ip`.
fn arp(ip: &str) -> BTreeSet<String> {
    let out = client(&["arping", "-c", "2", "-w", "2", "-I", "eth0", ip]).unwrap_or_default();
    out.split_whitespace()
        .map(|word| word.trim_matches(['[', ']', '(', ')']).to_lowercase())
        .filter(|word| word.len() == 17 && word.matches(':').count() == 5)
        .collect()
}

/// The number of the node that answers ARP for `ip`, if it is exactly one.
fn owner(ip: &str) -> Option<usize> {
    match &Vec::from_iter(arp(ip))[..] {
        [mac] => stack::node_of(mac),
        _ => None,
    }
}

fn has_event(kind: &str, name: &str, reason: &str, text: &str) -> bool {
    let events = get(&["events", "--all-namespaces"]);
    events["items"].as_array().unwrap().iter().any(|event| {
        event["involvedObject"]["kind"] == kind
            && event["involvedObject"]["name"] == name
            && event["reason"] == reason
            && event["message"]
                .as_str()
                .is_some_and(|message| message.contains(text))
    })
}

fn wait_for_rollout() {
    wait_for_rollout_of("deployment/controller");
    wait_for_rollout_of("daemonset/speaker");
}

fn wait_for_rollout_of(object: &str) {
    let timeout = "--timeout=180s";
    kubectl(&["rollout", "status", "-n", "metallb-system", object, timeout]);
}

/// Replaces all pods of the load balancer.
fn restart_all() {
    let namespace = ["-n", "metallb-system"];
    for programs in ["deployment/controller", "daemonset/speaker"] {
        kubectl(&[&["rollout", "restart", programs], &namespace[..]].concat());
        let status = ["rollout", "status", programs, "--timeout=180s"];
        kubectl(&[&status[..], &namespace[..]].concat());
    }
}

fn addresses() -> Vec<Vec<String>> {
    let services = get(&["services", "--field-selector=metadata.name!=kubernetes"]);
    let services = services["items"].as_array().unwrap().iter();
    services.map(lab::ingress_of).collect()
}
