//! Something is missing for a while: permissions, definitions, the API server, the controller that assigns addresses.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use super::{
    ADDRESS, LATER, NATIVE, SOON, addresses, apply, apply_file, arp, config_map, curl,
    delete_config_map, delete_services, fresh, get, ingress, install_manifest, kubectl, lab,
    lab_command, owner, ready_pods, restart_all, service, wait_for, wait_for_rollout,
};

pub(crate) const CONTROLLER: &str = "clusterrole/metallb-system:controller";
pub(crate) const SPEAKER: &str = "clusterrole/metallb-system:speaker";

/// Removes the permissions for these resources from a role until it is dropped.
pub(crate) struct Without {
    /// KIND/NAME
    role: String,
    rules: Value,
}

impl Without {
    pub(crate) fn new(role: &str, resources: &[&str]) -> Self {
        let before = get(&[role, "-n", "metallb-system"])["rules"].take();
        let mut rules = before.clone();
        for rule in rules.as_array_mut().unwrap() {
            let kept = rule["resources"].as_array().unwrap().iter();
            let kept = kept.filter(|name| !resources.contains(&name.as_str().unwrap()));
            rule["resources"] = kept.cloned().collect();
        }
        let is_empty = |rule: &Value| rule["resources"].as_array().unwrap().is_empty();
        rules.as_array_mut().unwrap().retain(|rule| !is_empty(rule));
        replace_rules(role, &rules);
        Self {
            role: role.to_owned(),
            rules: before,
        }
    }
}

impl Drop for Without {
    fn drop(&mut self) {
        replace_rules(&self.role, &self.rules);
    }
}

fn replace_rules(role: &str, rules: &Value) {
    let patch = json!({ "rules": rules }).to_string();
    let patch = ["--type=merge", "-p", &patch];
    kubectl(&[&["patch", role, "-n", "metallb-system"], &patch[..]].concat());
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn continues_when_permissions_are_given_back() {
    fresh();
    let without = Without::new(CONTROLLER, &["services/status"]);
    apply(&service("next"));
    std::thread::sleep(Duration::from_secs(20));
    assert!(ingress("default", "next").is_empty());
    drop(without);
    wait_for("the status is written", LATER, || {
        (ingress("default", "next") == ["172.30.0.129"]).then_some(())
    });

    let without = Without::new(SPEAKER, &["nodes", "endpointslices", "endpoints"]);
    let restart = ["rollout", "restart", "daemonset/speaker"];
    kubectl(&[&restart[..], &["-n", "metallb-system"]].concat());
    std::thread::sleep(Duration::from_secs(30));
    // The update stops at the first node, whose speaker is not ready.
    let speakers = get(&["daemonset", "speaker", "-n", "metallb-system"]);
    assert_eq!(speakers["status"]["numberReady"], 2);
    drop(without);
    wait_for_rollout();
    wait_for("the client is served", LATER, || curl(ADDRESS));
}

/// The pod of the controller that holds the Lease.
pub(crate) fn leading_controller() -> Option<String> {
    let lease = ["lease", "ferrolb-controller", "-n", "metallb-system"];
    let holder = get(&lease)["spec"]["holderIdentity"].as_str()?.to_owned();
    Some(holder.rsplit_once('_')?.0.to_owned()).filter(|pod| !pod.is_empty())
}

const SERVICES: usize = 200;

/// Adds a pool for them to the one of `fresh`.
fn add_pool() {
    apply(&config_map(
        "address-pools:\n- {name: lan, protocol: layer2, addresses: [172.30.0.128/26]}\n- {name: many, protocol: layer2, addresses: [10.99.0.0/20]}\n",
    ));
}

fn create_services() {
    let services = (0..SERVICES).map(|number| service(&format!("m{number}")));
    apply(&services.collect::<String>());
}

/// Waits until they have addresses, and nginx keeps its own.
fn assert_all_differ() {
    let addresses = wait_for("all have an address", LATER, || {
        let addresses = addresses().concat();
        (addresses.len() == SERVICES + 1).then_some(addresses)
    });
    assert_eq!(
        addresses.iter().collect::<BTreeSet<_>>().len(),
        SERVICES + 1
    );
    assert_eq!(ingress("default", "nginx"), [ADDRESS]);
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn another_controller_continues_when_the_leader_dies() {
    fresh();
    add_pool();
    let leader = wait_for("a controller leads", LATER, leading_controller);
    std::thread::scope(|scope| {
        scope.spawn(create_services);
        wait_for("some have an address", LATER, || {
            (!ingress("default", "m9").is_empty()).then_some(())
        });
        let kill = ["delete", "pod", "--force", "--wait=false", &leader];
        kubectl(&[&kill[..], &["-n", "metallb-system"]].concat());
    });
    assert_all_differ();
    assert_ne!(leading_controller(), Some(leader));
}

/// Whether the controller and the speakers watch this kind of custom resource.
fn is_watched(resource: &str) -> bool {
    let metrics = kubectl(&["get", "--raw=/metrics"]);
    let resource = format!("resource=\"{resource}\"");
    let mut watches = metrics
        .lines()
        .filter(|line| line.starts_with("apiserver_longrunning_requests{"));
    watches.any(|line| {
        let (labels, count) = line.rsplit_once(' ').unwrap();
        labels.contains(&resource) && count.parse::<u32>().unwrap() >= 4
    })
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn uses_definitions_that_are_installed_one_by_one() {
    fresh();
    install_manifest(NATIVE);
    delete_services();
    delete_config_map();
    let definitions = kubectl(&["get", "customresourcedefinitions", "-o", "name"]);
    let definitions = definitions
        .lines()
        .filter(|name| name.ends_with(".metallb.io"));
    kubectl(&[&["delete"], &definitions.collect::<Vec<_>>()[..]].concat());
    // The new programs do not know that there were definitions.
    let restart = ["rollout", "restart", "deployment/controller"];
    kubectl(&[&restart[..], &["daemonset/speaker", "-n", "metallb-system"]].concat());
    wait_for_rollout();

    let manifest = std::fs::read_to_string(lab::root().join(NATIVE)).unwrap();
    let documents = manifest.split("\n---\n");
    let (first, others): (Vec<&str>, Vec<&str>) = documents
        .filter(|document| document.contains("kind: CustomResourceDefinition"))
        .partition(|document| document.contains("kind: BFDProfile"));
    apply(first[0]);
    wait_for("the only definition is in use", LATER, || {
        is_watched("bfdprofiles").then_some(())
    });
    others.into_iter().for_each(apply);
    let resources = "apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec: {addresses: [172.30.0.128/26]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
";
    wait_for("the others can be used", LATER, || {
        lab::try_apply(resources).ok()
    });
    apply_file("manifests/tutorial-2.yaml");
    wait_for("the client is served", LATER, || curl(ADDRESS));
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn programs_start_before_the_api_server() {
    fresh();
    let ctr = |node: usize, args: &[&str]| {
        let socket = lab::run_dir().join(format!("n{node}/run/containerd.sock"));
        let common = ["-a", socket.to_str().unwrap(), "-n", "k8s.io"];
        lab::try_run("ctr", &[&common[..], args].concat())
    };
    let containers = |node| {
        let ours = r#"labels."io.kubernetes.pod.namespace"==metallb-system,labels."io.cri-containerd.kind"==container"#;
        let ids = ctr(node, &["containers", "ls", "-q", ours]).unwrap();
        ids.lines().map(str::to_owned).collect::<BTreeSet<_>>()
    };
    lab_command("apiserver", &["kill"]);
    for node in 1..=3 {
        let before = containers(node);
        for container in &before {
            // Fails for containers that have ended before.
            let _ = ctr(node, &["tasks", "kill", "--signal", "SIGKILL", container]);
        }
        wait_for("the kubelet starts another container", LATER, || {
            (!containers(node).is_subset(&before)).then_some(())
        });
    }
    lab_command("apiserver", &["start"]);
    wait_for("the client is served", LATER, || curl(ADDRESS));
    apply(&service("next"));
    wait_for("the next Service gets an address", LATER, || {
        (ingress("default", "next") == ["172.30.0.129"]).then_some(())
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn nothing_changes_if_all_programs_restart_without_a_configuration() {
    fresh();
    let before = owner(ADDRESS);
    delete_config_map();
    restart_all();
    assert_eq!(ingress("default", "nginx"), [ADDRESS]);
    assert_eq!(owner(ADDRESS), before);
    apply(&service("next"));
    wait_for("a new Service is served", LATER, || {
        curl(ingress("default", "next").first()?)
    });
    assert!(curl(ADDRESS).is_some());
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn controller_restarts_never_assign_an_address_twice() {
    fresh();
    add_pool();
    create_services();
    for _ in 0..3 {
        let controller = "component=controller";
        kubectl(&[
            "delete",
            "pod",
            "-n",
            "metallb-system",
            "-l",
            controller,
            "--force",
            "--wait=false",
        ]);
        wait_for("both controllers are back", LATER, || {
            (ready_pods(controller) == 2).then_some(())
        });
    }
    assert_all_differ();
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn announcements_survive_an_api_server_outage() {
    fresh();
    lab_command("apiserver", &["kill"]);
    for _ in 0..10 {
        assert!(curl(ADDRESS).is_some());
    }
    assert_eq!(arp(ADDRESS).len(), 1);
    lab_command("apiserver", &["start"]);
    wait_for("the API server is back", LATER, || {
        lab::try_run("kubectl", &["get", "nodes"]).ok()
    });
    apply(&service("next"));
    wait_for("the next Service gets an address", LATER, || {
        (ingress("default", "next") == ["172.30.0.129"]).then_some(())
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn another_node_takes_over_when_the_owner_fails() {
    fresh();
    // One endpoint on every node.
    kubectl(&["scale", "deployment", "nginx", "--replicas=3"]);
    kubectl(&["rollout", "status", "deployment/nginx", "--timeout=60s"]);
    let before = wait_for("one node answers", SOON, || owner(ADDRESS));
    let node = before.to_string();
    lab_command("node", &["disconnect", &node]);
    lab_command("node", &["kill", &node]);
    wait_for("another node answers ARP", LATER, || {
        owner(ADDRESS).filter(|owner| *owner != before)
    });
    wait_for("the client is served", LATER, || curl(ADDRESS));
    lab_command("node", &["connect", &node]);
    lab_command("node", &["start", &node]);
    wait_for(
        "the node is back and owns the address again",
        2 * LATER,
        || (owner(ADDRESS) == Some(before)).then_some(()),
    );
}
